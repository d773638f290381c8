use std::collections::BTreeSet;

use portcullis_model::{Relationship, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::openfga::Exclusions;
use crate::outcome::Deleted;
use crate::{Effect, Read, Refusal, State, Touch, WriteSet, since};

/// Deletes relationships that match a filter, up to a limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTuples {
    pub filter: TupleFilter,
    /// The maximum number to delete, capped at [`limit::ENDED_BY_FILTER_MAX`].
    pub max: u64,
    /// If more match: whether to delete `max` of them instead of refusing the command.
    pub partly: bool,
}

impl DeleteTuples {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Relationships(tenant.clone(), self.filter.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Deleted>, Stop> {
        let max = usize::try_from(self.max).unwrap_or(usize::MAX).min(limit::ENDED_BY_FILTER_MAX);
        let mut selected = context.state.relationships(context.tenant, &self.filter, max + 1)?;
        let more = selected.len() > max;
        if more && !self.partly {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        selected.truncate(max);
        if more && context.version >= since::EXCLUSIONS_LAST {
            selected = self.postpone_exclusions(context, selected)?;
        }
        let delete = |relationship: &Relationship| Effect::DeleteRelationship {
            tenant: context.tenant.clone(),
            relationship: relationship.clone(),
        };
        let effects = selected.iter().map(delete).collect();
        Ok((Deleted { deleted: selected.len() as u64, more }, effects))
    }

    /// Replaces the selected exclusions with other matches, as far as there are any. Deleting a ban before the access that it
    /// excludes would allow what neither the old nor the final state allows.
    fn postpone_exclusions<S: State>(
        &self,
        context: &Context<'_, S>,
        mut selected: Vec<Relationship>,
    ) -> Read<Vec<Relationship>> {
        let Context { state, tenant, .. } = *context;
        let exclusions = Exclusions::of(state, tenant)?;
        if !selected.iter().any(|relationship| exclusions.contains(relationship)) {
            return Ok(selected);
        }
        let count = selected.len();
        let mut chosen = BTreeSet::new();
        // A filter for each relation lets the scans skip the exclusions, and resume where the last step ended.
        for (object_type, relation) in exclusions.other_relations(state, tenant)? {
            if chosen.len() < count
                && self.filter.resource_type.as_ref().is_none_or(|wanted| *wanted == object_type)
                && self.filter.relation.as_ref().is_none_or(|wanted| *wanted == relation)
            {
                let filter =
                    TupleFilter { resource_type: Some(object_type), relation: Some(relation), ..self.filter.clone() };
                chosen.extend(state.relationships(tenant, &filter, count - chosen.len())?);
            }
        }
        selected.retain(|relationship| !chosen.contains(relationship));
        Ok(chosen.into_iter().chain(selected).take(count).collect())
    }
}
