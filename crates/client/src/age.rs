//! Measures the age of a decision with two clocks and takes the larger result, so that time spent suspended is
//! included.

#[cfg(target_os = "linux")]
pub(crate) use linux::ClockReading;
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::ClockReading;

/// Neither clock can be set, so a step of the wall clock fails no check.
#[cfg(target_os = "linux")]
mod linux {
    use std::time::Duration;

    use nix::time::{ClockId, clock_gettime};

    /// A reading of this machine's clocks.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct ClockReading {
        pub(super) boot: Duration,
        pub(super) raw: Duration,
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
}

/// The monotonic clock may stop while the machine is suspended, and the wall clock can be set back.
#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use std::time::{Duration, Instant, SystemTime};

    /// A reading of this machine's clocks.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct ClockReading {
        pub(super) monotonic: Instant,
        pub(super) wall: SystemTime,
    }

    impl ClockReading {
        pub(crate) fn now() -> Self {
            Self { monotonic: Instant::now(), wall: SystemTime::now() }
        }

        /// Returns an upper bound on the time elapsed until `now`.
        pub(crate) fn age(&self, now: &Self) -> Duration {
            now.monotonic.duration_since(self.monotonic).max(now.wall.duration_since(self.wall).unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn the_larger_elapsed_time_is_used() {
        let at = |boot, raw| ClockReading { boot: Duration::from_secs(boot), raw: Duration::from_secs(raw) };
        assert_eq!(at(10, 10).age(&at(15, 12)), Duration::from_secs(5));
        assert_eq!(at(10, 10).age(&at(15, 9)), Duration::MAX);
    }

    #[test]
    fn the_portable_clocks_count_a_suspension_and_survive_a_step_back() {
        let sent = portable::ClockReading::now();
        let [second, hour] = [1, 3_600].map(Duration::from_secs);
        let later = |wall| portable::ClockReading { monotonic: sent.monotonic + second, wall };
        assert_eq!(sent.age(&later(sent.wall + hour)), hour);
        assert_eq!(sent.age(&later(sent.wall - hour)), second);
    }
}
