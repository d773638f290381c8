//! Node support for detection rules: finding callers that expanded their own access, and raising deduplicated alerts.
//! The server runs the rules themselves.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use data_encoding::HEXLOWER;
use portcullis_consensus::Ack;
use portcullis_machine::command::RaiseAlert;
use portcullis_machine::{Change, Gain, IdempotencyRecordKey, Operation, Precondition, Refusal};
use portcullis_model::{Actor, Alert, IdempotencyKey, RelationName, Revision, Subject, TenantId, Verified};
use portcullis_storage::state::ReadLimits;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::facets::Events;
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::write::propose::WriteError;
use crate::write::write_request::{ALERT_DIGEST, WriteRequest};

/// The caller of all alert writes. It is the same on every node, so that idempotency keys deduplicate across nodes.
const CALLER: &str = "cluster:signals";
const READ_LIMITS: ReadLimits = ReadLimits { records: 256, bytes: 256 * 1_024 };

impl Events<'_> {
    /// Returns whether this node runs the rules over changes, which the leader does.
    pub fn runs_detection_rules(self) -> bool {
        self.node.leader() == Some(self.node.id()) && self.node.shards().require_upgraded().is_ok()
    }

    /// Returns when a tenant's schema was written, and the relations that its arrows follow.
    pub fn followed_relations(self, tenant: &TenantId) -> Result<(Revision, BTreeSet<RelationName>), ViewError> {
        Ok(self.node.reader.followed_relations(tenant)?)
    }

    /// Returns the access that the authors of a change gained through it. Blocks on disk I/O.
    pub fn expansion(self, change: &Change) -> Result<Vec<Gain>, ViewError> {
        self.node.reader.expansion(change).map_err(|error| {
            let floor = self.node.history_floor();
            if change.revision <= floor {
                ViewError::NotRetained { requested: Revision(change.revision.0.saturating_sub(1)), floor }
            } else {
                ViewError::failed(&error)
            }
        })
    }

    /// Returns the next changes up to a published revision, and how far they are complete. Blocks on disk I/O.
    pub fn stored_changes(self, after: Revision, upto: Revision) -> Result<(Vec<Change>, Revision), ViewError> {
        let read = self.node.reader.changes(after, upto, READ_LIMITS).map_err(|error| ViewError::failed(&error))?;
        Ok((read.records.into_iter().map(|record| record.change).collect(), read.reached))
    }

    /// Returns the last revision that is `ms` older than the change after `revision`, or 0 if the history has none.
    pub async fn revision_before(self, revision: Revision, ms: u64) -> Result<Revision, ViewError> {
        if revision <= self.node.history_floor() {
            return Ok(Revision(0));
        }
        let reader = self.node.reader.clone();
        blocking(move || {
            let visible = reader.view().revision;
            let next = reader.changes(revision, visible, ReadLimits { records: 1, bytes: 0 })?;
            let Some(next) = next.records.first() else { return Ok(Revision(0)) };
            Ok(reader.locate_time(next.change.at.minus_ms(ms), visible)?.last.min(revision))
        })
        .await
    }

    /// Keeps this node from compacting the history after a revision, which the rules have yet to judge.
    pub fn hold_history(self, after: Option<Revision>) {
        self.node.judged.store(after.map_or(u64::MAX, |after| after.0), Ordering::Relaxed);
    }

    /// Raises an alert in the tenant that was created at `created`, and returns whether it is new. Duplicates are suppressed for a
    /// day, if every node passes the same `secret`.
    pub async fn raise(
        self,
        tenant: &TenantId,
        created: Revision,
        alert: Alert,
        secret: &[u8; 32],
        deadline: Instant,
    ) -> Result<bool, WriteError> {
        if self.node.reads().tenant_created(tenant) != Some(created) || self.was_raised(tenant, &alert, secret)? {
            return Ok(false);
        }
        let IdempotencyRecordKey { caller, key, .. } = record_key(tenant, &alert, secret);
        let write_request = WriteRequest {
            tenant: tenant.clone(),
            actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
            reason: None,
            idempotency_key: Some(key),
            preconditions: vec![Precondition::TenantCreatedBy(created)],
            ack: Ack::Everywhere,
            metadata: None,
            proposal: RaiseAlert { alert }.proposal().untyped(),
        };
        let keyless = WriteRequest { idempotency_key: None, ..write_request.clone() };
        match self.node.writes().write(write_request, deadline).await {
            // Another write has taken the idempotency key, which would suppress the alert. Raise it without a key.
            Err(WriteError::Refused { refusal: Refusal::IdempotencyKeyReused(_), .. }) => {
                self.node.writes().write(keyless, deadline).await.map(|_| true)
            }
            written => written.map(|_| true),
        }
    }

    /// Returns whether the local state shows the same alert within the last day. A node that does not know yet proposes
    /// it again. The state machine then detects the duplicate, but each attempt adds an audit leaf.
    pub fn was_raised(self, tenant: &TenantId, alert: &Alert, secret: &[u8; 32]) -> Result<bool, WriteError> {
        let known = self
            .node
            .reads()
            .unexpired_record(&record_key(tenant, alert, secret))
            .map_err(|error| WriteError::Failed(error.to_string()))?;
        Ok(known.is_some_and(|known| known.digest == ALERT_DIGEST))
    }
}

fn record_key(tenant: &TenantId, alert: &Alert, secret: &[u8; 32]) -> IdempotencyRecordKey {
    let caller: Subject = CALLER.parse().expect("INVARIANT: the name matches the grammar");
    IdempotencyRecordKey { tenant: tenant.clone(), caller, key: key(alert, secret) }
}

/// Derives an alert's idempotency key from its rule, subject and object. The count is excluded. The key outlives an erasure, so
/// the secret keeps a guessed name from being confirmed.
fn key(alert: &Alert, secret: &[u8; 32]) -> IdempotencyKey {
    let with = alert.with.as_ref().map_or_default(ToString::to_string);
    let digest =
        Sha256::new_with_prefix(format!("{} {} {with}", alert.rule, alert.subject)).chain_update(secret).finalize();
    let key = format!("alert-{}", HEXLOWER.encode(&digest));
    key.parse().expect("INVARIANT: the key matches the grammar")
}
