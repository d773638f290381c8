//! Rows that have been applied but not yet written to RocksDB.
//!
//! All entries that are applied together become one batch. A row that each of them replaces, such as the state hash, is
//! written once, and each entry reads the writes of earlier ones without touching RocksDB. The apply path reads through
//! the pending rows. Readers see only RocksDB, so a batch is written before its version is published.
//!
//! INVARIANT: a written batch contains only complete entries, together with the position of the last one.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

use rocksdb::WriteBatch;

use super::keys::Key;
use super::reads::{RawRow, StoreError};

/// What a batch adds to most rows: a tag and two lengths.
const ROW_OVERHEAD_BYTES: usize = 4;

/// The result of looking up a row in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Known<T> {
    Row(T),
    Absent,
    /// The row is not known in memory.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Pending {
    /// `None` marks a deletion.
    rows: BTreeMap<Key, Option<Vec<u8>>>,
    /// Key prefixes to delete from RocksDB before any of `rows` is written.
    dropped: Vec<Key>,
    bytes: usize,
}

impl Pending {
    pub(super) fn get(&self, key: &Key) -> Known<&[u8]> {
        match self.rows.get(key) {
            Some(Some(value)) => Known::Row(value),
            Some(None) => Known::Absent,
            None if self.drops(key.as_bytes()) => Known::Absent,
            None => Known::Unknown,
        }
    }

    /// Writes a row, or removes it.
    pub(super) fn put(&mut self, key: Key, value: Option<Vec<u8>>) {
        let bytes = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
        self.bytes += key.as_bytes().len() + bytes(&value);
        if let Some(old) = self.rows.insert(key, value) {
            self.bytes -= bytes(&old);
        }
    }

    /// Deletes all rows with a key prefix.
    pub(super) fn drop_all(&mut self, beginning: Key) {
        self.rows.retain(|key, _| !key.begins_with(&beginning));
        self.dropped.push(beginning);
    }

    /// Returns the approximate size of the pending writes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (&Key, Option<&[u8]>)> {
        self.rows.iter().map(|(key, value)| (key, value.as_deref()))
    }

    pub(super) fn dropped(&self) -> &[Key] {
        &self.dropped
    }

    /// Returns all pending writes as one batch.
    pub(super) fn batch(&self) -> WriteBatch {
        let mut batch = WriteBatch::with_capacity_bytes(self.bytes + ROW_OVERHEAD_BYTES * self.rows.len());
        for beginning in &self.dropped {
            batch.delete_range(beginning.as_bytes(), &beginning.end_of_prefix());
        }
        for (key, value) in &self.rows {
            match value {
                Some(value) => batch.put(key.as_bytes(), value),
                None => batch.delete(key.as_bytes()),
            }
        }
        batch
    }

    /// Returns the first key in a range that is written or deleted.
    pub(super) fn first_in(&self, range: (Bound<&[u8]>, Bound<&[u8]>)) -> Option<&Key> {
        self.rows.range::<[u8], _>(range).next().map(|(key, _)| key)
    }

    /// Whether any row with a key prefix is written or deleted.
    pub(super) fn changes(&self, prefix: &Key) -> bool {
        let first = self.first_in((Bound::Included(prefix.as_bytes()), Bound::Unbounded));
        self.drops(prefix.as_bytes()) || first.into_iter().chain(&self.dropped).any(|key| key.begins_with(prefix))
    }

    /// Whether the stored row with this key is deleted along with its prefix.
    pub(super) fn drops(&self, key: &[u8]) -> bool {
        self.dropped.iter().any(|beginning| key.starts_with(beginning.as_bytes()))
    }
}

/// Returns the rows from `first` up to `end` in order, with pending writes overlaid on the stored rows.
pub(super) fn merged<'a, I>(
    pending: Option<&'a Pending>,
    stored: I,
    first: &[u8],
    end: &[u8],
) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a, I>
where
    I: Iterator<Item = Result<RawRow, StoreError>>,
{
    let range = (Bound::Included(first), Bound::Excluded(end));
    let mut rows = pending.map(|pending| pending.rows.range::<[u8], _>(range)).into_iter().flatten().peekable();
    let mut stored = stored.peekable();
    std::iter::from_fn(move || {
        loop {
            let order = match (stored.peek(), rows.peek()) {
                (Some(Err(_)), _) => return stored.next(),
                (None, None) => return None,
                (Some(Ok(_)), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(Ok((stored, _))), Some((pending, _))) => (**stored).cmp(pending.as_bytes()),
            };
            if order.is_lt() {
                match stored.next() {
                    Some(Ok((key, _))) if pending.is_some_and(|pending| pending.drops(&key)) => continue,
                    row => return row,
                }
            }
            if order.is_eq() {
                stored.next();
            }
            if let Some((key, Some(value))) = rows.next() {
                return Some(Ok((key.as_bytes().into(), value.as_slice().into())));
            }
        }
    })
}
