//! Tracks holders that have blocked writes, and when they may hold leases again (R3, R10).
//!
//! A lost holder blocks writes until its session expires, and one that acknowledges slowly delays every write. For a
//! node that keeps returning and being lost again, the wait before its next lease doubles each time, which bounds how
//! much it can block writes in the long run.
//!
//! The quarantine is local to the leader and not replicated. Refusing a lease is always safe, and a new leader starts
//! with no node quarantined.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::{Reading, Wait};

/// The quarantine time after a holder's first loss. Each further loss doubles it.
pub const RETURN_AFTER: Duration = Duration::from_secs(1);
/// The maximum quarantine time.
pub const RETURN_AFTER_MAX: Duration = Duration::from_mins(1);
/// How long after its quarantine a holder must stay healthy for its losses to be forgotten.
pub const FORGIVEN_AFTER: Duration = Duration::from_mins(5);
/// The number of slow acknowledgements that are treated as one loss.
pub const SLOW_MAX: u32 = 8;

/// A leader's record of holders that have blocked writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Quarantine {
    nodes: BTreeMap<u64, Record>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Record {
    losses: u32,
    /// Slow acknowledgements since the last loss.
    slow: u32,
    /// The node gets no lease until this wait is over.
    returns: Wait,
    /// The record is dropped once this wait is over.
    forgiven: Wait,
}

impl Quarantine {
    /// Records that a node's session expired while it was blocking an entry.
    pub(crate) fn lost(&mut self, node: u64, now: &Reading) {
        let record = self.record(node, now);
        record.losses = record.losses.saturating_add(1);
        record.slow = 0;
        let doubled = RETURN_AFTER.saturating_mul(1_u32.checked_shl(record.losses - 1).unwrap_or(u32::MAX));
        let delay = doubled.min(RETURN_AFTER_MAX);
        record.returns = Wait::new(now, delay);
        record.forgiven = Wait::new(now, delay + FORGIVEN_AFTER);
    }

    /// Records that a node acknowledged an entry late enough to delay writes.
    pub(crate) fn slow(&mut self, node: u64, now: &Reading) {
        let record = self.record(node, now);
        record.slow += 1;
        record.forgiven = record.forgiven.and(Wait::new(now, FORGIVEN_AFTER));
        if record.slow >= SLOW_MAX {
            self.lost(node, now);
        }
    }

    /// Returns a node's remaining quarantine time; zero if it may hold a lease.
    pub(crate) fn left(&self, node: u64, now: &Reading) -> Duration {
        self.nodes.get(&node).map_or(Duration::ZERO, |record| record.returns.left(now))
    }

    /// Drops the records that are obsolete at `now`.
    pub(crate) fn forget(&mut self, now: &Reading) {
        self.nodes.retain(|_, record| !record.forgiven.is_over(now));
    }

    /// Shifts all times into the past; see [`Reading::aged`].
    pub(crate) fn aged(mut self, by: &Reading) -> Self {
        for record in self.nodes.values_mut() {
            record.returns = record.returns.aged(by);
            record.forgiven = record.forgiven.aged(by);
        }
        self
    }

    /// Returns a node's record as of `now`.
    fn record(&mut self, node: u64, now: &Reading) -> &mut Record {
        self.forget(now);
        self.nodes.entry(node).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Reading {
        let time = Duration::from_secs(seconds);
        Reading { boot: time, raw: time, monotonic: time }
    }

    /// Returns node 2's remaining quarantine at `now`, after losses at the given times.
    fn left(losses: &[u64], now: u64) -> u64 {
        let mut quarantine = Quarantine::default();
        for seconds in losses {
            quarantine.lost(2, &at(*seconds));
        }
        assert_eq!(quarantine.left(1, &at(now)), Duration::ZERO, "of another node");
        quarantine.left(2, &at(now)).as_secs()
    }

    #[test]
    fn r10_each_loss_doubles_the_wait_up_to_a_minute() {
        assert_eq!(left(&[], 10), 0);
        assert_eq!([left(&[10], 10), left(&[10], 11)], [1, 0]);
        assert_eq!(left(&[10, 20], 20), 2);
        assert_eq!(left(&[10, 20, 30], 30), 4);
        assert_eq!(left(&[10, 20, 30, 40, 50, 60], 60), 32);
        assert_eq!(left(&[10, 20, 30, 40, 50, 60, 70], 70), 60);
        assert_eq!(left(&[10; 100], 10), 60);
    }

    #[test]
    fn r10_losses_are_forgotten_after_a_healthy_period() {
        // The second loss quarantines the node for two seconds, and is forgotten five minutes after that.
        assert_eq!(left(&[10, 20, 321], 321), 4);
        assert_eq!(left(&[10, 20, 322], 322), 1);
    }

    #[test]
    fn r3_repeated_slow_acknowledgements_are_treated_as_a_loss() {
        let mut quarantine = Quarantine::default();
        (1..SLOW_MAX).for_each(|_| quarantine.slow(2, &at(10)));
        assert_eq!(quarantine.left(2, &at(10)), Duration::ZERO);
        quarantine.slow(2, &at(10));
        assert_eq!(quarantine.left(2, &at(10)), Duration::from_secs(1));
        (1..SLOW_MAX).for_each(|_| quarantine.slow(2, &at(20)));
        assert_eq!(quarantine.left(2, &at(20)), Duration::ZERO, "counted from zero again");
    }

    #[test]
    fn obsolete_records_are_dropped() {
        let mut quarantine = Quarantine::default();
        quarantine.lost(2, &at(10));
        quarantine.forget(&at(310));
        assert_ne!(quarantine, Quarantine::default());
        quarantine.forget(&at(311));
        assert_eq!(quarantine, Quarantine::default());
    }
}
