//! Gives a recovered root the newest rights, without any that were given over another generation of a tenant.
//!
//! A right names its tenants, and not their generations. But each copy of `system` comes with the generations that it was about. A
//! right therefore stays only if some copy, the *witness*, has both that right and the surviving generation of every tenant in it.
//!
//! Back up `acme` at revision 10. Delete it at 12, create it for another customer at 14, and make Bob its admin. If a recovery ends
//! with the `acme` of 10, no copy has Bob's grant together with that generation, so the grant ends.
//!
//! 1. Repeat the root's later changes on the newest copy, and keep the removals of every copy that it does not include
//!    (V3).
//! 2. End the grants whose access requests are lost, and the rights that have no witness (V4).
//! 3. Add locks for the subjects that were locked only through a relationship that has ended.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{GrantId, GroupId, Object, Relationship, Revision, RoleId, Subject, TenantId};

use super::combine::{insert_stricter, key, replacing_locks, restricted_by, with_own_changes, without_deleted_roles};
use super::{CopiedDirectory, Coverage, Evidence, Loss, Round, SkippedCopy, is_built_in};
use crate::shard::copy::{Row, Rows};
use crate::shard::recovery::evidence::GapKind;
use crate::shard::recovery::{Gap, RootRecovery};
use crate::shard::relayed_tenant;

type Generations = BTreeMap<TenantId, Revision>;

/// What identifies a right in every copy.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Right<'a> {
    Grant { id: &'a GrantId, subject: &'a Subject, role: &'a RoleId, scope: &'a Object },
    Relationship(&'a Relationship),
}

struct Witness<'a> {
    rights: BTreeSet<Right<'a>>,
    generations: Generations,
    /// Whether it knows every tenant, so that it can also tell that a name is free.
    is_complete: bool,
}

/// Returns the rows that turn the root's `system` into `newest`, with the root's own later changes on top.
pub(super) fn merge(
    round: &Round,
    evidence: &Evidence,
    newest: Option<&[Row]>,
    surviving: &Generations,
    skipped: &[SkippedCopy<'_>],
    losses: &mut Vec<(TenantId, Loss)>,
) -> Vec<Row> {
    let own = evidence.copies.get(&GroupId::FIRST).map_or(&[][..], Vec::as_slice);
    let mut merged = newest.map_or_else(|| own.to_vec(), |newest| with_own_changes(newest, own, evidence, losses));
    for SkippedCopy { copy, .. } in skipped {
        merged = restricted_by(merged, copy, evidence, losses);
    }
    if newest.is_some_and(|copy| lacks_part_of_root(round, evidence, copy)) {
        merged = restricted_by(merged, own, evidence, losses);
    }
    merged = without_deleted_roles(merged, losses);
    // An ended grant would be stamped as new, and so be shown to the managers of a later tenant of its scope's name.
    merged.retain(|row| !matches!(row, Row::Grant(_, Some(_))) || live(row).is_some() || key(row).is_some());
    keep_uses_consumed(&mut merged, own);
    let witnesses: BTreeMap<GroupId, Witness<'_>> =
        evidence.copies.iter().map(|(shard, rows)| (*shard, Witness::new(round, evidence, *shard, rows))).collect();
    // No copy has the request of such a grant, or the entitlement as it was then, so nothing would end it with its eligibility.
    let mut held: BTreeSet<&GrantId> = own.iter().filter_map(requested).chain(own.iter().filter_map(live)).collect();
    if newest.is_some() || !skipped.is_empty() {
        // Their holders were eligible only by the root's older state.
        let later: BTreeSet<&GrantId> = evidence.later.iter().filter_map(live).collect();
        held.retain(|id| !evidence.fresh.contains(*id) && (!later.contains(id) || evidence.older.contains(*id)));
    }
    let lost: BTreeSet<&GrantId> = merged.iter().filter_map(requested).filter(|id| !held.contains(id)).collect();
    let mut ended = lost.clone();
    // A later grant with the same id must not inherit the terms of one that was dropped.
    let grants = merged.iter().filter_map(|row| if let Row::Grant(id, Some(_)) = row { Some(id) } else { None });
    let grants: BTreeSet<&GrantId> = grants.collect();
    let mut kept = Vec::new();
    for row in merged.iter().filter(|row| row.is_right()) {
        if matches!(row, Row::Terms(terms) if ended.contains(&terms.grant) || !grants.contains(&terms.grant)) {
            continue;
        }
        if let Some(right @ Right::Grant { id, .. }) = Right::of(row)
            && lost.contains(id)
        {
            losses.push((TenantId::system(), Loss::Request(right.text())));
            continue;
        }
        if let Some(right) = Right::of(row)
            && let Some(tenant) = right.uncertain_tenant(&witnesses, surviving)
        {
            if let Right::Grant { id, .. } = right {
                ended.insert(id);
            }
            losses.push((tenant, Loss::Right(right.text())));
            continue;
        }
        kept.push(row);
    }
    let replacements = replacing_locks(merged.iter(), kept.iter().copied());
    let mut kept: Rows = kept.into_iter().cloned().collect();
    for replacement in replacements {
        insert_stricter(&mut kept, replacement);
    }
    // A copy from before the raise has no contracts, so their absence says nothing.
    if evidence.later.iter().any(Row::changes_rules) {
        for contract in own.iter().filter(|row| matches!(row, Row::Contract(..))) {
            insert_stricter(&mut kept, contract.clone());
        }
    }
    kept.changed_from(own.iter().filter(|row| row.is_right()).cloned().collect()).into_vec()
}

/// Returns whether the newest copy lacks changes that the root has from before it was restored. Its later position then does not mean
/// that it includes the root's `system`.
///
/// Back up the root at 10. Revoke a key at 12, which no shard copies, and back up again. Restore the first backup, which the shards
/// copy at 100. Then restore the second one instead. The copies of 100 are the newest, but only the root knows of the revocation.
fn lacks_part_of_root(round: &Round, evidence: &Evidence, copy: &[Row]) -> bool {
    let RootRecovery { known, adopted, first, .. } = round.recovery;
    let Some((_, position)) = round.newest(evidence) else { return false };
    let gaps = evidence.reports.get(&GroupId::FIRST).into_iter().flat_map(|report| &report.recoveries.gaps);
    // Each restore of the root has left a gap. That of the last one ends a few revisions before `first`.
    let restores: Vec<&Gap> =
        gaps.filter(|gap| gap.kind() == GapKind::Lost(GroupId::FIRST) && gap.before <= first).collect();

    // The copy may continue a finished recovery that never saw the state from which this root was restored, or an earlier attempt.
    let since_copy = restores.iter().filter(|gap| gap.before > position).map(|gap| gap.after);
    if since_copy.chain([known]).any(|revision| evidence.unseen_gap(revision).is_some()) {
        return true;
    }
    // Or it is from another attempt at this recovery, and lacks what the root has adopted or changed in its own.
    let restored_from = restores.iter().max_by_key(|gap| gap.before).map_or(known, |gap| gap.after);
    match CopiedDirectory::read(copy).coverage {
        Coverage::Upto(upto) => upto < known || adopted > known || restored_from > known,
        Coverage::Complete | Coverage::Legacy => false,
    }
}

/// Shards do not follow the uses of a grant, so their count may be older than the root's.
fn keep_uses_consumed(rows: &mut [Row], own: &[Row]) {
    let uses =
        own.iter().filter_map(|row| if let Row::Terms(it) = row { Some((&it.grant, it.uses_left?)) } else { None });
    let uses: BTreeMap<&GrantId, u32> = uses.collect();
    for row in rows {
        if let Row::Terms(terms) = row {
            terms.uses_left = terms.uses_left.into_iter().chain(uses.get(&terms.grant).copied()).min();
        }
    }
}

/// Returns the grant whose terms a row has, if it came from an access request.
pub(super) fn requested(row: &Row) -> Option<&GrantId> {
    if let Row::Terms(terms) = row { terms.entitlement.is_some().then_some(&terms.grant) } else { None }
}

pub(super) fn live(row: &Row) -> Option<&GrantId> {
    if let Some(Right::Grant { id, .. }) = Right::of(row) { Some(id) } else { None }
}

impl<'a> Witness<'a> {
    fn new(round: &Round, evidence: &Evidence, shard: GroupId, copy: &'a [Row]) -> Self {
        let copied = if shard == GroupId::FIRST {
            let owners = round.listed.iter().filter_map(|(tenant, listed)| Some((tenant.clone(), listed.owner?)));
            CopiedDirectory { owners: owners.collect(), coverage: Coverage::Complete }
        } else {
            CopiedDirectory::read(copy)
        };
        let is_complete = copied.coverage == Coverage::Complete;
        let mut generations: Generations =
            copied.owners.into_iter().map(|(tenant, (_, generation))| (tenant, generation)).collect();
        if !is_complete {
            let held = evidence.reports.get(&shard).into_iter().flat_map(|report| &report.claim.tenants);
            for (tenant, its_copy) in held {
                generations.entry(tenant.clone()).or_insert(its_copy.generation);
            }
        }
        Self { rights: copy.iter().filter_map(Right::of).collect(), generations, is_complete }
    }

    fn knows(&self, tenant: &TenantId, surviving: &Generations) -> bool {
        let known = self.generations.get(tenant);
        known == surviving.get(tenant) && (known.is_some() || self.is_complete)
    }
}

impl<'a> Right<'a> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "a right is a grant or a relationship")]
    pub(super) fn of(row: &'a Row) -> Option<Self> {
        match row {
            Row::Grant(id, Some(grant)) if grant.state.is_live() => {
                Some(Self::Grant { id, subject: &grant.subject, role: &grant.role, scope: &grant.scope })
            }
            Row::Relationship(relationship, true) => Some(Self::Relationship(relationship)),
            _ => None,
        }
    }

    /// Returns one of its tenants, unless it has a witness or needs none.
    fn uncertain_tenant(
        &self,
        witnesses: &BTreeMap<GroupId, Witness<'a>>,
        surviving: &Generations,
    ) -> Option<TenantId> {
        let (subject, object) = match self {
            Self::Grant { subject, scope, .. } => (*subject, *scope),
            Self::Relationship(relationship) => (&relationship.subject, &relationship.resource),
        };
        let relayed = relayed_tenant(object);
        // A relay's grant is void if it is older than its tenant, which only the root can tell.
        if let Some(tenant) = &relayed
            && !is_built_in(tenant)
            && !witnesses.get(&GroupId::FIRST).is_some_and(|root| root.knows(tenant, surviving))
        {
            return relayed;
        }
        let holder = match subject {
            Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
            Subject::Wildcard(_) => None,
        };
        let named = [Some(object), holder].into_iter().flatten().filter(|it| it.object_type.as_str() == "tenant");
        let mut tenants: Vec<TenantId> = named.filter_map(|it| it.key.as_str().parse().ok()).chain(relayed).collect();
        tenants.retain(|tenant| !is_built_in(tenant));
        let is_witness =
            |it: &Witness<'a>| it.rights.contains(self) && tenants.iter().all(|name| it.knows(name, surviving));
        if witnesses.values().any(is_witness) { None } else { tenants.into_iter().next() }
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::Grant { id, role, scope, .. } => format!("the grant `{id}` of `{role}` on `{scope}`"),
            Self::Relationship(relationship) => format!("the relationship `{relationship}`"),
        }
    }
}
