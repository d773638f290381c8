//! Quotes the part of a file in which an error is. A generated file may be one very long line.

use std::borrow::Cow;

use serde::de::DeserializeOwned;

/// The number of characters that are quoted on each side of an error.
const CONTEXT_CHARS: usize = 60;
/// The number of characters that are kept at each end of a long line of a message.
const END_CHARS: usize = 1_000;

/// An invalid TOML file.
#[derive(Debug)]
pub struct TomlError(String);

/// Parses TOML. The error gives the line and column, and quotes the text around them.
pub fn toml<T: DeserializeOwned>(text: &str) -> Result<T, TomlError> {
    toml::from_str(text).map_err(|error| {
        let message = error.message().trim_end();
        let Some((before, after)) = error.span().and_then(|span| text.split_at_checked(span.start)) else {
            return TomlError(message.to_owned());
        };
        let line = before.matches('\n').count() + 1;
        let before = before.rsplit('\n').next().unwrap_or_default();
        let after = after.split('\n').next().unwrap_or_default();
        let column = before.chars().count() + 1;
        let [start, end] = [last_chars(before, CONTEXT_CHARS), first_chars(after, CONTEXT_CHARS)];
        let [open, close] = [(start, before), (end, after)].map(|(part, whole)| if part == whole { "" } else { "…" });
        TomlError(format!("line {line}, column {column}, `{open}{start}{end}{close}`: {message}"))
    })
}

/// Leaves out the middle of each very long line of a message, which is a quoted value. The position and the remedy stay.
pub fn abridged(message: &str) -> String {
    let abridge = |line| -> Cow<'_, str> {
        let [start, end] = [first_chars(line, END_CHARS), last_chars(line, END_CHARS)];
        match line.len().saturating_sub(start.len() + end.len()) {
            omitted if omitted > END_CHARS => format!("{start}[… {omitted} bytes …]{end}").into(),
            _ => line.into(),
        }
    };
    message.split('\n').map(abridge).collect::<Vec<_>>().join("\n")
}

fn first_chars(text: &str, count: usize) -> &str {
    text.char_indices().nth(count).map_or(text, |(end, _)| &text[..end])
}

fn last_chars(text: &str, count: usize) -> &str {
    text.char_indices().nth_back(count - 1).map_or(text, |(start, _)| &text[start..])
}

impl std::fmt::Display for TomlError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TomlError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_toml_error_quotes_only_its_surroundings() {
        let text = format!("a = 1\nb = [{}oops, {}]\n", "\"é\", ".repeat(50_000), "1, ".repeat(50_000));
        let error = toml::<toml::Table>(&text).unwrap_err().to_string();
        assert!(error.starts_with("line 2, column 250006, `…") && error.contains("\"é\", oops, 1, "), "{error}");
        assert!(error.len() < 400, "{error}");
        assert!(toml::<toml::Table>("a = ").unwrap_err().to_string().starts_with("line 1, column 5, `a = `: "));
    }

    #[test]
    fn only_very_long_lines_are_abridged() {
        let message = abridged(&format!("first\n`{}` is invalid: correct it", "é".repeat(200_000)));
        assert!(message.starts_with("first\n`éé") && message.ends_with("é` is invalid: correct it"));
        assert!(message.len() < 4_100 && message.contains(" bytes …]"));
        assert_eq!(abridged(&"x".repeat(2_500)), "x".repeat(2_500));
    }
}
