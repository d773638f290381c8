//! A point-in-time RocksDB snapshot.

use std::fmt;
use std::sync::Arc;

use rocksdb::{DB, DBPinnableSlice, ReadOptions, SnapshotWithThreadMode};
use self_cell::self_cell;
use serde::de::DeserializeOwned;

use super::cursor::{Range, count_visit};
use super::database::Database;
use super::keys::{Key, Keys};
use super::reads::{RawRow, StoreError, decode};
use super::scan::Scan;
use crate::rocks;

type Frozen<'a> = SnapshotWithThreadMode<'a, DB>;

self_cell!(
    /// A database and a snapshot that borrows it.
    struct OwnedSnapshot {
        owner: Arc<Database>,
        #[covariant]
        dependent: Frozen,
    }
);

/// A point-in-time snapshot of the database. Later writes and compactions do not affect it, and the space that they
/// would free stays in use until it is dropped.
pub(crate) struct DbSnapshot {
    owned: OwnedSnapshot,
    pub(super) keys: Keys,
}

impl DbSnapshot {
    pub(super) fn now(copy: Arc<Database>, keys: Keys) -> Self {
        Self { owned: OwnedSnapshot::new(copy, |copy| copy.rocks.snapshot()), keys }
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        count_visit();
        self.owned.borrow_owner().count(1, 0);
        Ok(self.owned.borrow_dependent().get_pinned(key.as_bytes())?)
    }

    pub(super) fn read<V: DeserializeOwned>(&self, key: &Key) -> Result<Option<V>, StoreError> {
        self.get(key)?.map(|value| decode(key.as_bytes(), &value)).transpose()
    }

    /// Returns the rows with `prefix`, starting at the key `first`.
    pub(super) fn rows_from<'a>(
        &'a self,
        prefix: &Key,
        first: &[u8],
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        self.scan(prefix.end_of_prefix()).rows_from(first)
    }

    /// Returns the rows with `prefix` whose keys sort before the suffix `end`, if one is given.
    pub(super) fn range(&self, prefix: Key, end: Option<&[u8]>) -> Range<'_> {
        Range::open(prefix, end, |end| self.scan(end))
    }

    /// Returns an unpositioned scan of the keys before `end`.
    pub(super) fn scan(&self, end: Vec<u8>) -> Scan<'_> {
        Scan::new(self.owned.borrow_owner(), Some(self.owned.borrow_dependent()), end)
    }

    /// Returns an iterator that does not jump over deleted rows, for reads that need RocksDB's own options or direction.
    pub(super) fn iterator(&self, first: &[u8], end: &[u8], mut options: ReadOptions) -> rocks::Iterator<'_> {
        options.set_snapshot(self.owned.borrow_dependent());
        rocks::iterator(&self.owned.borrow_owner().rocks, first, end, options)
    }
}

impl fmt::Debug for DbSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DbSnapshot").finish_non_exhaustive()
    }
}
