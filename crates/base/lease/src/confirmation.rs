//! Leadership confirmation (R2): tracks the age of the latest proof that no newer leader existed.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_fault::{Fault, Faults};

use crate::clock::{Limit, Reading};
use crate::round::Rounds;

/// A leader's evidence that it may grant leases.
///
/// It comes only from the leader's own Confirm rounds. The consensus library's read index, leader lease and
/// acknowledgement times are never used, because they may credit a late reply to a newer request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeadershipConfirmation {
    rounds: Rounds,
    /// The start time of the newest round that a majority confirmed.
    proved: Option<Reading>,
    faults: Faults,
}

impl LeadershipConfirmation {
    /// Begins a round; see [`Rounds::begin`].
    pub fn begin(&mut self, now: Reading, voters: Vec<BTreeSet<u64>>) -> u64 {
        self.rounds.begin(now, voters)
    }

    /// Records a reply that arrived at `now`. Returns whether it completed its round.
    pub fn confirmed(&mut self, now: &Reading, number: u64, voter: u64) -> bool {
        let began = self.rounds.confirmed(now, number, voter);
        // This never moves backwards, because completing a round discards all older ones.
        self.proved = began.or(self.proved);
        began.is_some()
    }

    /// Returns whether a reply to round `number` would still be used.
    pub fn awaits(&self, number: u64) -> bool {
        self.rounds.is_open(number)
    }

    /// Returns how long a lease granted at `now` may last: `length` minus the eager age of the confirmation. Returns
    /// `None` if there is no confirmation or no time is left.
    pub fn left(&self, now: &Reading, length: Duration) -> Option<Duration> {
        if self.faults.has(Fault::GrantWithoutProof) {
            return Some(length);
        }
        let proved = self.proved?;
        let left = if self.faults.has(Fault::LazyProof) {
            length.saturating_sub(now.lazy_since(&proved))
        } else {
            // The longer measurement applies: a clock that stopped during a suspend would make an old confirmation seem
            // recent.
            Limit::new(proved, length).left(now)
        };
        (!left.is_zero()).then_some(left)
    }

    /// Shifts all times into the past; see [`Reading::aged`].
    pub fn aged(self, by: &Reading) -> Self {
        Self { rounds: self.rounds.aged(by), proved: self.proved.map(|proved| proved.aged(by)), ..self }
    }

    /// Drops rounds and confirmations that are too old at `now` to support a lease of `length`.
    pub fn forget(&mut self, now: &Reading, length: Duration) {
        self.rounds.forget(now, length);
        if self.left(now, length).is_none() {
            self.proved = None;
        }
    }

    /// Enables the mutants in `faults`.
    pub fn with_mutants(self, faults: Faults) -> Self {
        Self { rounds: self.rounds.with_mutants(faults), faults, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(boot: u64, raw: u64) -> Reading {
        let s = Duration::from_secs;
        Reading { boot: s(boot), raw: s(raw), monotonic: s(raw) }
    }

    #[test]
    fn a_confirmation_is_dated_from_the_start_of_its_round() {
        let mut authority = LeadershipConfirmation::default();
        let round = authority.begin(at(10, 10), vec![BTreeSet::from([1, 2, 3])]);
        assert!(!authority.confirmed(&at(11, 11), round, 1));
        assert_eq!(authority.left(&at(11, 11), Duration::from_secs(5)), None);
        assert!(authority.confirmed(&at(11, 11), round, 2));
        assert_eq!(authority.left(&at(11, 11), Duration::from_secs(5)), Some(Duration::from_secs(4)));
        assert_eq!(authority.left(&at(15, 11), Duration::from_secs(5)), None, "a suspended leader has aged");
        assert_eq!(authority.left(&at(9, 9), Duration::from_secs(5)), None, "a clock went backwards");
    }
}
