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
    /// The time between two fetches on demand, and the earliest time of the next.
    pause: Duration,
    next_on_demand: Duration,
}

impl Schedule {
    pub(super) fn with_pause(pause: Duration) -> Self {
        Self { pause, ..Self::default() }
    }

    /// Returns whether to fetch now. `is_demanded` is true if a token named an unknown key.
    pub(super) fn is_due(&self, now: Duration, is_demanded: bool) -> bool {
        // Invented key IDs must not bypass the backoff for a failing issuer.
        now >= self.next || (is_demanded && self.failures == 0 && now >= self.next_on_demand)
    }

    pub(super) fn succeeded(&mut self, now: Duration, was_demanded: bool) {
        self.next = now + INTERVAL;
        self.failures = 0;
        if was_demanded {
            self.next_on_demand = now + self.pause;
        }
    }

    pub(super) fn failed(&mut self, now: Duration) {
        let backoff = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(BACKOFF_MAX);
        self.next = now + backoff;
        self.failures = self.failures.saturating_add(1);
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
        schedule.succeeded(now, false);
        assert!(!schedule.is_due(now + Duration::from_secs(299), false));
        assert!(schedule.is_due(now + Duration::from_mins(5), false));
        assert!(schedule.is_due(now, true));
        schedule.failed(now);
        assert!(schedule.is_due(now + Duration::from_secs(1), false));
    }

    #[test]
    fn demands_cause_at_most_one_fetch_in_each_pause() {
        let mut schedule = Schedule::with_pause(Duration::from_secs(30));
        schedule.succeeded(Duration::ZERO, false);
        for (second, is_due) in [(1, true), (1, false), (30, false), (31, true), (60, false), (61, true)] {
            let now = Duration::from_secs(second);
            assert_eq!(schedule.is_due(now, true), is_due, "at {second}");
            if is_due {
                schedule.succeeded(now, true);
            }
        }
    }
}
