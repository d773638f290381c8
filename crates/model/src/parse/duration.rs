//! Durations: numbers with units in any case, and ISO 8601.

use std::time::Duration;

/// An error from parsing a duration. Each variant holds the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DurationError {
    /// The syntax is invalid, or the value is out of range.
    #[error("`{0}` is not a duration: use a value such as `90s`, `2h` or `7d`")]
    Malformed(String),
    /// A capital `M` outside the time part of ISO 8601.
    #[error("`{0}` is ambiguous: write `m` for minutes, or `months`")]
    MinutesOrMonths(String),
    /// A number or a clock reading without a unit.
    #[error("`{0}` is not a duration, because it has no unit: use a value such as `90s`, `1h30m` or `7d`")]
    NoUnit(String),
}

/// Parses a duration such as `90s`, `2H`, `1.5h`, `1 hour, 30 minutes` or `PT30M`. A month has 30.44 days, and a year 365.25.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    let malformed = || DurationError::Malformed(text.to_owned());
    let trimmed = text.trim();
    let spelled = match trimmed.strip_prefix(['P', 'p']) {
        Some(designators) => from_iso_8601(&designators.to_ascii_uppercase()).ok_or_else(malformed)?,
        None => trimmed.to_owned(),
    };
    if spelled.split(|letter: char| !is_unit_letter(letter)).any(|unit| unit == "M") {
        return Err(DurationError::MinutesOrMonths(text.to_owned()));
    }
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    if spelled != "0" && !spelled.is_empty() && spelled.chars().all(|letter| is_numeric(letter) || letter == ':') {
        return Err(DurationError::NoUnit(text.to_owned()));
    }
    let spelled = spelled.to_ascii_lowercase().replace(", ", " ").replace(" and ", " ");
    let words: Vec<&str> = spelled.split_whitespace().collect();
    // The library skips spaces inside a number, and would read `1 5h` as 15 hours.
    if words.windows(2).any(|pair| pair[0].ends_with(is_numeric) && pair[1].starts_with(is_numeric)) {
        return Err(malformed());
    }
    plain_duration(&words.join(" ")).ok_or_else(malformed)
}

/// Parses exactly what `humantime` does. That library panics on some sums of terms near the maximum, so those are refused first.
pub(crate) fn plain_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut seconds = 0_u64;
    while let Some(unit) = rest.find(is_unit_letter) {
        let end = rest[unit..].find(|letter: char| !is_unit_letter(letter)).map_or(rest.len(), |length| unit + length);
        seconds = seconds.checked_add(humantime::parse_duration(&rest[..end]).ok()?.as_secs())?.checked_add(1)?;
        rest = &rest[end..];
    }
    humantime::parse_duration(text).ok()
}

/// Returns whether `humantime` reads a character as part of a unit.
fn is_unit_letter(letter: char) -> bool {
    letter.is_ascii_alphabetic() || letter == 'µ'
}

/// Rewrites what follows the `P` as numbers with units. `M` before the `T` stays, because `P30M` is a common slip for `PT30M`.
fn from_iso_8601(designators: &str) -> Option<String> {
    let (date, time) = designators.split_once('T').unwrap_or((designators, ""));
    let is_of = |part: &str, units: &str| {
        part.chars().all(|letter| letter.is_ascii_digit() || ".,".contains(letter) || units.contains(letter))
            && (part.is_empty() || part.ends_with(|letter: char| units.contains(letter)))
    };
    let is_valid = is_of(date, "YMWD") && is_of(time, "HMS") && !designators.contains("MS");
    is_valid.then(|| format!("{date}{}", time.to_ascii_lowercase()).replace(',', "."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_spellings_have_their_value() {
        for (texts, seconds) in [
            (&["2h", "2H", " 2 Hours ", "PT2H", "pt120m"][..], 7_200),
            (&["90m", "1.5h", "1H30m", "1 hour, 30 minutes", "1 hour and 30 MIN", "PT1H30M", "PT1,5H"][..], 5_400),
            (&["1D", "P1D", "P0DT24H"][..], 86_400),
            (&["2W", "P2W"][..], 1_209_600),
        ] {
            for text in texts {
                assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
            }
        }
    }

    #[test]
    fn ambiguous_spellings_name_the_cause() {
        for text in ["30M", "1H30M", "P30M"] {
            assert_eq!(duration(text), Err(DurationError::MinutesOrMonths(text.to_owned())));
        }
        for text in ["30", "1:30", "1.5"] {
            assert_eq!(duration(text), Err(DurationError::NoUnit(text.to_owned())));
        }
        let huge = ["99999999999999999999s", "18446744073709551615s 1000ms", "18446744073709551614s999ms1s1ms"];
        for text in
            ["", "P", "PT", "P1H", "PT1D", "P1T1H", "-5m", "1,5h", "1, 5h", "1 5h", "soon"].into_iter().chain(huge)
        {
            assert_eq!(duration(text), Err(DurationError::Malformed(text.to_owned())));
        }
    }
}
