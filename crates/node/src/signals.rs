//! What rules over the logs need of a node: whether somebody has given themself more than they had, and a way to say once what was
//! seen. The rules themselves are the affair of whoever serves the node.

use std::collections::VecDeque;
use std::sync::Arc;

use portcullis_consensus::Ack;
use portcullis_machine::{Change, MemoryKey, Refusal, Remembered, Unreadable, since};
use portcullis_model::{Actor, Alert, IdempotencyKey, Object, Subject, TenantId, Verified, limit};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::draft::{ALERT_DIGEST, Action, Draft};
use crate::node::Node;
use crate::past::blocking;
use crate::view::ViewError;
use crate::write::WriteError;

/// Who says what was seen: the same whichever node has seen it, so that it is the same call.
const CALLER: &str = "cluster:signals";

impl Node {
    /// Whether this node looks at what is changed: one does, and alerts are known to all.
    pub fn looks_at_changes(&self) -> bool {
        self.leader() == Some(self.id()) && self.can_alert()
    }

    /// By what whoever made each of some changes has given themself more than they had, where they have.
    pub async fn expansions(&self, changes: &VecDeque<Arc<Change>>) -> Result<Vec<Option<Object>>, ViewError> {
        let (reader, changes) = (self.reader.clone(), changes.clone());
        let read = move || changes.iter().map(|change| reader.expansion(change)).collect::<Result<_, _>>();
        blocking(move || Ok(read())).await?.map_err(|error: Unreadable| ViewError::failed(&error))
    }

    /// Has the cluster say what a rule has seen; returns whether that is new. The same is said again only after a day.
    pub async fn raise(&self, tenant: &TenantId, alert: Alert, deadline: Instant) -> Result<bool, WriteError> {
        let caller: Subject = CALLER.parse().expect("INVARIANT: the name matches the grammar");
        let key = key(&alert);
        let memory = MemoryKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
        if self.was_raised(&memory)? {
            return Ok(false);
        }
        let draft = Draft {
            tenant: tenant.clone(),
            actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
            reason: None,
            idempotency_key: Some(key),
            preconditions: Vec::new(),
            ack: Ack::Everywhere,
            action: Action::RaiseAlert(alert),
        };
        let keyless = Draft { idempotency_key: None, ..draft.clone() };
        match self.write(draft, deadline).await {
            // Somebody has taken the key for something else, so that nothing is said: it is said without.
            Err(WriteError::Refused { refusal: Refusal::IdempotencyKeyReused(_), .. }) => {
                self.write(keyless, deadline).await.map(|_| true)
            }
            written => written.map(|_| true),
        }
    }

    /// Whether all nodes know what an alert is.
    pub fn can_alert(&self) -> bool {
        self.reader.active_version().is_ok_and(|version| version >= since::ALERTS)
    }

    /// Whether it is known here that the same was said within a day. Whoever does not know it yet says it again, and is told so by
    /// the machine; each time that leaves a leaf.
    fn was_raised(&self, key: &MemoryKey) -> Result<bool, WriteError> {
        let known = self.reader.remembered(key).map_err(|error| WriteError::Failed(error.to_string()))?;
        let now = self.wall().reading.0;
        let is_recent = |known: &Remembered| now.saturating_sub(known.at.0) < limit::IDEMPOTENCY_RETENTION_MS;
        Ok(known.is_some_and(|known| known.digest == ALERT_DIGEST && is_recent(&known)))
    }
}

/// What makes two alerts the same: the rule, whose doing it is, and what with. How often it was seen does not.
fn key(alert: &Alert) -> IdempotencyKey {
    let with = alert.with.as_ref().map(ToString::to_string).unwrap_or_default();
    let digest = Sha256::digest(format!("{} {} {with}", alert.rule, alert.subject));
    let key = format!("alert-{digest:x}");
    key.parse().expect("INVARIANT: the key matches the grammar")
}
