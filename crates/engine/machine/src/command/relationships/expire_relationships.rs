use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_model::{Relationship, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::membership::Containers;
use crate::outcome::Counts;
use crate::{Effect, LockSet, State, Touch, WriteSet};

/// Deletes relationships that may have expired. Proposed by the leader in the `system` tenant.
///
/// Without items, it makes the store clear a slice of deleted tenants' expirations, and of compacted history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireRelationships {
    pub due: Vec<DueRelationship>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueRelationship {
    pub tenant: TenantId,
    pub relationship: Relationship,
    /// The expiry as the leader read it. A relationship whose expiry has changed since is skipped.
    pub expires: Timestamp,
}

impl ExpireRelationships {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let touch = |due: &DueRelationship| Touch::Relationship(due.tenant.clone(), due.relationship.clone());
        WriteSet { may_add: Vec::new(), may_remove: self.due.iter().map(touch).collect() }
    }

    /// Deletes the relationships in the order given, and reports how many were deleted.
    ///
    /// A relationship that grants access expires slightly early rather than late. One that may deny access is skipped
    /// until it has certainly expired, because its expiry grants access.
    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Counts>, Stop> {
        let mut effects = Vec::new();
        let mut by_tenant: BTreeMap<&TenantId, (Containers, Arc<LockSet>)> = BTreeMap::new();
        for DueRelationship { tenant, relationship, expires } in &self.due {
            let Relationship { resource, relation, .. } = relationship;
            let schema = context.state.schema(tenant)?;
            if !by_tenant.contains_key(tenant) {
                let locks = context.state.locks(tenant)?;
                by_tenant.insert(tenant, (Containers::for_locks(context.state, tenant, &locks)?, locks));
            }
            let (containers, locks) = &by_tenant[tenant];
            let takes_away = schema.is_some_and(|schema| schema.takes_away(&resource.object_type, relation.as_str()))
                || containers.may_extend(locks, relationship);
            if takes_away && context.clock.earliest() < *expires {
                continue;
            }
            let qualifier = context.state.qualifier(tenant, relationship)?;
            if qualifier.is_some_and(|qualifier| qualifier.expires == Some(*expires)) {
                effects.push(Effect::DeleteRelationship { tenant: tenant.clone(), relationship: relationship.clone() });
            }
        }
        Ok((Counts { created: 0, deleted: effects.len() as u64 }, effects))
    }
}
