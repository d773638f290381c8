//! Decides whether an added relationship puts something under a lock.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Lock, Object, Relationship, Subject, TenantId, TupleFilter, TypeName};
use portcullis_schema::{Schema, is_container_link};

use crate::membership::Containers;
use crate::{Read, State};

/// The relationships that were added to a tenant after the restore point, by resource.
#[derive(Clone, Default)]
pub(super) struct Added(BTreeMap<Object, BTreeSet<Relationship>>);

/// What a tenant's locks cover, in the restored state and through all later additions, whatever their order. Relations
/// are ignored, which errs towards listing.
#[derive(Default)]
pub(super) struct LockReach {
    added: Added,
    /// The restored schemas and the later ones.
    schemas: Vec<Schema>,
    /// The locked groups, and everything that they refer to.
    groups: BTreeSet<Object>,
    objects: BTreeSet<Object>,
    types: BTreeSet<TypeName>,
}

impl Added {
    pub(super) fn insert(&mut self, relationship: &Relationship) {
        self.0.entry(relationship.resource.clone()).or_default().insert(relationship.clone());
    }
}

impl LockReach {
    pub(super) fn new<S: State>(
        state: &S,
        tenant: &TenantId,
        locks: &[Lock],
        added: Added,
        later: &[Schema],
    ) -> Read<Self> {
        let schemas = [Containers::for_locks(state, tenant, locks)?.schemas(), later].concat();
        let mut reach = Self { added, schemas, ..Self::default() };
        for lock in locks {
            match lock.target.as_subject() {
                Subject::Userset { object, .. } => reach.add_group(state, tenant, object)?,
                Subject::Object(object) => reach.objects.extend([object.clone()]),
                Subject::Wildcard(object_type) => reach.types.extend([object_type.clone()]),
            }
        }
        Ok(reach)
    }

    /// Returns whether the relationship adds a member to a locked group, or a descendant to a locked object.
    pub(super) fn is_extended_by<S: State>(&self, state: &S, tenant: &TenantId, added: &Relationship) -> Read<bool> {
        Ok(self.groups.contains(&added.resource) || self.passes_through(state, tenant, added)?)
    }

    /// Returns whether the relationship places its resource inside a locked object.
    pub(super) fn passes_through<S: State>(&self, state: &S, tenant: &TenantId, link: &Relationship) -> Read<bool> {
        match object_of(&link.subject) {
            Some(parent) if is_container_link(&self.schemas, link) => self.covers(state, tenant, parent),
            Some(_) | None => Ok(false),
        }
    }

    fn add_group<S: State>(&mut self, state: &S, tenant: &TenantId, group: &Object) -> Read<()> {
        let mut next = vec![group.clone()];
        while let Some(object) = next.pop() {
            if self.groups.insert(object.clone()) {
                let relationships = self.relationships_of(state, tenant, object)?;
                next.extend(relationships.iter().filter_map(|one| object_of(&one.subject)).cloned());
            }
        }
        Ok(())
    }

    /// Returns whether the object or one of its ancestors is locked.
    fn covers<S: State>(&self, state: &S, tenant: &TenantId, object: &Object) -> Read<bool> {
        if self.objects.is_empty() && self.types.is_empty() {
            return Ok(false);
        }
        let mut next = vec![object.clone()];
        let mut seen = BTreeSet::new();
        while let Some(object) = next.pop() {
            if self.objects.contains(&object) || self.types.contains(&object.object_type) {
                return Ok(true);
            }
            if seen.insert(object.clone()) {
                let relationships = self.relationships_of(state, tenant, object)?;
                let parents = relationships.iter().filter(|one| is_container_link(&self.schemas, one));
                next.extend(parents.filter_map(|one| object_of(&one.subject)).cloned());
            }
        }
        Ok(false)
    }

    /// Returns the restored and the added relationships of a resource.
    fn relationships_of<S: State>(&self, state: &S, tenant: &TenantId, resource: Object) -> Read<Vec<Relationship>> {
        let added = self.added.0.get(&resource);
        let resource_type = Some(resource.object_type);
        let resource_key = Some(resource.key);
        let filter = TupleFilter { resource_type, resource_key, ..TupleFilter::default() };
        let mut relationships = state.relationships(tenant, &filter, usize::MAX)?;
        relationships.extend(added.into_iter().flatten().cloned());
        Ok(relationships)
    }
}

fn object_of(subject: &Subject) -> Option<&Object> {
    match subject {
        Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
        Subject::Wildcard(_) => None,
    }
}
