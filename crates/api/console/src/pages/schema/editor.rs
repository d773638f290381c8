//! A text area over a copy of its text, in which the lines are numbered and problems are marked.

use std::ops::Range;

use maud::{Html, html};
use portcullis_schema::{Problems, Schema, lint};

use crate::ui::{self, Tone};

/// The maximum number of warnings shown.
const WARNINGS_MAX: usize = 100;

/// An error or a warning at a place in the text.
pub(super) struct Finding {
    is_error: bool,
    span: Range<usize>,
    line: usize,
    message: String,
}

pub(super) fn findings(text: &str, compiled: &Result<Schema, Problems>) -> Vec<Finding> {
    let finding = |is_error, span, line, message| Finding { is_error, span, line, message };
    match compiled {
        Ok(schema) => lint(schema)
            .iter()
            .take(WARNINGS_MAX)
            .map(|one| finding(false, one.location.span(), one.location.line_and_column(text).0, one.to_string()))
            .collect(),
        Err(problems) => {
            problems.iter().map(|one| finding(true, one.span.clone(), one.line, one.kind.to_string())).collect()
        }
    }
}

/// Returns the editor. The script posts the text to `check` while it is typed.
pub(super) fn editor(text: &str, findings: &[Finding], check: &str) -> Html {
    html! {
        div.editor {
            div #marks .lines aria-hidden="true" { (lines(text, findings)) }
            // A browser drops the first line break.
            textarea #schema name="schema" aria-label="Schema" aria-describedby="findings" data-check=(check)
                spellcheck="false" autocapitalize="off" { "\n" (text) }
        }
        ul #findings .findings aria-live="polite" {
            @for finding in findings {
                li {
                    @if finding.is_error { (ui::badge(Tone::Bad, "Error")) } @else { (ui::badge(Tone::Warn, "Warning")) }
                    " " a href="#schema" data-line=(finding.line) { "Line " (finding.line) } ": " (ui::prose(&finding.message))
                }
            }
        }
    }
}

/// Returns the text for reading only.
pub(super) fn source(text: &str) -> Html {
    html! { div.editor { div.lines { (lines(text.trim_end(), &[])) } } }
}

fn lines(text: &str, findings: &[Finding]) -> Html {
    let mut start = 0;
    let lines = text.split('\n').enumerate().map(|(index, line)| {
        let finding = findings.iter().find(|finding| finding.line == index + 1);
        let within = |offset: usize| line.floor_char_boundary(offset.saturating_sub(start));
        let span = finding.map_or(0..0, |finding| within(finding.span.start)..within(finding.span.end));
        start += line.len() + 1;
        (line, finding, span)
    });
    html! {
        @for (line, finding, span) in lines {
            @if let Some(finding) = finding {
                div class=(if finding.is_error { "line-error" } else { "line-warning" }) {
                    (line[..span.start]) mark { (line[span.clone()]) } (line[span.end..]) small { (finding.message) }
                }
            } @else { div { (line) } }
        }
    }
}
