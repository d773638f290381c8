//! Two measures of elapsed time, and the deadlines based on them.
//!
//! Clocks are not synchronised, and readings from different nodes are never compared. The *eager* time since an event
//! is the larger of two clocks' elapsed times, and is used wherever time limits what a node may do. The *lazy* time is
//! the smaller of two, and is used wherever a node waits for other nodes. Both are needed because a time daemon may run
//! the monotonic clock fast, and suspending the machine stops it.

use std::time::Duration;

/// One reading of a node's elapsed-time clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reading {
    /// `CLOCK_BOOTTIME`, which keeps running while the machine is suspended.
    pub boot: Duration,
    /// `CLOCK_MONOTONIC_RAW`, which the time daemon never adjusts.
    pub raw: Duration,
    /// `CLOCK_MONOTONIC`, which drives timers.
    pub monotonic: Duration,
}

impl Reading {
    /// Returns the eager (longest) elapsed time since `earlier`, or `None` if a clock went backwards.
    pub fn eager_since(&self, earlier: &Self) -> Option<Duration> {
        Some(self.boot.checked_sub(earlier.boot)?.max(self.raw.checked_sub(earlier.raw)?))
    }

    /// Returns the lazy (shortest) elapsed time since `earlier`, or zero if a clock went backwards.
    pub fn lazy_since(&self, earlier: &Self) -> Duration {
        let monotonic = self.monotonic.saturating_sub(earlier.monotonic);
        monotonic.min(self.raw.saturating_sub(earlier.raw))
    }

    /// Shifts this reading into the past, each clock by its value in `by`. Decisions depend only on differences between
    /// readings, so shifting all values equally changes no decision. This lets the model checker keep the current time
    /// fixed.
    pub fn aged(self, by: &Self) -> Self {
        Self {
            boot: self.boot.saturating_sub(by.boot),
            raw: self.raw.saturating_sub(by.raw),
            monotonic: self.monotonic.saturating_sub(by.monotonic),
        }
    }
}

/// A deadline on what a node may do. It holds while the eager time since an event is below a length.
///
/// It is a single value, so that a reader racing with a renewal sees one expiry and never parts of two. The default
/// never holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Limit {
    event: Reading,
    length: Duration,
}

impl Limit {
    /// Creates a limit that starts at the event, such as sending a request, and not when the reply arrives.
    pub fn new(event: Reading, length: Duration) -> Self {
        Self { event, length }
    }

    /// Returns whether `now` is within the limit. False if a clock reads earlier than the event.
    pub fn holds(&self, now: &Reading) -> bool {
        now.eager_since(&self.event).is_some_and(|age| age < self.length)
    }

    /// Returns the remaining time at `now`, or zero if the limit does not hold.
    pub fn left(&self, now: &Reading) -> Duration {
        now.eager_since(&self.event).map_or(Duration::ZERO, |age| self.length.saturating_sub(age))
    }

    /// Returns whether this limit ends no earlier than `other` by both eager clocks, so that it may replace it.
    pub fn outlasts(&self, other: &Self) -> bool {
        self.event.boot + self.length >= other.event.boot + other.length
            && self.event.raw + self.length >= other.event.raw + other.length
    }

    /// Shifts the limit into the past; see [`Reading::aged`].
    pub fn aged(self, by: &Reading) -> Self {
        Self { event: self.event.aged(by), ..self }
    }
}

/// A wait for other nodes. It is over when the lazy time since an event reaches a length. The default is already over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Wait {
    monotonic: Duration,
    raw: Duration,
}

impl Wait {
    pub fn new(event: &Reading, length: Duration) -> Self {
        Self { monotonic: event.monotonic + length, raw: event.raw + length }
    }

    /// Creates a wait for the rest of `length`, of which `credit` had elapsed before `event`.
    pub fn with_credit(event: &Reading, credit: Duration, length: Duration) -> Self {
        Self::new(event, length.saturating_sub(credit))
    }

    pub fn is_over(&self, now: &Reading) -> bool {
        now.monotonic >= self.monotonic && now.raw >= self.raw
    }

    /// Returns whether the wait is over by the faster clock. That is too early, so only a mutant uses it.
    pub(crate) fn is_over_by_either(&self, now: &Reading) -> bool {
        now.monotonic >= self.monotonic || now.raw >= self.raw
    }

    /// Returns the remaining time at `now`, or zero if the wait is over.
    pub fn left(&self, now: &Reading) -> Duration {
        self.monotonic.saturating_sub(now.monotonic).max(self.raw.saturating_sub(now.raw))
    }

    /// Shifts the wait into the past; see [`Reading::aged`].
    pub fn aged(self, by: &Reading) -> Self {
        Self { monotonic: self.monotonic.saturating_sub(by.monotonic), raw: self.raw.saturating_sub(by.raw) }
    }

    /// Returns the wait that is over when both are.
    pub fn and(self, other: Self) -> Self {
        Self { monotonic: self.monotonic.max(other.monotonic), raw: self.raw.max(other.raw) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(boot: u64, raw: u64, monotonic: u64) -> Reading {
        Reading { boot: ms(boot), raw: ms(raw), monotonic: ms(monotonic) }
    }

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn eager_is_the_longer_and_lazy_the_shorter() {
        let (start, later) = (reading(10, 10, 10), reading(50, 30, 20));
        assert_eq!(later.eager_since(&start), Some(ms(40)));
        assert_eq!(later.lazy_since(&start), ms(10));
    }

    #[test]
    fn a_clock_that_goes_backwards_proves_nothing() {
        let (start, later) = (reading(10, 10, 10), reading(50, 5, 20));
        assert_eq!(later.eager_since(&start), None);
        assert_eq!(later.lazy_since(&start), Duration::ZERO);
        assert!(!Limit::new(start, ms(1_000)).holds(&later));
        assert_eq!(Limit::new(start, ms(1_000)).left(&later), Duration::ZERO);
    }

    #[test]
    fn a_limit_ends_by_the_fastest_clock_and_a_wait_by_the_slowest() {
        let start = reading(0, 0, 0);
        let (limit, wait) = (Limit::new(start, ms(100)), Wait::new(&start, ms(100)));
        assert!(limit.holds(&reading(99, 99, 500)));
        // A suspended machine: only the boot clock advanced.
        assert!(!limit.holds(&reading(100, 20, 20)));
        assert!(!wait.is_over(&reading(100, 20, 20)));
        assert_eq!(wait.left(&reading(100, 20, 30)), ms(80));
        // A slewed monotonic clock runs ahead of the raw one.
        assert!(!wait.is_over(&reading(99, 99, 108)));
        assert!(wait.is_over(&reading(100, 100, 108)));
    }

    #[test]
    fn a_renewal_replaces_only_what_it_outlasts_by_every_clock() {
        let limit = Limit::new(reading(100, 100, 100), ms(50));
        assert!(Limit::new(reading(110, 110, 0), ms(50)).outlasts(&limit));
        assert!(Limit::new(reading(110, 110, 0), ms(40)).outlasts(&limit));
        assert!(!Limit::new(reading(200, 90, 0), ms(50)).outlasts(&limit));
    }

    #[test]
    fn two_waits_are_over_when_both_are() {
        let both = Wait::new(&reading(0, 10, 0), ms(10)).and(Wait::new(&reading(0, 0, 10), ms(10)));
        assert!(!both.is_over(&reading(0, 20, 19)));
        assert!(!both.is_over(&reading(0, 19, 20)));
        assert!(both.is_over(&reading(0, 20, 20)));
    }

    #[test]
    fn time_already_elapsed_is_credited_to_a_wait() {
        let now = reading(0, 0, 0);
        assert_eq!(Wait::with_credit(&now, ms(30), ms(100)).left(&now), ms(70));
        assert!(Wait::with_credit(&now, ms(300), ms(100)).is_over(&now));
    }
}
