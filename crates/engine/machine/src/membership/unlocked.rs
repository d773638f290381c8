//! Memberships that give access. None does through a locked object, as in a check.

use portcullis_model::{Object, Qualifier, Relationship, Subject, TenantId, Tuple, TupleFilter};
use portcullis_schema::{Edition, Schema};

use super::{Bound, Graph, GraphSource, Relationships};
use crate::{LockSet, Read, State, since};

/// The stored relationships, of which those of a locked object are uncertain.
struct Unlocked<'a, S> {
    graph: &'a Graph<'a, S>,
    locks: &'a LockSet,
}

impl<S: State> Graph<'_, S> {
    /// Returns whether `who` is certainly among the targets, through no object that may be locked. It ignores the graph's effects.
    ///
    /// A lock is temporary, so a rule that ends access for good uses [`Graph::is_among`] instead.
    pub(crate) fn admits<'t>(
        &self,
        who: &Object,
        targets: impl IntoIterator<Item = &'t Subject> + Clone,
    ) -> Read<bool> {
        let Relationships { state, tenant, clock, edition, .. } = self.relationships;
        if !self.is_among(who, targets.clone(), Bound::Lower)? {
            return Ok(false);
        }
        let locks = state.locks(tenant)?;
        if edition < Edition::of(since::BANS_AND_LOCKS) || locks.first_on_object().is_none() {
            return Ok(true);
        }
        let unlocked = Unlocked { graph: self, locks: &locks };
        let mut groups = Vec::new();
        for group in self.token_groups {
            groups.extend((!unlocked.is_locked(group)?).then(|| group.clone()));
        }
        let graph = Graph::under(self.schema.clone(), &unlocked, tenant, clock)?;
        graph.with_token_groups(&groups).is_among(who, targets, Bound::Lower)
    }
}

impl<S: GraphSource> Unlocked<'_, S> {
    fn is_locked(&self, object: &Object) -> Read<bool> {
        Ok(self.graph.lock_on_resource(self.locks, object)?.is_some())
    }

    fn qualified(&self, resource: &Object, qualifier: Qualifier) -> Read<Qualifier> {
        Ok(if self.is_locked(resource)? { qualifier.marked() } else { qualifier })
    }
}

impl<S: GraphSource> GraphSource for Unlocked<'_, S> {
    fn schema_of(&self, _: &TenantId) -> Read<Option<Schema>> {
        Ok(self.graph.schema.clone())
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        let stored = self.graph.relationships.state.qualifier_of(tenant, relationship)?;
        stored.map(|qualifier| self.qualified(&relationship.resource, qualifier)).transpose()
    }

    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        let seen = |Tuple { relationship, qualifier }| {
            Ok(Tuple { qualifier: self.qualified(&relationship.resource, qualifier)?, relationship })
        };
        self.graph.relationships.state.tuples_of(tenant, filter, max)?.into_iter().map(seen).collect()
    }

    fn edition_of_contexts(&self) -> Read<Edition> {
        Ok(self.graph.relationships.edition)
    }
}
