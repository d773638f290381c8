//! The voter's side: the promise that it sends with a vote (R8).

use std::time::Duration;

use portcullis_fault::{Fault, Faults};

use crate::clock::Reading;

/// Tracks when a voter last supported a leader in this incarnation.
///
/// This voter cannot have confirmed a leader of an older epoch later than that, so the leases that depend on its
/// confirmation expire at most one lease length afterwards. Nothing is remembered across a restart, so the voter
/// promises nothing until it has supported a leader again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Voter {
    helped: Option<Reading>,
    leads: bool,
    faults: Faults,
}

impl Voter {
    /// Records that the voter replied to a Confirm round, an append or a snapshot from any leader.
    pub fn answered(&mut self, now: Reading) {
        self.helped = Some(now);
        self.leads = false;
    }

    /// Records that the voter has become leader. A leader confirms itself continuously.
    pub fn led(&mut self) {
        self.leads = true;
    }

    /// Records that the voter has stepped down. It is assumed to have led until `now`.
    pub fn stepped_down(&mut self, now: Reading) {
        if self.leads && !self.faults.has(Fault::SilentLeader) {
            self.helped = Some(now);
        }
        self.leads = false;
    }

    /// Returns the lazy time since the voter last supported a leader, to be sent with a vote for another. Zero if it is
    /// itself the leader or has supported none since it started.
    pub fn silent(&self, now: &Reading) -> Duration {
        if self.leads && !self.faults.has(Fault::SilentLeader) {
            return Duration::ZERO;
        }
        match self.helped {
            Some(helped) => now.lazy_since(&helped),
            None if self.faults.has(Fault::SilentRestart) => Duration::MAX,
            // The voter may have confirmed a leader just before it restarted.
            None => Duration::ZERO,
        }
    }

    /// Caps the recorded silence at `length`. This affects no decision if every fence is shorter.
    pub fn forget(&mut self, now: &Reading, length: Duration) {
        if self.helped.is_some_and(|helped| now.lazy_since(&helped) > length) {
            self.helped = Some(now.aged(&Reading { boot: length, raw: length, monotonic: length }));
        }
    }

    /// Shifts the recorded time into the past; see [`Reading::aged`].
    pub fn aged(self, by: &Reading) -> Self {
        Self { helped: self.helped.map(|helped| helped.aged(by)), ..self }
    }

    /// Enables the mutants in `faults`.
    pub fn with_mutants(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Reading {
        let time = Duration::from_millis(millis);
        Reading { boot: time, raw: time, monotonic: time }
    }

    #[test]
    fn r8_a_voter_promises_only_what_it_remembers() {
        let mut voter = Voter::default();
        assert_eq!(voter.silent(&at(500)), Duration::ZERO);
        voter.answered(at(500));
        assert_eq!(voter.silent(&at(700)), Duration::from_millis(200));
    }

    #[test]
    fn r8_a_voter_that_led_promises_nothing() {
        let mut voter = Voter::default();
        voter.answered(at(100));
        voter.led();
        assert_eq!(voter.silent(&at(700)), Duration::ZERO);
        voter.stepped_down(at(800));
        assert_eq!(voter.silent(&at(900)), Duration::from_millis(100));
    }
}
