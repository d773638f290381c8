//! Reads times as people type them, in the zone that their field names.

use portcullis_model::parse::{self, DateOrder, TimeDefaults};
use portcullis_model::{TimeZone, Timestamp};
use portcullis_service::{Error, error};

use crate::{Context, cookies};

/// The field in which a form names its zone, so that its URL means the same in every browser.
pub(crate) const ZONE: &str = "zone";
/// The script sets this cookie to the browser's zone.
const ZONE_COOKIE: &str = "portcullis-zone";
const DAY_MS: i64 = 86_400_000;
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// What a typed time denotes: an instant, or a whole day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Timestamp,
    /// The start of the next day, or the instant again.
    pub(crate) end: Timestamp,
}

impl Span {
    /// Returns the instant, or the day's last millisecond.
    pub(crate) fn last(self) -> Timestamp {
        self.start.max(self.end.minus_ms(1))
    }
}

/// Returns the name of the zone in which the page's fields are read.
pub(crate) fn zone_name(cx: &Context) -> &str {
    let cookie = cookies::value(&cx.visit.head.headers, ZONE_COOKIE).and_then(|name| str::from_utf8(name).ok());
    [cx.param(ZONE), cookie.unwrap_or_default()]
        .into_iter()
        .find(|name| TimeZone::named(name).is_some())
        .unwrap_or("UTC")
}

/// Parses a field. Returns `None` if it is empty or `now`.
pub(crate) fn field(cx: &Context, name: &str) -> Result<Option<Span>, Error> {
    let text = cx.param(name);
    if text.is_empty() || text.eq_ignore_ascii_case("now") {
        return Ok(None);
    }
    let zone = cx.required(ZONE).unwrap_or_else(|_| zone_name(cx));
    let unknown =
        || error::invalid(ZONE, &format!("`{zone:.100}` is not a time zone: use a name such as `Europe/Berlin`"));
    let zone = TimeZone::named(zone).ok_or_else(unknown)?;
    read(text, zone, cx.service.wall_time()).map(Some).map_err(|problem| error::invalid(name, &problem))
}

fn read(text: &str, zone: TimeZone, now: Timestamp) -> Result<Span, String> {
    let today = (now.0 + zone.offset_seconds(now.0.div_euclid(1_000)) * 1_000).div_euclid(DAY_MS);
    let completed = with_date(text, today);
    if let Some(span) = absolute(text, zone).or_else(|| completed.iter().find_map(|text| absolute(text, zone))) {
        return Ok(span);
    }
    let time = parse::relative_time(text, now).map_err(|problem| {
        // The text itself would be blamed for lacking a date or a year.
        let problem = completed.first().and_then(|text| parse::relative_time(text, now).err()).unwrap_or(problem);
        format!("{problem}; `yesterday 14:00`, `last Tuesday` and `2h ago` also work")
    })?;
    Ok(Span { start: time, end: time })
}

/// Returns the ways to complete a text that names its day relative to today, or lacks its year. Each is in the past or today.
fn with_date(text: &str, today: i64) -> Vec<String> {
    // The first day of 1970 was a Thursday.
    let days_since = |word: &str| {
        let weekday = (0..).zip(WEEKDAYS).find(|(_, name)| word.len() >= 3 && name.starts_with(word));
        weekday.map(|(index, _)| (today + 3 - index).rem_euclid(7))
    };
    let text = text.to_ascii_lowercase().replace(',', " ");
    let words: Vec<&str> = text.split_whitespace().filter(|word| *word != "at").collect();
    let on = |day: i64, clock: &[&str]| format!("{} {}", date(day), clock.join(" "));
    match &words[..] {
        ["today", clock @ ..] => vec![on(today, clock)],
        ["yesterday", clock @ ..] => vec![on(today - 1, clock)],
        ["last", day, clock @ ..] => {
            Vec::from_iter(days_since(day).map(|days| on(today - if days == 0 { 7 } else { days }, clock)))
        }
        [day, rest @ ..] if days_since(day).is_some() => {
            let dated = with_year(rest, today).into_iter().map(|text| format!("{day} {text}"));
            dated.chain(days_since(day).map(|days| on(today - days, rest))).collect()
        }
        [_, "am" | "pm", ..] => vec![on(today, &words)],
        [clock, ..] if matches!(clock.find(':'), Some(1 | 2)) || clock.ends_with("am") || clock.ends_with("pm") => {
            vec![on(today, &words)]
        }
        _ => with_year(&words, today),
    }
}

/// Completes words that begin with a day and the name of a month, in either order.
fn with_year(words: &[&str], today: i64) -> Vec<String> {
    match words {
        [one, other, clock @ ..] if [one, other].iter().any(|word| word.starts_with(char::is_alphabetic)) => {
            let year: i64 = date(today).split('-').next().and_then(|year| year.parse().ok()).unwrap_or_default();
            let days = [year, year - 1].map(|year| format!("{one} {other} {year}"));
            let is_past = |day: &&String| day.parse::<Timestamp>().is_ok_and(|start| start.0 <= today * DAY_MS);
            days.iter().filter(is_past).map(|day| format!("{day} {}", clock.join(" "))).collect()
        }
        _ => Vec::new(),
    }
}

/// Formats a number of days since 1970.
fn date(day: i64) -> String {
    Timestamp(day * DAY_MS).to_string().chars().take("2026-12-01".len()).collect()
}

/// Parses a date or a time, which is in `zone` unless it has its own.
fn absolute(text: &str, zone: TimeZone) -> Option<Span> {
    let local = unambiguous(text, Some(0))?;
    if unambiguous(text, Some(3_600)) == Some(local) {
        let is_day = text.trim().rsplit_once(' ').is_some_and(|(date, _)| is_bare_date(date));
        return Some(Span { start: local, end: if is_day { Timestamp(local.0 + DAY_MS) } else { local } });
    }
    let start = zone.instant(local)?;
    // A day on which the clocks change has 23 or 25 hours.
    Some(Span { start, end: if is_bare_date(text) { zone.instant(Timestamp(local.0 + DAY_MS))? } else { start } })
}

fn is_bare_date(text: &str) -> bool {
    // A time of day needs a zone, and an own zone would override the default.
    unambiguous(text, None).is_some() && unambiguous(text, Some(0)) != unambiguous(text, Some(3_600))
}

/// Accepts a date that ends with its year only if the order of day and month makes no difference, or just one is possible.
fn unambiguous(text: &str, offset_s: Option<i64>) -> Option<Timestamp> {
    let orders = [DateOrder::DayFirst, DateOrder::MonthFirst];
    match orders.map(|order| parse::time(text, TimeDefaults { order: Some(order), offset_s }).ok()) {
        [Some(one), Some(other)] if one != other => None,
        [one, other] => one.or(other).map(Timestamp::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(text: &str) -> Result<String, String> {
        // A Wednesday in Berlin, and still Tuesday in UTC.
        let now = "2026-12-29T23:30:00Z".parse().unwrap();
        let Span { start, end } = read(text, TimeZone::named("Europe/Berlin").unwrap(), now)?;
        Ok(format!("{start} {}h", (end.0 - start.0) / 3_600_000))
    }

    #[test]
    fn times_are_read_in_the_zone_and_a_date_is_a_whole_day() {
        for (texts, expected) in [
            (
                &[
                    "yesterday",
                    "last Tuesday",
                    "tue",
                    "2026-12-29",
                    "29 Dec 2026",
                    "Dec 29",
                    "29.12.2026",
                    "12/29/2026",
                ][..],
                "2026-12-28T23:00:00Z 24h",
            ),
            (
                &["yesterday 14:00", "Tuesday at 2pm", "2026-12-29 14:00", "2026-12-29T14:00", "29 Dec, 14:00"],
                "2026-12-29T13:00:00Z 0h",
            ),
            (&["2026-12-29T13:00:00Z", "2026-12-29 08:00 -05:00", "yesterday 13:00 UTC"], "2026-12-29T13:00:00Z 0h"),
            (&["Tuesday, 29 Dec, 2 pm", "Dec 29, 08:00:00 GMT-5"], "2026-12-29T13:00:00Z 0h"),
            (&["2 pm"], "2026-12-30T13:00:00Z 0h"),
            (&["today", "Wednesday"], "2026-12-29T23:00:00Z 24h"),
            (&["00:10", "20m ago"], "2026-12-29T23:10:00Z 0h"),
            (&["last Wednesday"], "2026-12-22T23:00:00Z 24h"),
            (&["31 Dec"], "2025-12-30T23:00:00Z 24h"),
            (&["2026-12-29 UTC"], "2026-12-29T00:00:00Z 24h"),
            (&["2026-10-25"], "2026-10-24T22:00:00Z 25h"),
        ] {
            for text in texts {
                assert_eq!(in_berlin(text).as_deref(), Ok(expected), "{text}");
            }
        }
        for text in ["01/02/2026", "last", "last week", "soon", "2026-02-30", "2h", "é é"] {
            assert!(in_berlin(text).is_err(), "{text}");
        }
        assert!(in_berlin("29 Dec, 22:00:00 CET").unwrap_err().contains("zone names are ambiguous"));
    }
}
