//! The formats of a relationship import: one relationship per line, or a validation file.

use std::io::{self, BufRead};

use anyhow::{Context, bail};
use portcullis_model::Tuple;
use serde::Deserialize;

use crate::command::validation_file::{self, ValidationFile};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Lines,
    ValidationFile { has_schema: bool },
}

impl Format {
    /// Names a line for an error.
    pub(super) fn location(self, number: u64, line: &str) -> String {
        let shown =
            line.char_indices().nth(SHOWN_CHARS_MAX).map_or(line.to_owned(), |(end, _)| format!("{}…", &line[..end]));
        match self {
            Self::Lines => format!("line {number}, `{shown}`"),
            Self::ValidationFile { .. } => format!("line {number} of `relationships`, `{shown}`"),
        }
    }
}

/// How much of a line an error quotes.
const SHOWN_CHARS_MAX: usize = 300;

/// Passes each relationship to `each`, with its line number. Empty lines and those that begin with `#` or `//` are skipped.
pub(super) fn read(text: impl BufRead, mut each: impl FnMut(u64, Tuple) -> io::Result<()>) -> anyhow::Result<Format> {
    let mut lines = portcullis_input::lines(text);
    let mut is_first = true;
    while let Some((number, whole)) = lines.next().transpose()? {
        let line = whole.trim();
        if line.is_empty() || line.starts_with('#') || line.starts_with("//") {
            continue;
        }
        if std::mem::take(&mut is_first) && validation_file::begins_one(line) {
            let file = ValidationFile::parse(&rest(number, &whole, lines)?)?;
            let format = Format::ValidationFile { has_schema: file.has_schema() };
            for (number, line) in file.relationships() {
                each(number, tuple(line).with_context(|| format.location(number, line))?)?;
            }
            return Ok(format);
        }
        each(number, tuple(line).with_context(|| Format::Lines.location(number, line))?)?;
    }
    Ok(Format::Lines)
}

/// Collects a validation file from its first line on. Empty lines replace the comments before it, to keep the line numbers.
fn rest(number: u64, first: &str, later: impl Iterator<Item = io::Result<(u64, String)>>) -> anyhow::Result<String> {
    let mut text = format!("{}{first}\n", "\n".repeat(usize::try_from(number - 1)?.min(validation_file::BYTES_MAX)));
    for line in later {
        text.push_str(&line?.1);
        text.push('\n');
        if text.len() > validation_file::BYTES_MAX {
            bail!(
                "a validation file may have at most {} bytes: put the relationships in a file of their own, one per line",
                validation_file::BYTES_MAX
            );
        }
    }
    Ok(text)
}

/// A line of `relationship export -o json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLine {
    relationship: String,
}

/// Parses `resource#relation@subject`, zed's `resource relation subject`, or a line of an export in JSON or CSV.
fn tuple(line: &str) -> anyhow::Result<Tuple> {
    if line.starts_with('{') {
        return Ok(serde_json::from_str::<JsonLine>(line)?.relationship.parse()?);
    }
    if let Some(quoted) = line.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        return Ok(quoted.replace("\"\"", "\"").parse()?);
    }
    let columns = line.split_once(char::is_whitespace).filter(|(resource, _)| !resource.contains('#'));
    let Some((resource, rest)) = columns else { return Ok(line.parse()?) };
    let (relation, subject) = rest
        .trim_start()
        .split_once(char::is_whitespace)
        .context("expected three columns: `type:id relation subject`")?;
    Ok(format!("{resource}#{relation}@{}", subject.trim_start()).parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Vec<String>, String> {
        let mut found = Vec::new();
        let format = read(text.as_bytes(), |number, tuple| {
            found.push(format!("{number} {tuple}"));
            Ok(())
        });
        format.map(|_| found).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn every_format_gives_the_same_relationship() {
        for text in [
            "# people\n  schema:a#r@user:k@x.org[c:{\"k\": \"a b\"}] ",
            "// zed\nschema:a r user:k@x.org[c:{\"k\": \"a b\"}]",
            "\nschema:a\tr \t user:k@x.org[c:{\"k\":\"a b\"}]\n\n",
            "\n\"schema:a#r@user:k@x.org[c:{\"\"k\"\":\"\"a b\"\"}]\"",
            "\n{\"relationship\":\"schema:a#r@user:k@x.org[c:{\\\"k\\\":\\\"a b\\\"}]\"}",
            "# a test\n---\nrelationships: |-\n  // people\n  schema:a#r@user:k@x.org[c:{\"k\":\"a b\"}]\n---\n",
        ] {
            assert_eq!(parsed(text).unwrap(), [r#"2 schema:a#r@user:k@x.org[c:{"k":"a b"}]"#], "{text}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        for (text, expected) in [
            ("group:eng#member@user:alice\ngroup:eng@user:bob", "line 2, `group:eng@user:bob`: "),
            ("group:eng member", "line 1, `group:eng member`: expected three columns"),
            ("relationships: |\n  a:b#c@d:e\n  a:b\n", "line 2 of `relationships`, `a:b`: "),
            ("schema: x\nrelationship: a:b#c@d:e", "not a validation file: "),
        ] {
            assert!(parsed(text).unwrap_err().starts_with(expected), "{:?}", parsed(text));
        }
    }
}
