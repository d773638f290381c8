//! Decides whether an added relationship puts something under a lock.

use std::collections::BTreeSet;

use portcullis_model::{Lock, Object, Relationship, Subject, TenantId, TupleFilter, TypeName};

use crate::{Read, State};

const PARENT: &str = "parent";

/// What a tenant's locks cover, in the restored state and through the additions so far. Relations are ignored, which
/// errs towards listing.
#[derive(Default)]
pub(super) struct LockReach {
    /// The locked groups, and everything that they refer to.
    groups: BTreeSet<Object>,
    /// The locked objects, and those that were added below them.
    objects: BTreeSet<Object>,
    /// The types that are locked as a whole.
    types: BTreeSet<TypeName>,
}

impl LockReach {
    pub(super) fn new<S: State>(state: &S, tenant: &TenantId, locks: &[Lock]) -> Read<Self> {
        let mut reach = Self::default();
        for lock in locks {
            match lock.target.as_subject() {
                Subject::Userset { object, .. } => reach.add_group(state, tenant, object)?,
                Subject::Object(object) => reach.objects.extend([object.clone()]),
                Subject::Wildcard(object_type) => reach.types.extend([object_type.clone()]),
            }
        }
        Ok(reach)
    }

    /// Returns whether the relationship extends a lock, and if so takes note of what it adds.
    pub(super) fn extend<S: State>(&mut self, state: &S, tenant: &TenantId, added: &Relationship) -> Read<bool> {
        let (is_member, subject) = (self.groups.contains(&added.resource), object_of(&added.subject));
        let Some(subject) = subject else { return Ok(is_member) };
        if is_member {
            self.add_group(state, tenant, subject)?;
        }
        let is_below = added.relation.as_str() == PARENT && self.covers(state, tenant, subject)?;
        if is_below {
            self.objects.insert(added.resource.clone());
        }
        Ok(is_member || is_below)
    }

    fn add_group<S: State>(&mut self, state: &S, tenant: &TenantId, group: &Object) -> Read<()> {
        let mut next = vec![group.clone()];
        while let Some(object) = next.pop() {
            if self.groups.insert(object.clone()) {
                next.extend(
                    stored_on(state, tenant, object)?.iter().filter_map(|one| object_of(&one.subject)).cloned(),
                );
            }
        }
        Ok(())
    }

    /// Returns whether the object or one of its ancestors is locked.
    fn covers<S: State>(&self, state: &S, tenant: &TenantId, object: &Object) -> Read<bool> {
        if self.objects.is_empty() && self.types.is_empty() {
            return Ok(false);
        }
        let (mut next, mut seen) = (vec![object.clone()], BTreeSet::new());
        while let Some(object) = next.pop() {
            if self.objects.contains(&object) || self.types.contains(&object.object_type) {
                return Ok(true);
            }
            if seen.insert(object.clone()) {
                let stored = stored_on(state, tenant, object)?;
                let parents = stored.iter().filter(|one| one.relation.as_str() == PARENT);
                next.extend(parents.filter_map(|one| object_of(&one.subject)).cloned());
            }
        }
        Ok(false)
    }
}

fn stored_on<S: State>(state: &S, tenant: &TenantId, resource: Object) -> Read<Vec<Relationship>> {
    let (resource_type, resource_key) = (Some(resource.object_type), Some(resource.key));
    state.relationships(tenant, &TupleFilter { resource_type, resource_key, ..TupleFilter::default() }, usize::MAX)
}

fn object_of(subject: &Subject) -> Option<&Object> {
    match subject {
        Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
        Subject::Wildcard(_) => None,
    }
}
