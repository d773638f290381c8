//! The key refresh schedule.

use std::time::Duration;

/// The interval between successful fetches.
const INTERVAL: Duration = Duration::from_mins(5);
/// The backoff after the first failure. It doubles with each further failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// Tracks when the next fetch is due. Times are monotonic, from an arbitrary start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Schedule {
    next: Duration,
    failures: u32,
}

impl Schedule {
    /// Returns whether to fetch now. `requested` is true if a token named an unknown key.
    pub(super) fn is_due(&self, now: Duration, requested: bool) -> bool {
        // Invented key IDs must not bypass the backoff for a failing issuer.
        now >= self.next || (requested && self.failures == 0)
    }

    pub(super) fn succeeded(&mut self, now: Duration) {
        *self = Self { next: now + INTERVAL, failures: 0 };
    }

    pub(super) fn failed(&mut self, now: Duration) {
        let backoff = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(BACKOFF_MAX);
        *self = Self { next: now + backoff, failures: self.failures.saturating_add(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_back_off_and_success_restores_the_interval() {
        let mut schedule = Schedule::default();
        let mut now = Duration::ZERO;
        for pause in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert!(schedule.is_due(now, false));
            schedule.failed(now);
            assert!(!schedule.is_due(now + Duration::from_millis(pause * 1_000 - 1), true));
            now += Duration::from_secs(pause);
        }
        schedule.succeeded(now);
        assert!(!schedule.is_due(now + Duration::from_secs(299), false));
        assert!(schedule.is_due(now + Duration::from_mins(5), false));
        assert!(schedule.is_due(now, true));
        schedule.failed(now);
        assert!(schedule.is_due(now + Duration::from_secs(1), false));
    }
}
