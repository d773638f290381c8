//! Blocks, which refuse a caller in one shard while the root may be unreachable.
//!
//! A block is a lock in the shard's copy of `system`, so that leases, caches and erasure treat it like any other. Its id
//! follows from its subject, by which the copy recognizes it and leaves it alone.

use portcullis_model::{Lock, LockId, LockTarget, Object, Subject, TenantId};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Refusal;
use crate::command::{Context, CreateLock, Decided, End, Stop};
use crate::{Effect, State, Touch, WriteSet};

/// Begins the id of every block, and of no other lock of `system`.
pub(super) const ID_PREFIX: &str = "shard-block-";

/// Blocks or unblocks a subject, or the object of an API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockCaller {
    pub caller: Object,
    pub is_blocked: bool,
}

/// Returns whether a lock of `system` in a shard is a block.
pub fn is_block(lock: &Lock) -> bool {
    matches!(lock.target.as_subject(), Subject::Object(caller) if lock.id == lock_id(caller))
}

impl BlockCaller {
    fn lock(&self) -> CreateLock {
        let target = LockTarget::try_from(Subject::Object(self.caller.clone()));
        CreateLock { id: lock_id(&self.caller), target: target.expect("INVARIANT: it is no wildcard"), end: End::Never }
    }

    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        if self.is_blocked {
            return self.lock().write_set(tenant);
        }
        WriteSet { may_add: vec![Touch::Lock(tenant.clone(), lock_id(&self.caller))], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, .. } = *context;
        if state.shard_progress()?.is_none() {
            return Err(Refusal::NotInRoot.into());
        }
        let effects = match (state.lock(tenant, &lock_id(&self.caller))?, self.is_blocked) {
            (None, true) => self.lock().decide(context)?.1,
            (Some(Lock { id, target, .. }), false) => vec![Effect::DeleteLock { tenant: tenant.clone(), id, target }],
            (Some(_), true) | (None, false) => Vec::new(),
        };
        Ok(((), effects))
    }
}

fn lock_id(caller: &Object) -> LockId {
    let digest = Sha256::digest(caller.to_string());
    let number = digest.iter().take(16).fold(0, |number: u128, byte| number << 8 | u128::from(*byte));
    format!("{ID_PREFIX}{number:032x}").parse().expect("INVARIANT: the id matches the grammar")
}
