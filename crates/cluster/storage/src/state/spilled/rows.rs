//! Prefix scans over a database snapshot.
//!
//! A check makes many short scans, so they share iterators, which cannot have the bounds of each. Such an iterator gives up after a
//! few deleted rows, and a [`Scan`] takes over.

use std::cell::RefCell;

use rocksdb::{ErrorKind, ReadOptions};

use crate::rocks::Iterator;
use crate::state::cursor::{self, Seekable, after_all};
use crate::state::db_snapshot::DbSnapshot;
use crate::state::gaps::TOMBSTONES_MIN;
use crate::state::historical::Frozen;
use crate::state::keys::Key;
use crate::state::reads::StoreError;
use crate::state::scan::Scan;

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
        Cursor { iterators: self, range, rows: None, read: 0, scan: None }
    }

    fn take(&self) -> Iterator<'a> {
        self.idle.borrow_mut().pop().unwrap_or_else(|| {
            let group = Key::group(self.snapshot.keys.group);
            let mut options = ReadOptions::default();
            options.set_max_skippable_internal_keys(TOMBSTONES_MIN);
            self.snapshot.iterator(group.as_bytes(), &group.end_of_prefix(), options)
        })
    }
}

/// The rows with a common key prefix.
pub(super) struct Range {
    pub(super) prefix: Key,
    /// The number of leading key bytes to omit from results.
    pub(super) skip: usize,
}

impl Range {
    /// A range that yields the key suffixes after `prefix`.
    pub(super) fn after(prefix: Key) -> Self {
        Self { skip: prefix.as_bytes().len(), prefix }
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
    /// The number of calls of `next`.
    read: usize,
    scan: Option<Box<Scan<'a>>>,
}

impl Cursor<'_, '_> {
    pub(super) fn next(&mut self) -> Result<Option<EndAndValue<'_>>, StoreError> {
        let prefix = &self.range.prefix;
        if let Some(scan) = &mut self.scan {
            scan.step()?;
        } else if let Some(rows) = &mut self.rows {
            rows.next();
        } else if self.read == 0 {
            self.rows.insert(self.iterators.take()).seek(prefix.as_bytes());
        }
        let gave_up = |rows: &mut Iterator<'_>| {
            !rows.valid() && rows.status().is_err_and(|error| error.kind() == ErrorKind::Incomplete)
        };
        if self.rows.take_if(gave_up).is_some() {
            let scan = self.scan.insert(Box::new(self.iterators.snapshot.scan(prefix.end_of_prefix())));
            scan.seek(prefix.as_bytes())?;
            (0..self.read).try_for_each(|_| scan.step())?;
        }
        self.read += 1;
        if !self.rows.as_ref().and_then(Iterator::key).is_some_and(|key| key.starts_with(prefix.as_bytes())) {
            self.end()?;
        }
        let row = self.rows.as_ref().and_then(Iterator::item).or_else(|| self.scan.as_ref()?.item());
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

/// The rows of a range at an earlier revision. An index also lists the rows that were created later.
pub(super) struct PastCursor<'a> {
    rows: cursor::Cursor<'a>,
    /// The next row is not before this suffix.
    target: Vec<u8>,
    row: (Vec<u8>, Vec<u8>),
}

impl<'a> PastCursor<'a> {
    pub(super) fn new(past: &'a Frozen, range: &Range) -> Self {
        let (prefix, beginning) = range.prefix.as_bytes().split_at(range.skip);
        let rows = past.cursor(&Key::read(prefix), Some(&after_all(beginning)));
        Self { rows, target: beginning.to_vec(), row: <_>::default() }
    }

    pub(super) fn next(&mut self) -> Result<Option<EndAndValue<'_>>, StoreError> {
        while let Some(suffix) = self.rows.advance(&self.target)? {
            suffix.clone_into(&mut self.row.0);
            // A suffix ends with a zero byte, so this passes all versions of the row with one seek.
            suffix.clone_into(&mut self.target);
            self.target.pop();
            self.target.push(1);
            if let Some(value) = self.rows.value()? {
                value.clone_into(&mut self.row.1);
                return Ok(Some((&self.row.0, &self.row.1)));
            }
        }
        Ok(None)
    }
}
