//! Runs `self-expansion` over the next changes of one tenant, on a blocking thread.

use std::time::Duration;

use portcullis_machine::{Change, Gain};
use portcullis_model::{Revision, TenantId};
use portcullis_node::{Node, ViewError};
use tokio::time::Instant;

use super::activity::is_by_caller;
use super::backlog::{Key, Span};

/// The time after which a turn starts no further change.
const LENGTH: Duration = Duration::from_millis(50);

pub(super) struct Turn {
    pub(super) key: Key,
    /// The revision up to which the tenant's changes are judged, or counted below.
    pub(super) reached: Revision,
    /// The changes that expanded their authors' access.
    pub(super) found: Vec<(Revision, Vec<Gain>)>,
    pub(super) was_slow: bool,
    pub(super) erased: u64,
    pub(super) expired: u64,
    pub(super) unreadable: u64,
    started: Instant,
}

/// Returns whether a tenant has left this shard or moved to it. Changes from before that cannot be judged here, and count as lost.
/// Those of a tenant that was only deleted need no alerts.
pub(super) fn has_moved(node: &Node, tenant: &TenantId) -> bool {
    node.shards().has_left(tenant) || node.shards().arrived_at(tenant).is_some()
}

impl Turn {
    pub(super) fn run(node: &Node, key: Key, spans: &[Span]) -> Self {
        let mut turn = Self {
            key,
            reached: Revision(0),
            found: Vec::new(),
            was_slow: false,
            erased: 0,
            expired: 0,
            unreadable: 0,
            started: Instant::now(),
        };
        // The last revision before the present tenant of this name. If there is none, that is every revision.
        let before_tenant = match node.reads().tenant_created(&turn.key.tenant) {
            Some(created) => Revision(created.0.saturating_sub(1)),
            None => Revision(u64::MAX),
        };
        let needs_no_alerts = if has_moved(node, &turn.key.tenant) { Revision(0) } else { before_tenant };
        let cannot_be_judged = before_tenant.max(node.history_floor());
        for span in spans {
            // A span has three parts, any of which may be empty: it is skipped, then lost, then judged.
            let skipped_upto = needs_no_alerts.clamp(span.after, span.upto);
            let lost_upto = cannot_be_judged.clamp(skipped_upto, span.upto);
            turn.expired += lost_upto.0 - skipped_upto.0;
            turn.reached = lost_upto;
            while turn.reached < span.upto && !turn.was_slow {
                if let Some(change) = span.cached.upgrade() {
                    turn.judge(node, &change);
                } else {
                    turn.judge_stored(node, span.upto);
                }
            }
            if turn.was_slow {
                break;
            }
        }
        turn
    }

    fn judge_stored(&mut self, node: &Node, upto: Revision) {
        let next = Revision(self.reached.0 + 1);
        let read = |upto| node.events().stored_changes(self.reached, upto);
        // A damaged record must not take its neighbors with it.
        match read(upto).or_else(|_| read(next)) {
            Ok((changes, reached)) => {
                for change in &changes {
                    if change.tenant == self.key.tenant && is_by_caller(change) {
                        self.judge(node, change);
                    }
                    if self.was_slow {
                        return;
                    }
                }
                self.advance(reached);
            }
            Err(error) => {
                self.fail(next, &error);
                self.advance(next);
            }
        }
    }

    fn judge(&mut self, node: &Node, change: &Change) {
        if change.is_altered() {
            self.erased += 1;
        } else {
            match node.events().expansion(change) {
                Ok(gains) if gains.is_empty() => {}
                Ok(gains) => self.found.push((change.revision, gains)),
                Err(ViewError::NotRetained { .. }) => self.expired += 1,
                Err(error) => self.fail(change.revision, &error),
            }
        }
        self.advance(change.revision);
    }

    fn advance(&mut self, reached: Revision) {
        self.reached = reached;
        self.was_slow = self.started.elapsed() >= LENGTH;
    }

    fn fail(&mut self, revision: Revision, error: &ViewError) {
        if self.unreadable == 0 {
            tracing::warn!(tenant = %self.key.tenant, %revision, %error, "failed to judge a change");
        }
        self.unreadable += 1;
    }
}
