//! Runs `self-expansion` over the next changes of one tenant, on a blocking thread.
//!
//! Judging one change can take long, and would delay every other tenant's alerts. So tenants take turns, and a turn ends after
//! [`LENGTH`]. A change that cannot be judged is counted, so that its loss is reported.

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
    /// Whether the turn ran out of time.
    pub(super) was_slow: bool,
    /// The changes that could not be judged, because an erasure has altered their records.
    pub(super) erased: u64,
    /// Those whose history is gone: it has expired, or stayed in another shard.
    pub(super) expired: u64,
    /// Those that could not be read or evaluated.
    pub(super) unreadable: u64,
    started: Instant,
}

/// Returns whether a tenant has left this shard or moved to it.
pub(super) fn has_moved(node: &Node, tenant: &TenantId) -> bool {
    node.shards().has_left(tenant) || node.shards().arrived_at(tenant).is_some()
}

/// The revisions up to which a tenant's changes are not judged.
struct Limits {
    /// These changes need no alerts, because their tenant was deleted.
    skipped_upto: Revision,
    /// These need alerts, but this replica no longer has the state before them.
    lost_upto: Revision,
}

impl Limits {
    fn of(node: &Node, tenant: &TenantId) -> Self {
        // A name can be used again, and the changes before the present tenant's creation belong to an earlier one.
        let earlier_upto = match node.reads().tenant_created(tenant) {
            Some(created) => Revision(created.0.saturating_sub(1)),
            None => Revision(u64::MAX),
        };
        // A tenant that has moved looks deleted here, but it lives on, so its changes count as lost.
        let skipped_upto = if has_moved(node, tenant) { Revision(0) } else { earlier_upto };
        Self { skipped_upto, lost_upto: earlier_upto.max(node.history_floor()) }
    }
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
        let limits = Limits::of(node, &turn.key.tenant);
        for span in spans {
            // A span has three parts, any of which may be empty: it is skipped, then lost, then judged.
            let skipped_upto = limits.skipped_upto.clamp(span.after, span.upto);
            let lost_upto = limits.lost_upto.clamp(skipped_upto, span.upto);
            turn.expired += lost_upto.0 - skipped_upto.0;
            turn.reached = lost_upto;
            turn.judge_rest(node, span);
            if turn.was_slow {
                break;
            }
        }
        turn
    }

    fn judge_rest(&mut self, node: &Node, span: &Span) {
        while self.reached < span.upto && !self.was_slow {
            match span.cached.upgrade() {
                Some(change) => self.judge(node, &change),
                None => self.judge_stored(node, span.upto),
            }
        }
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
