use portcullis_model::{LockId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Deletes a lock, which restores the access that it denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteLock {
    pub id: LockId,
}

impl DeleteLock {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Lock(tenant.clone(), self.id.clone())], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let lock = context.state.lock(context.tenant, &self.id)?;
        let lock = lock.ok_or_else(|| Refusal::LockMissing(self.id.clone()))?;
        let effect = Effect::DeleteLock { tenant: context.tenant.clone(), id: lock.id, target: lock.target };
        Ok(((), vec![effect]))
    }
}
