//! Reads of the latest rows, as commands see them.
//!
//! The apply path reads pending writes overlaid on RocksDB. Other readers see only RocksDB.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::str::FromStr;
use std::sync::Arc;

use portcullis_machine::Unreadable;
use portcullis_model::{TenantId, Timestamp};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cursor::{Cursor, Range, Seekable, count_visit};
use super::database::Database;
use super::keys::{Key, Keys, texts};
use super::oldest::Oldest;
use super::pending::{Known, Pending, merged};
use super::row;
use super::row_cache::RowCache;
use super::scan::Scan;
use super::schemas::Schemas;
use super::selection::ScanFloors;
use super::source::{Page, Source, first_page};
use super::table::{DueIndex, Global, KeyType, Scope, Table};
use super::tables::moves::TRANSIT;
use super::tables::shards::WITHHELD;
use crate::codec::DecodeError;
use crate::resident::{Resident, UsageDelta};

/// The number of a tenant's rows that are read before a due index, which all tenants share.
const OWN_ROWS_FIRST: usize = 100;

/// An error from reading or writing a row. The node must stop, because its replica cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("the state store failed")]
    RocksDb(#[from] rocksdb::Error),
    #[error("the row `{}` of the state {}", key.escape_ascii(), remedy(source))]
    Damaged {
        key: Vec<u8>,
        #[source]
        source: DecodeError,
    },
    /// A reader asked for change records that have been pruned. The replica is intact.
    #[error("the change records up to revision {upto} have been pruned, as the setting `change-retention-s` asks")]
    Pruned {
        /// The last pruned revision.
        upto: portcullis_model::Revision,
    },
}

fn remedy(source: &DecodeError) -> &'static str {
    match source {
        DecodeError::Version { .. } => "was written by a newer version: upgrade this node's binary",
        DecodeError::Empty | DecodeError::Malformed(_) | DecodeError::TooLong(_) => {
            "is damaged: stop the node, move its data folder aside and let it join again under a new node id"
        }
    }
}

impl StoreError {
    pub(super) fn damaged(key: &Key, source: DecodeError) -> Self {
        Self::Damaged { key: key.as_bytes().to_vec(), source }
    }

    /// Reports a key that cannot be parsed, or a row that is missing although another one refers to it.
    pub(super) fn malformed(key: &[u8]) -> Self {
        Self::Damaged { key: key.to_vec(), source: DecodeError::Empty }
    }
}

impl From<StoreError> for Unreadable {
    fn from(error: StoreError) -> Self {
        Self(Box::new(error))
    }
}

/// The latest rows of a group.
pub(super) struct Reads {
    pub(super) db: Arc<Database>,
    pub(super) keys: Keys,
    /// Pending writes and caches. Only the owner of the store has them.
    pub(super) ahead: Option<WriterState>,
}

/// The store owner's pending writes and caches, on top of RocksDB.
#[derive(Default)]
pub(super) struct WriterState {
    pub(super) pending: Pending,
    /// The in-memory index as of the last change, if it is maintained.
    pub(super) resident: Option<Resident>,
    /// Without `resident`, an index from before `pending`. It saves reading all of a tenant's locks from disk.
    pub(super) earlier: Option<Resident>,
    pub(super) hot: RowCache,
    pub(super) oldest: Oldest,
    pub(super) schemas: Schemas,
    pub(super) floors: ScanFloors,
    /// Each tenant's usage change from the current change.
    pub(super) turnovers: BTreeMap<TenantId, UsageDelta>,
}

/// A key and its value, as RocksDB has them.
pub(super) type RawRow = (Box<[u8]>, Box<[u8]>);

impl Reads {
    /// Creates a reader of the rows in RocksDB.
    pub(super) fn stored(db: Arc<Database>, keys: Keys) -> Self {
        Self { db, keys, ahead: None }
    }

    /// Creates the owner's reader of the same rows, which also holds pending writes.
    pub(super) fn owned(&self, resident: Option<Resident>) -> Self {
        let ahead = WriterState { resident, ..WriterState::default() };
        Self { db: Arc::clone(&self.db), keys: self.keys, ahead: Some(ahead) }
    }

    /// Like [`Self::owned`] without an index, but it takes locks from one that equals the stored rows.
    pub(super) fn after(&self, earlier: Option<Resident>) -> Self {
        Self { ahead: Some(WriterState { earlier, ..WriterState::default() }), ..self.owned(None) }
    }

    pub(super) fn raw(&self, key: &Key) -> Result<Option<Cow<'_, [u8]>>, StoreError> {
        count_visit();
        let Some(WriterState { pending, hot, .. }) = &self.ahead else {
            return Ok(self.db.get(key)?.map(Cow::Owned));
        };
        match pending.get(key) {
            Known::Row(value) => return Ok(Some(Cow::Borrowed(value))),
            Known::Absent => return Ok(None),
            Known::Unknown => {}
        }
        match hot.get(key) {
            Known::Row(value) => return Ok(Some(Cow::Owned(value))),
            Known::Absent => return Ok(None),
            Known::Unknown => {}
        }
        let value = self.db.get(key)?;
        hot.put(key, value.as_deref());
        Ok(value.map(Cow::Owned))
    }

    /// Whether a row exists. The value is not decoded.
    pub(super) fn has<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        key: K::Ref<'_>,
    ) -> Result<bool, StoreError> {
        Ok(self.raw(&table.key(self.keys, scope, key))?.is_some())
    }

    /// The rows whose keys begin with `prefix`, in order.
    pub(super) fn rows<'a>(&'a self, prefix: &Key) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        self.rows_after(prefix, None)
    }

    /// Returns the rows with `prefix`, starting after the key suffix `after`.
    pub(super) fn rows_after<'a>(
        &'a self,
        prefix: &Key,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        let first = prefix.first_after(after);
        let end = prefix.end_of_prefix();
        let stored = Scan::new(&self.db, None, end.clone()).rows_from(&first);
        merged(self.ahead.as_ref().map(|ahead| &ahead.pending), stored, &first, &end)
    }

    /// Parses the last string of each key with `prefix`.
    pub(super) fn last_texts<T: FromStr>(&self, prefix: &Key) -> impl Iterator<Item = Result<T, StoreError>> {
        let skip = prefix.as_bytes().len();
        self.rows(prefix).map(move |row| {
            let (key, _) = row?;
            texts(&key, skip).last().and_then(|text| text.parse().ok()).ok_or_else(|| StoreError::malformed(&key))
        })
    }

    /// Returns the items due at or before `by` among the first `max` stored rows of a due index. `find` looks up the current
    /// state of each item, because another batch may have ended it since the rows were listed.
    pub(super) fn due<I: KeyType + FromStr, T>(
        &self,
        index: &DueIndex<I>,
        by: Timestamp,
        max: usize,
        find: impl Fn(TenantId, I) -> Result<Option<T>, StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        let prefix = index.prefix(self.keys, Global);
        let last = prefix.clone().time(by);
        let times_end = last.as_bytes().len();
        let end = last.end_of_prefix();
        // Only the owner of a tenant ends its items, and those of a held one must not crowd out the others.
        let mut held = BTreeMap::new();
        let mut is_held = |key: &[u8]| {
            let tenant = texts(key, times_end).first().and_then(|tenant| tenant.parse::<TenantId>().ok());
            Ok::<_, StoreError>(match held.entry(tenant.ok_or_else(|| StoreError::malformed(key))?) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => {
                    let transit = self.get(&TRANSIT, Global, unknown.key())?;
                    let is_withheld = self.get(&WITHHELD, Global, unknown.key())?.is_some();
                    *unknown.insert(is_withheld || transit.is_some_and(|transit| transit.stage.is_held()))
                }
            })
        };
        let mut due = Vec::new();
        let rows = Scan::new(&self.db, None, end).rows_from(prefix.as_bytes());
        let mut counts = |key: &[u8]| Ok::<_, StoreError>(!is_held(key)? && !self.is_stale_due(key)?);
        let keys = rows.filter_map(|row| row.and_then(|(key, _)| Ok(counts(&key)?.then_some(key))).transpose());
        for key in keys.take(max) {
            let key = key?;
            let [tenant, id] = texts(&key, times_end)[..] else { return Err(StoreError::malformed(&key)) };
            let (Ok(tenant), Ok(id)) = (tenant.parse(), id.parse()) else { return Err(StoreError::malformed(&key)) };
            due.extend(find(tenant, id)?);
        }
        Ok(due)
    }

    /// Returns a tenant's keys in some due indexes. `own` derives them from the tenant's rows, one row at a time. It is
    /// abandoned if the indexes, which all tenants share, are shorter. Returns `None` if both have more than about `max` rows.
    pub(super) fn dues_of(
        &self,
        tenant: &TenantId,
        indexes: &[Key],
        own: &mut dyn Iterator<Item = Result<Vec<Key>, StoreError>>,
        max: usize,
    ) -> Result<Option<Vec<Key>>, StoreError> {
        let mut derived = Vec::new();
        let mut listed = Vec::new();
        for _ in 0..OWN_ROWS_FIRST {
            let Some(keys) = own.next() else { return Ok(Some(derived)) };
            derived.extend(keys?);
        }
        let of_tenant = [tenant.as_str().as_bytes(), &[0]].concat();
        let mut count = 0;
        for index in indexes {
            let times_end = index.clone().time(Timestamp(0)).as_bytes().len();
            for row in self.rows(index) {
                count += 1;
                if count > max {
                    return Ok(None);
                }
                let (key, _) = row?;
                if key.get(times_end..).is_some_and(|rest| rest.starts_with(&of_tenant)) {
                    listed.push(Key::read(&key));
                }
                let Some(keys) = own.next() else { return Ok(Some(derived)) };
                derived.extend(keys?);
            }
        }
        Ok(Some(listed))
    }
}

impl Source for Reads {
    type Error = StoreError;

    fn keys(&self) -> Keys {
        self.keys
    }

    fn read<V: DeserializeOwned>(&self, key: &Key) -> Result<Option<V>, StoreError> {
        self.raw(key)?.map(|value| decode(key.as_bytes(), &value)).transpose()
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
        first_page(self.rows_after(prefix, after), prefix, max, item)
    }
}

impl Seekable for Reads {
    fn key_space(&self) -> Keys {
        self.keys
    }

    fn cursor(&self, prefix: &Key, end: Option<&[u8]>) -> Cursor<'_> {
        let stored = Range::open(prefix.clone(), end, |end| Scan::new(&self.db, None, end));
        match &self.ahead {
            Some(ahead) => Cursor::with_pending(stored, &ahead.pending, end),
            None => Cursor::stored(stored),
        }
    }

    fn row(&self, key: &Key) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.raw(key)?.map(Cow::into_owned))
    }
}

/// Decodes the value of a row. The key is used only to report damage.
pub(super) fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, StoreError> {
    row::decode(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })
}
