//! Timestamps, and clock readings with an error bound.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{NameError, parse};

/// A point in time, in milliseconds since 1970-01-01 UTC. Prints as RFC 3339, and parses as [`parse::time()`] does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp(pub i64);

/// A wall clock reading and its error bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// The time shown by the clock.
    pub reading: Timestamp,
    /// The maximum difference between the reading and true time, in milliseconds.
    pub error_ms: u64,
}

impl Clock {
    /// Returns the earliest possible true time.
    pub fn earliest(&self) -> Timestamp {
        self.reading.minus_ms(self.error_ms)
    }

    /// Returns the latest possible true time.
    pub fn latest(&self) -> Timestamp {
        self.reading.plus_ms(self.error_ms)
    }
}

/// The validity period of a grant, from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Window {
    /// The start, or `None` if unbounded.
    pub start: Option<Timestamp>,
    /// The end, or `None` if unbounded.
    pub end: Option<Timestamp>,
}

/// The end of a window is not after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the end {end} is not after the start {start}: give a later end or an earlier start")]
pub struct WindowError {
    /// The start that was given.
    pub start: Timestamp,
    /// The end that was given.
    pub end: Timestamp,
}

impl Window {
    /// Creates a window. Fails unless the end is after the start.
    pub fn new(start: Option<Timestamp>, end: Option<Timestamp>) -> Result<Self, WindowError> {
        match (start, end) {
            (Some(start), Some(end)) if end <= start => Err(WindowError { start, end }),
            (start, end) => Ok(Self { start, end }),
        }
    }
}

impl Timestamp {
    /// The earliest time accepted in messages and text: the start of year 1.
    pub const MIN: Self = Self(-62_135_596_800_000);
    /// The latest time that RFC 3339 can express in every zone, near the end of year 9999. Addition saturates here.
    pub const MAX: Self = Self(253_402_207_200_000);

    /// Adds `ms` milliseconds, saturating at [`Timestamp::MAX`].
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add_unsigned(ms)).min(Self::MAX)
    }

    /// Subtracts `ms` milliseconds.
    pub fn minus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub_unsigned(ms))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.0) {
            Ok(time) => write!(f, "{time}"),
            Err(_) => write!(f, "{} ms", self.0),
        }
    }
}

impl FromStr for Timestamp {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        parse::time(text, parse::TimeDefaults::default()).map(Self::from).or_else(|error| {
            // Released versions accept a few rarer forms of ISO 8601, such as years with a sign.
            let time = text.parse::<jiff::Timestamp>().ok().map(|time| Self(time.as_millisecond()));
            time.filter(|time| (Self::MIN..=Self::MAX).contains(time)).ok_or(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        for text in ["2026-12-01T09:00:00Z", "1970-01-01T00:00:00.25Z"] {
            assert_eq!(text.parse::<Timestamp>().unwrap().to_string(), text);
        }
        assert_eq!("2026-12-01T10:00:00+01:00".parse::<Timestamp>().unwrap().to_string(), "2026-12-01T09:00:00Z");
        for bad in ["", "tomorrow", "2026-12-01T09:00:00", "-000001-12-01T09:00:00Z"] {
            assert!(bad.parse::<Timestamp>().is_err(), "{bad}");
        }
    }

    #[test]
    fn the_maximum_timestamp_can_be_formatted() {
        assert_eq!(Timestamp(0).plus_ms(u64::MAX).to_string(), "9999-12-30T22:00:00Z");
    }

    #[test]
    fn windows_end_after_they_start() {
        let (early, late) = (Timestamp(1_000), Timestamp(2_000));
        assert!(Window::new(Some(early), Some(late)).is_ok());
        assert_eq!(
            Window::new(Some(late), Some(early)).unwrap_err().to_string(),
            "the end 1970-01-01T00:00:01Z is not after the start 1970-01-01T00:00:02Z: \
             give a later end or an earlier start"
        );
        assert!(Window::new(Some(early), Some(early)).is_err());
    }
}
