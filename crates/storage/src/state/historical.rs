//! Historical reads. The state at an earlier revision is assembled from the rows that have not changed since, and from
//! the history of the others.
//!
//! INVARIANT: each read uses a single database snapshot, in which the history has been checked to reach back to the
//! revision. Compaction therefore cannot remove part of a result.

use std::cell::Cell;
use std::sync::Arc;

use portcullis_machine::{Change, StoredSchema};
use portcullis_model::{
    Grant, GrantFilter, GrantId, Lock, LockId, Object, Revision, Risk, Role, RoleId, TenantId, Timestamp, Tuple,
    TupleFilter,
};
use rocksdb::{Direction, IteratorMode, ReadOptions};
use serde::de::DeserializeOwned;

use super::db_snapshot::DbSnapshot;
use super::keys::{Key, Keys, LIFETIME_BYTES, Table, lifetime};
use super::load::{self, Rows};
use super::moment::TimeResets;
use super::reader::{Page, View, page};
use super::reads::{RawRow, Reads, StoreError, whole_tuple};
use super::row;
use super::spilled::Earlier;
use crate::codec::DecodeError;

/// The maximum number of rows in a view that is rebuilt from history.
const ROWS_MAX: usize = 1_000_000;
/// How many rows are read between two deadline checks.
const ROWS_BETWEEN_LOOKS: usize = 1_000;

/// Why an earlier state cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The revision has been compacted.
    #[error("revision {asked} is no longer kept: history begins at revision {floor}; ask for that or a later one")]
    Compacted {
        /// The requested revision.
        asked: Revision,
        /// The oldest available revision.
        floor: Revision,
    },
    /// The historical state is too large to rebuild.
    #[error(
        "the tenant had more than {ROWS_MAX} roles and grants at that revision, or has changed more than \
         {ROWS_MAX} relationships since, which is too many for a check: list the data at that revision \
         instead, or use a later revision"
    )]
    TooLarge,
    /// The caller's deadline has passed.
    #[error("the deadline passed before the historical state was rebuilt")]
    Late,
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A reader of the state at an earlier revision. Cheap to clone. Every method blocks on disk I/O.
#[derive(Clone)]
pub struct HistoricalReader {
    pub(super) reads: Arc<Reads>,
    pub(super) revision: Revision,
}

impl HistoricalReader {
    /// Returns the leader's clock time of the last change up to this revision. Returns `None` if the tenant did not
    /// exist then, or has since been deleted along with its history.
    pub fn stamp(&self, tenant: &TenantId) -> Result<Option<Timestamp>, HistoryError> {
        let frozen = self.freeze()?;
        if !frozen.has_tenant(tenant)? {
            return Ok(None);
        }
        Ok(Some(frozen.stamp(&TimeResets::read(&self.reads)?)?))
    }

    /// Rebuilds the in-memory index of one tenant. Its relationships stay on disk if the tenant is currently spilled or
    /// had too many. Stops early once `is_late` returns true.
    pub fn view(&self, tenant: &TenantId, is_spilled: bool, is_late: &dyn Fn() -> bool) -> Result<View, HistoryError> {
        let frozen = self.freeze()?;
        let counted = || Counted { frozen: &frozen, is_late, count: Cell::new(0) };
        if !is_spilled {
            match load::one(&counted(), tenant) {
                Err(HistoryError::TooLarge) => {}
                resident => return Ok(View::in_memory(resident?, self.revision)),
            }
        }
        let resident = load::spilled(&counted(), tenant)?;
        let earlier = frozen.since(tenant, &counted())?;
        let Frozen { still, revision } = frozen;
        Ok(View { resident, revision, still: Some(still), earlier: Some(earlier) })
    }

    /// A role.
    pub fn role(&self, tenant: &TenantId, role: &RoleId) -> Result<Option<Role>, HistoryError> {
        self.get(tenant, &self.reads.keys.role(tenant, role))
    }

    /// A grant, live or not.
    pub fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<Grant>, HistoryError> {
        self.get(tenant, &self.reads.keys.grant(tenant, grant))
    }

    /// Lists a tenant's roles, ordered by ID.
    pub fn roles(&self, tenant: &TenantId, after: Option<&[u8]>, most: usize) -> Result<Page<Role>, HistoryError> {
        self.page(tenant, Table::Role, after, most, |key, value| decode(key, value).map(Some))
    }

    /// Lists a tenant's matching grants, ordered by ID. Includes ended grants unless `live_only` is set.
    pub fn grants(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        live_only: bool,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Grant>, HistoryError> {
        let wanted = |grant: &Grant| filter.matches(grant) && (!live_only || grant.state.is_live());
        self.page(tenant, Table::Grant, after, most, |key, value| Ok(Some(decode(key, value)?).filter(wanted)))
    }

    /// Returns a lock as of this revision.
    pub fn lock(&self, tenant: &TenantId, lock: &LockId) -> Result<Option<Lock>, HistoryError> {
        self.freeze()?.get(tenant, &self.reads.keys.lock(tenant, lock))
    }

    /// Lists a tenant's locks, ordered by ID.
    pub fn locks(&self, tenant: &TenantId, after: Option<&[u8]>, most: usize) -> Result<Page<Lock>, HistoryError> {
        self.page(tenant, Table::Lock, after, most, |key, value| decode(key, value).map(Some))
    }

    /// Returns a subject's risk score.
    pub fn risk(&self, tenant: &TenantId, subject: &Object) -> Result<Option<Risk>, HistoryError> {
        self.get(tenant, &self.reads.keys.risk(tenant, subject))
    }

    /// Lists a tenant's risk scores, ordered by subject.
    pub fn risks(&self, tenant: &TenantId, after: Option<&[u8]>, most: usize) -> Result<Page<Risk>, HistoryError> {
        self.page(tenant, Table::Risk, after, most, |key, value| decode(key, value).map(Some))
    }

    /// The schema of a tenant, if it had one.
    pub fn schema(&self, tenant: &TenantId) -> Result<Option<StoredSchema>, HistoryError> {
        self.get(tenant, &self.reads.keys.schema(tenant))
    }

    /// Lists a tenant's matching relationships with their qualifiers, in key order.
    pub fn relationships(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Tuple>, HistoryError> {
        let skip = self.reads.keys.of(tenant, Table::Tuple).as_bytes().len();
        self.page(tenant, Table::Tuple, after, most, |key, value| {
            let tuple = whole_tuple(key, skip, value)?;
            Ok(Some(tuple).filter(|tuple| filter.matches(&tuple.relationship)))
        })
    }

    pub(super) fn get<T: DeserializeOwned>(&self, tenant: &TenantId, key: &Key) -> Result<Option<T>, HistoryError> {
        self.freeze()?.get(tenant, key)
    }

    pub(super) fn page<T>(
        &self,
        tenant: &TenantId,
        family: Table,
        after: Option<&[u8]>,
        most: usize,
        decode: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, HistoryError> {
        self.page_below(tenant, (family, &self.reads.keys.of(tenant, family)), after, most, decode)
    }

    /// Like [`page`](Self::page), but limited to the rows of a table that have a given key prefix.
    pub(super) fn page_below<T>(
        &self,
        tenant: &TenantId,
        (family, beginning): (Table, &Key),
        after: Option<&[u8]>,
        most: usize,
        decode: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, HistoryError> {
        let frozen = self.freeze()?;
        let (beginning, skip) = (beginning.as_bytes(), frozen.keys().of(tenant, family).as_bytes().len());
        let after = [&beginning[skip..], after.unwrap_or_default()].concat();
        let rows = frozen.rows(tenant, family, Some(&after));
        let rows = rows.take_while(|row| row.as_ref().map_or(true, |(key, _)| key.starts_with(beginning)));
        Ok(page(rows, beginning.len(), most, decode)?)
    }

    /// Takes a database snapshot and checks that its history reaches back far enough.
    fn freeze(&self) -> Result<Frozen, HistoryError> {
        let (keys, asked) = (self.reads.keys, self.revision);
        let still = Arc::new(DbSnapshot::now(Arc::clone(&self.reads.db), keys));
        let key = keys.history_floor();
        let floor = still.get(&key)?.map(|floor| decode(key.as_bytes(), &floor)).transpose()?.unwrap_or_default();
        if asked < floor {
            return Err(HistoryError::Compacted { asked, floor });
        }
        Ok(Frozen { still, revision: asked })
    }
}

/// A database snapshot, read as of a revision.
struct Frozen {
    still: Arc<DbSnapshot>,
    revision: Revision,
}

impl Frozen {
    fn keys(&self) -> Keys {
        self.still.keys
    }

    fn has_tenant(&self, tenant: &TenantId) -> Result<bool, StoreError> {
        let key = self.keys().tenant(tenant);
        let row = self.still.get(&key)?;
        let made =
            row.map(|row| row::revision(&row).map_err(|source| StoreError::damaged(&key, source))).transpose()?;
        Ok(made.is_some_and(|made| made <= self.revision))
    }

    /// When the last change up to the revision was made.
    fn stamp(&self, resets: &TimeResets) -> Result<Timestamp, StoreError> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(self.keys().global(Table::Change).as_bytes());
        let last = self.keys().change(self.revision);
        let from = IteratorMode::From(last.as_bytes(), Direction::Reverse);
        let Some(row) = self.still.iterate(from, options).next() else { return Ok(Timestamp(0)) };
        let (key, value) = row?;
        Ok(resets.time_of(&decode::<Change>(&key, &value)?))
    }

    fn get<T: DeserializeOwned>(&self, tenant: &TenantId, key: &Key) -> Result<Option<T>, HistoryError> {
        let now = self.still.get(key)?;
        if let Some(value) = now.filter(|value| row::revision(value).is_ok_and(|made| made <= self.revision)) {
            return Ok(Some(decode(key.as_bytes(), &value)?));
        }
        for version in self.iterate(&self.keys().history_of(tenant, key), None) {
            let (version, value) = version?;
            if self.lived(&version)? {
                return Ok(Some(decode(&version, &value)?));
            }
        }
        Ok(None)
    }

    /// Returns the rows of a tenant's table as of the revision, in order and under their original keys, starting after
    /// the key suffix `after`.
    fn rows(
        &self,
        tenant: &TenantId,
        family: Table,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> {
        let prefix = self.keys().of(tenant, family);
        let skip = prefix.as_bytes().len();
        let now = self.iterate(&prefix, after).filter_map(|row| counting(row, |key, value| self.stands(key, value)));
        let mut now = now.peekable();
        let mut before = self.gone(tenant, family, after).peekable();
        // At most one version of each row was current at the revision, so no key appears twice.
        let merged = std::iter::from_fn(move || match (now.peek(), before.peek()) {
            (Some(Ok((now_key, _))), Some(Ok((before_key, _)))) if now_key > before_key => before.next(),
            (Some(Ok(_)), Some(Err(_))) | (None, _) => before.next(),
            (Some(_), _) => now.next(),
        });
        let after = after.map(<[u8]>::to_vec);
        let is_behind = move |key: &[u8]| after.as_ref().is_none_or(|after| key[skip..] > **after);
        merged.filter(move |row| row.as_ref().map_or(true, |(key, _)| is_behind(key)))
    }

    /// Returns the rows of a tenant's table that existed at the revision and have since been changed or deleted, under
    /// their original keys.
    fn gone(
        &self,
        tenant: &TenantId,
        family: Table,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> {
        let prefix = self.keys().of(tenant, family);
        let history = self.keys().history_of(tenant, &prefix);
        let skip = history.as_bytes().len();
        let lived = self.iterate(&history, after).filter_map(|row| counting(row, |key, _| self.lived(key)));
        lived.map(move |row| {
            let (key, value) = row?;
            let tail = key.get(skip..key.len().saturating_sub(LIFETIME_BYTES)).unwrap_or_default();
            Ok(([prefix.as_bytes(), tail].concat().into(), value))
        })
    }

    /// Collects the tenant's relationships that have been changed or deleted since the revision.
    fn since(&self, tenant: &TenantId, counted: &Counted<'_>) -> Result<Earlier, HistoryError> {
        let skip = self.keys().of(tenant, Table::Tuple).as_bytes().len();
        let mut earlier = Earlier::new(self.revision);
        for row in counted.count(self.gone(tenant, Table::Tuple, None)) {
            let (key, value) = row?;
            earlier.add(&key[skip..], &value);
        }
        Ok(earlier)
    }

    /// Returns the rows with a prefix, starting at the key suffix `after` inclusive.
    fn iterate<'a>(
        &'a self,
        prefix: &Key,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        let first = [prefix.as_bytes(), after.unwrap_or_default()].concat();
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(prefix.end_of_prefix());
        self.still.iterate(IteratorMode::From(&first, Direction::Forward), options).map(|row| Ok(row?))
    }

    /// Whether the current version of a row already existed at the revision.
    fn stands(&self, key: &[u8], value: &[u8]) -> Result<bool, StoreError> {
        let made = row::revision(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })?;
        Ok(made <= self.revision)
    }

    /// Whether a history row was the current version at the revision.
    fn lived(&self, key: &[u8]) -> Result<bool, StoreError> {
        let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
        let (created, deleted) = lifetime(key).ok_or_else(damaged)?;
        Ok((created..deleted).contains(&self.revision))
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

    fn keys(&self) -> Keys {
        self.frozen.keys()
    }

    fn of(&self, tenant: &TenantId, family: Table) -> impl Iterator<Item = Result<RawRow, HistoryError>> {
        self.count(self.frozen.rows(tenant, family, None))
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
            if count.is_multiple_of(ROWS_BETWEEN_LOOKS) && (self.is_late)() {
                return Err(HistoryError::Late);
            }
            Ok(row?)
        })
    }
}

pub(super) fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, StoreError> {
    row::decode(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })
}

/// Decodes the values of rows, in order.
pub(super) fn decoded<T: DeserializeOwned>(
    rows: impl Iterator<Item = Result<RawRow, StoreError>>,
) -> Result<Vec<T>, StoreError> {
    rows.map(|row| row.and_then(|(key, value)| decode(&key, &value))).collect()
}
