//! The only module that reads clocks.
//!
//! [`Reading`] defines how elapsed time is measured; wall time is read separately. The clocks are read through libc so
//! that fault injection can intercept them.

use std::sync::Arc;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
pub use portcullis_lease::Reading;
use portcullis_model::Timestamp;
use rtime_clock::adjtime::{Timex, adjtimex};

/// The kernel status flag for an unsynchronised wall clock (`STA_UNSYNC`).
const UNSYNCHRONISED: i32 = 0x40;
/// The kernel's phase-locked loop steers the clock (`STA_PLL`).
const PHASE_LOCKED: i32 = 0x01;
/// The offset is in nanoseconds instead of microseconds (`STA_NANO`).
const NANOSECONDS: i32 = 0x2000;
const MICROSECONDS_PER_MS: u64 = 1_000;
const NANOSECONDS_PER_US: u64 = 1_000;
/// The rate at which the kernel raises its maximum error, in microseconds per second.
const KERNEL_DRIFT_PPM: u64 = 500;
/// The drift assumed of a clock whose frequency is being corrected. NTP assumes 15.
const STEERED_DRIFT_PPM: u64 = 50;
/// How long a clock is considered steered after a correction: three of systemd-timesyncd's longest poll intervals,
/// because it discards outliers.
const STEERED_FOR_S: u64 = 3 * 2_048;

/// The wall clock's error bound, as reported by the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WallError {
    /// A time daemon keeps the error within this many milliseconds.
    Kept(u64),
    Unsynchronised,
    /// The error is not available, for example in a container that forbids `adjtimex`.
    #[default]
    Unknown,
}

pub trait Clock: Send + Sync + 'static {
    /// Reads the clocks that measure elapsed time.
    fn read(&self) -> Reading;

    fn wall(&self) -> Timestamp;

    fn wall_error(&self) -> WallError {
        WallError::Unknown
    }
}

/// Measures elapsed time with the wall clock. Used only by the mutant that breaks this rule.
pub(crate) struct WallAsElapsed(pub(crate) Arc<dyn Clock>);

impl Clock for WallAsElapsed {
    fn read(&self) -> Reading {
        let wall = Duration::from_millis(u64::try_from(self.0.wall().0).unwrap_or_default());
        Reading { boot: wall, raw: wall, monotonic: wall }
    }

    fn wall(&self) -> Timestamp {
        self.0.wall()
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn read(&self) -> Reading {
        Reading {
            boot: get(ClockId::CLOCK_BOOTTIME),
            raw: get(ClockId::CLOCK_MONOTONIC_RAW),
            monotonic: get(ClockId::CLOCK_MONOTONIC),
        }
    }

    fn wall(&self) -> Timestamp {
        let now = get(ClockId::CLOCK_REALTIME).as_millis();
        Timestamp(i64::try_from(now).unwrap_or(i64::MAX)).min(Timestamp::MAX)
    }

    fn wall_error(&self) -> WallError {
        // A zeroed `Timex` queries the state without changing it.
        let mut answer = Timex::new();
        match adjtimex(&mut answer) {
            Ok(_) => estimate_error(&answer),
            Err(_) => WallError::Unknown,
        }
    }
}

/// Interprets the kernel's clock state. The result raises alarms; no expiry is computed from it.
///
/// chrony and ntpd report an error bound. systemd-timesyncd reports zero for both errors at each correction, so the
/// kernel's maximum error is then only the age of that correction at the worst drift that hardware may have. It would
/// pass 250 ms after 500 s, and corrections are 2,048 s apart.
fn estimate_error(Timex(state): &Timex) -> WallError {
    if state.status & UNSYNCHRONISED != 0 {
        return WallError::Unsynchronised;
    }
    let mut error_us = u64::try_from(state.maxerror).unwrap_or(u64::MAX);
    if state.status & PHASE_LOCKED != 0 && state.esterror == 0 {
        let age_s = error_us / KERNEL_DRIFT_PPM;
        if age_s <= STEERED_FOR_S {
            error_us = age_s * STEERED_DRIFT_PPM;
        }
        // The part of the measured offset that the kernel has not slewed away yet.
        let units_per_us = if state.status & NANOSECONDS == 0 { 1 } else { NANOSECONDS_PER_US };
        error_us = error_us.saturating_add(state.offset.unsigned_abs() / units_per_us);
    }
    WallError::Kept(error_us.div_ceil(MICROSECONDS_PER_MS))
}

fn get(clock: ClockId) -> Duration {
    let time = clock_gettime(clock).expect("INVARIANT: Linux has these clocks");
    Duration::from(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_clocks_advance() {
        let start = SystemClock.read();
        let later = SystemClock.read();
        assert!(later.eager_since(&start).is_some());
        assert!(SystemClock.wall() > Timestamp(1_700_000_000_000));
    }

    #[test]
    fn the_error_is_estimated_only_if_the_daemon_reports_none() {
        let timesyncd = PHASE_LOCKED | NANOSECONDS;
        for (case, status, maxerror, esterror, offset, expected) in [
            ("just before the next poll", timesyncd, 2_048 * 500, 0, 0, WallError::Kept(103)),
            ("after a discarded sample", timesyncd, 4_096 * 500, 0, 0, WallError::Kept(205)),
            ("without an answer", timesyncd, 5_020 * 500, 0, 0, WallError::Kept(251)),
            ("stopped", timesyncd, 6_146 * 500, 0, 0, WallError::Kept(3_073)),
            ("slewing a large offset", timesyncd, 0, 0, -300_000_000, WallError::Kept(300)),
            ("an offset in microseconds", PHASE_LOCKED, 0, 0, 300_000, WallError::Kept(300)),
            ("ntpd", timesyncd, 300_000, 800, 0, WallError::Kept(300)),
            ("chrony", 0, 300_000, 0, 0, WallError::Kept(300)),
            ("unsynchronised", timesyncd | UNSYNCHRONISED, 0, 0, 0, WallError::Unsynchronised),
        ] {
            let mut state = Timex::new();
            (state.0.status, state.0.maxerror, state.0.esterror, state.0.offset) = (status, maxerror, esterror, offset);
            assert_eq!(estimate_error(&state), expected, "{case}");
        }
    }
}
