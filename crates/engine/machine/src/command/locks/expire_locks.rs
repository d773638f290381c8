use portcullis_model::{LockId, Revision, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, Touch, WriteSet};

/// Deletes locks that have certainly expired. Proposed by the leader in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireLocks {
    pub due: Vec<DueLock>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueLock {
    pub tenant: TenantId,
    pub id: LockId,
    /// The lock's creation revision. A newer lock with the same id is skipped.
    pub version: Revision,
}

impl ExpireLocks {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let touch = |due: &DueLock| Touch::Lock(due.tenant.clone(), due.id.clone());
        WriteSet { may_add: self.due.iter().map(touch).collect(), may_remove: Vec::new() }
    }

    /// Skips locks that may not have expired yet: expiry restores access, so it must never be early.
    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let mut effects = Vec::new();
        for DueLock { tenant, id, version } in &self.due {
            let lock = context.state.lock(tenant, id)?.filter(|lock| lock.created == *version);
            let has_ended = |end| context.clock.earliest() >= end;
            if let Some(lock) = lock.filter(|lock| lock.end.is_some_and(has_ended)) {
                effects.push(Effect::DeleteLock { tenant: tenant.clone(), id: lock.id, target: lock.target });
            }
        }
        Ok(((), effects))
    }
}
