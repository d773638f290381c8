//! Consistent reads of the latest rows.
//!
//! INVARIANT: the rows and their reported revision come from the same database snapshot. Rows are written shortly
//! before their version is published, so a revision from any other source could be older than some of them.

use std::str::FromStr;
use std::sync::Arc;

use portcullis_model::Revision;
use serde::de::DeserializeOwned;

use super::cursor::{Cursor, Seekable, resume_after};
use super::db_snapshot::DbSnapshot;
use super::id_list::first_of_union;
use super::keys::{Key, Keys, texts};
use super::pending::{Known, Pending, merged};
use super::reader::Reader;
use super::reads::{Reads, StoreError, decode};
use super::source::{Page, Source, TableReader, first_page};
use super::table::Global;
use super::tables::cluster::APPLIED;

/// The minimum number of index entries scanned at a time, however small the page. Few entries may match, and each round
/// has to seek in every index again.
const BATCH_KEYS_MIN: usize = 100;

pub type LatestReader = TableReader<Latest>;

pub struct Latest {
    snapshot: DbSnapshot,
    /// The rows of entries that were applied [speculatively](super::SpeculativeState), up to `revision`.
    ahead: Option<Arc<Reads>>,
    revision: Revision,
}

impl Reader {
    /// Takes a snapshot of the latest rows, together with their revision.
    pub fn present(&self) -> Result<LatestReader, StoreError> {
        let reads = self.reads();
        let snapshot = DbSnapshot::now(Arc::clone(&reads.db), reads.keys);
        let applied: Option<(u64, u64)> = snapshot.read(&APPLIED.key(reads.keys, Global, ()))?;
        let stored = Revision(applied.map_or(0, |(_, index)| index));
        let ahead = self.ahead.as_ref().filter(|(revision, _)| stored < *revision);
        let revision = ahead.map_or(stored, |(revision, _)| *revision);
        Ok(TableReader { rows: Latest { snapshot, ahead: ahead.map(|(_, reads)| Arc::clone(reads)), revision } })
    }
}

impl LatestReader {
    /// The last entry that the rows include.
    pub fn revision(&self) -> Revision {
        self.rows.revision
    }

    /// Returns a page of the items in the union of several indexes, deduplicated and ordered by the ID that ends each
    /// key.
    pub(super) fn page_of_lists<I: FromStr, T>(
        &self,
        lists: &[Key],
        after: Option<&[u8]>,
        max: usize,
        find: impl Fn(&I) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, StoreError> {
        let mut items = Vec::new();
        let mut last = None;
        let mut after = after.map(<[u8]>::to_vec);
        // One extra entry shows whether there is another page.
        let batch_keys = max.max(BATCH_KEYS_MIN) + 1;
        loop {
            let ends = first_of_union(&self.rows, lists, &resume_after(after.as_deref()), batch_keys)?;
            let is_all = ends.len() < batch_keys;
            for end in ends {
                let id = texts(&end, 0).first().and_then(|id| id.parse().ok());
                let id = id.ok_or_else(|| StoreError::malformed(&end))?;
                if let Some(item) = find(&id)? {
                    if items.len() == max {
                        return Ok(Page { items, next: last });
                    }
                    items.push(item);
                    last = Some(end.clone());
                }
                after = Some(end);
            }
            if is_all {
                return Ok(Page { items, next: None });
            }
        }
    }
}

impl std::fmt::Debug for Latest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Latest").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Latest {
    fn pending(&self) -> Option<&Pending> {
        Some(&self.ahead.as_ref()?.ahead.as_ref()?.pending)
    }

    /// Returns a row as it is stored.
    pub(super) fn raw(&self, key: &Key) -> Result<Option<Vec<u8>>, StoreError> {
        match self.pending().map(|ahead| ahead.get(key)) {
            Some(Known::Row(row)) => Ok(Some(row.to_vec())),
            Some(Known::Absent) => Ok(None),
            Some(Known::Unknown) | None => Ok(self.snapshot.get(key)?.map(|row| row.to_vec())),
        }
    }
}

impl Source for Latest {
    type Error = StoreError;

    fn keys(&self) -> Keys {
        self.snapshot.keys
    }

    fn read<V: DeserializeOwned>(&self, key: &Key) -> Result<Option<V>, StoreError> {
        if self.ahead.is_some() {
            return self.raw(key)?.map(|row| decode(key.as_bytes(), &row)).transpose();
        }
        self.snapshot.read(key)
    }

    fn seekable<T>(&self, read: impl FnOnce(&dyn Seekable) -> Result<T, StoreError>) -> Result<T, StoreError> {
        read(self)
    }

    fn scan<T>(
        &self,
        prefix: &Key,
        after: Option<&[u8]>,
        max: usize,
        item: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, StoreError> {
        let first = prefix.first_after(after);
        let stored = self.snapshot.rows_from(prefix, &first);
        first_page(merged(self.pending(), stored, &first, &prefix.end_of_prefix()), prefix, max, item)
    }
}

impl Seekable for Latest {
    fn key_space(&self) -> Keys {
        self.snapshot.keys
    }

    fn cursor(&self, prefix: &Key, end: Option<&[u8]>) -> Cursor<'_> {
        let stored = self.snapshot.range(prefix.clone(), end);
        match self.pending() {
            Some(ahead) => Cursor::with_pending(stored, ahead, end),
            None => Cursor::stored(stored),
        }
    }

    fn row(&self, key: &Key) -> Result<Option<Vec<u8>>, StoreError> {
        self.raw(key)
    }
}
