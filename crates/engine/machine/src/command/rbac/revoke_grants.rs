use std::collections::BTreeSet;

use portcullis_model::{Grant, GrantId, GrantState, TenantId, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Revokes grants by id. Grants that have already ended are skipped; an unknown id refuses the whole command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeGrants {
    pub ids: BTreeSet<GrantId>,
}

impl RevokeGrants {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let touch = |id: &GrantId| Touch::Grant(tenant.clone(), id.clone());
        WriteSet { may_add: Vec::new(), may_remove: self.ids.iter().map(touch).collect() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        if self.ids.len() > limit::UPDATES_MAX {
            let given = self.ids.len() as u64;
            let max = limit::UPDATES_MAX as u64;
            return Err(Refusal::TooMany { what: "grants to revoke".to_owned(), given, max }.into());
        }
        let mut live = Vec::new();
        for id in &self.ids {
            let grant = context.state.grant(context.tenant, id)?;
            let grant = grant.ok_or_else(|| Refusal::GrantMissing(id.clone()))?;
            if grant.state.is_live() {
                live.push(grant);
            }
        }
        Ok(revoke(context, live))
    }
}

/// Revokes the `live` grants, recording the command's reason.
pub(crate) fn revoke<S: State>(context: &Context<'_, S>, live: Vec<Grant>) -> Decided<Vec<GrantId>> {
    let ids = live.iter().map(|grant| grant.id.clone()).collect();
    let end = |grant: Grant| {
        let state = GrantState::Revoked {
            at: context.clock.reading,
            by: context.actor.clone(),
            reason: context.reason.cloned(),
        };
        let grant = Box::new(Grant { state, modified: context.revision, ..grant });
        Effect::PutGrant { tenant: context.tenant.clone(), grant }
    };
    (ids, live.into_iter().map(end).collect())
}
