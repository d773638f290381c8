//! The state machine's wait for an entry to become visible.

use futures::FutureExt;
use portcullis_lease::{Fault, Position};

use super::{Core, Leases};

impl Leases {
    /// Like [`Self::until_visible`], but also returns `None` if it would have to wait for the first commit of a term in
    /// which this node has become leader. That commit may require a snapshot from the state machine.
    ///
    /// INVARIANT: only entries of earlier terms are deferred. openraft counts them as applied, and
    /// `Status::has_applied_term` relies on its count.
    pub(crate) async fn until_applicable(&self, entry: Position) -> Option<u64> {
        let mut awaits_commit = self.awaits_commit.subscribe();
        tokio::select! {
            // An entry that is already visible is applied, not deferred.
            biased;
            visible = self.until_visible(entry.index) => return visible,
            () = awaits_commit.wait_for(|awaits| *awaits).map(drop) => {}
        }
        let led = self.core().led;
        assert!(entry.epoch.0 < led, "INVARIANT: the leader of term {led} defers only earlier entries, not {entry:?}");
        None
    }

    /// Waits until an entry is visible and returns the visible index. Returns `None` once the node stops.
    pub(crate) async fn until_visible(&self, index: u64) -> Option<u64> {
        if self.faults.has(Fault::PublishAtApplied) {
            return Some(index);
        }
        let mut visible = self.visible.subscribe();
        let mut stopped = self.stopped.subscribe();
        tokio::select! {
            // The remaining entries are applied after the next start.
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => None,
            visible = visible.wait_for(|visible| *visible >= index) => visible.ok().map(|visible| *visible),
        }
    }

    /// Cancels all current and future waits.
    pub(crate) fn stop(&self) {
        self.stopped.send_replace(true);
    }

    /// Must be called when this node becomes leader, and for every commit before it is applied.
    pub(super) fn note_awaited_commit(&self, core: &Core) {
        let awaits = core.led > core.committed.epoch.0;
        self.awaits_commit.send_if_modified(|known| std::mem::replace(known, awaits) != awaits);
    }
}
