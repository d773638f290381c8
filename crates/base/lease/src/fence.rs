//! The fence (R8): the period in which a new leader declares nothing visible, until all leases from earlier leaders
//! have expired.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::clock::{Reading, Wait};
use crate::parameters::LeaseBounds;

/// The promise carried by a granted vote, and when it arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Promise {
    /// The new leader's clock reading when the vote arrived.
    pub received: Reading,
    /// The lazy time, on the voter's clocks, since it last replied to any leader of an older epoch. Zero if the voter
    /// was itself a leader or has restarted since, because it then cannot know.
    pub silent: Duration,
}

/// The condition that a new leader waits for before it may declare anything visible. It may replicate, commit and grant
/// leases immediately.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    wait: Wait,
    /// The nodes that must still drop their older leases for the fence to be lifted early.
    holding: BTreeSet<u64>,
}

impl Fence {
    /// Creates a fence that starts when the node became leader. `terms` must bound the applied configuration, all
    /// unsettled ones, and the configuration in any entry of the leader's log. `holding` must contain all voters and
    /// every node on any roster under which leases may remain.
    pub fn new(became: &Reading, terms: LeaseBounds, holding: BTreeSet<u64>) -> Self {
        Self { wait: Wait::new(became, terms.fence()), holding }
    }

    /// Creates a fence that is shortened as far as the promises of all voters that elected this leader allow. Returns
    /// `None` if there are no promises.
    pub fn promised(promises: &[Promise], terms: LeaseBounds, holding: BTreeSet<u64>) -> Option<Self> {
        // The voter measured its silence on its own clock, which may be fast.
        let silent = |vote: &Promise| terms.drift.shortest(vote.silent);
        let waits = promises.iter().map(|vote| Wait::with_credit(&vote.received, silent(vote), terms.fence()));
        // Any one of these voters may be the one that confirmed the old leader last, so the longest wait applies.
        Some(Self { wait: waits.reduce(Wait::and)?, holding })
    }

    /// Records that `node` has persisted a vote of at least this epoch and holds no lease of an older one.
    pub fn dropped_by(&mut self, node: u64) {
        self.holding.remove(&node);
    }

    /// Shifts the fence into the past; see [`Reading::aged`].
    pub fn aged(self, by: &Reading) -> Self {
        Self { wait: self.wait.aged(by), ..self }
    }

    /// Clears the fence's state once it is over.
    pub fn forget(&mut self, now: &Reading) {
        if self.is_over(now) {
            *self = Self { wait: Wait::default(), holding: BTreeSet::new() };
        }
    }

    /// Returns whether the leader may declare entries visible.
    pub fn is_over(&self, now: &Reading) -> bool {
        self.holding.is_empty() || self.wait.is_over(now)
    }

    /// Returns the remaining time at `now`.
    pub fn left(&self, now: &Reading) -> Duration {
        if self.holding.is_empty() { Duration::ZERO } else { self.wait.left(now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::Parameters;

    fn at(ms: u64) -> Reading {
        let time = Duration::from_millis(ms);
        Reading { boot: time, raw: time, monotonic: time }
    }

    /// Lease bounds whose fence is 2.02 s, including the drift margin.
    fn terms() -> LeaseBounds {
        Parameters::local().terms()
    }

    fn everyone() -> BTreeSet<u64> {
        BTreeSet::from([1, 2, 3])
    }

    #[test]
    fn a_plain_fence_waits_from_the_election_on() {
        let fence = Fence::new(&at(1_000), terms(), everyone());
        assert!(!fence.is_over(&at(3_019)));
        assert!(fence.is_over(&at(3_020)));
    }

    #[test]
    fn the_voter_with_the_shortest_silence_determines_the_fence() {
        let vote = |received, silent| Promise { received: at(received), silent: Duration::from_millis(silent) };
        let promises = [vote(1_000, 1_000), vote(1_010, 500)];
        let fence = Fence::promised(&promises, terms(), everyone()).unwrap();
        assert_eq!(fence.left(&at(1_010)), Duration::from_millis(2_020 - 495));
        assert_eq!(Fence::promised(&[], terms(), everyone()), None);
    }

    #[test]
    fn the_fence_is_lifted_when_all_nodes_have_dropped_older_leases() {
        let mut fence = Fence::new(&at(0), terms(), everyone());
        fence.dropped_by(1);
        fence.dropped_by(2);
        assert!(!fence.is_over(&at(0)));
        fence.dropped_by(3);
        assert!(fence.is_over(&at(0)));
        assert_eq!(fence.left(&at(0)), Duration::ZERO);
    }
}
