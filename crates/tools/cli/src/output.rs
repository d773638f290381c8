//! Output formats and exit statuses.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::ValueEnum;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use portcullis_audit::csv::encode;
use portcullis_wire::json::{Document, to_json};
use serde_json::Value;

/// The exit status of a command that was refused or failed.
pub const FAILED: u8 = 2;
/// The exit status of a check that was denied.
pub const DENIED: u8 = 1;
/// The exit status of a dry run that found changes, as for `diff`.
pub const DIFFERS: u8 = 1;
/// The exit status of a check with a conditional decision.
pub const CONDITIONAL: u8 = 3;

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Table,
    /// One JSON document, or one per line for lists.
    Json,
    /// Comma-separated values for lists; other results are printed as with `table`.
    Csv,
}

/// Prints text, with all control characters but line breaks and tabs escaped. Stored text in it must be [`inline`].
pub fn line(text: impl Display) {
    write(&block(&text.to_string()));
}

/// Prints a document that programs read back, such as a schema or CSV. Only a terminal gets it escaped.
pub fn document(text: &str) {
    if io::stdout().is_terminal() { line(text) } else { write(text) }
}

/// Escapes user-supplied text, so that it stays on its line and cannot control the terminal.
pub fn inline(text: &str) -> Cow<'_, str> {
    escaped(text, |_| false)
}

/// Joins lines, each of which may contain user-supplied text.
pub fn joined(lines: &[String]) -> String {
    lines.iter().map(|line| inline(line)).collect::<Vec<_>>().join("\n")
}

/// Like [`inline`], for text whose line breaks and tabs are its layout.
pub fn block(text: &str) -> Cow<'_, str> {
    escaped(text, |character| matches!(character, '\n' | '\t'))
}

/// Uses the escapes of JSON, so that escaping a JSON document does not change its value.
fn escaped(text: &str, is_kept: fn(char) -> bool) -> Cow<'_, str> {
    // Beside the control characters: the line and paragraph separators, and those that reorder a line.
    let is_unsafe = |character: char| {
        (character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'))
            && !is_kept(character)
    };
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let escape = |character| match character {
        safe if !is_unsafe(safe) => safe.to_string(),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        '\t' => "\\t".to_owned(),
        other => format!("\\u{:04x}", u32::from(other)),
    };
    text.chars().map(escape).collect::<String>().into()
}

/// Prints a line, or exits if that fails. A closed pipe, as with `head`, exits without an error message.
fn write(text: &str) {
    if let Err(error) = writeln!(io::stdout(), "{text}") {
        if error.kind() != io::ErrorKind::BrokenPipe {
            eprintln!("error: cannot write to standard output: {error}");
        }
        std::process::exit(FAILED.into());
    }
}

/// Prints the server's warnings to standard error.
pub fn warnings(warnings: &[String]) {
    WARNED.fetch_add(warnings.len(), Ordering::Relaxed);
    for warning in warnings {
        eprintln!("warning: {}", block(warning));
    }
}

/// Returns how many [`warnings`] this process has printed.
pub fn warned() -> usize {
    WARNED.load(Ordering::Relaxed)
}

static WARNED: AtomicUsize = AtomicUsize::new(0);

/// Prints a message as JSON, or exits if it cannot be encoded.
fn json<M: Document>(message: &M) {
    match to_json(message) {
        Ok(json) => line(json),
        Err(error) => {
            eprintln!("error: {:#}", anyhow::Error::new(error));
            std::process::exit(FAILED.into());
        }
    }
}

/// Prints one message, as JSON or as the text that `people` returns.
pub fn one<M: Document>(output: Output, message: &M, people: impl FnOnce(&M) -> String) {
    match output {
        Output::Json => json(message),
        Output::Table => line(people(message)),
        Output::Csv => people(message).lines().for_each(|text| csv_row(&[text])),
    }
}

/// Prints a list as one JSON document per line, a table, or CSV.
pub fn many<M: Document>(output: Output, messages: &[M], header: &[&str], row: impl FnMut(&M) -> Vec<String>) {
    match output {
        Output::Json => messages.iter().for_each(json),
        Output::Table | Output::Csv => rows(output, header, &messages.iter().map(row).collect::<Vec<_>>()),
    }
}

/// Prints rows assembled on the client, as JSON documents keyed by column, a table, or CSV.
pub fn rows(output: Output, header: &[&str], rows: &[Vec<String>]) {
    match output {
        Output::Json => {
            for row in rows {
                let fields = header.iter().map(ToString::to_string).zip(row.iter().cloned().map(Value::String));
                line(Value::Object(fields.collect()));
            }
        }
        Output::Table => {
            let mut table = Table::new();
            table.load_style(NOTHING).set_header(header.iter().map(|name| name.to_uppercase()));
            for row in rows {
                table.add_row(row.iter().map(|cell| inline(cell)));
            }
            line(table.trim_fmt());
        }
        Output::Csv => document(csv(header, rows).trim_end_matches('\n')),
    }
}

/// Prints one row of CSV, for lists that are printed as they arrive.
pub fn csv_row(cells: &[&str]) {
    document(encode([cells.iter().map(|cell| csv_cell(cell))]).trim_end_matches('\n'));
}

fn csv(header: &[&str], rows: &[Vec<String>]) -> String {
    let header: Vec<String> = header.iter().map(|name| name.to_lowercase()).collect();
    encode(std::iter::once(&header).chain(rows).map(|row| row.iter().map(|cell| csv_cell(cell))))
}

/// Programs read quoted line breaks, but on a terminal one would look like the next row.
fn csv_cell(text: &str) -> Cow<'_, str> {
    if io::stdout().is_terminal() { inline(text) } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::{Value, block, inline};

    #[test]
    fn csv_is_quoted_and_formulas_are_escaped() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let rows = [row(["user:alice", "a, \"b\""]), row(["-", "=1+1"]), row(["", "two\nlines"])];
        let expected = "last used,reason\nuser:alice,\"a, \"\"b\"\"\"\n-,'=1+1\n,\"two\nlines\"\n";
        assert_eq!(super::csv(&["LAST USED", "reason"], &rows), expected);
    }

    #[test]
    fn escaping_keeps_a_text_on_its_line_and_the_value_of_json() {
        let text = "a\nb\r\t\u{1b}[2K\u{7f}\u{9b}\u{202e}é";
        assert_eq!(inline(text), r"a\nb\r\t\u001b[2K\u007f\u009b\u202eé");
        let json = Value::from(text).to_string();
        assert_eq!(serde_json::from_str::<Value>(&block(&json)).unwrap(), text);
    }
}
