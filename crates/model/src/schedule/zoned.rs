//! Schedules in a named time zone: `CRON_TZ=Europe/Berlin 0 9 * * MON-FRI/8h`.

use super::{Schedule, ScheduleError};
use crate::{TimeZone, Timestamp};

/// Splits off the `CRON_TZ=` or `TZ=` that a schedule starts with, and returns the name of the zone and the rest.
pub(super) fn split(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    let named = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ="))?;
    named.split_once(char::is_whitespace).map(|(name, rest)| (name, rest.trim_start()))
}

impl Schedule {
    /// Returns the time zone that the schedule names, if any.
    pub fn zone(&self) -> Option<TimeZone> {
        self.zone
    }

    pub(super) fn parse_in_zone(text: &str, name: &str, rest: &str) -> Result<Self, ScheduleError> {
        let malformed = |problem: String| ScheduleError::Malformed { text: text.to_owned(), problem };
        if split(rest).is_some() {
            return Err(malformed("it names more than one time zone".to_owned()));
        }
        let zone = TimeZone::named(name);
        let zone = zone.ok_or_else(|| malformed(format!("`{name}` is not a time zone such as `Europe/Berlin`")))?;
        let plain: Self = rest.parse()?;
        Ok(Self { text: format!("CRON_TZ={name} {plain}"), zone: Some(zone), ..plain })
    }

    /// Returns the start of the last window that began at or before `at`.
    pub(super) fn begun_in_zone(&self, zone: TimeZone, at: Timestamp) -> Option<Timestamp> {
        let mut local = self.begins.find_previous_occurrence(&zone.latest_local(at.0)?, true).ok()?;
        loop {
            let begun = Timestamp(zone.instant_ms(local)?);
            // Around a change of the clocks, an earlier local time can still be in the future.
            if begun <= at {
                return Some(begun);
            }
            local = self.begins.find_previous_occurrence(&local, false).ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_follow_the_local_clock() {
        // Berlin skips from 02:00 to 03:00 on 2026-03-29, and repeats that hour on 2026-10-25.
        for (fields, at, expected) in [
            ("0 9 * * MON-FRI/8h", "2026-12-18T07:59:59Z", None),
            ("0 9 * * MON-FRI/8h", "2026-12-18T08:00:00Z", Some("2026-12-18T16:00:00Z")),
            ("0 9 * * MON-FRI/8h", "2026-07-17T07:00:00Z", Some("2026-07-17T15:00:00Z")),
            ("30 2 * * */1h", "2026-03-29T01:10:00Z", None),
            ("30 2 * * */1h", "2026-03-29T01:30:00Z", Some("2026-03-29T02:30:00Z")),
            ("30 2 * * */1h", "2026-10-25T01:10:00Z", Some("2026-10-25T01:30:00Z")),
            ("30 2 * * */1h", "2026-10-25T01:40:00Z", None),
            ("0 9 * * */8h", "2026-10-25T07:30:00Z", None),
        ] {
            let schedule: Schedule = format!("TZ=Europe/Berlin {fields}").parse().unwrap();
            assert_eq!(schedule.to_string(), format!("CRON_TZ=Europe/Berlin {fields}"));
            let end = schedule.open_until(at.parse().unwrap()).map(|end| end.to_string());
            assert_eq!(end.as_deref(), expected, "{fields} at {at}");
        }
    }

    #[test]
    fn unknown_and_repeated_zones_are_rejected() {
        for (bad, cause) in
            [("CRON_TZ=Mars/Base 0 9 * * */8h", "`Mars/Base`"), ("TZ=UTC TZ=UTC 0 9 * * */8h", "more than one")]
        {
            assert!(bad.parse::<Schedule>().unwrap_err().to_string().contains(cause), "{bad}");
        }
    }
}
