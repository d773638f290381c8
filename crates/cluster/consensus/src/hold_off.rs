//! Election hold-off: a restarted node neither votes nor campaigns for one maximum election timeout.
//!
//! Before the restart, the node may have acknowledged a leader that relies on not being replaced for that long. The
//! node has forgotten such promises, so it waits until all of them have expired. A node with a pristine store has made
//! no promises.
//!
//! The wait counts from when the node locked its log, because no earlier process can still be running on it then. It
//! therefore overlaps with loading the state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::clock::{Clock, Reading};

/// The maximum clock drift between two machines, in percent.
const DRIFT_PERCENT: u32 = 1;

/// Whether this node may take part in elections yet.
pub(crate) struct ElectionHoldOff {
    clock: Arc<dyn Clock>,
    started: Reading,
    closed_for: Duration,
    open: AtomicBool,
}

impl ElectionHoldOff {
    /// Starts the hold-off, of which `elapsed` has passed already.
    pub(crate) fn new(clock: Arc<dyn Clock>, pristine: bool, election_max: Duration, elapsed: Duration) -> Self {
        let closed_for = (election_max + election_max * DRIFT_PERCENT / 100).saturating_sub(elapsed);
        Self { started: clock.read(), clock, closed_for, open: AtomicBool::new(pristine) }
    }

    pub(crate) fn is_open(&self) -> bool {
        if self.open.load(Ordering::Acquire) {
            return true;
        }
        let open = self.remaining().is_zero();
        if open {
            self.open.store(true, Ordering::Release);
        }
        open
    }

    /// Returns the remaining hold-off time, by the slowest clock.
    pub(crate) fn remaining(&self) -> Duration {
        if self.open.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        self.closed_for.saturating_sub(self.clock.read().lazy_since(&self.started))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use portcullis_model::Timestamp;

    use super::*;

    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn read(&self) -> Reading {
            let now = Duration::from_millis(self.0.load(Ordering::Relaxed));
            Reading { boot: now, raw: now, monotonic: now }
        }

        fn wall(&self) -> Timestamp {
            Timestamp(0)
        }
    }

    const ELECTION_MAX: Duration = Duration::from_millis(600);

    #[test]
    fn a_restarted_node_waits_for_the_longest_timeout_and_its_drift() {
        let hands = Arc::new(ManualClock::default());
        let gate = ElectionHoldOff::new(hands.clone(), false, ELECTION_MAX, Duration::ZERO);
        for (now, open) in [(0, false), (600, false), (605, false), (606, true), (0, true)] {
            hands.0.store(now, Ordering::Relaxed);
            assert_eq!(gate.is_open(), open, "at {now} ms");
        }
    }

    #[test]
    fn the_time_spent_loading_counts() {
        for (elapsed, remaining) in [(200, 406), (605, 1), (606, 0), (5_000, 0)] {
            let elapsed = Duration::from_millis(elapsed);
            let gate = ElectionHoldOff::new(Arc::new(ManualClock::default()), false, ELECTION_MAX, elapsed);
            assert_eq!((gate.remaining(), gate.is_open()), (Duration::from_millis(remaining), remaining == 0));
        }
    }

    #[test]
    fn a_pristine_node_need_not_wait() {
        assert!(ElectionHoldOff::new(Arc::new(ManualClock::default()), true, ELECTION_MAX, Duration::ZERO).is_open());
    }
}
