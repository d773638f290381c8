use portcullis_model::{Grant, GrantId, GrantState, Revision, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, Touch, WriteSet};

/// Expires grants whose end time may have passed. Proposed by the leader in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireGrants {
    pub due: Vec<DueEnd>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueEnd {
    pub tenant: TenantId,
    pub id: GrantId,
    /// The grant's modification revision as the leader read it. A grant modified since is skipped.
    pub version: Revision,
}

impl ExpireGrants {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let touch = |due: &DueEnd| Touch::Grant(due.tenant.clone(), due.id.clone());
        WriteSet { may_add: Vec::new(), may_remove: self.due.iter().map(touch).collect() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        let mut ended = Vec::new();
        let mut effects = Vec::new();
        for due in &self.due {
            let Some(grant) = context.state.grant(&due.tenant, &due.id)? else {
                continue;
            };
            if grant.modified != due.version || !grant.state.is_live() || grant.window.end.is_none() {
                continue;
            }
            let at = context.clock.reading;
            // A grant that ends before its approved end has lapsed for lack of a heartbeat.
            let agreed = context.state.terms(&due.tenant, &due.id)?.and_then(|terms| terms.agreed_end);
            let is_lapsed = agreed.is_some_and(|agreed| grant.window.end < Some(agreed));
            let state = if is_lapsed { GrantState::Lapsed { at } } else { GrantState::Ended { at } };
            let grant = Box::new(Grant { state, modified: context.revision, ..grant });
            ended.push(due.id.clone());
            effects.push(Effect::PutGrant { tenant: due.tenant.clone(), grant });
        }
        Ok((ended, effects))
    }
}
