//! Recurring time windows in which a role may be held.

mod zoned;

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use chrono::{DateTime, NaiveDateTime};
use croner::Cron;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Timestamp, parse};

/// The maximum length of a window, in milliseconds (7 days).
const OPEN_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;
/// The starting point for checking that a schedule ever fires.
const ANY_DAY: NaiveDateTime = DateTime::UNIX_EPOCH.naive_utc();
/// The month and day names allowed in crontab fields.
const NAMES: [&str; 19] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC", "SUN", "MON", "TUE", "WED",
    "THU", "FRI", "SAT",
];

/// Recurring windows, written `0 9 * * MON-FRI/8h`: they start according to five crontab fields, in UTC or in the zone
/// of a leading `CRON_TZ=Europe/Berlin`, and last for a fixed duration.
///
/// INVARIANT: only classic cron syntax is accepted, because all nodes must interpret a schedule identically, whichever
/// version of the cron library they were built with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    text: String,
    begins: Box<Cron>,
    open_ms: NonZeroU64,
    zone: Option<crate::TimeZone>,
}

/// An error from parsing a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The syntax is invalid.
    #[error(
        "`{text}` is not a valid schedule: {problem}; give when it begins, as the five fields of a crontab in UTC, and how long it \
         lasts, for example `0 9 * * MON-FRI/8h`"
    )]
    Malformed {
        /// The input.
        text: String,
        /// A description of the problem.
        problem: String,
    },
    /// The schedule never fires.
    #[error("the schedule `{0}` never begins: correct its day and its month")]
    Never(String),
}

impl Schedule {
    /// Returns the end of the window that contains `at`, or `None` if `at` is outside every window.
    pub fn open_until(&self, at: Timestamp) -> Option<Timestamp> {
        let begun = if let Some(zone) = self.zone {
            self.begun_in_zone(zone, at)?
        } else {
            let at_utc = DateTime::from_timestamp_millis(at.0)?.naive_utc();
            Timestamp(self.begins.find_previous_occurrence(&at_utc, true).ok()?.and_utc().timestamp_millis())
        };
        let end = begun.plus_ms(self.open_ms.get());
        (at < end).then_some(end)
    }
}

impl FromStr for Schedule {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        if let Some((name, rest)) = zoned::split(text) {
            return Self::parse_in_zone(text, name, rest);
        }
        let respelled = respell(text);
        let text = respelled.as_str();
        let malformed = |problem: &str| ScheduleError::Malformed { text: text.to_owned(), problem: problem.to_owned() };
        let (fields, open) = text.rsplit_once('/').ok_or_else(|| malformed("it has no duration"))?;
        let open = parse::plain_duration(open).ok_or_else(|| malformed("it does not end with a duration"))?;
        let open_ms = u64::try_from(open.as_millis()).ok().and_then(NonZeroU64::new);
        let open_ms = open_ms.filter(|ms| ms.get() <= OPEN_MS_MAX);
        let open_ms = open_ms.ok_or_else(|| malformed("its duration is not between 1 ms and 7 days"))?;
        if fields.split_whitespace().count() != 5 || !fields.split(|c: char| " ,-/".contains(c)).all(is_plain) {
            return Err(malformed("its crontab fields are invalid"));
        }
        let begins = Cron::from_str(fields).map_err(|error| malformed(&error.to_string()))?;
        if begins.find_next_occurrence(&ANY_DAY, true).is_err() {
            return Err(ScheduleError::Never(text.to_owned()));
        }
        Ok(Self { text: text.to_owned(), begins: Box::new(begins), open_ms, zone: None })
    }
}

/// Rewrites spellings such as `mon-fri/PT8H` to the one that is stored, which nodes of every version read. Text that is valid as it
/// stands is unchanged.
fn respell(text: &str) -> String {
    let Some((fields, open)) = text.rsplit_once('/') else { return text.to_owned() };
    let open = match (parse::plain_duration(open), parse::duration(open)) {
        (None, Ok(open)) => humantime::format_duration(open).to_string().replace(' ', ""),
        _ => open.to_owned(),
    };
    format!("{}/{open}", parse::cron_fields(fields))
}

/// Returns whether `word` is `*`, a number, or the name of a month or day.
fn is_plain(word: &str) -> bool {
    word == "*" || word.bytes().all(|b| b.is_ascii_digit()) || NAMES.contains(&word)
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Serialize for Schedule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Schedule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_until(schedule: &str, at: &str) -> Option<String> {
        schedule.parse::<Schedule>().unwrap().open_until(at.parse().unwrap()).map(|end| end.to_string())
    }

    #[test]
    fn windows_open_and_close() {
        let weekdays = "0 9 * * MON-FRI/8h";
        // 2026-12-18 is a Friday.
        for (at, expected) in [
            ("2026-12-18T08:59:59.999Z", None),
            ("2026-12-18T09:00:00Z", Some("2026-12-18T17:00:00Z")),
            ("2026-12-18T16:59:59.999Z", Some("2026-12-18T17:00:00Z")),
            ("2026-12-18T17:00:00Z", None),
            ("2026-12-19T12:00:00Z", None),
        ] {
            assert_eq!(open_until(weekdays, at).as_deref(), expected, "{at}");
        }
        assert_eq!(open_until("*/15 * * * */5m", "2026-12-18T10:19:59Z").as_deref(), Some("2026-12-18T10:20:00Z"));
        assert_eq!(open_until("0 0 29 2 */1d", "2026-12-18T10:00:00Z"), None);
    }

    #[test]
    fn other_spellings_are_stored_in_the_released_one() {
        let stored = |text: &str| text.parse::<Schedule>().unwrap().to_string();
        for text in ["0 9 * * mon-fri/8h", "0 9 * * Monday\u{2013}Friday/8H", "0\t9 * * MON-FRI/PT8H"] {
            assert_eq!(stored(text), "0 9 * * MON-FRI/8h");
        }
        assert_eq!(stored("0 9 1 jan,Sept */1H30m"), "0 9 1 JAN,SEP */1h30m");
        assert_eq!(stored("0  9 * * SUN/90 minutes"), "0  9 * * SUN/90 minutes");
    }

    #[test]
    fn invalid_schedules_are_rejected() {
        let refused = |text: &str| text.parse::<Schedule>().unwrap_err();
        assert_eq!(refused("0 0 30 2 */1h"), ScheduleError::Never("0 0 30 2 */1h".to_owned()));
        for bad in [
            "",
            "0 9 * * *",
            "0 9 * * */0s",
            "0 9 * * */8d",
            "0 9 * * */18446744073709551615s 1000ms",
            "0 9 * */8h",
            "0 9 L * */8h",
            "@daily/8h",
            "61 9 * * */8h",
        ] {
            assert!(matches!(refused(bad), ScheduleError::Malformed { .. }), "{bad}");
        }
    }
}
