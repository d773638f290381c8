//! Source excerpts that underline a problem.

use std::fmt;

use crate::location::Location;
use crate::problem::{Problem, ProblemKind, Problems};

/// The maximum number of characters shown from a line.
const SHOWN_MAX: usize = 100;
/// The number of characters shown before the underline when the start of a line is cut off.
const BEFORE_MAX: usize = 40;

/// A source line with a part of it underlined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Excerpt {
    line: usize,
    column: usize,
    /// The displayed part of the line, with control characters replaced by spaces.
    text: String,
    /// The number of characters before the underline.
    before: usize,
    /// The number of underlined characters, at least one.
    marked: usize,
}

/// A line index, for mapping problems to lines.
pub(crate) struct Lines<'t> {
    text: &'t str,
    /// The start offset of each line.
    starts: Vec<usize>,
}

impl<'t> Lines<'t> {
    fn of(text: &'t str) -> Self {
        let ends = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at + 1);
        Self { text, starts: std::iter::once(0).chain(ends).collect() }
    }

    fn problem(&self, location: Location, kind: ProblemKind) -> Problem {
        let span = location.span();
        let line = self.starts.partition_point(|start| *start <= span.start);
        let start = self.starts[line - 1];
        let column = self.text[start..span.start].chars().count() + 1;
        let end = self.starts.get(line).copied().unwrap_or(self.text.len());
        let whole = self.text[start..end].trim_end();
        let skipped = if column > SHOWN_MAX { column - 1 - BEFORE_MAX } else { 0 };
        let printed = whole.chars().skip(skipped).take(SHOWN_MAX);
        let printed: String = printed.map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
        let before = column - 1 - skipped;
        let length = self.text[span.start..span.end.clamp(span.start, start + whole.len().max(span.start - start))]
            .chars()
            .take(SHOWN_MAX - before)
            .count();
        let excerpt = Excerpt { line, column, text: printed, before, marked: length.max(1) };
        Problem { kind, span, line, column, excerpt }
    }
}

impl fmt::Display for Excerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.line.to_string();
        let margin = " ".repeat(number.len());
        writeln!(f, "{margin}--> line {number}, column {}", self.column)?;
        writeln!(f, "{margin} |")?;
        writeln!(f, "{}", format!("{number} | {}", self.text).trim_end())?;
        write!(f, "{margin} | {}{}", " ".repeat(self.before), "^".repeat(self.marked))
    }
}

/// Collects problems during compilation.
pub(crate) struct Diagnostics {
    problems: Vec<(Location, ProblemKind)>,
    more: bool,
}

impl Diagnostics {
    pub(crate) fn new() -> Self {
        Self { problems: Vec::new(), more: false }
    }

    pub(crate) fn count(&self) -> usize {
        self.problems.len()
    }

    /// Records a problem. Returns whether there is room for more.
    pub(crate) fn add(&mut self, location: Location, kind: impl Into<ProblemKind>) -> bool {
        if self.is_full() {
            self.more = true;
        } else {
            self.problems.push((location, kind.into()));
        }
        !self.is_full()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.problems.len() >= crate::limit::PROBLEMS_MAX
    }

    /// Returns the problems with their source lines as an error, if there are any.
    pub(crate) fn into_result(mut self, text: &str) -> Result<(), Problems> {
        if self.problems.is_empty() {
            return Ok(());
        }
        self.problems.sort_by_key(|(location, _)| (location.span().start, location.span().end));
        let lines = Lines::of(text);
        let problems = self.problems.into_iter().map(|(location, kind)| lines.problem(location, kind)).collect();
        Err(Problems { problems, more: self.more })
    }
}
