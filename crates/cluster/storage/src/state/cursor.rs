//! Forward cursors that can skip ahead, over the writer's rows, a snapshot, or an earlier revision.
//!
//! A cursor works on key suffixes: the part of each key after the cursor's prefix. It yields every suffix that may have
//! a row, and [`Cursor::value`] says whether it has one. A caller that skips a range therefore never pays for the rows
//! in it that are deleted or belong to another revision.

use std::ops::Bound;

use portcullis_model::Revision;

use super::keys::{Key, Keys, LIFETIME_BYTES, lifetime};
use super::pending::{Known, Pending};
use super::reads::StoreError;
use super::row;
use super::scan::Scan;

/// The number of rows stepped over before a seek, which costs about as much.
const STEPS_BEFORE_SEEK: usize = 4;

/// A consistent set of rows.
pub trait Seekable {
    fn key_space(&self) -> Keys;

    /// Returns a cursor over the rows with `prefix` whose keys sort before the suffix `end`, if one is given.
    fn cursor(&self, prefix: &Key, end: Option<&[u8]>) -> Cursor<'_>;

    /// Reads a row as it is stored.
    fn row(&self, key: &Key) -> Result<Option<Vec<u8>>, StoreError>;

    /// For an earlier revision, returns a cursor that includes every row with `prefix` that has changed since.
    fn changed(&self, _prefix: &Key) -> Option<Cursor<'_>> {
        None
    }
}

/// A cursor over the rows with one key prefix.
pub struct Cursor<'a> {
    stored: Option<Range<'a>>,
    overlay: Overlay<'a>,
    /// The suffix that the last call of [`Cursor::advance`] returned.
    current: Vec<u8>,
}

/// The rows that take precedence over the stored ones.
enum Overlay<'a> {
    Nothing,
    Pending { rows: &'a Pending, prefix: Key, end: Vec<u8> },
    History { versions: Box<Range<'a>>, revision: Revision },
}

/// The stored rows with one key prefix.
pub(super) struct Range<'a> {
    rows: Scan<'a>,
    prefix: Key,
    /// The number of bytes at the end of each key that are not part of its suffix.
    trailer_bytes: usize,
    has_begun: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn stored(stored: Range<'a>) -> Self {
        Self { stored: Some(stored), overlay: Overlay::Nothing, current: Vec::new() }
    }

    /// Returns a cursor over stored rows and the writes that have not reached them. `end` is as for [`Range::open`].
    pub(super) fn with_pending(stored: Range<'a>, rows: &'a Pending, end: Option<&[u8]>) -> Self {
        let prefix = stored.prefix.clone();
        let stored = (!rows.drops(prefix.as_bytes())).then_some(stored);
        Self { stored, overlay: Overlay::Pending { rows, end: end_key(&prefix, end), prefix }, current: Vec::new() }
    }

    /// Returns a cursor over the rows as of a revision. The rows of an index have no revision, and are all included.
    pub(super) fn at_revision(stored: Range<'a>, versions: Range<'a>, revision: Revision) -> Self {
        Self {
            stored: Some(stored),
            overlay: Overlay::History { versions: Box::new(versions), revision },
            current: Vec::new(),
        }
    }

    /// Moves to the first suffix that is not less than `target`, and returns it. Targets must not decrease.
    pub(super) fn advance(&mut self, target: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        let stored = match &mut self.stored {
            Some(stored) => stored.advance(target)?,
            None => None,
        };
        let overlaid = match &mut self.overlay {
            Overlay::Nothing => None,
            Overlay::Pending { rows, prefix, end } => {
                let first = [prefix.as_bytes(), target].concat();
                let rows: &Pending = rows;
                let found = (first < *end).then(|| rows.first_in((Bound::Included(&first), Bound::Excluded(end))));
                found.flatten().map(|key| &key.as_bytes()[prefix.as_bytes().len()..])
            }
            Overlay::History { versions, .. } => versions.advance(target)?,
        };
        let Some(first) = stored.into_iter().chain(overlaid).min() else { return Ok(None) };
        first.clone_into(&mut self.current);
        Ok(Some(&self.current))
    }

    /// Returns the value of the row at the current suffix, if there is one.
    pub(super) fn value(&mut self) -> Result<Option<&[u8]>, StoreError> {
        let current = self.current.as_slice();
        let stored = self.stored.as_ref().filter(|stored| stored.suffix() == Some(current));
        let stored = stored.and_then(|stored| stored.rows.item());
        match &mut self.overlay {
            Overlay::Nothing => Ok(stored.map(|(_, value)| value)),
            Overlay::Pending { rows, prefix, .. } => Ok(match rows.get(&prefix.clone().bytes(current)) {
                Known::Row(value) => Some(value),
                Known::Absent => None,
                Known::Unknown => stored.map(|(_, value)| value),
            }),
            Overlay::History { versions, revision } => {
                if let Some((key, value)) = stored {
                    let damaged = |source| StoreError::Damaged { key: key.to_vec(), source };
                    if value.is_empty() || row::revision(value).map_err(damaged)? <= *revision {
                        return Ok(Some(value));
                    }
                }
                versions.version_at(current, *revision)
            }
        }
    }
}

impl<'a> Range<'a> {
    /// Opens the rows with `prefix` whose keys sort before the suffix `end`, if one is given.
    pub(super) fn open(prefix: Key, end: Option<&[u8]>, scan: impl FnOnce(Vec<u8>) -> Scan<'a>) -> Self {
        Self { rows: scan(end_key(&prefix, end)), prefix, trailer_bytes: 0, has_begun: false }
    }

    /// Treats the rows as earlier versions, whose keys end with a lifetime.
    pub(super) fn of_versions(self) -> Self {
        Self { trailer_bytes: LIFETIME_BYTES, ..self }
    }

    fn advance(&mut self, target: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        let is_behind = |range: &Self| range.suffix().is_some_and(|suffix| suffix < target);
        for _ in 0..STEPS_BEFORE_SEEK {
            if !is_behind(self) {
                break;
            }
            self.rows.step()?;
        }
        if !self.has_begun || is_behind(self) {
            self.has_begun = true;
            self.rows.seek(&[self.prefix.as_bytes(), target].concat())?;
        }
        // A page token from a client can point between the versions of one row.
        while is_behind(self) {
            self.rows.step()?;
        }
        Ok(self.suffix())
    }

    /// Returns the version of the row at `suffix` that was current at a revision.
    fn version_at(&mut self, suffix: &[u8], revision: Revision) -> Result<Option<&[u8]>, StoreError> {
        while self.suffix() == Some(suffix) {
            let key = self.rows.key().unwrap_or_default();
            let (created, deleted) = lifetime(key).ok_or_else(|| StoreError::malformed(key))?;
            if revision < created {
                return Ok(None);
            }
            if revision < deleted {
                return Ok(self.rows.item().map(|(_, value)| value));
            }
            self.rows.step()?;
        }
        Ok(None)
    }

    fn suffix(&self) -> Option<&[u8]> {
        let key = self.rows.key()?;
        key.get(self.prefix.as_bytes().len()..key.len().saturating_sub(self.trailer_bytes))
    }
}

fn end_key(prefix: &Key, end: Option<&[u8]>) -> Vec<u8> {
    end.map_or_else(|| prefix.end_of_prefix(), |end| [prefix.as_bytes(), end].concat())
}

/// Returns the first suffix of a page that resumes after the suffix `after`.
pub(super) fn resume_after(after: Option<&[u8]>) -> Vec<u8> {
    after.map_or_default(|after| [after, &[0]].concat())
}

/// Returns the smallest suffix that sorts after all those that start with `text`, because suffixes are UTF-8.
pub(super) fn after_all(text: &[u8]) -> Vec<u8> {
    [text, &[u8::MAX]].concat()
}

#[cfg(test)]
thread_local! {
    /// The number of rows that this thread has sought, stepped over or looked up.
    pub(super) static VISITS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts a visit to a row, for the tests that bound the cost of reads.
pub(super) fn count_visit() {
    #[cfg(test)]
    VISITS.set(VISITS.get() + 1);
}
