//! What locks cover in older entries. Before [`MEMBERSHIP_BOUNDS`](super::MEMBERSHIP_BOUNDS), these rules ignore permissions, and
//! count every relation as a group.

use std::collections::BTreeSet;

use portcullis_model::{
    Lock, LockId, Object, PARENT, Relationship, Subject, SubjectFilter, TenantId, TupleFilter, limit,
};

use crate::command::relationships::schemaless::MEMBER;
use crate::command::{Context, Stop};
use crate::elevation::membership::{Memberships, above};
use crate::invariant::lock_paths::LockPaths;
use crate::membership::GraphSource;
use crate::{Effect, LockSet, Read, State, elevation};

/// Returns a lock on a scope or on one of its ancestors.
pub(crate) fn on_scope<'l, S: State>(
    context: &Context<'_, S>,
    locks: &'l LockSet,
    scope: &Object,
) -> Result<Option<&'l Lock>, Stop> {
    let scopes = above(context.state, context.tenant, scope, context.clock)?;
    Ok(locks.iter().find(|lock| matches!(lock.target.as_subject(), Subject::Object(object) if scopes.contains(object))))
}

/// Returns a lock on a holder or on one of its groups.
pub(crate) fn on_holder<'l, S: State>(
    context: &Context<'_, S>,
    locks: &'l LockSet,
    holder: &Object,
) -> Result<Option<&'l Lock>, Stop> {
    let groups = Memberships::of(context.state, context.tenant, holder, context.clock)?;
    Ok(locks.iter().find(|lock| groups.has(lock.target.as_subject())))
}

/// Returns whether a lock may suspend a subject's rights. One with too many groups counts as locked.
pub(crate) fn may_suspend<S: State>(
    state: &S,
    tenant: &TenantId,
    subject: &Object,
    locks: &LockSet,
) -> Result<bool, Stop> {
    let may_cover = |lock: &&Lock| match lock.target.as_subject() {
        Subject::Userset { .. } => true,
        Subject::Object(target) => target == subject,
        Subject::Wildcard(_) => false,
    };
    match groups(state, tenant, subject, &[]) {
        Ok(groups) => Ok(locks.iter().filter(may_cover).any(|lock| groups.contains(lock.target.as_subject()))),
        Err(Stop::Refused(_)) => Ok(true),
        Err(unreadable) => Err(unreadable),
    }
}

/// Refuses to delete a SCIM group, before [`super::LOCKED_GROUP_DELETION`], if a lock covers its members. `next` are the
/// relationships of the next step.
pub(crate) fn check_group_deletion<S: State>(
    context: &Context<'_, S>,
    group: &Object,
    next: &[Relationship],
    memberships: &TupleFilter,
) -> Result<(), Stop> {
    let paths = LockPaths::through(context, group)?;
    paths.check(next)?;
    if !paths.is_empty() {
        // The handler takes the group out of parents of other types, unless a dry run of this command is refused.
        let any_parent = TupleFilter { subject: memberships.subject.clone(), ..TupleFilter::default() };
        paths.check(&context.state.links_of(context.tenant, &any_parent, 1, &|link| paths.lock_on(link).is_some())?)?;
    }
    Ok(())
}

/// Returns a lock that covers the subject through a group which the effects take it out of.
#[expect(clippy::wildcard_enum_match_arm, reason = "the rules of version 9 never change")]
pub(crate) fn left_lock<S: State>(
    context: &Context<'_, S>,
    locks: &[Lock],
    who: &Object,
    effects: &[Effect],
) -> Result<Option<LockId>, Stop> {
    let removed = effects.iter().filter_map(|effect| match effect {
        Effect::DeleteRelationship { relationship, .. } => Some(relationship),
        // A membership that is rewritten with a caveat or an expiry may stop applying.
        Effect::PutTuple { tuple, .. } if tuple.qualifier.caveat.is_some() || tuple.qualifier.expires.is_some() => {
            Some(&tuple.relationship)
        }
        _ => None,
    });
    let removed: Vec<&Relationship> = removed.collect();
    if removed.is_empty() {
        return Ok(None);
    }
    let before = groups(context.state, context.tenant, who, &[])?;
    let after = groups(context.state, context.tenant, who, &removed)?;
    let is_left = |lock: &&Lock| before.contains(lock.target.as_subject()) && !after.contains(lock.target.as_subject());
    Ok(locks.iter().find(is_left).map(|lock| lock.id.clone()))
}

/// Returns the subject, its wildcard and its groups, ignoring the relationships in `without`. Conditional memberships are included.
pub(crate) fn groups<S: State>(
    state: &S,
    tenant: &TenantId,
    who: &Object,
    without: &[&Relationship],
) -> Result<BTreeSet<Subject>, Stop> {
    let mut pending = vec![Subject::Object(who.clone()), Subject::Wildcard(who.object_type.clone())];
    let mut known: BTreeSet<Subject> = pending.iter().cloned().collect();
    let without: BTreeSet<&Relationship> = without.iter().copied().collect();
    while let Some(subject) = pending.pop() {
        let filter = TupleFilter { subject: Some(SubjectFilter::from(&subject)), ..TupleFilter::default() };
        for relationship in state.relationships(tenant, &filter, limit::MEMBERSHIPS_MAX + 1)? {
            if without.contains(&relationship) {
                continue;
            }
            let group = Subject::Userset { object: relationship.resource, relation: relationship.relation };
            if known.insert(group.clone()) {
                pending.push(group);
            }
        }
        if known.len() > limit::MEMBERSHIPS_MAX {
            let max = limit::MEMBERSHIPS_MAX as u64;
            return Err(elevation::Refusal::TooManyGroups { who: who.clone(), max }.into());
        }
    }
    Ok(known)
}

/// Maximum number of groups or scopes to follow. A subject that reaches the limit is treated as locked.
const REACHED_MAX: usize = 1_000;

/// Locks in `system`, and the relationships that a command is about to add.
pub(crate) struct Locked<'a, S> {
    pub(crate) state: &'a S,
    pub(crate) locks: &'a LockSet,
    pub(crate) added: Vec<&'a Relationship>,
}

impl<S: State> Locked<'_, S> {
    /// Returns whether any lock covers the subject or the object.
    pub(crate) fn covers(&self, subject: &Object, object: &Object) -> Read<bool> {
        let subjects = vec![Subject::Object(subject.clone()), Subject::Wildcard(subject.object_type.clone())];
        Ok(self.reaches_lock(subjects, groups_of, group)?
            || self.reaches_lock(vec![Subject::Object(object.clone())], parents_of, parent)?)
    }

    /// Returns whether a lock targets any node reachable from `reached`. `next` selects a node's relationships, and
    /// `end` returns the node that each leads to.
    fn reaches_lock(
        &self,
        mut reached: Vec<Subject>,
        next: fn(&Subject) -> TupleFilter,
        end: fn(&Relationship) -> Subject,
    ) -> Read<bool> {
        let mut known: BTreeSet<Subject> = reached.iter().cloned().collect();
        let mut position = 0;
        while let Some(node) = reached.get(position) {
            if self.locks.on(node).next().is_some() {
                return Ok(true);
            }
            let filter = next(node);
            let stored = self.state.relationships(&TenantId::system(), &filter, REACHED_MAX)?;
            let added = self.added.iter().copied().filter(|relationship| filter.matches(relationship));
            for node in stored.iter().chain(added).map(end) {
                if known.insert(node.clone()) {
                    reached.push(node);
                }
            }
            if reached.len() >= REACHED_MAX {
                return Ok(true);
            }
            position += 1;
        }
        Ok(false)
    }
}

fn groups_of(member: &Subject) -> TupleFilter {
    let subject = Some(SubjectFilter::from(member));
    TupleFilter { relation: MEMBER.parse().ok(), subject, ..TupleFilter::default() }
}

fn group(relationship: &Relationship) -> Subject {
    Subject::Userset { object: relationship.resource.clone(), relation: relationship.relation.clone() }
}

fn parents_of(child: &Subject) -> TupleFilter {
    let (object_type, key) = match child {
        Subject::Object(Object { object_type, key }) | Subject::Userset { object: Object { object_type, key }, .. } => {
            (object_type, Some(key.clone()))
        }
        Subject::Wildcard(object_type) => (object_type, None),
    };
    TupleFilter {
        resource_type: Some(object_type.clone()),
        resource_key: key,
        relation: PARENT.parse().ok(),
        ..TupleFilter::default()
    }
}

fn parent(relationship: &Relationship) -> Subject {
    relationship.subject.clone()
}
