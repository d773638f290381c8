//! The leader's observations of each follower. Used for flow control and monitoring, never as proof of freshness.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// The round-trip time is the minimum over this many heartbeats, because a reply may wait for the follower's disk.
const ROUND_TRIPS_KEPT: usize = 16;

/// The followers of this node in the last term that it led.
#[derive(Default)]
pub(crate) struct Followers {
    term: Mutex<Term>,
}

#[derive(Default)]
struct Term {
    number: u64,
    followers: BTreeMap<u64, Follower>,
}

/// One follower in one term.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    /// The follower's log is known to match the leader's up to this index.
    pub(crate) acknowledged: Option<u64>,
    /// Whether the leader has searched for the end of the follower's log.
    pub(crate) is_located: bool,
    /// Whether the follower lacks entries that it has acknowledged.
    pub(crate) is_reverted: bool,
    /// When the follower last replied to a heartbeat.
    pub(crate) replied_at: Option<Instant>,
    /// Until then, its silence counts from this time.
    pub(crate) awaited_since: Option<Instant>,
    pub(crate) snapshot_pieces: u64,
    /// Set from the start of a snapshot until the follower has caught up.
    pub(crate) catch_up: Option<CatchUp>,
    /// The follower is sent nothing that needs the entries up to this index, because they are to be purged.
    pub(crate) purged: Option<u64>,
    round_trips: VecDeque<Duration>,
}

/// A follower that needs the log after a snapshot.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// The last entry in the snapshot.
    pub(crate) snapshot: u64,
    /// When the follower last accepted a part.
    pub(crate) progressed_at: Instant,
    /// Whether entries that it needs have been purged, after this snapshot or an earlier one.
    pub(crate) is_outrun: bool,
}

impl Followers {
    /// Stops keeping the entries up to an index for the followers that catch up from a snapshot.
    pub(crate) fn purge_despite_catch_up(&self, upto: u64) {
        for follower in self.term().followers.values_mut().filter(|follower| follower.catch_up.is_some()) {
            follower.purge(upto);
        }
    }

    /// Reads or updates a follower. A late reply from an earlier term changes nothing.
    pub(crate) fn with<T>(&self, term: u64, node: u64, visit: impl FnOnce(&mut Follower) -> T) -> T {
        let mut current = self.term();
        if term < current.number {
            return visit(&mut Follower::default());
        }
        if term > current.number {
            *current = Term { number: term, followers: BTreeMap::new() };
        }
        visit(current.followers.entry(node).or_default())
    }

    fn term(&self) -> MutexGuard<'_, Term> {
        self.term.lock().expect("INVARIANT: nothing panics while holding the followers")
    }
}

impl Follower {
    /// Records a reply to a heartbeat that was sent at `sent_at`.
    pub(crate) fn replied(&mut self, sent_at: Instant, now: Instant) {
        if self.round_trips.len() == ROUND_TRIPS_KEPT {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back(now.saturating_duration_since(sent_at));
        self.replied_at = Some(now);
    }

    /// Records an answer to a part of the snapshot that ends at an entry.
    pub(crate) fn receives_snapshot(&mut self, snapshot: u64, now: Instant) {
        let is_outrun = self.catch_up.as_ref().is_some_and(|earlier| earlier.is_outrun);
        self.catch_up = Some(CatchUp { snapshot, progressed_at: now, is_outrun });
    }

    /// Stops keeping the entries up to an index for the follower. openraft postpones a purge for as long as it streams them.
    pub(crate) fn purge(&mut self, upto: u64) {
        self.purged = self.purged.max(Some(upto));
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.is_outrun |= self.acknowledged.max(Some(catch_up.snapshot)) < Some(upto);
        }
    }

    /// When the heartbeat that it answered last was sent.
    pub(crate) fn answered_sent_at(&self) -> Option<Instant> {
        self.replied_at?.checked_sub(*self.round_trips.back()?)
    }

    /// The shortest recent round trip.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.iter().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_apply_to_their_own_term_only() {
        let followers = Followers::default();
        followers.with(3, 2, |follower| follower.acknowledged = Some(70));
        assert_eq!(followers.with(3, 2, |follower| follower.acknowledged), Some(70));
        assert_eq!(followers.with(5, 2, |follower| follower.acknowledged), None);
        followers.with(3, 2, |follower| follower.acknowledged = Some(71));
        assert_eq!(followers.with(5, 2, |follower| follower.acknowledged), None);
        assert_eq!(followers.with(3, 2, |follower| follower.acknowledged), None);
    }
}
