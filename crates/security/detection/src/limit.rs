//! Rate thresholds, such as `50/1m`.

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use portcullis_model::Timestamp;

/// The maximum count of a limit. A detector stores up to this many events per subject.
const COUNT_MAX: u64 = 1_000;
/// The maximum window of a limit.
const WITHIN_MAX: Duration = Duration::from_hours(24);

/// A threshold: a number of events within a sliding window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub(crate) count: u64,
    within_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid limit: give a count up to {COUNT_MAX} and a window up to a day, such as `50/1m`")]
pub struct LimitError(String);

/// The events within a limit's window.
#[derive(Debug, Default)]
pub(crate) struct Count(VecDeque<(Timestamp, u64)>);

impl Limit {
    pub(crate) const fn new(count: u64, within: Duration) -> Self {
        Self { count, within_ms: within.as_secs() * 1_000 }
    }

    /// Returns whether an event at `then` is still within the window.
    pub(crate) fn covers(self, then: Timestamp, now: Timestamp) -> bool {
        now < then.plus_ms(self.within_ms)
    }
}

impl Count {
    /// Adds events. If the total reaches the limit, returns it and resets the count.
    pub(crate) fn add(&mut self, limit: Limit, at: Timestamp, more: u64) -> Option<u64> {
        self.forget(limit, at);
        self.0.push_back((at, more));
        let count = self.0.iter().map(|(_, more)| more).sum();
        (count >= limit.count).then(|| {
            self.0.clear();
            count
        })
    }

    /// Adds one event unless the limit has been reached, and returns whether it was added.
    pub(crate) fn has_room(&mut self, limit: Limit, at: Timestamp) -> bool {
        self.forget(limit, at);
        let has_room = (self.0.len() as u64) < limit.count;
        if has_room {
            self.0.push_back((at, 1));
        }
        has_room
    }

    pub(crate) fn is_in_window(&self, limit: Limit, now: Timestamp) -> bool {
        self.0.back().is_some_and(|(then, _)| limit.covers(*then, now))
    }

    fn forget(&mut self, limit: Limit, now: Timestamp) {
        while self.0.front().is_some_and(|(then, _)| !limit.covers(*then, now)) {
            self.0.pop_front();
        }
    }
}

impl FromStr for Limit {
    type Err = LimitError;

    fn from_str(text: &str) -> Result<Self, LimitError> {
        let read = || {
            let (count, within) = text.split_once('/')?;
            let count = count.parse().ok().filter(|count| (1..=COUNT_MAX).contains(count))?;
            let within = portcullis_model::parse::duration(within).ok()?;
            (within >= Duration::from_secs(1) && within <= WITHIN_MAX).then(|| Self::new(count, within))
        };
        read().ok_or_else(|| LimitError(text.to_owned()))
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.count, humantime::format_duration(Duration::from_millis(self.within_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_limit_is_quoted_in_the_error() {
        for bad in ["", "50", "0/1m", "1001/1m", "-1/1m", "50/", "50/0s", "50/25h", "50/soon", "x/1m", "50/1m/2"] {
            let error = bad.parse::<Limit>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("`{bad}` is not a valid limit")), "{error}");
        }
        assert_eq!("50/90s".parse::<Limit>().unwrap().to_string(), "50/1m 30s");
    }

    #[test]
    fn events_outside_the_window_are_not_counted() {
        let limit = "3/10s".parse().unwrap();
        let mut count = Count::default();
        // The time, the number of new events, and the total if it reaches the limit.
        for (at, more, expected) in [
            (0, 1, None),
            (5_000, 1, None),
            (10_000, 1, None),
            (14_999, 1, Some(3)),
            // The count was reset.
            (15_000, 2, None),
            (15_000, 7, Some(9)),
        ] {
            assert_eq!(count.add(limit, Timestamp(at), more), expected, "{at}");
        }
    }
}
