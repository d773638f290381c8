//! Historical reads. The state at an earlier revision is assembled from the rows that have not changed since, and from
//! the history of the others.
//!
//! INVARIANT: each read uses a single database snapshot, in which the history has been checked to reach back to the
//! revision. Compaction therefore cannot remove part of a result.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use memchr::memmem;
use portcullis_machine::{Change, since};
use portcullis_model::{Object, Revision, TenantId, Timestamp};
use rocksdb::ReadOptions;
use serde::de::DeserializeOwned;

use super::cursor::{Cursor, Seekable};
use super::db_snapshot::DbSnapshot;
use super::erasure::ErasureAction;
use super::keys::{HISTORY_TAG, Key, Keys, lifetime, suffix, tag};
use super::load::{self, Rows};
use super::reader::View;
use super::reads::{RawRow, Reads, StoreError, decode};
use super::row;
use super::source::{Page, Source, TableReader, first_page};
use super::table::{Global, TableInfo};
use super::tables;
use super::tables::audit::NAMED;
use super::tables::cluster::{APPLIED, CHANGE, ERASED, ERASING, HISTORY_FLOOR, RULES_SINCE};
use super::tables::grants::{GRANT, GRANT_BY_ROLE, listed_grants};
use super::tables::relationships::{TUPLE_BY_SUBJECT, VERSION_BY_SUBJECT};
use super::tables::tenants::TENANT;
use super::time_position::TimeResets;
use crate::resident::Resident;

/// The maximum number of rows other than relationships in a view of the history.
const ROWS_MAX: usize = 1_000_000;
/// How many rows are read between two deadline checks.
const ROWS_PER_DEADLINE_CHECK: usize = 1_000;

#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error(
        "revision {requested} is no longer kept: history begins at revision {floor}; request that revision or a later one"
    )]
    Compacted {
        requested: Revision,
        /// The oldest available revision.
        floor: Revision,
    },
    #[error(
        "the tenant had more than {ROWS_MAX} roles and grants at that revision, which is too many for a check: \
         list the data at that revision instead"
    )]
    TooLarge,
    /// Some rows of the revision have a subject's name and others its pseudonym, so paths through it would be cut.
    #[error(
        "the erasure of `{0}` is not complete, and this revision cannot be evaluated until it is: retry, or repeat the \
         `audit erase` that was interrupted"
    )]
    PartlyErased(Object),
    #[error("the deadline passed before the historical state was rebuilt")]
    Late,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A reader of the state at an earlier revision. Cheap to clone.
pub type HistoricalReader = TableReader<Historical>;

/// The rows as of an earlier revision.
#[derive(Clone)]
pub struct Historical {
    pub(super) reads: Arc<Reads>,
    pub(super) revision: Revision,
}

impl HistoricalReader {
    /// Returns the leader's clock time of the last change up to this revision. Returns `None` if the tenant did not
    /// exist then, or has since been deleted along with its history.
    pub fn stamp(&self, tenant: &TenantId) -> Result<Option<Timestamp>, HistoryError> {
        let frozen = self.rows.freeze()?;
        if !frozen.has_tenant(tenant)? {
            return Ok(None);
        }
        Ok(Some(frozen.stamp(&TimeResets::read(&self.rows.reads)?)?))
    }

    /// Returns the revision of the last erasure, or zero, before which copies of this state are outdated. Fails or returns
    /// `None` in the same cases as `stamp`, but reads only a few small rows.
    pub fn last_erasure(&self, tenant: &TenantId) -> Result<Option<Revision>, HistoryError> {
        let frozen = self.rows.freeze()?;
        if !frozen.has_tenant(tenant)? {
            return Ok(None);
        }
        Ok(Some(frozen.snapshot.read(&ERASED.key(frozen.keys(), Global, ()))?.unwrap_or_default()))
    }

    /// Returns a tenant's version, whose relationships are read from disk. Its other rows are loaded, unless they are `known` from
    /// an earlier call for the same tenant and revision. Stops early once `is_late` returns true.
    pub fn view(
        &self,
        tenant: &TenantId,
        known: Option<HistoricalIndex>,
        is_late: &dyn Fn() -> bool,
    ) -> Result<(View, HistoricalIndex), HistoryError> {
        let frozen = self.rows.freeze()?;
        let (snapshot, keys, revision) = (Arc::clone(&frozen.snapshot), frozen.keys(), frozen.revision);
        let is_erasing = frozen.refuse_partly_erased(&self.rows.reads, tenant, is_late)?;
        let erased = snapshot.read::<Revision>(&ERASED.key(keys, Global, ()))?.unwrap_or_default();
        let erased = (!is_erasing).then_some(erased);
        let mut resident = match known.filter(|known| erased.is_some() && known.erased == erased) {
            Some(known) => known.resident,
            None => load::spilled(&Counted { frozen: &frozen, is_late, count: Cell::new(0) }, tenant)?,
        };
        let rules_since = snapshot.read::<Revision>(&RULES_SINCE.key(keys, Global, ()))?;
        let has_new_rules = rules_since.is_some_and(|first| first <= revision);
        resident.put_version(if has_new_rules { since::BANS_AND_LOCKS } else { since::BANS_AND_LOCKS - 1 });
        // During an erasure, each revision must be tested by itself.
        let applied = snapshot.read::<(u64, u64)>(&APPLIED.key(keys, Global, ()))?.filter(|_| !is_erasing);
        let last = applied.map_or(revision, |(_, index)| Revision(index));
        let view = View {
            snapshot: Some(snapshot),
            past: Some((frozen, last)),
            ..View::in_memory(resident.clone(), revision)
        };
        Ok((view, HistoricalIndex { resident, erased }))
    }
}

/// The part of a tenant's earlier version that is in memory. Unlike a [`View`], it keeps no replaced rows on disk.
#[derive(Clone)]
pub struct HistoricalIndex {
    resident: Resident,
    /// The last erasure that it reflects, or `None` during one.
    erased: Option<Revision>,
}

impl Source for Historical {
    type Error = HistoryError;

    fn keys(&self) -> Keys {
        self.reads.keys
    }

    fn read<V: DeserializeOwned>(&self, key: &Key) -> Result<Option<V>, HistoryError> {
        Ok(self.freeze()?.row(key)?.map(|row| decode(key.as_bytes(), &row)).transpose()?)
    }

    fn seekable<T>(&self, read: impl FnOnce(&dyn Seekable) -> Result<T, StoreError>) -> Result<T, HistoryError> {
        Ok(read(&self.freeze()?)?)
    }

    fn scan<T>(
        &self,
        prefix: &Key,
        after: Option<&[u8]>,
        max: usize,
        item: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, HistoryError> {
        let frozen = self.freeze()?;
        Ok(first_page(frozen.rows(prefix, after), prefix, max, item)?)
    }
}

impl Historical {
    /// Takes a database snapshot and checks that its history reaches back far enough.
    fn freeze(&self) -> Result<Frozen, HistoryError> {
        let keys = self.reads.keys;
        let requested = self.revision;
        let snapshot = Arc::new(DbSnapshot::now(Arc::clone(&self.reads.db), keys));
        let floor = snapshot.read(&HISTORY_FLOOR.key(keys, Global, ()))?.unwrap_or_default();
        if requested < floor {
            return Err(HistoryError::Compacted { requested, floor });
        }
        Ok(Frozen { snapshot, revision: requested })
    }
}

/// A database snapshot, read as of a revision.
#[derive(Clone, Debug)]
pub(super) struct Frozen {
    pub(super) snapshot: Arc<DbSnapshot>,
    pub(super) revision: Revision,
}

impl Frozen {
    fn keys(&self) -> Keys {
        self.snapshot.keys
    }

    fn has_tenant(&self, tenant: &TenantId) -> Result<bool, StoreError> {
        let key = TENANT.key(self.keys(), Global, tenant);
        self.snapshot.get(&key)?.map_or(Ok(false), |row| self.existed(key.as_bytes(), &row))
    }

    /// Fails if an incomplete erasure has renamed only some of the tenant's rows at the revision. An erased subject has no
    /// live rows, so only the history is read. Returns whether any erasure is incomplete.
    fn refuse_partly_erased(
        &self,
        reads: &Reads,
        tenant: &TenantId,
        is_late: &dyn Fn() -> bool,
    ) -> Result<bool, HistoryError> {
        let erasing: BTreeSet<Object> = self.snapshot.read(&ERASING.key(self.keys(), Global, ()))?.unwrap_or_default();
        let is_erasing = !erasing.is_empty();
        for pseudonym in erasing {
            let name: Option<String> = self.snapshot.read(&NAMED.key(self.keys(), Global, &pseudonym.to_string()))?;
            let Some(subject) = name.and_then(|name| name.parse::<Object>().ok()) else {
                return Err(HistoryError::PartlyErased(pseudonym));
            };
            let erasure = reads.erasure_with(&subject, pseudonym.clone())?;
            let mut has_name = false;
            let mut has_pseudonym = false;
            for row in self.iterate(&Key::new(self.keys().group, Some(tenant), HISTORY_TAG), None) {
                let (key, value) = row?;
                if is_late() {
                    return Err(HistoryError::Late);
                }
                if !self.was_current(&key)? {
                    continue;
                }
                let has = |object: &Object| {
                    [&key, &value].iter().any(|bytes| memmem::find(bytes, object.key.as_str().as_bytes()).is_some())
                };
                has_pseudonym |= has(&pseudonym);
                has_name = has_name
                    || (has(&subject) && reads.erasure_action(&erasure, &key, &value)? != ErasureAction::Stays);
                if has_name && has_pseudonym {
                    return Err(HistoryError::PartlyErased(pseudonym));
                }
            }
        }
        Ok(is_erasing)
    }

    /// When the last change up to the revision was made.
    fn stamp(&self, resets: &TimeResets) -> Result<Timestamp, StoreError> {
        let first = CHANGE.prefix(self.keys(), Global);
        let end = CHANGE.key(self.keys(), Global, self.revision).end_of_prefix();
        let mut changes = self.snapshot.iterator(first.as_bytes(), &end, ReadOptions::default());
        changes.seek_to_last();
        changes.status()?;
        let Some((key, value)) = changes.item() else { return Ok(Timestamp(0)) };
        Ok(resets.time_of(&decode::<Change>(key, value)?))
    }

    /// Returns the rows with `prefix` as of the revision, in order and under their original keys, starting after the
    /// key suffix `after`.
    fn rows<'a>(
        &'a self,
        prefix: &Key,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        let skip = prefix.as_bytes().len();
        let now = self.iterate(prefix, after).filter_map(|row| counting(row, |key, value| self.existed(key, value)));
        let mut now = now.peekable();
        let mut before = self.gone(prefix, after).peekable();
        // At most one version of each row was current at the revision, so no key appears twice.
        let merged = std::iter::from_fn(move || match (now.peek(), before.peek()) {
            (Some(Ok((now_key, _))), Some(Ok((before_key, _)))) if now_key > before_key => before.next(),
            (Some(Ok(_)), Some(Err(_))) | (None, _) => before.next(),
            (Some(_), _) => now.next(),
        });
        let after = after.map(<[u8]>::to_vec);
        let is_after = move |key: &[u8]| after.as_ref().is_none_or(|after| key[skip..] > **after);
        merged.filter(move |row| row.as_ref().map_or(true, |(key, _)| is_after(key)))
    }

    /// Returns the rows with `prefix` that existed at the revision and have since been changed or deleted, under their
    /// original keys.
    fn gone<'a>(
        &'a self,
        prefix: &Key,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        let versions =
            self.iterate(&prefix.history(), after).filter_map(|row| counting(row, |key, _| self.was_current(key)));
        versions.map(|row| {
            let (version, value) = row?;
            let key = Key::of_version(&version).ok_or_else(|| StoreError::malformed(&version))?;
            Ok((key.into_bytes(), value))
        })
    }

    /// Returns the rows with a prefix, starting at the key suffix `after` inclusive.
    fn iterate<'a>(
        &'a self,
        prefix: &Key,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        self.snapshot.rows_from(prefix, &[prefix.as_bytes(), after.unwrap_or_default()].concat())
    }

    /// Whether the current version of a row already existed at the revision.
    fn existed(&self, key: &[u8], value: &[u8]) -> Result<bool, StoreError> {
        let made = row::revision(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })?;
        Ok(made <= self.revision)
    }

    /// Whether a history row was the current version at the revision.
    fn was_current(&self, key: &[u8]) -> Result<bool, StoreError> {
        let (created, deleted) = lifetime(key).ok_or_else(|| StoreError::malformed(key))?;
        Ok((created..deleted).contains(&self.revision))
    }
}

impl Seekable for Frozen {
    fn key_space(&self) -> Keys {
        self.keys()
    }

    fn cursor(&self, prefix: &Key, end: Option<&[u8]>) -> Cursor<'_> {
        let stored = self.snapshot.range(prefix.clone(), end);
        let versions = if tag(prefix.as_bytes()) == Some(TUPLE_BY_SUBJECT.info.tag) {
            Key::beside(prefix.as_bytes(), VERSION_BY_SUBJECT.info.tag).bytes(suffix(prefix.as_bytes()))
        } else if tables::of(prefix.as_bytes()).is_some_and(TableInfo::keeps_history) {
            prefix.history()
        } else {
            return Cursor::stored(stored);
        };
        Cursor::at_revision(stored, self.snapshot.range(versions, end).of_versions(), self.revision)
    }

    fn row(&self, key: &Key) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(value) = self.snapshot.get(key)?
            && self.existed(key.as_bytes(), &value)?
        {
            return Ok(Some(value.to_vec()));
        }
        for version in self.iterate(&key.history(), None) {
            let (version, value) = version?;
            if self.was_current(&version)? {
                return Ok(Some(value.into_vec()));
            }
        }
        Ok(None)
    }

    fn changed(&self, prefix: &Key) -> Option<Cursor<'_>> {
        Some(Cursor::stored(self.snapshot.range(prefix.history(), None).of_versions()))
    }
}

/// Keeps a row if it satisfies `counts`, and passes errors through.
fn counting(
    row: Result<RawRow, StoreError>,
    counts: impl Fn(&[u8], &[u8]) -> Result<bool, StoreError>,
) -> Option<Result<RawRow, StoreError>> {
    let counted = row.and_then(|(key, value)| Ok(counts(&key, &value)?.then_some((key, value))));
    counted.transpose()
}

/// A source of historical rows that enforces the deadline and the row limit.
struct Counted<'a> {
    frozen: &'a Frozen,
    is_late: &'a dyn Fn() -> bool,
    count: Cell<usize>,
}

impl Rows for Counted<'_> {
    type Error = HistoryError;

    fn of(&self, tenant: &TenantId, table: &TableInfo) -> impl Iterator<Item = Result<RawRow, HistoryError>> {
        self.count(self.frozen.rows(&Key::new(self.frozen.keys().group, Some(tenant), table.tag), None))
    }

    fn live_grants(
        &self,
        tenant: &TenantId,
    ) -> Result<impl Iterator<Item = Result<RawRow, HistoryError>>, HistoryError> {
        let keys = self.frozen.keys();
        // A grant that was live at the revision is either live or has changed since.
        let live = self.frozen.iterate(&GRANT_BY_ROLE.prefix(keys, tenant), None);
        let listed = live.chain(self.frozen.gone(&GRANT.prefix(keys, tenant), None)).enumerate().map(|(count, row)| {
            if (count + 1).is_multiple_of(ROWS_PER_DEADLINE_CHECK) && (self.is_late)() {
                return Err(HistoryError::Late);
            }
            Ok(row?)
        });
        Ok(self.count(listed_grants(self.frozen, tenant, listed)?))
    }
}

impl Counted<'_> {
    fn count(
        &self,
        rows: impl Iterator<Item = Result<RawRow, StoreError>>,
    ) -> impl Iterator<Item = Result<RawRow, HistoryError>> {
        rows.map(|row| {
            let count = self.count.get() + 1;
            self.count.set(count);
            if count > ROWS_MAX {
                return Err(HistoryError::TooLarge);
            }
            if count.is_multiple_of(ROWS_PER_DEADLINE_CHECK) && (self.is_late)() {
                return Err(HistoryError::Late);
            }
            Ok(row?)
        })
    }
}
