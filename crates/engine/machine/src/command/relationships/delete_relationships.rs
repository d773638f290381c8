use portcullis_model::{Relationship, RelationshipFilter, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::outcome::Counts;
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Atomically deletes all relationships that match a filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRelationships {
    pub filter: RelationshipFilter,
}

impl DeleteRelationships {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet {
            may_add: Vec::new(),
            may_remove: vec![Touch::Relationships(tenant.clone(), self.filter.clone().into())],
        }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Counts>, Stop> {
        let max = limit::ENDED_BY_FILTER_MAX;
        let selected = context.state.relationships(context.tenant, &TupleFilter::from(&self.filter), max + 1)?;
        if selected.len() > max {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        let delete = |relationship: &Relationship| Effect::DeleteRelationship {
            tenant: context.tenant.clone(),
            relationship: relationship.clone(),
        };
        let effects = selected.iter().map(delete).collect();
        Ok((Counts { created: 0, deleted: selected.len() as u64 }, effects))
    }
}
