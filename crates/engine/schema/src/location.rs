//! Source locations.

use std::ops::Range;

/// A byte range in the source of a schema.
///
/// All places compare equal, so that schemas with the same content are equal regardless of layout. An empty place means
/// no location.
#[derive(Clone, Copy, Debug, Default)]
pub struct Location {
    start: u32,
    end: u32,
}

impl Location {
    /// INVARIANT: no text is longer than `limit::TEXT_BYTES_MAX`, so offsets fit.
    pub(crate) fn new(start: usize, end: usize) -> Self {
        let fit = |at: usize| u32::try_from(at).expect("offsets of a schema fit into 32 bits");
        Self { start: fit(start), end: fit(end) }
    }

    /// Returns the range from the start of `self` to the end of `other`.
    pub(crate) fn to(self, other: Self) -> Self {
        Self { start: self.start, end: other.end }
    }

    pub fn span(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// Returns the one-based line and column, in characters, of the start. `text` must be the source that was compiled.
    pub fn line_and_column(self, text: &str) -> (usize, usize) {
        let before = text.get(..self.start as usize).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        (1 + before.matches('\n').count(), 1 + before[line_start..].chars().count())
    }
}

impl PartialEq for Location {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Location {}
