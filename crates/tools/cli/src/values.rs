//! Parsers for the values of flags. Only these resolve times that are relative to the current time.

use std::num::NonZeroU32;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use portcullis_input::SMALL_BYTES_MAX;
use portcullis_model::{Timestamp, parse};

/// How close to the current time a number must be to be taken for a Unix time: ten years, in seconds.
const UNIX_TIME_DISTANCE_S: u64 = 10 * 365 * 24 * 60 * 60;

/// Returns the current time by this machine's clock.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX)).min(Timestamp::MAX)
}

/// Parses a count that must not be 0, which the API would take for "no limit".
pub fn positive(text: &str) -> anyhow::Result<NonZeroU32> {
    text.parse().map_err(|_| anyhow!("give a whole number from 1 to {}", u32::MAX))
}

/// Parses a duration such as `90s`, `2h` or `PT30M`.
pub fn duration(text: &str) -> anyhow::Result<Duration> {
    let duration = parse::duration(text).map_err(|error| anyhow!("{error}"))?;
    if duration < Duration::from_millis(1) {
        bail!("`{text}` is too short: the minimum is `1ms`");
    }
    Ok(duration)
}

/// Parses an absolute time, `now`, `7d ago` or `in 2h`.
pub fn time(text: &str) -> anyhow::Result<Timestamp> {
    parse::relative_time(text, now()).map_err(|error| anyhow!("{error}"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    At(Timestamp),
    /// Relative to the start.
    After(Duration),
}

/// Parses a duration or a time.
pub fn deadline(text: &str) -> anyhow::Result<Deadline> {
    duration(text).map(Deadline::After).or_else(|as_duration| {
        let neither = |as_time| anyhow!("`{text}` is neither a time nor a duration: {as_time}; {as_duration}");
        time(text).map(Deadline::At).map_err(neither)
    })
}

/// Warns if a number that is read as `what`, such as a revision, is probably meant as a Unix time.
pub fn warn_of_unix_time(number: u64, what: &str) {
    let is_near = |seconds: &u64| seconds.abs_diff(now().0.unsigned_abs() / 1_000) < UNIX_TIME_DISTANCE_S;
    if let Some(seconds) = [number, number / 1_000].into_iter().find(is_near) {
        eprintln!("warning: `{number}` is read as {what}: for a Unix time, write `@{seconds}`");
    }
}

/// Returns JSON as given, or for `@FILE` the contents of that file.
pub fn json(text: &str) -> anyhow::Result<String> {
    let Some(path) = text.strip_prefix('@') else { return Ok(text.to_owned()) };
    match portcullis_input::read(Path::new(path), SMALL_BYTES_MAX) {
        Ok(json) if json.trim().is_empty() => Err(anyhow!("`{path}` is empty: write a JSON object in it")),
        Ok(json) => Ok(json),
        Err(error) => Err(anyhow!("cannot read `{path}`: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_a_duration_or_a_time() {
        assert_eq!(deadline("P1D").unwrap(), Deadline::After(Duration::from_hours(24)));
        assert_eq!(deadline("1970-01-02").unwrap(), Deadline::At(Timestamp(86_400_000)));
        assert!(deadline("30M").unwrap_err().to_string().contains("`m` for minutes"));
        assert!(deadline("01/02/2027").unwrap_err().to_string().contains("order of day and month"));
    }
}
