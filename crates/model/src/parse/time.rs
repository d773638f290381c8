//! Absolute times. The grammar is spelled out here, because all nodes must read it alike, whichever libraries they were built with.

use chrono::{Datelike, NaiveDate};

use super::{MONTHS, WEEKDAYS, index_of};
use crate::{NameError, Timestamp};

/// What an error asks for, by its cause.
type Remedy = &'static str;

const ANY_TIME: Remedy = "a date, or a time with a zone, for example `2026-12-01` or `2026-12-01T09:00:00Z`";
const A_ZONE: Remedy = "a zone, such as `Z` for UTC or `+01:00`, because the time is ambiguous without one";
const AN_OFFSET: Remedy = "the zone as `UTC` or as an offset such as `+01:00`, because zone names are ambiguous";
const YEAR_FIRST: Remedy = "the year first, as in `2026-12-01`, because the order of day and month is ambiguous";
const FULL_YEAR: Remedy = "the year first and in full, as in `2026-12-01`, because a short year is ambiguous";
const NO_NUMBER: Remedy = "a date such as `2026-12-01`, or `@` before Unix seconds, because a bare number is ambiguous";
const A_REAL_DATE: Remedy = "a date and a time of day that exist";

/// A point in time with nanosecond precision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnixTime {
    /// Seconds since 1970-01-01 UTC.
    pub seconds: i64,
    /// Nanoseconds after those seconds.
    pub nanos: u32,
}

/// How to read times that would otherwise be refused as ambiguous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeDefaults {
    /// The order in dates that end with the year, such as `01/02/2026`.
    pub order: Option<DateOrder>,
    /// The zone of dates and times that have none, in seconds ahead of UTC. Without it, a bare date is in UTC.
    pub offset_s: Option<i64>,
}

/// The order of day and month.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// `31/12/2026`.
    DayFirst,
    /// `12/31/2026`.
    MonthFirst,
}

impl From<UnixTime> for Timestamp {
    /// Rounds down to milliseconds, and saturates at [`Timestamp::MIN`] and [`Timestamp::MAX`].
    fn from(time: UnixTime) -> Self {
        let ms = time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000));
        Self(ms).clamp(Self::MIN, Self::MAX)
    }
}

/// Parses RFC 3339, its ordinary variations such as `2026-12-01 09:00 UTC`, a bare date, or `@` and Unix seconds.
pub fn time(text: &str, defaults: TimeDefaults) -> Result<UnixTime, NameError> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let plain = words.join(" ").to_ascii_lowercase().replace('\u{2212}', "-");
    Scanner(&plain).time(defaults).map_err(|expected| NameError::Malformed {
        kind: "time",
        value: text.to_owned(),
        expected,
    })
}

/// Parses a zone such as `UTC` or `+01:00`, and returns its seconds ahead of UTC.
pub fn utc_offset(text: &str) -> Result<i64, NameError> {
    Scanner(&text.trim().to_ascii_lowercase()).zone().map_err(|_| NameError::Malformed {
        kind: "offset",
        value: text.to_owned(),
        expected: "`UTC`, or an offset such as `+01:00`",
    })
}

/// The text that has not been read yet, in lower case.
struct Scanner<'a>(&'a str);

impl<'a> Scanner<'a> {
    fn time(&mut self, defaults: TimeDefaults) -> Result<UnixTime, Remedy> {
        if self.skip(&["@"]) {
            // Eleven digits reach the year 5138. More are milliseconds, given by mistake.
            let seconds = self.number(1, 11).ok_or(ANY_TIME)?;
            return if self.0.is_empty() { Ok(UnixTime { seconds, nanos: 0 }) } else { Err(ANY_TIME) };
        }
        if !self.0.is_empty() && self.0.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(NO_NUMBER);
        }
        let midnight = self.date(defaults.order)?.and_time(chrono::NaiveTime::MIN).and_utc().timestamp();
        let is_separated = self.skip(&[", ", " "]);
        let has_clock =
            if is_separated { self.0.starts_with(|next: char| next.is_ascii_digit()) } else { self.skip(&["t"]) };
        // In `2026-12-01-09:00`, the digits at the end may be a time of day or an offset.
        if !is_separated && !has_clock && !matches!(self.0, "" | "z") {
            return Err(ANY_TIME);
        }
        let (seconds, nanos) = if has_clock { self.clock()? } else { (0, 0) };
        self.skip(&[" "]);
        let offset = match defaults.offset_s {
            _ if !self.0.is_empty() => self.zone()?,
            None if has_clock => return Err(A_ZONE),
            offset => offset.unwrap_or(0),
        };
        Ok(UnixTime { seconds: midnight + seconds - offset, nanos })
    }

    fn date(&mut self, order: Option<DateOrder>) -> Result<NaiveDate, Remedy> {
        let weekday = self.name(&WEEKDAYS);
        if weekday.is_some() {
            self.skip(&[", ", " "]);
        }
        let (year, month, day) = if self.0.bytes().take_while(u8::is_ascii_digit).count() == 8 {
            let packed = self.number(8, 8).ok_or(ANY_TIME)?;
            (packed / 10_000, packed / 100 % 100, packed % 100)
        } else {
            let first = self.date_part(false).ok_or(ANY_TIME)?;
            let second = self.date_part(true).ok_or(ANY_TIME)?;
            match (first, second, self.date_part(true).ok_or(ANY_TIME)?) {
                (Part::Year(year), Part::Month(month) | Part::Number(month), Part::Number(day))
                | (Part::Number(day), Part::Month(month), Part::Year(year))
                | (Part::Month(month), Part::Number(day), Part::Year(year)) => (year, month, day),
                (Part::Number(one), Part::Number(other), Part::Year(year)) => match order.ok_or(YEAR_FIRST)? {
                    DateOrder::DayFirst => (year, other, one),
                    DateOrder::MonthFirst => (year, one, other),
                },
                (Part::Number(_) | Part::Month(_), _, Part::Number(_)) => return Err(FULL_YEAR),
                _ => return Err(ANY_TIME),
            }
        };
        let date = || NaiveDate::from_ymd_opt(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?);
        let is_on_weekday =
            |date: &NaiveDate| weekday.is_none_or(|weekday| weekday == i64::from(date.weekday().number_from_monday()));
        date().filter(is_on_weekday).ok_or(A_REAL_DATE)
    }

    fn date_part(&mut self, is_separated: bool) -> Option<Part> {
        if is_separated && !self.skip(&[", ", ". ", "-", "/", ".", " "]) {
            return None;
        }
        if let Some(month) = self.name(&MONTHS) {
            return Some(Part::Month(month));
        }
        let digits = self.take_while(char::is_ascii_digit);
        match digits.len() {
            1 | 2 => digits.parse().ok().map(Part::Number),
            4 => digits.parse().ok().map(Part::Year),
            _ => None,
        }
    }

    /// Returns the seconds since midnight, and the nanoseconds. A leap second counts as the second before it.
    fn clock(&mut self) -> Result<(i64, u32), Remedy> {
        let mut hour = self.number(1, 2).ok_or(ANY_TIME)?;
        let minute = self.sexagesimal()?;
        let second = self.sexagesimal()?;
        let mut nanos = 0;
        if second.is_some() && self.skip(&[".", ","]) {
            let digits = Some(self.take_while(char::is_ascii_digit)).filter(|digits| !digits.is_empty());
            nanos = format!("{:0<9.9}", digits.ok_or(ANY_TIME)?).parse().map_err(|_| ANY_TIME)?;
        }
        let is_morning = self.skip(&["am", " am"]);
        if is_morning || self.skip(&["pm", " pm"]) {
            if !(1..=12).contains(&hour) {
                return Err(A_REAL_DATE);
            }
            hour = hour % 12 + if is_morning { 0 } else { 12 };
        }
        let minute = minute.unwrap_or(0);
        let second = second.unwrap_or(0);
        if hour > 23 || minute > 59 || second > 60 {
            return Err(A_REAL_DATE);
        }
        Ok(((hour * 60 + minute) * 60 + second.min(59), nanos))
    }

    /// Reads minutes or seconds, with or without their colon.
    fn sexagesimal(&mut self) -> Result<Option<i64>, Remedy> {
        let is_there = self.skip(&[":"]) || self.0.starts_with(|next: char| next.is_ascii_digit());
        is_there.then(|| self.number(2, 2).ok_or(ANY_TIME)).transpose()
    }

    /// Reads the rest of the text as a zone, and returns its seconds ahead of UTC.
    fn zone(&mut self) -> Result<i64, Remedy> {
        let is_utc = self.skip(&["z", "utc", "gmt", "ut"]);
        let is_behind = self.skip(&["-"]);
        let mut offset = 0;
        if is_behind || self.skip(&["+"]) {
            let hours = self.number(1, 2).filter(|hours| *hours < 24).ok_or(ANY_TIME)?;
            let minutes = Some(self.sexagesimal()?.unwrap_or(0)).filter(|minutes| *minutes < 60).ok_or(ANY_TIME)?;
            offset = (hours * 60 + minutes) * if is_behind { -60 } else { 60 };
            // Go prints the zone's abbreviation after the offset, which already decides the time.
            if self.skip(&[" "]) && !(3..=5).contains(&self.take_while(char::is_ascii_alphabetic).len()) {
                return Err(ANY_TIME);
            }
        } else if !is_utc {
            return Err(if self.0.starts_with(|next: char| next.is_ascii_alphabetic()) { AN_OFFSET } else { ANY_TIME });
        }
        // RFC 9557 adds the zone's name in brackets.
        let is_at_end = self.0.is_empty() || (self.0.starts_with('[') && self.0.ends_with(']'));
        if is_at_end { Ok(offset) } else { Err(ANY_TIME) }
    }

    /// Reads one of the names, if it is next, and returns its position, starting at 1.
    fn name(&mut self, names: &[&str]) -> Option<i64> {
        let mut after = Scanner(self.0);
        let index = index_of(names, after.take_while(char::is_ascii_alphabetic))?;
        self.0 = after.0;
        i64::try_from(index + 1).ok()
    }

    fn number(&mut self, digits_min: usize, digits_max: usize) -> Option<i64> {
        let length = self.0.bytes().take(digits_max).take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.0.split_at(length);
        self.0 = rest;
        if length >= digits_min { digits.parse().ok() } else { None }
    }

    fn take_while(&mut self, accepts: fn(&char) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.find(|next: char| !accepts(&next)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Skips the first of the prefixes that matches, and returns whether one did.
    fn skip(&mut self, prefixes: &[&str]) -> bool {
        let text = self.0;
        let rest = prefixes.iter().find_map(|prefix| text.strip_prefix(*prefix));
        self.0 = rest.unwrap_or(text);
        rest.is_some()
    }
}

/// One of the three parts of a date.
#[derive(Clone, Copy)]
enum Part {
    Year(i64),
    Month(i64),
    /// A day, a month or a short year.
    Number(i64),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, defaults: TimeDefaults) -> String {
        time(text, defaults).map_or_else(|error| error.to_string(), |time| Timestamp::from(time).to_string())
    }

    #[test]
    fn ordinary_spellings_have_their_value() {
        for text in [
            "2026-12-01t09:00:00z",
            " 2026-12-01 09:00 UTC ",
            "2026-12-01 09:00:00-00:00",
            "2026-12-01T10:00:00+0100",
            "2026-12-01 10:00:00 +0100 CET",
            "2026-12-01 03:30:00 GMT-5:30",
            "2026-12-01T10:00+01[Europe/Paris]",
            "2026-12-01T09:00:00.0000000001Z",
            "20261201T090000Z",
            "2026/12/1 9:00 AM UTC",
            "Tue, 01 Dec 2026 09:00:00 GMT",
            "December 1, 2026, 12:00 pm +03:00",
            "@1796115600",
        ] {
            assert_eq!(read(text, TimeDefaults::default()), "2026-12-01T09:00:00Z", "{text}");
        }
        for (text, expected) in [
            ("2026-12-01", "2026-12-01T00:00:00Z"),
            ("1-Dec-2026", "2026-12-01T00:00:00Z"),
            ("2026-12-01 +01:00", "2026-11-30T23:00:00Z"),
            ("2016-12-31T23:59:60,25Z", "2016-12-31T23:59:59.25Z"),
            ("9999-12-31T23:59:59Z", "9999-12-30T22:00:00Z"),
        ] {
            assert_eq!(read(text, TimeDefaults::default()), expected, "{text}");
        }
    }

    #[test]
    fn ambiguous_spellings_name_the_cause() {
        for (texts, remedy) in [
            (&["2026-12-01 09:00", "2026-12-01T09:00:00"][..], A_ZONE),
            (&["2026-12-01 09:00 CST", "2026-12-01 09:00 Europe/Paris"][..], AN_OFFSET),
            (&["01/02/2026", "1.2.2026"][..], YEAR_FIRST),
            (&["01/02/26", "1-Dec-26"][..], FULL_YEAR),
            (&["1796115600", "20261201"][..], NO_NUMBER),
            (&["2026-02-30", "2026-12-01T24:00Z", "Mon, 01 Dec 2026", "2026-12-01 13:00 PM UTC"][..], A_REAL_DATE),
            (&["", "now", "7d ago", "2026-12", "@1796115600000", "2026-12-01T09:00Zé", "2026-12-01T"][..], ANY_TIME),
            (&["2026-12-01-09:00", "2026-12-01T09:00+100", "2026-12-01T09.5Z"][..], ANY_TIME),
        ] {
            for text in texts {
                assert!(read(text, TimeDefaults::default()).ends_with(remedy), "{text}");
            }
        }
    }

    #[test]
    fn defaults_resolve_ambiguity() {
        let defaults = |order| TimeDefaults { order: Some(order), offset_s: utc_offset("+01:00").ok() };
        assert_eq!(read("01/02/2026 9:00", defaults(DateOrder::DayFirst)), "2026-02-01T08:00:00Z");
        assert_eq!(read("01/02/2026", defaults(DateOrder::MonthFirst)), "2026-01-01T23:00:00Z");
        assert_eq!(read("2026-02-01 9:00Z", defaults(DateOrder::MonthFirst)), "2026-02-01T09:00:00Z");
    }
}
