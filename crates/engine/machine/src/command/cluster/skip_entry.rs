use portcullis_model::{Subject, TenantId};
use serde::{Deserialize, Serialize};

use crate::apply::is_expired;
use crate::command::{Context, Decided, Stop};
use crate::{Effect, Idempotency, IdempotencyRecord, IdempotencyRecordKey, Refusal, State, WriteSet, old_rules};

/// Takes the place of a log entry that stops every replica. No node proposes it: an operator writes it into each stopped node's log.
/// Runs in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipEntry {
    /// The tenant of the skipped command.
    pub tenant: TenantId,
    pub caller: Subject,
    /// Its name in the audit log.
    pub command: String,
    /// Its idempotency key.
    pub idempotency: Option<Idempotency>,
    /// The SHA-256 of the skipped entry.
    pub digest: [u8; 32],
}

impl SkipEntry {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    /// Records a refusal under the skipped command's idempotency key, so that a retry does not stop the cluster again.
    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Some(Idempotency { key, digest }) = self.idempotency.clone() else {
            return Ok(((), Vec::new()));
        };
        let key = IdempotencyRecordKey { tenant: self.tenant.clone(), caller: self.caller.clone(), key };
        let is_live = |old| context.version < old_rules::SKIP_OVER_EXPIRED_KEY || !is_expired(&old, context.clock);
        if !context.state.has_tenant(&key.tenant)? || context.state.idempotency_record(&key)?.is_some_and(is_live) {
            return Ok(((), Vec::new()));
        }
        let revision = context.revision;
        let at = context.clock.reading;
        let record = IdempotencyRecord { digest, revision, at, result: Err(Refusal::EntrySkipped(revision)) };
        let IdempotencyRecordKey { tenant, caller, key } = key;
        Ok(((), vec![Effect::Remember { tenant, caller, key, idempotency_record: Box::new(record) }]))
    }
}
