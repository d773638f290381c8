use portcullis_model::{GrantFilter, GrantId, TenantId, limit};
use serde::{Deserialize, Serialize};

use super::revoke_grants::revoke;
use crate::command::{Context, Decided, Stop};
use crate::{Refusal, State, Touch, WriteSet};

/// Atomically revokes all live grants that match a filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeByFilter {
    pub filter: GrantFilter,
}

impl RevokeByFilter {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Grants(tenant.clone(), self.filter.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        let max = limit::ENDED_BY_FILTER_MAX;
        let live = context.state.live_grants(context.tenant, &self.filter, max + 1)?;
        if live.len() > max {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        Ok(revoke(context, live))
    }
}
