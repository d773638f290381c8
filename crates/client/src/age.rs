//! Measures the age of a decision with two clocks and takes the larger result, so that time spent suspended is
//! included.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// A reading of this machine's clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading {
    boot: Duration,
    raw: Duration,
}

impl ClockReading {
    pub(crate) fn now() -> Self {
        Self { boot: get(ClockId::CLOCK_BOOTTIME), raw: get(ClockId::CLOCK_MONOTONIC_RAW) }
    }

    /// Returns an upper bound on the time elapsed until `now`, or `Duration::MAX` if a clock went backwards.
    pub(crate) fn age(&self, now: &Self) -> Duration {
        match (now.boot.checked_sub(self.boot), now.raw.checked_sub(self.raw)) {
            (Some(boot), Some(raw)) => boot.max(raw),
            _ => Duration::MAX,
        }
    }
}

fn get(clock: ClockId) -> Duration {
    Duration::from(clock_gettime(clock).expect("INVARIANT: Linux has these clocks"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_larger_elapsed_time_is_used() {
        let at = |boot, raw| ClockReading { boot: Duration::from_secs(boot), raw: Duration::from_secs(raw) };
        assert_eq!(at(10, 10).age(&at(15, 12)), Duration::from_secs(5));
        assert_eq!(at(10, 10).age(&at(15, 9)), Duration::MAX);
    }
}
