//! Bounds what a node spends on the entries that it has logged and not applied.
//!
//! Reads take every pending entry into account, which costs memory and time in proportion to the backlog. A node that is far behind
//! is therefore *catching up*: one placeholder stands for its pending entries, and reads wait until those are applied. It goes on
//! registering entries, so no revocation waits for it.
//!
//! A long command leaves every node with a backlog at once. That must not make them unready, so a node only begins to catch up if
//! the others have committed entries without it, or if its backlog is very large.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use portcullis_lease::{Position, Reading};

use super::{Core, Leases, Pending};
use crate::log_sizes::LogSizes;

/// What applying an entry costs besides its size, in bytes of a large one.
const ENTRY_COST_BYTES: u64 = 1_024;
/// A backlog that takes about a quarter of a second to apply.
const LONG_BYTES: u64 = 2 * 1_024 * 1_024;
/// The backlog that any follower may keep in memory.
const BYTES_MAX: u64 = 256 * 1_024 * 1_024;
/// An entry is late if the leader had committed this many later ones before it arrived.
const LATE_ENTRIES: u64 = 16;
/// A node has caught up once it applies what was in its log this recently.
const NEARLY: Duration = Duration::from_millis(500);

/// The last entry of the log at some time.
#[derive(Clone, Copy)]
pub(super) struct CatchingUp {
    pub(super) target: u64,
    pub(super) since: Reading,
}

/// The entries that a starting node has not applied.
#[derive(Default)]
pub(crate) struct Tail {
    pub(super) positions: Vec<Position>,
    pub(super) entries: imbl::Vector<Arc<Pending>>,
    bytes: u64,
    pub(super) is_long: bool,
    pub(crate) sizes: LogSizes,
}

impl Tail {
    pub(crate) fn push(&mut self, position: Position, command: Option<Bytes>, long_bytes: u64) {
        self.positions.push(position);
        self.bytes += command.as_ref().map_or(0, Bytes::len) as u64;
        self.entries.push_back(Pending::new(position, command));
        self.is_long = cost(self.positions.len() as u64, self.bytes) > long_bytes;
        if self.is_long {
            self.entries = imbl::Vector::unit(Pending::folded(position, 0, self.entries.iter()));
        }
    }
}

/// Returns the cost from which a backlog is long. Tests with a short log thereby reach it too.
pub(crate) fn long_bytes(snapshot_every: u64) -> u64 {
    LONG_BYTES.min(snapshot_every.saturating_mul(ENTRY_COST_BYTES / 4))
}

fn cost(entries: u64, bytes: u64) -> u64 {
    bytes + entries * ENTRY_COST_BYTES
}

impl Leases {
    /// Records how far a leader says that it has committed.
    pub(crate) fn offered(&self, committed: u64) {
        self.leader_commit.fetch_max(committed, Ordering::Relaxed);
    }

    /// Whether this node is too far behind to answer from its replica.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.core().catching_up.is_some()
    }

    /// Must be called after entries from the index `first` on were registered. `had_lease` is as of before them.
    pub(super) fn bound_backlog(&self, core: &mut Core, first: u64, had_lease: bool, now: Reading) {
        let base = core.state.revision.0;
        let last = core.holder.registration().entry;
        if core.catching_up.is_none() && core.leader.is_none() {
            let bytes = self.sizes.bytes_after(Some(base));
            let is_late = !had_lease && first + LATE_ENTRIES <= self.leader_commit.load(Ordering::Relaxed);
            if bytes > BYTES_MAX || (is_late && cost(last.index.saturating_sub(base), bytes) > self.long_backlog_bytes)
            {
                tracing::info!(applied = base, logged = last.index, "this node is not ready until it has caught up");
                core.catching_up = Some(CatchingUp { target: last.index, since: now });
            }
        }
        if core.catching_up.is_some() {
            let pending = core.entries.iter().filter(|entry| entry.position().index > base);
            core.entries = imbl::Vector::unit(Pending::folded(last, base, pending));
        }
    }

    /// Must be called after the state has advanced, or the log was truncated.
    pub(super) fn note_progress(&self, core: &mut Core) {
        let Some(CatchingUp { target, since }) = core.catching_up else { return };
        let base = core.state.revision.0;
        let Position { index: last, .. } = core.holder.registration().entry;
        if base < target.min(last) {
            return;
        }
        let now = self.clock.read();
        let has_caught_up = base >= last || now.lazy_since(&since) <= NEARLY;
        core.catching_up = (!has_caught_up).then_some(CatchingUp { target: last, since: now });
    }
}
