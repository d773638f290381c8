//! A point-in-time RocksDB snapshot.

use std::fmt;
use std::sync::Arc;

use rocksdb::{
    DB, DBIteratorWithThreadMode, DBPinnableSlice, DBRawIteratorWithThreadMode, Direction, IteratorMode, ReadOptions,
    SnapshotWithThreadMode,
};
use self_cell::self_cell;
use serde::de::DeserializeOwned;

use super::cursor::{Range, count_visit};
use super::folder::Database;
use super::keys::{Key, Keys};
use super::reads::{RawRow, StoreError, decode};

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
        Self { owned: OwnedSnapshot::new(copy, |copy| copy.snapshot()), keys }
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        count_visit();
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
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(prefix.end_of_prefix());
        self.iterate(IteratorMode::From(first, Direction::Forward), options)
            .inspect(|_| count_visit())
            .map(|row| Ok(row?))
    }

    /// Returns the rows with `prefix` whose keys sort before the suffix `end`, if one is given.
    pub(super) fn range(&self, prefix: Key, end: Option<&[u8]>) -> Range<'_> {
        Range::open(prefix, end, |options| self.owned.borrow_dependent().raw_iterator_opt(options))
    }

    pub(super) fn iterate(&self, from: IteratorMode<'_>, options: ReadOptions) -> DBIteratorWithThreadMode<'_, DB> {
        self.owned.borrow_dependent().iterator_opt(from, options)
    }

    pub(super) fn rows(&self) -> DBRawIteratorWithThreadMode<'_, DB> {
        self.owned.borrow_dependent().raw_iterator()
    }
}

impl fmt::Debug for DbSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DbSnapshot").finish_non_exhaustive()
    }
}
