pub(crate) mod step;

use portcullis_model::{Relationship, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::outcome::Deleted;
use crate::{Effect, Refusal, State, Touch, WriteSet, old_rules};

/// Deletes relationships that match a filter, up to a limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTuples {
    pub filter: TupleFilter,
    /// The maximum number to delete, capped at [`limit::ENDED_BY_FILTER_MAX`].
    pub max: u64,
    /// If more match: whether to delete a step of about `max` instead of refusing the command.
    pub partly: bool,
}

impl DeleteTuples {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Relationships(tenant.clone(), self.filter.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Deleted>, Stop> {
        let max = usize::try_from(self.max).unwrap_or(usize::MAX).min(limit::ENDED_BY_FILTER_MAX);
        let mut selected = context.state.relationships(context.tenant, &self.filter, max + 1)?;
        let mut more = selected.len() > max;
        if more && !self.partly {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        selected.truncate(max);
        if more && context.version >= old_rules::SAFE_STEPS {
            (selected, more) = step::select(context, &self.filter, selected)?;
        } else if more && context.version >= old_rules::EXCLUSIONS_LAST {
            selected = self.postpone_exclusions(context, selected)?;
        }
        let delete = |relationship: &Relationship| Effect::DeleteRelationship {
            tenant: context.tenant.clone(),
            relationship: relationship.clone(),
        };
        let effects = selected.iter().map(delete).collect();
        Ok((Deleted { deleted: selected.len() as u64, more }, effects))
    }
}
