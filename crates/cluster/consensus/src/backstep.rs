//! Detects clocks that go backwards, and treats that as if more time had passed than any lease lasts.
//!
//! A lease check only compares the clocks with the expiry and keeps no state, so an expired lease would become valid
//! again if the clocks were set back. This wrapper therefore records the latest readings across all readers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use portcullis_lease::{Parameters, Reading};
use portcullis_model::Timestamp;

use crate::clock::Clock;

/// How far the clocks may advance before a reading is recorded, and how far they may go back before that is treated as
/// a backward step. Recording writes to memory that all readers share, so it is not done on every read.
const NOTED_EVERY: Duration = Duration::from_micros(100);

/// A clock wrapper that detects backward steps.
pub(crate) struct BackstepGuard {
    clock: Arc<dyn Clock>,
    /// The highest recorded readings of the clocks by which leases expire, in nanoseconds. Reset after a backward step.
    boot_ns: AtomicU64,
    raw_ns: AtomicU64,
    /// The offset added to `CLOCK_BOOTTIME`, which is used only where time limits what a node may do. Waits for other
    /// nodes use the other two clocks, so a backward step only makes them longer.
    added_ns: AtomicU64,
}

impl BackstepGuard {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let Reading { boot, raw, .. } = clock.read();
        Self { clock, boot_ns: nanos(boot).into(), raw_ns: nanos(raw).into(), added_ns: AtomicU64::new(0) }
    }
}

impl Clock for BackstepGuard {
    fn read(&self) -> Reading {
        // Load the recorded readings before reading the clock, so that they are no newer than that reading. Load the
        // offset after them, so that a thread that sees reset readings also sees the offset that was added before the
        // reset.
        let boot_ns = self.boot_ns.load(Ordering::Acquire);
        let raw_ns = self.raw_ns.load(Ordering::Acquire);
        let mut added = self.added_ns.load(Ordering::Acquire);
        let reading = self.clock.read();
        let boot = nanos(reading.boot);
        let raw = nanos(reading.raw);
        let step = nanos(NOTED_EVERY);
        if boot + step < boot_ns || raw + step < raw_ns {
            let back = boot_ns.saturating_sub(boot);
            let more = nanos(Parameters::LENGTH_MAX) + back;
            // If two threads detect the same step, the offset is added twice, which is harmless.
            added = self.added_ns.fetch_add(more, Ordering::AcqRel) + more;
            self.boot_ns.store(boot, Ordering::Release);
            self.raw_ns.store(raw, Ordering::Release);
            tracing::error!(?reading, "a clock went backwards; this node is dropping its lease");
        } else if boot > boot_ns + step || raw > raw_ns + step {
            self.boot_ns.fetch_max(boot, Ordering::AcqRel);
            self.raw_ns.fetch_max(raw, Ordering::AcqRel);
        }
        Reading { boot: reading.boot + Duration::from_nanos(added), ..reading }
    }

    fn wall(&self) -> Timestamp {
        self.clock.wall()
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("INVARIANT: a machine does not run for centuries")
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    struct ManualClock(Mutex<Reading>);

    impl Clock for ManualClock {
        fn read(&self) -> Reading {
            *self.0.lock().unwrap()
        }

        fn wall(&self) -> Timestamp {
            Timestamp(0)
        }
    }

    fn at(boot: u32, raw: u32) -> Reading {
        Reading { boot: MS * boot, raw: MS * raw, monotonic: MS * raw }
    }

    #[test]
    fn an_expired_lease_does_not_become_valid_again() {
        let hands = Arc::new(ManualClock(Mutex::new(at(1_000, 500))));
        let watched = BackstepGuard::new(hands.clone());
        let set = |reading| *hands.0.lock().unwrap() = reading;
        let lease = portcullis_lease::Limit::new(watched.read(), MS * 2_000);
        set(at(2_900, 2_400));
        assert!(lease.holds(&watched.read()));
        set(at(4_000, 3_500));
        assert!(!lease.holds(&watched.read()));
        for back in [at(1_500, 1_000), at(1_500, 3_500), at(2_000, 1_500), at(900, 400), at(1_100, 600)] {
            set(back);
            assert!(!lease.holds(&watched.read()), "{back:?}");
        }
        let later = portcullis_lease::Limit::new(watched.read(), MS * 2_000);
        set(at(2_000, 1_500));
        assert!(later.holds(&watched.read()), "a lease requested after the step is valid");
    }

    #[test]
    fn a_small_step_back_is_noticed() {
        let at_us = |count| {
            let time = Duration::from_micros(count);
            Reading { boot: time, raw: time, monotonic: time }
        };
        let hands = Arc::new(ManualClock(Mutex::new(at_us(1_000_000))));
        let watched = BackstepGuard::new(hands.clone());
        let lease = portcullis_lease::Limit::new(watched.read(), MS * 2_000);
        *hands.0.lock().unwrap() = at_us(1_000_300);
        assert!(lease.holds(&watched.read()));
        *hands.0.lock().unwrap() = at_us(1_000_250);
        assert!(lease.holds(&watched.read()), "readings from several threads may be reordered");
        *hands.0.lock().unwrap() = at_us(1_000_050);
        assert!(!lease.holds(&watched.read()));
    }

    #[test]
    fn a_backward_step_does_not_shorten_waits_for_other_nodes() {
        let hands = Arc::new(ManualClock(Mutex::new(at(5_000, 5_000))));
        let watched = BackstepGuard::new(hands.clone());
        let before = watched.read();
        *hands.0.lock().unwrap() = at(4_000, 4_000);
        assert_eq!(watched.read().lazy_since(&before), Duration::ZERO);
        *hands.0.lock().unwrap() = at(5_500, 5_500);
        assert_eq!(watched.read().lazy_since(&before), MS * 500);
    }
}
