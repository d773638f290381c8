//! Runs `self-expansion` over the next changes of one tenant, on a blocking thread.

use std::time::Duration;

use portcullis_machine::Change;
use portcullis_model::{Object, Revision, TenantId};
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
    /// The changes that expanded their author's access, and through what.
    pub(super) found: Vec<(Revision, Object)>,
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
        let created = node.reads().tenant_created(&turn.key.tenant);
        let before_tenant = Revision(created.map_or(u64::MAX, |created| created.0.saturating_sub(1)));
        let floor = before_tenant.max(node.history_floor());
        let ignored_upto = if has_moved(node, &turn.key.tenant) { Revision(0) } else { before_tenant };
        for span in spans {
            turn.reached = ignored_upto.clamp(span.after, span.upto);
            let retained = floor.clamp(turn.reached, span.upto);
            turn.expired += retained.0 - turn.reached.0;
            turn.reached = retained;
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
                Ok(by) => self.found.extend(by.map(|by| (change.revision, by))),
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
