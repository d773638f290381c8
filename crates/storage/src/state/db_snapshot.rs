//! A point-in-time RocksDB snapshot.

use std::fmt;
use std::sync::Arc;

use rocksdb::{
    DB, DBIteratorWithThreadMode, DBPinnableSlice, DBRawIteratorWithThreadMode, IteratorMode, ReadOptions,
    SnapshotWithThreadMode,
};
use self_cell::self_cell;

use super::folder::Database;
use super::keys::{Key, Keys};
use super::reads::StoreError;

type Frozen<'a> = SnapshotWithThreadMode<'a, DB>;

self_cell!(
    /// A database and a snapshot that borrows it.
    struct Held {
        owner: Arc<Database>,
        #[covariant]
        dependent: Frozen,
    }
);

/// A point-in-time snapshot of the database. Later writes and compactions do not affect it, and the space that they
/// would free stays in use until it is dropped.
pub(crate) struct DbSnapshot {
    held: Held,
    pub(super) keys: Keys,
}

impl DbSnapshot {
    /// Takes a snapshot of the current contents.
    pub(super) fn now(copy: Arc<Database>, keys: Keys) -> Self {
        Self { held: Held::new(copy, |copy| copy.snapshot()), keys }
    }

    /// A row.
    pub(super) fn get(&self, key: &Key) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        Ok(self.held.borrow_dependent().get_pinned(key.as_bytes())?)
    }

    /// Returns an iterator over the rows.
    pub(super) fn iterate(&self, from: IteratorMode<'_>, options: ReadOptions) -> DBIteratorWithThreadMode<'_, DB> {
        self.held.borrow_dependent().iterator_opt(from, options)
    }

    /// Returns a seekable raw iterator over all rows.
    pub(super) fn rows(&self) -> DBRawIteratorWithThreadMode<'_, DB> {
        self.held.borrow_dependent().raw_iterator()
    }
}

impl fmt::Debug for DbSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Still").finish_non_exhaustive()
    }
}
