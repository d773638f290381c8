//! Avoids split votes between nodes whose election timers fire within one round trip of each other.
//!
//! Both would pass the pre-vote, vote for themselves and wait out another election timeout, which on long links outlasts the read
//! leases. So a node that grants a pre-vote to a better candidate briefly withdraws its own. Withdrawing is always safe. It happens at
//! most once per term, so a better candidate that cannot win delays the election by one round only.

use std::cmp::Reverse;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::peer::{Ballot, Position};

pub(crate) struct Tiebreak {
    me: u64,
    /// Long enough for the other candidate's vote request to arrive.
    withdraw_for: Duration,
    /// The last term in which this node withdrew, and until when.
    withdrawn: Mutex<Option<(u64, Instant)>>,
}

impl Tiebreak {
    pub(crate) fn new(me: u64, withdraw_for: Duration) -> Self {
        Self { me, withdraw_for, withdrawn: Mutex::new(None) }
    }

    /// Records that this node, whose log ends at `own_last`, granted a pre-vote. The longer log is better, then the lower id.
    pub(crate) fn granted(&self, now: Instant, ballot: &Ballot, own_last: Option<Position>) {
        let is_better = (ballot.last, Reverse(ballot.vote.node)) > (own_last, Reverse(self.me));
        let mut withdrawn = self.withdrawn();
        if is_better && withdrawn.is_none_or(|(term, _)| term < ballot.vote.term) {
            *withdrawn = Some((ballot.vote.term, now + self.withdraw_for));
        }
    }

    /// Whether pre-votes for this node in `term` are to be ignored now.
    pub(crate) fn has_withdrawn(&self, now: Instant, term: u64) -> bool {
        self.withdrawn().is_some_and(|(withdrawn_in, until)| withdrawn_in == term && now < until)
    }

    fn withdrawn(&self) -> MutexGuard<'_, Option<(u64, Instant)>> {
        self.withdrawn.lock().expect("INVARIANT: nothing panics while holding the term")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::WireVote;

    #[test]
    fn a_node_withdraws_for_a_better_candidate_once_per_term() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let (tiebreak, last) = (Tiebreak::new(2, second), |index| Some(Position { term: 1, index }));
        let grant = |at, term, node, index| {
            let ballot = Ballot { vote: WireVote { term, node, committed: false }, last: last(index), transfer: false };
            tiebreak.granted(at, &ballot, last(7));
            tiebreak.has_withdrawn(at, term)
        };
        assert!(!grant(now, 2, 3, 7), "a higher id");
        assert!(grant(now, 2, 1, 7), "a lower id");
        assert!(!grant(now + second, 2, 1, 7), "the same term again");
        assert!(grant(now + second, 3, 3, 8), "a longer log");
    }
}
