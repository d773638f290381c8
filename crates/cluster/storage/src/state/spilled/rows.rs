//! Prefix scans over a database snapshot.

use std::cell::RefCell;

use rocksdb::{DB, DBRawIteratorWithThreadMode};

use crate::state::db_snapshot::DbSnapshot;
use crate::state::keys::Key;
use crate::state::reads::StoreError;

type Iterator<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// A database snapshot and a pool of idle iterators. Creating an iterator costs as much as a typical scan.
pub(super) struct Iterators<'a> {
    snapshot: &'a DbSnapshot,
    idle: RefCell<Vec<Iterator<'a>>>,
}

impl<'a> Iterators<'a> {
    pub(super) fn new(snapshot: &'a DbSnapshot) -> Self {
        Self { snapshot, idle: RefCell::default() }
    }

    pub(super) fn cursor(&self, range: Range) -> Cursor<'_, 'a> {
        Cursor { iterators: self, range, rows: None, begun: false }
    }
}

/// The rows with a common key prefix.
pub(super) struct Range {
    pub(super) prefix: Key,
    /// The number of leading key bytes to omit from results.
    pub(super) skip: usize,
    pub(super) by_subject: bool,
}

impl Range {
    /// A range of the by-resource table that yields the key suffixes after `prefix`.
    pub(super) fn by_resource(prefix: Key) -> Self {
        Self { skip: prefix.as_bytes().len(), prefix, by_subject: false }
    }

    /// A range of the by-subject table that yields the key suffixes after `prefix`.
    pub(super) fn by_subject(prefix: Key) -> Self {
        Self { by_subject: true, ..Self::by_resource(prefix) }
    }

    /// Narrows the range to the keys that continue with `beginning`.
    pub(super) fn narrowed(&self, beginning: &str) -> Self {
        Self { prefix: self.prefix.clone().beginning(beginning), ..*self }
    }
}

/// A row's key suffix and value.
type EndAndValue<'r> = (&'r [u8], &'r [u8]);

pub(super) struct Cursor<'s, 'a> {
    iterators: &'s Iterators<'a>,
    range: Range,
    /// `None` before the first row and after the last.
    rows: Option<Iterator<'a>>,
    begun: bool,
}

impl Cursor<'_, '_> {
    pub(super) fn next(&mut self) -> Result<Option<EndAndValue<'_>>, StoreError> {
        if self.begun {
            let Some(rows) = &mut self.rows else { return Ok(None) };
            rows.next();
        } else {
            self.begun = true;
            let idle = self.iterators.idle.borrow_mut().pop();
            let rows = self.rows.insert(idle.unwrap_or_else(|| self.iterators.snapshot.rows()));
            rows.seek(self.range.prefix.as_bytes());
        }
        let is_in = |rows: &Iterator<'_>| rows.key().is_some_and(|key| key.starts_with(self.range.prefix.as_bytes()));
        if !self.rows.as_ref().is_some_and(is_in) {
            return self.end().map(|()| None);
        }
        let row = self.rows.as_ref().and_then(|rows| rows.item());
        Ok(row.map(|(key, value)| (&key[self.range.skip..], value)))
    }

    /// Returns the iterator to the pool, unless it failed.
    fn end(&mut self) -> Result<(), StoreError> {
        let Some(rows) = self.rows.take() else { return Ok(()) };
        rows.status()?;
        self.iterators.idle.borrow_mut().push(rows);
        Ok(())
    }
}

impl Drop for Cursor<'_, '_> {
    fn drop(&mut self) {
        // An error does not matter to a caller that has stopped reading.
        let _ = self.end();
    }
}
