//! The holder's side: registers entries, keeps leases and decides whether a read may be served (R1, R4, R6, R7, R9).

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_fault::{Fault, Faults};
use serde::{Deserialize, Serialize};

use crate::clock::{Limit, Reading};
use crate::grant::{Grant, Release, Request};
use crate::log::{Epoch, LogShape, Position};
use crate::read::Mark;

/// The maximum number of outstanding requests. Replies to older ones would arrive too late to be useful.
pub const REQUESTS_MAX: usize = 64;

/// The lease state of one incarnation of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    node: u64,
    incarnation: u64,
    log: LogShape,
    /// The epoch of the persisted vote.
    vote: Epoch,
    visible: u64,
    base: u64,
    last_request: u64,
    /// The send time of each outstanding request.
    sent: BTreeMap<u64, Reading>,
    lease: Option<Lease>,
    /// A lease of a newer epoch, which takes over once it is usable.
    next: Option<Lease>,
    /// The latest reading, kept to detect a clock that goes backwards.
    seen: Option<Reading>,
    faults: Faults,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lease {
    epoch: Epoch,
    expiry: Limit,
    barrier: Position,
}

/// A holder's acknowledgement that it has registered an entry. It is sent during the append, before the entry is on
/// disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Registered {
    /// The holder.
    pub node: u64,
    /// The incarnation of its process.
    pub incarnation: u64,
    /// The last entry registered.
    pub entry: Position,
}

/// The reason why a holder rejected a grant. Its leases are unaffected by the grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refused {
    /// The grant is for a request from another incarnation.
    #[error("a grant for incarnation {granted}, and this is {own}")]
    Incarnation {
        granted: u64,
        /// This process's incarnation.
        own: u64,
    },
    /// The grant is for a request that was never sent, was already answered, or was voided by a release.
    #[error("a grant for request {number}, which is not under way")]
    NotRequested { number: u64 },
    /// The persisted vote is of a newer epoch.
    #[error("a grant of epoch {}, and this node has voted in epoch {}", .granted.0, .vote.0)]
    Epoch { granted: Epoch, vote: Epoch },
    /// The grant arrived too late, or a clock went backwards.
    #[error("a grant that had expired on arrival")]
    RunOut,
}

impl Holder {
    /// Creates the state of a replica that has just started (R9). It has no lease, and `visible` must be only what a
    /// purge or a snapshot proves visible.
    ///
    /// `incarnation` must be durable and higher than that of every earlier start. `log` includes the entries above
    /// `applied`. No read is served until the visible index reaches `applied`.
    pub fn new(node: u64, incarnation: u64, log: LogShape, vote: Epoch, visible: u64, applied: u64) -> Self {
        Self {
            node,
            incarnation,
            log,
            vote,
            visible,
            base: applied,
            last_request: 0,
            sent: BTreeMap::new(),
            lease: None,
            next: None,
            seen: None,
            faults: Faults::default(),
        }
    }

    /// Registers an entry (R1). Must be called inside the append, before anything acknowledges the entry.
    pub fn appended(&mut self, entry: Position) -> Registered {
        self.log.append(entry);
        // This entry may be the barrier that a newer lease is waiting for.
        self.promote();
        self.registration()
    }

    /// Unregisters the entries above `index`, which will be replaced by another leader's (R1).
    pub fn truncated_after(&mut self, index: u64) -> Registered {
        // The leases stay: `expiry` tests the barrier on every call, so one whose barrier was truncated becomes
        // unusable.
        self.log.truncate_after(index);
        self.registration()
    }

    /// Advances past a snapshot, whose last entry is visible (R11). If the log already contains that entry, the entries
    /// after it stay registered.
    pub fn skipped_to(&mut self, last: Position) -> Registered {
        // Resetting a log that matches would unregister entries that the leader already counts as registered.
        if self.log.at(last.index) != Some(last) {
            self.log = LogShape::ending_at(last);
        }
        self.visible = self.visible.max(last.index);
        self.promote();
        self.registration()
    }

    /// Replaces the replica's state with a snapshot (R11).
    pub fn installed(&mut self, last: Position) -> Registered {
        let registered = self.skipped_to(last);
        self.base = self.base.max(last.index);
        registered
    }

    /// Returns this replica's registration, which covers its whole log.
    pub fn registration(&self) -> Registered {
        Registered { node: self.node, incarnation: self.incarnation, entry: self.log.last() }
    }

    /// Records the epoch of a persisted vote. Grants from older epochs are rejected from now on (R4).
    pub fn voted(&mut self, epoch: Epoch) {
        self.vote = self.vote.max(epoch);
    }

    /// Creates a lease request (R4). `now` must have been read before the request is sent.
    pub fn request(&mut self, now: Reading) -> Request {
        self.observe(&now);
        self.last_request += 1;
        self.sent.insert(self.last_request, now);
        // Forgetting a request is safe: its grant is then refused.
        while self.sent.len() > REQUESTS_MAX {
            self.sent.pop_first();
        }
        Request {
            node: self.node,
            incarnation: self.incarnation,
            number: self.last_request,
            registered: self.log.last(),
            base: self.base,
        }
    }

    /// Returns the number of requests that this incarnation has made.
    pub fn requests(&self) -> u64 {
        self.last_request
    }

    /// Returns whether request `number` is still outstanding. A driver may abandon the others.
    pub fn awaits(&self, number: u64) -> bool {
        self.sent.contains_key(&number)
    }

    /// Accepts a grant (R4). The lease is measured from when its request was sent.
    pub fn granted(&mut self, now: &Reading, grant: Grant) -> Result<(), Refused> {
        let Grant { epoch, incarnation, number, length, barrier, visible } = grant;
        // Request numbers restart with the process. A grant for an earlier incarnation could match a recent request,
        // and would be measured from too late a time.
        if incarnation != self.incarnation && !self.faults.has(Fault::AnyIncarnation) {
            return Err(Refused::Incarnation { granted: incarnation, own: self.incarnation });
        }
        // A newer leader may have lifted its fence because this node reported that it holds no older lease (R8).
        if epoch < self.vote && !self.faults.has(Fault::GrantBelowVote) {
            return Err(Refused::Epoch { granted: epoch, vote: self.vote });
        }
        // This comes first, so that a clock that went backwards voids the request before its send time is used.
        self.observe(now);
        let sent = self.sent.remove(&number).ok_or(Refused::NotRequested { number })?;
        // Visibility is permanent, so even a grant that has expired proves it.
        self.visible = self.visible.max(visible);
        // The leader's session began between the send and the receipt. A lease measured from the receipt could outlast
        // it.
        let expiry = Limit::new(if self.faults.has(Fault::LeaseFromReceipt) { *now } else { sent }, length);
        if !expiry.holds(now) {
            return Err(Refused::RunOut);
        }
        let lease = Lease { epoch, expiry, barrier };
        // An expired lease serves no reads, so the waiting one takes over even without its barrier. `expiry` still
        // withholds it.
        if !self.lease.is_some_and(|current| current.expiry.holds(now)) {
            self.lease = self.next.take().or(self.lease);
        }
        match self.lease {
            Some(current) if current.epoch == epoch => self.lease = Some(current.renewed(now, lease, self.faults)),
            // A lease of an older epoch stays in use until the newer one is usable.
            Some(current) if current.epoch < epoch && current.expiry.holds(now) => self.wait_with(now, lease),
            // A delayed grant from an earlier leader must not replace a newer lease.
            Some(current) if current.epoch > epoch && current.expiry.holds(now) => {}
            Some(_) | None => self.lease = Some(lease),
        }
        // The barrier may already be in the log, and no further append may come.
        self.promote();
        Ok(())
    }

    fn wait_with(&mut self, now: &Reading, lease: Lease) {
        self.next = Some(match self.next {
            Some(current) if current.epoch == lease.epoch => current.renewed(now, lease, self.faults),
            Some(current) if current.epoch > lease.epoch => current,
            Some(_) | None => lease,
        });
    }

    /// Switches to the newer lease once its barrier is in the log.
    fn promote(&mut self) {
        if self.next.is_some_and(|next| next.reached(&self.log, self.faults)) {
            self.lease = self.next.take();
        }
    }

    /// Releases all leases and voids all outstanding requests (R4, R9).
    pub fn release(&mut self) -> Release {
        self.lease = None;
        self.next = None;
        // The leader ends the session on a release, so a grant still in flight would give a lease that no write waits
        // for.
        if !self.faults.has(Fault::GrantSurvivesRelease) {
            self.sent.clear();
        }
        Release { node: self.node, incarnation: self.incarnation, up_to: self.last_request }
    }

    /// Drops the leases of epochs before `epoch`. Returns whether the holder may report this to that epoch's leader,
    /// which requires a persisted vote of at least `epoch` (R8).
    pub fn drop_older(&mut self, epoch: Epoch) -> bool {
        if !self.faults.has(Fault::DroppedInWords) {
            self.lease = self.lease.filter(|lease| lease.epoch >= epoch);
            self.next = self.next.filter(|lease| lease.epoch >= epoch);
            self.promote();
        }
        // Without the vote, `granted` could accept another older lease after the new leader has lifted its fence.
        self.vote >= epoch || self.faults.has(Fault::DroppedWithoutVote)
    }

    /// Records that everything up to `index` is visible (R6).
    pub fn declared(&mut self, index: u64) {
        self.visible = self.visible.max(index);
    }

    /// Returns the highest index that this replica knows to be visible.
    pub fn visible(&self) -> u64 {
        self.visible
    }

    /// Returns the highest index that may be published when entries up to `applied` have been applied (R6).
    pub fn base_max(&self, applied: u64) -> u64 {
        // Publishing an entry before it is visible would let a later read on another holder return an older result.
        if self.faults.has(Fault::PublishAtApplied) { applied } else { self.visible.min(applied) }
    }

    /// Records the index of the published state. Entries above it are pending (R6).
    ///
    /// # Panics
    /// If `base` decreases or is above the visible index.
    pub fn published(&mut self, base: u64) {
        assert!(base >= self.base, "INVARIANT: answers never go back");
        let visible = base <= self.visible || self.faults.has(Fault::PublishAtApplied);
        assert!(visible, "INVARIANT: only visible state is published");
        self.base = base;
    }

    /// Returns the deadline for serving reads from the View, to be published as one value (R7). Returns `None` if there
    /// is no lease, if its barrier is not in the log, or if the state is ahead of the known visible index.
    pub fn expiry(&self) -> Option<Limit> {
        // Entries up to the barrier may have been declared visible without this holder.
        let lease = self.lease.filter(|lease| lease.reached(&self.log, self.faults))?;
        let unseen = self.faults.has(Fault::ServeAboveVisible) || self.faults.has(Fault::PublishAtApplied);
        // After a restart, the state on disk may be ahead of what this node knows to be visible (R9).
        (self.base <= self.visible || unseen).then_some(lease.expiry)
    }

    /// Compares `now` with the previous reading. If a clock went backwards, drops all leases and requests.
    pub fn observe(&mut self, now: &Reading) {
        if self.seen.is_some_and(|seen| now.eager_since(&seen).is_none()) {
            // Elapsed time is now unknown, so neither expiries nor send times can be trusted.
            self.drop_leases();
        }
        self.seen = Some(*now);
    }

    /// Returns the epoch of the current lease, even if it has expired. Returns `None` if there is no lease or its
    /// barrier is not in the log.
    pub fn epoch(&self) -> Option<Epoch> {
        self.lease.filter(|lease| lease.reached(&self.log, self.faults)).map(|lease| lease.epoch)
    }

    /// Returns whether an unexpired lease of an epoch before `epoch` remains.
    pub fn holds_before(&self, now: &Reading, epoch: Epoch) -> bool {
        let is_left = |lease: &Lease| lease.epoch < epoch && lease.expiry.holds(now);
        self.lease.iter().chain(&self.next).any(is_left)
    }

    /// Returns the known shape of the log, from which a new leader starts.
    pub fn log(&self) -> &LogShape {
        &self.log
    }

    /// Returns the log position of the published state.
    pub fn mark(&self) -> Mark {
        Mark { base: self.base, visible: self.visible, registered: self.log.last() }
    }

    /// Drops state that is obsolete at `now`. This affects no decision and may be called at any time.
    pub fn forget(&mut self, now: &Reading, length_max: Duration) {
        // The mutant can still use a late grant.
        let kept = self.faults.has(Fault::LeaseFromReceipt);
        self.sent.retain(|_, sent| kept || Limit::new(*sent, length_max).holds(now));
        self.next = self.next.filter(|lease| lease.expiry.holds(now));
        // Only the epoch and barrier of an expired lease matter.
        let lapsed = |lease: Lease| Lease { expiry: Limit::default(), ..lease };
        self.lease = self.lease.map(|lease| if lease.expiry.holds(now) { lease } else { lapsed(lease) });
    }

    /// Shifts all times into the past; see [`Reading::aged`].
    pub fn aged(mut self, by: &Reading) -> Self {
        for sent in self.sent.values_mut() {
            *sent = sent.aged(by);
        }
        let aged = |lease: Lease| Lease { expiry: lease.expiry.aged(by), ..lease };
        self.lease = self.lease.map(aged);
        self.next = self.next.map(aged);
        self.seen = self.seen.map(|seen| seen.aged(by));
        self
    }

    /// Enables the mutants in `faults`.
    pub fn with_mutants(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }

    fn drop_leases(&mut self) {
        self.lease = None;
        self.next = None;
        self.sent.clear();
    }
}

impl Lease {
    fn reached(&self, log: &LogShape, faults: Faults) -> bool {
        // The index alone is not enough: a deposed leader may have written a different entry there.
        log.contains(self.barrier, self.epoch)
            || faults.has(Fault::NoBarrier)
            || faults.has(Fault::BarrierByIndex) && log.last().index >= self.barrier.index
    }

    /// Returns this lease after a renewal in the same epoch. While the lease is unexpired, the leader has waited for
    /// this holder to register each entry before declaring it visible, so the existing barrier suffices. After it has
    /// expired, entries may have been declared without this holder.
    fn renewed(self, now: &Reading, renewal: Self, faults: Faults) -> Self {
        if !self.expiry.holds(now) && !faults.has(Fault::LapsedKeepsBarrier) {
            return renewal;
        }
        // Grants may arrive out of order, and their lengths vary with the age of the confirmation.
        let expiry = if renewal.expiry.outlasts(&self.expiry) { renewal.expiry } else { self.expiry };
        // Adopting the new barrier would suspend reads after each renewal, for as long as writes are in flight.
        Self { expiry, ..self }
    }
}

#[cfg(test)]
mod tests;
