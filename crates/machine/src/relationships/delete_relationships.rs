use portcullis_model::{Relationship, RelationshipFilter, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Outcome, Refusal, State, Touch, WriteSet};

/// Atomically deletes all relationships that match a filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRelationships {
    /// Selects the relationships.
    pub filter: RelationshipFilter,
}

impl DeleteRelationships {
    pub(crate) fn footprint(&self, tenant: &TenantId) -> WriteSet {
        WriteSet {
            may_add: Vec::new(),
            may_remove: vec![Touch::Relationships(tenant.clone(), self.filter.clone().into())],
        }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let most = limit::ENDED_BY_FILTER_MAX;
        let selected = context.state.relationships(context.tenant, &TupleFilter::from(&self.filter), most + 1)?;
        if selected.len() > most {
            return Err(Refusal::FilterTooWide { most: most as u64 }.into());
        }
        let delete = |relationship: &Relationship| Effect::DeleteRelationship {
            tenant: context.tenant.clone(),
            relationship: relationship.clone(),
        };
        let effects = selected.iter().map(delete).collect();
        Ok((Outcome::Relationships { created: 0, deleted: selected.len() as u64 }, effects))
    }
}
