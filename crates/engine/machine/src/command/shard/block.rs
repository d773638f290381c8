//! Blocks, which refuse a caller in one shard while the root may be unreachable.
//!
//! A block is a lock in the shard's copy of `system`, so that leases, caches and erasure treat it like any other. The copy
//! recognizes it by its id, and leaves it alone.

use portcullis_model::{Lock, LockTarget, Object, Subject, TenantId};
use serde::{Deserialize, Serialize};

use super::Refusal;
use crate::command::{Context, CreateLock, Decided, End, Stop};
use crate::{Effect, State, Touch, WriteSet, old_rules};

/// Begins the id of every block, and of no other lock of `system`.
pub(crate) const ID_PREFIX: &str = "shard-block-";
/// Begins the id of a block, before its revision. Ids outlive an erasure, so they must not depend on the name.
const REVISION_PREFIX: &str = "shard-block-at-";

/// Blocks or unblocks a subject, or the object of an API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockCaller {
    pub caller: Object,
    pub is_blocked: bool,
}

/// Returns whether a lock of `system` in a shard is a block.
pub fn is_block(lock: &Lock) -> bool {
    let Subject::Object(caller) = lock.target.as_subject() else { return false };
    lock.id.as_str().starts_with(REVISION_PREFIX) || lock.id == old_rules::shards::block_id(caller)
}

impl BlockCaller {
    /// The id of the lock is not known before the command is applied.
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let touched = vec![Touch::Tenant(tenant.clone())];
        if self.is_blocked {
            WriteSet { may_add: Vec::new(), may_remove: touched }
        } else {
            WriteSet { may_add: touched, may_remove: Vec::new() }
        }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, version, revision, .. } = *context;
        if state.shard_progress()?.is_none() {
            return Err(Refusal::NotInRoot.into());
        }
        let target = LockTarget::try_from(Subject::Object(self.caller.clone())).expect("INVARIANT: it is no wildcard");
        let (id, existing) = if version < old_rules::BLOCK_IDS {
            old_rules::shards::block(context, &self.caller)?
        } else {
            let id = format!("{REVISION_PREFIX}{}", revision.0).parse().expect("INVARIANT: the id matches the grammar");
            (id, state.locks(tenant)?.on(target.as_subject()).filter(|lock| is_block(lock)).cloned().collect())
        };
        let effects = match (self.is_blocked, existing.is_empty()) {
            (true, true) => CreateLock { id, target, end: End::Never }.decide(context)?.1,
            (true, false) => Vec::new(),
            (false, _) => {
                let delete = |Lock { id, target, .. }| Effect::DeleteLock { tenant: tenant.clone(), id, target };
                existing.into_iter().map(delete).collect()
            }
        };
        Ok(((), effects))
    }
}
