//! Reads of the latest rows, as commands see them.
//!
//! The apply path reads pending writes overlaid on RocksDB. Other readers see only RocksDB.

use super::folder::Database;
use super::keys::{Key, Keys, Table, texts};
use super::oldest::Oldest;
use super::pending::{Known, Pending, merged};
use super::row;
use super::row_cache::RowCache;
use super::schemas::Schemas;
use crate::codec::DecodeError;
use crate::resident::{Resident, UsageDelta};
use portcullis_machine::{StoredSchema, Unreadable};
use portcullis_model::{
    Grant, GrantFilter, GrantId, Lock, Qualifier, Relationship, SubjectFilter, TenantId, Timestamp, Tuple, TupleFilter,
};
use rocksdb::{Direction, IteratorMode, ReadOptions};
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An error from reading or writing a row. The node must stop, because its replica cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// RocksDB returned an error.
    #[error("the state store failed")]
    RocksDb(#[from] rocksdb::Error),
    /// A row cannot be decoded.
    #[error("the row `{}` of the state {}", key.escape_ascii(), remedy(source))]
    Damaged {
        /// The row's key.
        key: Vec<u8>,
        /// What is wrong with its value.
        #[source]
        source: DecodeError,
    },
}

/// Describes an undecodable row and the remedy.
fn remedy(source: &DecodeError) -> &'static str {
    match source {
        DecodeError::Version { .. } => "was written by a newer version: upgrade this node's binary",
        DecodeError::Empty | DecodeError::Malformed(_) | DecodeError::TooLong(_) => {
            "is damaged: stop the node, wipe its data folder and let it join again under a new node id"
        }
    }
}

impl StoreError {
    pub(super) fn damaged(key: &Key, source: DecodeError) -> Self {
        Self::Damaged { key: key.as_bytes().to_vec(), source }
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
    pub(super) hot: RowCache,
    pub(super) oldest: Oldest,
    pub(super) schemas: Schemas,
    /// Each tenant's usage change from the current change.
    pub(super) turnovers: BTreeMap<TenantId, UsageDelta>,
}

impl WriterState {
    /// Looks up a relationship's qualifier as it was before the current change.
    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Known<Qualifier> {
        let index = self.resident.as_ref().and_then(|resident| resident.tenant(tenant));
        match index.filter(|index| !index.is_spilled()) {
            None => Known::Unknown,
            Some(index) => index.qualifier_of(relationship).map_or(Known::Absent, Known::Row),
        }
    }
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

    pub(super) fn raw(&self, key: &Key) -> Result<Option<Cow<'_, [u8]>>, StoreError> {
        let Some(WriterState { pending, hot, .. }) = &self.ahead else {
            return Ok(self.db.get(key.as_bytes())?.map(Cow::Owned));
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
        let value = self.db.get(key.as_bytes())?;
        hot.put(key, value.as_deref());
        Ok(value.map(Cow::Owned))
    }

    pub(super) fn get<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, StoreError> {
        let raw = self.raw(key)?;
        raw.map(|raw| row::decode(&raw).map_err(|error| StoreError::damaged(key, error))).transpose()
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
        let mut first = prefix.as_bytes().to_vec();
        if let Some(after) = after {
            first.extend_from_slice(after);
            first.push(0);
        }
        let end = prefix.end_of_prefix();
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end.clone());
        let from = IteratorMode::From(&first, Direction::Forward);
        let stored = self.db.iterator_opt(from, options).map(|row| Ok(row?));
        merged(self.ahead.as_ref().map(|ahead| &ahead.pending), stored, &first, &end)
    }

    /// Parses the last string of each key with `prefix`.
    pub(super) fn last_texts<T: std::str::FromStr>(&self, prefix: &Key) -> impl Iterator<Item = Result<T, StoreError>> {
        let skip = prefix.as_bytes().len();
        self.rows(prefix).map(move |row| {
            let (key, _) = row?;
            let id = texts(&key, skip).last().and_then(|text| text.parse().ok());
            id.ok_or_else(|| StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty })
        })
    }

    /// Returns a tenant's locks, ordered by ID.
    pub(super) fn locks_of(&self, tenant: &TenantId) -> Result<Vec<Lock>, StoreError> {
        super::historical::decoded(self.rows(&self.keys.of(tenant, Table::Lock)))
    }

    /// Returns the start and end times of a tenant's live grants.
    pub(super) fn dues_of(&self, tenant: &TenantId) -> Result<Vec<(Table, Timestamp, GrantId)>, StoreError> {
        let mut dues = Vec::new();
        for id in self.last_texts::<GrantId>(&self.keys.of(tenant, Table::GrantByRole)) {
            let key = self.keys.grant(tenant, &id?);
            let grant: Option<Grant> = self.get(&key)?;
            let grant = grant.ok_or_else(|| StoreError::damaged(&key, DecodeError::Empty))?;
            dues.extend(dues_of(&grant));
        }
        Ok(dues)
    }

    pub(super) fn grants_where(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        most: usize,
    ) -> Result<Vec<Grant>, StoreError> {
        // The narrowest index that the filter allows; the rest of the filter is checked on each grant.
        let prefix = match filter {
            GrantFilter { subject: Some(subject), .. } => self.keys.grants_by_subject(tenant, subject),
            GrantFilter { scope: Some(scope), .. } => self.keys.grants_by_scope(tenant, scope),
            GrantFilter { role: Some(role), .. } => self.keys.grants_by_role(tenant, role),
            GrantFilter { subject: None, scope: None, role: None } => self.keys.of(tenant, Table::GrantByRole),
        };
        let mut grants = Vec::new();
        for id in self.last_texts::<GrantId>(&prefix) {
            let key = self.keys.grant(tenant, &id?);
            let grant: Option<Grant> = self.get(&key)?;
            let grant = grant.ok_or_else(|| StoreError::damaged(&key, DecodeError::Empty))?;
            if filter.matches(&grant) {
                grants.push(grant);
            }
            if grants.len() >= most {
                break;
            }
        }
        grants.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(grants)
    }

    pub(super) fn matching(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        most: usize,
        is_wanted: &dyn Fn(&Tuple) -> bool,
    ) -> Result<Vec<Tuple>, StoreError> {
        let (all, of_subject) = (self.keys.of(tenant, Table::Tuple), self.keys.of(tenant, Table::TupleBySubject));
        let whole = filter.subject.as_ref().and_then(SubjectFilter::whole);
        let (prefix, by_subject) = match filter {
            TupleFilter { resource_type: Some(resource_type), resource_key: Some(key), .. } => {
                (all.text(resource_type.as_str()).text(key.as_str()), false)
            }
            TupleFilter { .. } if let Some(subject) = &whole => (of_subject.text(&subject.to_string()), true),
            TupleFilter { resource_type: Some(resource_type), resource_prefix: Some(prefix), .. } => {
                (all.text(resource_type.as_str()).beginning(prefix.as_str()), false)
            }
            TupleFilter { resource_type: Some(resource_type), .. } => (all.text(resource_type.as_str()), false),
            TupleFilter { subject: Some(SubjectFilter { object_type, .. }), .. } => {
                (of_subject.beginning(&format!("{object_type}:")), true)
            }
            TupleFilter { .. } => (all, false),
        };
        let skip = self.keys.of(tenant, Table::Tuple).as_bytes().len();
        let mut tuples = Vec::new();
        for row in self.rows(&prefix) {
            let (key, value) = row?;
            let relationship = relationship(&texts(&key, skip), by_subject);
            let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
            let relationship = relationship.ok_or_else(damaged)?;
            if !filter.matches(&relationship) {
                continue;
            }
            let tuple = if by_subject {
                let qualifier = self.qualifier_of(tenant, &relationship)?;
                Tuple { relationship, qualifier: qualifier.ok_or_else(damaged)? }
            } else {
                Tuple { relationship, qualifier: qualifier(&key, &value)? }
            };
            if is_wanted(&tuple) {
                tuples.push(tuple);
            }
            if tuples.len() >= most {
                break;
            }
        }
        tuples.sort();
        Ok(tuples)
    }

    /// Returns a relationship's qualifier, if the relationship is stored.
    pub(super) fn qualifier_of(
        &self,
        tenant: &TenantId,
        relationship: &Relationship,
    ) -> Result<Option<Qualifier>, StoreError> {
        match self.ahead.as_ref().map(|ahead| ahead.qualifier_of(tenant, relationship)) {
            Some(Known::Row(qualifier)) => return Ok(Some(qualifier)),
            Some(Known::Absent) => return Ok(None),
            Some(Known::Unknown) | None => {}
        }
        let key = self.keys.tuple(tenant, relationship);
        self.raw(&key)?.map(|value| qualifier(key.as_bytes(), &value)).transpose()
    }

    /// Reads a relationship's row while a change is being written, including that change's earlier writes.
    pub(super) fn tuple_row(
        &self,
        tenant: &TenantId,
        relationship: &Relationship,
        key: &Key,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(ahead) = &self.ahead
            && ahead.pending.get(key) == Known::Unknown
            && ahead.qualifier_of(tenant, relationship) == Known::Absent
        {
            return Ok(None);
        }
        Ok(self.raw(key)?.map(Cow::into_owned))
    }

    /// Returns the expiry-index keys of a tenant's relationships.
    pub(super) fn tuple_dues_of(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        if self.raw(&self.keys.schema(tenant))?.is_none() {
            // Without a schema no relationship can expire, so the scan is unnecessary.
            return Ok(Vec::new());
        }
        let prefix = self.keys.of(tenant, Table::Tuple);
        let skip = prefix.as_bytes().len();
        let mut dues = Vec::new();
        for row in self.rows(&prefix) {
            let (key, value) = row?;
            if let Some(expires) = qualifier(&key, &value)?.expires {
                dues.push(self.keys.tuple_due(expires, tenant, &whole_tuple(&key, skip, &value)?.relationship));
            }
        }
        Ok(dues)
    }

    /// The schema of a tenant as it is stored.
    pub(super) fn stored_schema(&self, tenant: &TenantId) -> Result<Option<StoredSchema>, StoreError> {
        self.get(&self.keys.schema(tenant))
    }
}

/// Returns the start and end times of a grant, whether or not they have passed.
pub(super) fn dues_of(grant: &Grant) -> impl Iterator<Item = (Table, Timestamp, GrantId)> {
    let due = |family, at: Option<Timestamp>| at.map(|at| (family, at, grant.id.clone()));
    due(Table::StartDue, grant.window.start).into_iter().chain(due(Table::EndDue, grant.window.end))
}

/// Parses a relationship from the strings of its key.
fn relationship(texts: &[&str], by_subject: bool) -> Option<Relationship> {
    match (by_subject, texts) {
        (false, [object_type, key, relation, subject]) => {
            format!("{object_type}:{key}#{relation}@{subject}").parse().ok()
        }
        (true, [subject, relation, resource]) => format!("{resource}#{relation}@{subject}").parse().ok(),
        _ => None,
    }
}

/// Decodes the qualifier from a relationship's row. The row of an unconditional relationship is empty.
pub(super) fn qualifier(key: &[u8], value: &[u8]) -> Result<Qualifier, StoreError> {
    let damaged = |source| StoreError::Damaged { key: key.to_vec(), source };
    if row::is_empty(value).map_err(damaged)? {
        return Ok(Qualifier::default());
    }
    row::decode(value).map_err(damaged)
}

/// Decodes a tuple from a row of the by-resource table. The key's strings begin after `skip` bytes.
pub(super) fn whole_tuple(key: &[u8], skip: usize, value: &[u8]) -> Result<Tuple, StoreError> {
    let relationship = relationship(&texts(key, skip), false);
    let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
    Ok(Tuple { relationship: relationship.ok_or_else(damaged)?, qualifier: qualifier(key, value)? })
}
