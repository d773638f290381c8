use portcullis_model::{Grant, GrantId, GrantState, Object, Revision, RoleId, Subject, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Activates grants whose start time has certainly passed. Proposed by the leader in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartGrants {
    pub due: Vec<DueStart>,
}

/// A grant that is due to start. It includes every field that checks read, so that readers know what the command may
/// add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueStart {
    pub tenant: TenantId,
    pub id: GrantId,
    /// The grant's modification revision as the leader read it.
    pub version: Revision,
    pub subject: Subject,
    pub role: RoleId,
    pub scope: Object,
}

impl StartGrants {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let touch = |due: &DueStart| Touch::WholeGrant {
            tenant: due.tenant.clone(),
            id: due.id.clone(),
            subject: due.subject.clone(),
            role: due.role.clone(),
            scope: due.scope.clone(),
        };
        WriteSet { may_add: self.due.iter().map(touch).collect(), may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        let mut started = Vec::new();
        let mut effects = Vec::new();
        for due in &self.due {
            let Some(grant) = context.state.grant(&due.tenant, &due.id)? else {
                continue;
            };
            if grant.modified != due.version || grant.state != GrantState::Scheduled {
                continue;
            }
            if (&grant.subject, &grant.role, &grant.scope) != (&due.subject, &due.role, &due.scope) {
                return Err(Refusal::GrantDiffers(due.id.clone()).into());
            }
            let grant = Box::new(Grant { state: GrantState::Active, modified: context.revision, ..grant });
            started.push(due.id.clone());
            effects.push(Effect::PutGrant { tenant: due.tenant.clone(), grant });
        }
        Ok((started, effects))
    }
}
