//! How long the state machine waits for an entry to become visible.

use futures::FutureExt;
use portcullis_lease::{Fault, Position};

use super::{Core, Leases};

impl Leases {
    /// As [`Self::until_visible`], and `None` too where that would wait for the first commit of a term that this node has begun to
    /// lead: to commit, it may need a snapshot from the state machine.
    ///
    /// INVARIANT: only entries of earlier terms are deferred. openraft counts them as applied, and `Status::has_applied_term` relies
    /// on its count.
    pub(crate) async fn until_applicable(&self, entry: Position) -> Option<u64> {
        let mut awaits_commit = self.awaits_commit.subscribe();
        tokio::select! {
            biased;
            visible = self.until_visible(entry.index) => return visible,
            () = awaits_commit.wait_for(|awaits| *awaits).map(drop) => {}
        }
        let led = self.core().led;
        assert!(entry.epoch.0 < led, "INVARIANT: the leader of term {led} defers only earlier entries, not {entry:?}");
        None
    }

    /// Waits until an entry is visible, and returns up to where everything is. `None` once the node stops.
    pub(crate) async fn until_visible(&self, index: u64) -> Option<u64> {
        if self.faults.has(Fault::PublishAtApplied) {
            return Some(index);
        }
        let (mut visible, mut stopped) = (self.visible.subscribe(), self.stopped.subscribe());
        tokio::select! {
            // What is left is applied after the next start.
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => None,
            visible = visible.wait_for(|visible| *visible >= index) => visible.ok().map(|visible| *visible),
        }
    }

    /// Lets nobody wait any more.
    pub(crate) fn stop(&self) {
        self.stopped.send_replace(true);
    }

    /// To be called when this node begins to lead, and of every commit before it is applied.
    pub(super) fn note_awaited_commit(&self, core: &Core) {
        let awaits = core.led > core.committed.epoch.0;
        self.awaits_commit.send_if_modified(|known| std::mem::replace(known, awaits) != awaits);
    }
}
