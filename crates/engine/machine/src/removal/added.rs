//! The restored relationships together with all that were added later, whatever their order.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{ObjectKey, Qualifier, Relationship, SubjectIdSelector, TenantId, Tuple, TupleFilter};
use portcullis_schema::Schema;

use crate::membership::GraphSource;
use crate::membership::reach::object_of;
use crate::{Read, State};

/// The relationships that were added to a tenant after the restore point, under the id of each end.
#[derive(Clone, Default)]
pub(super) struct Added(BTreeMap<ObjectKey, BTreeSet<Relationship>>);

/// Serves only the searches of a [`LockReach`](crate::membership::LockReach), which name one end and ignore conditions.
pub(super) struct WithAdded<'a, S>(pub(super) &'a S, pub(super) &'a Added);

impl Added {
    pub(super) fn insert(&mut self, relationship: &Relationship) {
        for end in object_of(&relationship.subject).into_iter().chain([&relationship.resource]) {
            self.0.entry(end.key.clone()).or_default().insert(relationship.clone());
        }
    }
}

impl<S: State> GraphSource for WithAdded<'_, S> {
    fn schema_of(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        self.0.schema(tenant)
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        self.0.qualifier(tenant, relationship)
    }

    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        let end = match filter.subject.as_ref().and_then(|subject| subject.which.as_ref()) {
            Some(SubjectIdSelector::One(key)) => Some(key),
            Some(_) | None => filter.resource_key.as_ref(),
        };
        let added = end.and_then(|key| self.1.0.get(key)).into_iter().flatten().filter(|one| filter.matches(one));
        Ok(self
            .0
            .tuples_of(tenant, filter, max)?
            .into_iter()
            .chain(added.cloned().map(Tuple::from))
            .take(max)
            .collect())
    }
}
