//! Coverage counters for a run. A run that covers too little proves nothing and is rejected.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::AddAssign;

use crate::fault::LOST;
use crate::history::{By, History, Key, Operation, Outcome};
use crate::nemesis::Nemesis;

/// The coverage counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Grants that were acknowledged.
    pub granted: u64,
    /// Revocations that were acknowledged.
    pub revoked: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Allows served under a lease.
    pub allowed: u64,
    /// Denials served under a lease.
    pub denied: u64,
    /// Checks that waited for pending writes.
    pub waited: u64,
    /// Checks served by nodes without a lease.
    pub led: u64,
    /// Checks that returned no decision.
    pub unanswered: u64,
    /// Time-limited grants that were acknowledged.
    pub timed: u64,
    /// Allows of time-limited grants.
    pub allowed_in_time: u64,
    /// Snapshots that were installed.
    pub snapshots: u64,
    /// Power losses that discarded unsynced state.
    pub powerless: u64,
    /// Faults injected.
    pub faults: u64,
    /// Faults that hit the leader.
    pub met_leader: u64,
    /// Faults that hit a lease holder.
    pub met_holder: u64,
    /// Writes at the leader that overtook a long command.
    pub overtaking: u64,
}

impl Coverage {
    /// Computes a history's coverage.
    pub fn of(history: &History, nemesis: &Nemesis, snapshots: u64) -> Self {
        let powerless = history.events.iter().filter(|(_, event)| event.contains(LOST)).count() as u64;
        let mut covered = Self { snapshots, powerless, ..Self::default() };
        let timed = history.calls.iter().filter(|call| matches!(call.asked, Operation::GrantTimed(_)));
        let timed: BTreeSet<Key> = timed.map(|call| call.key).collect();
        for call in &history.calls {
            let is_allow = matches!(call.outcome, Outcome::Allow(_));
            covered.allowed_in_time += u64::from(is_allow && timed.contains(&call.key));
            let count = match (call.asked, call.outcome) {
                (Operation::Grant | Operation::GrantEarly, Outcome::Done) => &mut covered.granted,
                (Operation::GrantTimed(_), Outcome::Done) => &mut covered.timed,
                (Operation::Revoke, Outcome::Done) => &mut covered.revoked,
                (
                    Operation::Grant | Operation::GrantEarly | Operation::GrantTimed(_) | Operation::Revoke,
                    Outcome::Unknown,
                ) => &mut covered.unknown,
                (_, Outcome::Allow(By::Lease)) => &mut covered.allowed,
                (_, Outcome::Deny(By::Lease)) => &mut covered.denied,
                (_, Outcome::Allow(By::Waiting) | Outcome::Deny(By::Waiting)) => &mut covered.waited,
                (_, Outcome::Allow(By::Leader) | Outcome::Deny(By::Leader)) => &mut covered.led,
                (Operation::Check | Operation::CheckClosed, Outcome::Unknown) => &mut covered.unanswered,
                (_, Outcome::Done | Outcome::Nothing) => continue,
            };
            *count += 1;
        }
        for (_, leads, holds) in &nemesis.met {
            covered.faults += 1;
            covered.met_leader += u64::from(*leads);
            covered.met_holder += u64::from(*holds);
        }
        covered
    }

    /// Formats the counters as one line for [`Coverage::parse`].
    pub fn numbers(&self) -> String {
        let mut copy = *self;
        copy.counts().map(|count| count.to_string()).join(" ")
    }

    /// Parses the output of [`Coverage::numbers`]; `None` if it is malformed.
    pub fn parse(numbers: &str) -> Option<Self> {
        let mut covered = Self::default();
        let mut words = numbers.split(' ');
        for count in covered.counts() {
            *count = words.next()?.parse().ok()?;
        }
        words.next().is_none().then_some(covered)
    }

    fn counts(&mut self) -> [&mut u64; 16] {
        let Self {
            granted,
            revoked,
            unknown,
            allowed,
            denied,
            waited,
            led,
            unanswered,
            timed,
            allowed_in_time,
            snapshots,
            powerless,
            faults,
            met_leader,
            met_holder,
            overtaking,
        } = self;
        [
            granted,
            revoked,
            unknown,
            allowed,
            denied,
            waited,
            led,
            unanswered,
            timed,
            allowed_in_time,
            snapshots,
            powerless,
            faults,
            met_leader,
            met_holder,
            overtaking,
        ]
    }

    /// Describes each counter that is too low for this number of runs.
    pub fn missing(&self, runs: u64) -> Vec<String> {
        // The minimums per ten runs.
        let least = [
            ("revocations that were acknowledged", self.revoked, 300),
            ("allows by a lease", self.allowed, 1_500),
            ("denials by a lease", self.denied, 1_500),
            ("allows of time-limited grants", self.allowed_in_time, 300),
            ("snapshots that were installed", self.snapshots, 5),
            ("power losses that discarded state", self.powerless, 8),
            ("faults that hit the leader", self.met_leader, 10),
            ("faults that hit a holder", self.met_holder, 20),
            ("writes that overtook a long command", self.overtaking, 10),
        ];
        let missing = least.into_iter().filter(|(_, count, least)| count * 10 < least * runs);
        missing
            .map(|(what, count, least)| format!("{count} {what}, but at least {} are required", least * runs / 10))
            .collect()
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, mut other: Self) {
        for (count, more) in self.counts().into_iter().zip(other.counts()) {
            *count += *more;
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { granted, revoked, unknown, allowed, denied, waited, led, unanswered, .. } = self;
        write!(f, "{granted} grants and {revoked} revocations acknowledged, {unknown} unknown; ")?;
        write!(f, "{allowed} allows and {denied} denials by lease, {waited} waited, {led} by the leader, ")?;
        write!(f, "{unanswered} unanswered; ")?;
        let Self { timed, allowed_in_time, snapshots, powerless, .. } = self;
        write!(f, "{timed} time-limited grants, allowed {allowed_in_time} times; {snapshots} snapshots installed; ")?;
        write!(f, "{powerless} power losses discarded state; ")?;
        write!(f, "{} writes overtook a long command; ", self.overtaking)?;
        let Self { faults, met_leader, met_holder, .. } = self;
        write!(f, "{faults} faults, {met_leader} hit the leader, {met_holder} a holder")
    }
}
