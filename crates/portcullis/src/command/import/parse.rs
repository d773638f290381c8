//! The formats of a file of relationships: one per line, a table, a JSON array, or a validation file.

use std::io::{self, BufRead, Read};

use anyhow::{Context, bail, ensure};
use portcullis_model::{Object, RelationName, Tuple, TypeName};
use serde_json::Value;

use crate::command::table::{Layout, Table};
use crate::command::validation_file::{self, ValidationFile};

/// How much of a line an error quotes.
const SHOWN_CHARS_MAX: usize = 300;
/// The length of the beginning by which a format is recognized.
const HEAD_BYTES: u64 = 256 * 1_024;
/// The size limit of a table or a JSON array, which is read whole.
const WHOLE_BYTES_MAX: usize = 256 * 1_024 * 1_024;
const COLUMNS: [&str; 3] = ["resource", "relation", "subject"];
const HEADERS: &[&[&str]] = &[&["resource", "object"], &["relation"], &["subject", "user", "who", "principal"]];

/// How to read a table.
#[derive(Debug, Default, clap::Args)]
pub(in crate::command) struct TableOptions {
    /// Column of a table to skip; repeatable. Other unknown columns are errors.
    #[arg(long = "ignore-column", value_name = "NAME")]
    ignored_columns: Vec<String>,
    /// Type of the subjects that a table gives without one, such as `user`.
    #[arg(long, value_name = "TYPE")]
    subject_type: Option<TypeName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::command) enum Format {
    /// Also a table, whose rows are numbered as lines.
    Lines,
    JsonArray,
    ValidationFile {
        has_schema: bool,
    },
}

impl Format {
    /// Names a line for an error.
    pub(in crate::command) fn location(self, number: u64, line: &str) -> String {
        let shown =
            line.char_indices().nth(SHOWN_CHARS_MAX).map_or(line.to_owned(), |(end, _)| format!("{}…", &line[..end]));
        match self {
            Self::Lines => format!("line {number}, `{shown}`"),
            Self::JsonArray => format!("item {number}, `{shown}`"),
            Self::ValidationFile { .. } => format!("line {number} of `relationships`, `{shown}`"),
        }
    }
}

/// Passes each relationship to `each`, with its line number.
pub(super) fn read(
    mut text: impl BufRead,
    options: &TableOptions,
    mut each: impl FnMut(u64, Tuple) -> io::Result<()>,
) -> anyhow::Result<Format> {
    let mut head = Vec::new();
    text.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    let beginning = String::from_utf8_lossy(&head);
    let text = head.as_slice().chain(text);
    let layout = Layout { columns: HEADERS, required: COLUMNS, ignored: &options.ignored_columns };
    let is_json = beginning.trim_start().starts_with(['[', '{']);
    // A comment in a file of lines may look like a header.
    let first = beginning.lines().map(str::trim).find(|line| !is_skipped(line));
    if !is_json && first.is_none_or(|line| tuple(line).is_err()) && layout.find(&beginning).is_some() {
        let whole = whole(text)?;
        let table = layout.find(&whole).context("the header is not valid text")?;
        return read_table(&table, options, each).map(|()| Format::Lines);
    }
    ensure!(
        options.ignored_columns.is_empty() && options.subject_type.is_none(),
        "--ignore-column and --subject-type apply only to a table, which has a header with the columns \
         `resource`, `relation` and `subject`: leave them out, or add the header"
    );
    if !beginning.trim_start().starts_with('[') {
        return read_lines(text, each);
    }
    let items: Vec<Value> = serde_json::from_str(&whole(text)?).context("the JSON array is invalid")?;
    for (number, item) in (1..).zip(items) {
        each(number, json_tuple(&item).with_context(|| Format::JsonArray.location(number, &item.to_string()))?)?;
    }
    Ok(Format::JsonArray)
}

fn whole(text: impl Read) -> anyhow::Result<String> {
    portcullis_input::read_from(text, WHOLE_BYTES_MAX).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => anyhow::anyhow!("{error}: split it, or write one relationship on each line"),
        _ => error.into(),
    })
}

fn read_table(
    table: &Table<'_>,
    options: &TableOptions,
    mut each: impl FnMut(u64, Tuple) -> io::Result<()>,
) -> anyhow::Result<()> {
    let is_data = |line: &str| {
        let cells: Vec<&str> = line
            .split([',', ';', '|', '\t'])
            .map(|cell| cell.trim_matches([' ', '"']))
            .filter(|cell| !cell.is_empty())
            .collect();
        tuple(line).is_ok() || (cells.len() >= COLUMNS.len() && cells.iter().any(|cell| cell.parse::<Object>().is_ok()))
    };
    if let Some((number, line)) = (1..).zip(table.above.lines()).find(|(_, line)| is_data(line.trim())) {
        bail!("{} is above the header, and would be skipped: move it", Format::Lines.location(number, line));
    }
    table.read(|row| {
        let subject = row.subject(options.subject_type.as_ref())?;
        let tuple = of_columns(row.required("resource")?, row.required("relation")?, &subject)?;
        Ok(each(row.line as u64, tuple)?)
    })
}

fn is_skipped(line: &str) -> bool {
    line.is_empty() || line.starts_with('#') || line.starts_with("//")
}

fn read_lines(text: impl BufRead, mut each: impl FnMut(u64, Tuple) -> io::Result<()>) -> anyhow::Result<Format> {
    let mut lines = portcullis_input::lines(text);
    let mut is_first = true;
    while let Some((number, whole)) = lines.next().transpose()? {
        let line = whole.trim();
        let is_header = || line.split_whitespace().map(str::to_ascii_lowercase).eq(COLUMNS);
        if is_skipped(line) || (is_first && is_header()) {
            continue;
        }
        if std::mem::take(&mut is_first) && validation_file::begins_one(line) {
            let file = ValidationFile::parse(&rest(number, &whole, lines)?)?;
            file.note_unused_keys();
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

/// Parses `resource#relation@subject`, zed's `resource relation subject`, or a line of an export in JSON or CSV.
fn tuple(line: &str) -> anyhow::Result<Tuple> {
    if line.starts_with('{') {
        return json_tuple(&serde_json::from_str(line)?);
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
    of_columns(resource, relation, subject.trim_start())
}

/// Parses a string, or an object with the field `relationship` or with a field for each column.
fn json_tuple(item: &Value) -> anyhow::Result<Tuple> {
    let count = item.as_object().map_or(0, serde_json::Map::len);
    let relationship = if count == 1 { item["relationship"].as_str() } else { None };
    if let Some(text) = item.as_str().or(relationship) {
        return Ok(text.parse()?);
    }
    match COLUMNS.map(|name| item[name].as_str()) {
        [Some(resource), Some(relation), Some(subject)] if count == COLUMNS.len() => {
            of_columns(resource, relation, subject)
        }
        _ => bail!("expected only the field `relationship`, or only `resource`, `relation` and `subject`, as strings"),
    }
}

/// The first two are parsed alone, so that a `#` or `@` in one cannot shift the others.
fn of_columns(resource: &str, relation: &str, subject: &str) -> anyhow::Result<Tuple> {
    let (resource, relation): (Object, RelationName) = (resource.parse()?, relation.parse()?);
    Ok(format!("{resource}#{relation}@{subject}").parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Vec<String>, String> {
        let mut found = Vec::new();
        let format = read(text.as_bytes(), &TableOptions::default(), |number, tuple| {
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
            "# resource, relation, subject\nschema:a r user:k@x.org[c:{\"k\":\"a b\"}]",
            "resource relation subject\nschema:a r user:k@x.org[c:{\"k\":\"a b\"}]",
            "Who;RELATION;Object\n\"user:k@x.org[c:{\"\"k\"\":\"\"a b\"\"}]\";r;schema:a\n;;\n",
            "# a test\n---\nrelationships: |-\n  // people\n  schema:a#r@user:k@x.org[c:{\"k\":\"a b\"}]\n---\n",
        ] {
            assert_eq!(parsed(text).unwrap(), [r#"2 schema:a#r@user:k@x.org[c:{"k":"a b"}]"#], "{text}");
        }
    }

    #[test]
    fn a_json_array_may_be_one_long_line() {
        let items =
            r#""a:b#c@d:e", {"relationship": "a:b#c@d:e"}, {"subject": "d:e", "resource": "a:b", "relation": "c"}"#;
        let found = parsed(&format!(" [{}]", vec![items; 20_000].join(","))).unwrap();
        assert!(found.len() == 60_000 && found.iter().all(|one| one.ends_with(" a:b#c@d:e")));
    }

    #[test]
    fn errors_name_the_line() {
        for (text, expected) in [
            ("group:eng#member@user:alice\ngroup:eng@user:bob", "line 2, `group:eng@user:bob`: "),
            ("group:eng member", "line 1, `group:eng member`: expected three columns"),
            ("relationships: |\n  a:b#c@d:e\n  a:b\n", "line 2 of `relationships`, `a:b`: "),
            (r#"["a:b#c@d:e", {"relationship": "a:b#c@d:e", "until": 1}]"#, "item 2, "),
            ("resource,relation,subject,expires\n", "line 1: the column `expires` is unknown"),
            ("title\nresource,relation,subject\n\na:b,c,kim", "line 4: the subject `kim` has no type"),
            ("a:b,c,kim\nresource,relation,subject\n", "line 1, `a:b,c,kim` is above the header"),
            ("schema: x\nrelationship: a:b#c@d:e", "not a validation file: "),
        ] {
            assert!(parsed(text).unwrap_err().starts_with(expected), "{:?}", parsed(text));
        }
    }
}
