//! Combines two versions of `system` of which neither includes the other.
//!
//! INVARIANT: a removal that either side knows stays in force. Where both have changed an item, the stricter version holds.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use portcullis_model::{
    BuiltInRole, GrantId, GrantState, Lock, LockTarget, Object, PARENT, Relationship, RoleId, Subject, TenantId,
};
use sha2::{Digest, Sha256};

use super::rights::{Right, live, requested};
use super::{Evidence, Loss};
use crate::key_of_secret;
use crate::shard::copy::{Row, Rows};

/// Returns the newest copy with the root's later changes. The root made those without knowing the copy, so its removals are repeated
/// on the copy, and its rows cannot simply replace the copy's.
pub(super) fn with_own_changes(
    newest: &[Row],
    own: &[Row],
    evidence: &Evidence,
    losses: &mut Vec<(TenantId, Loss)>,
) -> Vec<Row> {
    let valid_keys: BTreeSet<Object> = own.iter().filter(|row| live(row).is_some()).filter_map(key).collect();
    let revoked_keys: BTreeSet<Object> = evidence.later.iter().filter_map(key).collect();
    let deleted_roles: BTreeSet<&RoleId> =
        evidence.later.iter().filter_map(|row| if let Row::Role(id, None) = row { Some(id) } else { None }).collect();
    let is_revoked = |row: &Row| {
        let Row::Grant(id, Some(grant)) = row else { return false };
        grant.state.is_live()
            && (evidence.revoked.contains(id)
                || deleted_roles.contains(&grant.role)
                || evidence.filters.iter().any(|filter| filter.matches(grant))
                || key(row).is_some_and(|key| revoked_keys.contains(&key) && !valid_keys.contains(&key)))
    };
    let copied: BTreeSet<&GrantId> = newest.iter().filter_map(live).collect();
    // Starting or extending a grant must not undo its revocation.
    let was_revoked = |row| live(row).is_some_and(|id| evidence.older.contains(id) && !copied.contains(id));
    // Nor must the rotation of a key.
    let mut ended_keys: BTreeSet<Object> = own.iter().filter(|row| was_revoked(*row)).filter_map(key).collect();
    for key in newest.iter().filter(|row| live(row).is_some()).filter_map(key) {
        ended_keys.remove(&key);
    }
    let was_revoked =
        |row| was_revoked(row) || (live(row).is_some() && key(row).is_some_and(|key| ended_keys.contains(&key)));
    let copied_roles: BTreeSet<&RoleId> = newest.iter().filter_map(role).collect();
    let was_deleted = |row| role(row).is_some_and(|id| evidence.older_roles.contains(id) && !copied_roles.contains(id));
    let later: Rows = evidence.later.iter().filter(|row| !was_revoked(*row) && !was_deleted(*row)).cloned().collect();
    let requests: BTreeSet<&GrantId> = newest.iter().chain(own).filter_map(requested).collect();
    let own: Rows = own.iter().cloned().collect();
    let mut rows = Rows::default();
    for mut row in newest.iter().filter(|row| !is_revoked(row)).cloned() {
        let known = own.counterpart(&row);
        if let Row::Role(_, Some(role)) = &mut row {
            // The root has checked only the inheritance that it knows against its marks.
            let is_known =
                |inherited: &RoleId| matches!(known, Some(Row::Role(_, Some(it))) if it.inherits.contains(inherited));
            role.inherits
                .retain(|it| !deleted_roles.contains(it) && (is_known(it) || !evidence.elevated_only.contains(it)));
        } else if let Row::Grant(id, Some(grant)) = &mut row
            && grant.state.gives()
            && evidence.elevated_only.contains(&grant.role)
            && !requests.contains(&*id)
        {
            grant.state = GrantState::Dormant;
            losses.push((TenantId::system(), Loss::Dormant(id.clone(), grant.role.clone())));
        }
        rows.insert(row);
    }
    for row in later.into_vec() {
        insert_stricter(&mut rows, row);
    }
    rows.into_vec()
}

/// Returns the rows with only the rights that `other` has too or that are fresh, and with its restrictions.
pub(super) fn restricted_by(
    rows: Vec<Row>,
    other: &[Row],
    evidence: &Evidence,
    losses: &mut Vec<(TenantId, Loss)>,
) -> Vec<Row> {
    let rights: BTreeSet<Right<'_>> = other.iter().filter_map(Right::of).collect();
    let is_unknown = |row: &Row| Right::of(row).is_some_and(|right| !rights.contains(&right));
    let is_fresh = |row: &Row| {
        live(row).is_some_and(|id| evidence.fresh.contains(id))
            || matches!(row, Row::Relationship(it, _) if evidence.fresh_relationships.contains(it))
    };
    // A revoked secret may have rotated its key since, so a new secret needs an old one that both sides accept, and no other.
    let mut valid_keys: BTreeSet<Object> =
        rows.iter().filter(|row| live(row).is_some() && !is_unknown(row)).filter_map(key).collect();
    for key in rows.iter().filter(|row| is_unknown(row) && !is_fresh(row)).filter_map(key) {
        valid_keys.remove(&key);
    }
    let is_rotated = |id: &GrantId| {
        let first = id.as_str().rsplit_once('.').and_then(|(key, _)| format!("{key}.1").parse::<GrantId>().ok());
        first.is_none_or(|first| !evidence.fresh.contains(&first))
    };
    let stays = |row: &Row| {
        is_fresh(row) && key(row).is_none_or(|key| valid_keys.contains(&key) || !live(row).is_some_and(is_rotated))
    };

    let is_restriction = |row: &&Row| {
        matches!(
            row,
            Row::Lock(_, Some(_)) | Row::Deactivation(_, Some(_)) | Row::Contract(_, Some(_)) | Row::NotBefore(..)
        )
    };
    let mut kept: Rows = other.iter().filter(is_restriction).cloned().collect();
    let remaining = rows.iter().filter(|row| !is_unknown(row) || stays(row));
    let replacements = replacing_locks(rows.iter().chain(other), remaining);
    let theirs: Rows = other.iter().cloned().collect();
    let mut ended = BTreeSet::new();
    for row in rows {
        if is_unknown(&row) && !stays(&row) {
            losses.extend(Right::of(&row).map(|right| (TenantId::system(), Loss::Uncertain(right.text()))));
            ended.extend(live(&row).cloned());
        } else if let Some(id) = role(&row)
            && theirs.counterpart(&row).is_none()
            && !evidence.fresh_roles.contains(id)
        {
            losses.push((TenantId::system(), Loss::Uncertain(format!("the role `{id}`"))));
        } else if !matches!(&row, Row::Terms(terms) if ended.contains(&terms.grant)) {
            if let Some(theirs) = theirs.counterpart(&row) {
                kept.insert(theirs.clone());
            }
            insert_stricter(&mut kept, row);
        }
    }
    for replacement in replacements {
        insert_stricter(&mut kept, replacement);
    }
    kept.into_vec()
}

/// Returns a lock for each member or descendant that was under a lock through a relationship that does not remain. That relationship
/// cannot stay for the lock's sake, because it may also give access.
pub(super) fn replacing_locks<'a>(
    all: impl Iterator<Item = &'a Row>,
    remaining: impl Iterator<Item = &'a Row>,
) -> Vec<Row> {
    let remaining: BTreeSet<Right<'_>> = remaining.filter_map(Right::of).collect();
    let mut locked = under_locks(all);
    locked.retain(|(relationship, ..)| !remaining.contains(&Right::Relationship(relationship)));
    let mut rows = Vec::new();
    for (nth, (_, mut covered, lock)) in locked.into_iter().enumerate() {
        // A lock cannot name a wildcard, so it names a group that has only this member, and no grants.
        if let Subject::Wildcard(object_type) = &covered {
            let membership = format!("locked_by_recovery:{object_type}#member@{covered}");
            let membership: Relationship = membership.parse().expect("INVARIANT: a type's name is a valid key");
            covered = Subject::Userset { object: membership.resource.clone(), relation: membership.relation.clone() };
            rows.push(Row::Relationship(membership, true));
        }
        let target = LockTarget::try_from(covered).expect("INVARIANT: only a wildcard is no target");
        rows.push(derived(lock, target, nth + 1));
    }
    rows
}

/// Removes what refers to a role that one side has deleted and the other has used. A role that is created later would inherit those
/// holders, and a state with a missing parent role cannot be loaded.
pub(super) fn without_deleted_roles(mut rows: Vec<Row>, losses: &mut Vec<(TenantId, Loss)>) -> Vec<Row> {
    let remaining: BTreeSet<RoleId> =
        rows.iter().filter_map(role).cloned().chain(BuiltInRole::ALL.map(BuiltInRole::id)).collect();
    let mut ended = BTreeSet::new();
    rows.retain_mut(|row| {
        if let Row::Role(_, Some(role)) = row {
            role.inherits.retain(|inherited| remaining.contains(inherited));
        } else if let Some(right @ Right::Grant { id, role, .. }) = Right::of(row)
            && !remaining.contains(role)
        {
            losses.push((TenantId::system(), Loss::Uncertain(right.text())));
            ended.insert(id.clone());
            return false;
        }
        !matches!(row, Row::Terms(terms) if ended.contains(&terms.grant))
    });
    rows
}

/// Replaces the row of the same item, and keeps whatever that one restricts.
pub(super) fn insert_stricter(rows: &mut Rows, mut row: Row) {
    let mut displaced = None;
    match (rows.counterpart(&row), &mut row) {
        (Some(Row::Grant(_, Some(theirs))), Row::Grant(_, Some(grant)))
            if grant.state.is_live() && theirs.state.is_live() =>
        {
            grant.window.end = grant.window.end.into_iter().chain(theirs.window.end).min();
            if theirs.state == GrantState::Dormant {
                grant.state = GrantState::Dormant;
            }
        }
        (Some(Row::Terms(theirs)), Row::Terms(terms)) => {
            terms.agreed_end = terms.agreed_end.map(|end| theirs.agreed_end.map_or(end, |theirs| end.min(theirs)));
            terms.uses_left = terms.uses_left.into_iter().chain(theirs.uses_left).min();
            if let Some((renewal, theirs)) = terms.renewal.as_mut().zip(theirs.renewal) {
                renewal.latest = renewal.latest.min(theirs.latest);
            }
        }
        (Some(Row::Role(_, Some(theirs))), Row::Role(_, Some(role))) => {
            role.permissions.retain(|permission| theirs.permissions.contains(permission));
            role.inherits.retain(|inherited| theirs.inherits.contains(inherited));
        }
        (Some(Row::Lock(_, Some(theirs))), Row::Lock(_, Some(lock))) if lock.target == theirs.target => {
            // A lock without an end is the stricter one.
            lock.end = lock.end.zip(theirs.end).map(|(end, theirs)| end.max(theirs));
        }
        (Some(Row::Lock(_, Some(theirs))), Row::Lock(_, Some(_))) => {
            // Both sides have used this id for different targets, and both locks must hold.
            displaced = Some(derived(theirs, theirs.target.clone(), 0));
        }
        (Some(Row::Contract(_, Some(theirs))), Row::Contract(_, Some(contract))) => {
            contract.until = contract.until.min(theirs.until);
        }
        // The one that was lifted may be an earlier one.
        (Some(Row::Lock(_, Some(_))), Row::Lock(_, None))
        | (Some(Row::Contract(_, Some(_))), Row::Contract(_, None))
        | (Some(Row::Deactivation(_, Some(_))), Row::Deactivation(_, None)) => return,
        (Some(Row::NotBefore(_, theirs)), Row::NotBefore(_, time)) => *time = (*time).max(*theirs),
        _ => {}
    }
    rows.insert(row);
    if let Some(displaced) = displaced {
        insert_stricter(rows, displaced);
    }
}

/// Returns a copy of a lock under an id that a repeated round finds again. Ids outlive an erasure, so it does not depend on the target.
fn derived(lock: &Lock, target: LockTarget, nth: usize) -> Row {
    let digest = HEXLOWER.encode(&Sha256::digest(format!("{} {} {nth}", lock.id, lock.locked_at.0)));
    let id = format!("recovered-{digest:.16}").parse().expect("INVARIANT: the id matches the grammar");
    let lock = Lock { id, target, ..lock.clone() };
    Row::Lock(lock.id.clone(), Some(Box::new(lock)))
}

/// Returns the id of a role that can be deleted.
fn role(row: &Row) -> Option<&RoleId> {
    let Row::Role(id, Some(_)) = row else { return None };
    BuiltInRole::named(id).is_none().then_some(id)
}

/// Returns the API key of which a row holds a secret.
pub(super) fn key(row: &Row) -> Option<Object> {
    if let Row::Grant(_, Some(grant)) = row { key_of_secret(&grant.subject) } else { None }
}

/// Returns the relationships that put a member or a descendant under a lock, each with that subject and the lock that ends last.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other row is a lock or leads to one")]
fn under_locks<'a>(rows: impl Iterator<Item = &'a Row>) -> Vec<(&'a Relationship, Subject, &'a Lock)> {
    let mut locks: Vec<&Lock> = Vec::new();
    let mut members: BTreeMap<Subject, BTreeSet<&Relationship>> = BTreeMap::new();
    let mut children: BTreeMap<&Subject, BTreeSet<&Relationship>> = BTreeMap::new();
    for row in rows {
        match row {
            Row::Lock(_, Some(lock)) => locks.push(lock),
            Row::Relationship(it, true) => {
                let userset = Subject::Userset { object: it.resource.clone(), relation: it.relation.clone() };
                members.entry(userset).or_default().insert(it);
                if it.relation.as_str() == PARENT {
                    children.entry(&it.subject).or_default().insert(it);
                }
            }
            _ => {}
        }
    }
    // The lock that ends last is popped first. Each set is taken once, which also ends a cycle.
    locks.sort_by_key(|lock| (lock.end.is_none(), lock.end));
    let mut waiting: Vec<_> = locks.into_iter().map(|lock| (lock.target.as_subject().clone(), true, lock)).collect();
    let mut found = Vec::new();
    while let Some((locked, is_resource, lock)) = waiting.pop() {
        let descendants = if is_resource { children.remove(&locked) } else { None };
        let descendants = descendants.into_iter().flatten().map(|it| (it, Subject::Object(it.resource.clone()), true));
        let direct = members.remove(&locked).into_iter().flatten().map(|it| (it, it.subject.clone(), false));
        for (relationship, covered, is_resource) in direct.chain(descendants) {
            found.push((relationship, covered.clone(), lock));
            waiting.push((covered, is_resource, lock));
        }
    }
    found
}

#[cfg(test)]
mod tests;
