//! The spelling of crontab fields.

use super::{MONTHS, WEEKDAYS, index_of};

/// Rewrites the names of days and months to the three capital letters that all cluster versions read, and other spaces and dashes
/// to ASCII. Fields that are already valid are returned unchanged.
pub(crate) fn cron_fields(fields: &str) -> String {
    let fields = fields.replace(char::is_whitespace, " ").replace('\u{2013}', "-");
    let is_separator = |letter: char| !letter.is_ascii_alphabetic();
    let mut canonical = String::new();
    for part in fields.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        if index_of(&MONTHS, word).or_else(|| index_of(&WEEKDAYS, word)).is_some() {
            canonical.push_str(&word[..3].to_ascii_uppercase());
            canonical.push_str(&part[word.len()..]);
        } else {
            canonical.push_str(part);
        }
    }
    canonical
}
