//! Relationships and schemas.

use std::sync::Arc;

use portcullis_machine::StoredSchema;
use portcullis_machine::command::DueRelationship;
use portcullis_model::{Object, Qualifier, Relationship, TenantId, Timestamp, Tuple, TupleFilter};
use portcullis_schema::{Edition, Schema, Shared};

use super::InUse;
use crate::resident::TenantIndex;
use crate::state::batch::Batch;
use crate::state::cursor::{count_visit, resume_after};
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::{Key, LIFETIME_BYTES, suffix};
use crate::state::pending::Known;
use crate::state::reads::{Reads, StoreError, WriterState, decode};
use crate::state::row;
use crate::state::selection::{Order, Selection};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Meter, Table, key_type, tables};

tables! {
    /// Relationships by resource. The value of an unconditional relationship is empty, so [`qualifier`] decodes it.
    #[kept(Live)]
    TUPLE: Table<TenantId, ByResource, Qualifier> =
        Table::new(0x30, Kind::Versioned, Erase::With(erase)).key_renamed_by(rename_key).metered(Meter::Relationship);
    /// The value is [`KEPT_MARK`] or empty.
    #[kept(Live)]
    TUPLE_BY_SUBJECT: Index<BySubject> = Table::index(0x31);
    /// Earlier versions of relationships by subject. Each key ends with the lifetime of its history row.
    #[kept(Limit("history-retention-s"))]
    VERSION_BY_SUBJECT: Index<BySubject> = Table::index(0x90);
    /// Relationships that expire, by expiry time.
    #[kept(Live)]
    TUPLE_DUE: DueIndex<Relationship> = Table::index(0x09);
    #[kept(Live)]
    SCHEMA: Table<TenantId, (), StoredSchema> =
        Table::new(0x32, Kind::Versioned, Erase::Skip).metered(Meter::Bytes).cached();
}

/// Tells a scan by subject that an offboarding kept the relationship, so that it need not read every qualifier.
pub(crate) const KEPT_MARK: &[u8] = &[1];

/// The number of matches from which a scan that names a resource or a subject records its floor.
const FLOOR_MATCHES_MIN: usize = 100;

/// A relationship as a key that sorts by resource.
pub(crate) enum ByResource {}
/// A relationship as a key that sorts by subject.
pub(crate) enum BySubject {}

key_type!(ByResource, &'a Relationship, |key, Relationship { resource, relation, subject }| {
    key.text(resource.object_type.as_str()).text(resource.key.as_str()).text(relation.as_str()).subject(subject)
});
key_type!(BySubject, &'a Relationship, |key, Relationship { resource, relation, subject }| {
    key.subject(subject).text(relation.as_str()).object(resource)
});
key_type!(Relationship, &'a Relationship, |key, relationship| key.text(&relationship.to_string()));

/// Returns the key suffix of a relationship. It orders a tenant's relationships, so it can be used as a page cursor.
pub fn place(relationship: &Relationship) -> String {
    let Relationship { resource, relation, subject } = relationship;
    format!("{}\0{}\0{relation}\0{subject}\0", resource.object_type, resource.key)
}

impl<R: Source> TableReader<R> {
    pub fn schema(&self, tenant: &TenantId) -> Result<Option<StoredSchema>, R::Error> {
        self.rows.get(&SCHEMA, tenant, ())
    }

    /// Lists a tenant's matching relationships with their qualifiers, in key order.
    pub fn relationships(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Tuple>, R::Error> {
        self.relationships_with(tenant, filter, &|| None, after, max)
    }

    /// Like [`TableReader::relationships`]. `index` returns the tenant's in-memory index at the same revision, if there is
    /// one, and is called only if the filter needs a long scan.
    pub fn relationships_with(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        index: &dyn Fn() -> Option<Arc<TenantIndex>>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Tuple>, R::Error> {
        let mut items = self.rows.seekable(|rows| {
            let selection =
                Selection { rows, tenant, filter, predicate: &|_| true, ignores_ids: false, index, cache: None };
            selection.first(Order::Resource, &resume_after(after), max.saturating_add(1))
        })?;
        let has_more = items.len() > max;
        items.truncate(max);
        let next = if has_more { items.last().map(|last| place(&last.relationship).into_bytes()) } else { None };
        Ok(Page { items, next })
    }
}

impl Reads {
    /// Returns a tenant's compiled schema, from the writer's cache if possible.
    pub(crate) fn compiled_schema(&self, tenant: &TenantId) -> Result<Option<Schema>, StoreError> {
        let key = SCHEMA.key(self.keys, tenant, ());
        let Some(stored) = self.raw(&key)? else { return Ok(None) };
        let written = row::revision(&stored).map_err(|error| StoreError::damaged(&key, error))?;
        let cache = self.ahead.as_ref().map(|ahead| &ahead.schemas);
        if let Some(schema) = cache.and_then(|cache| cache.get(tenant, written)) {
            return Ok(Some(schema));
        }
        let schema = compiled(&decode(key.as_bytes(), &stored)?);
        if let Some(cache) = cache {
            cache.put(tenant, written, schema.clone());
        }
        Ok(Some(schema))
    }

    /// Returns up to `max` tuples that match both `filter` and `predicate`, in order. `ignores_ids` says that
    /// `predicate` ignores the IDs of the resource and the subject.
    pub(crate) fn matching(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        predicate: &dyn Fn(&Tuple) -> bool,
        ignores_ids: bool,
    ) -> Result<Vec<Tuple>, StoreError> {
        // Opening an iterator costs as much as several writes to RocksDB.
        if self.index_of(tenant).is_some_and(|index| !index.may_match(filter)) {
            return Ok(Vec::new());
        }
        let index = &|| self.index_of(tenant);
        let selection = Selection { rows: self, tenant, filter, predicate, ignores_ids, index, cache: None };
        let mut tuples = selection.first(Order::of_commands(filter), &[], max)?;
        tuples.sort();
        Ok(tuples)
    }

    /// Returns up to `max` tuples that match `filter`, in order, and optionally none that an offboarding kept.
    pub(crate) fn first_tuples(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        skips_kept: bool,
        max: usize,
    ) -> Result<Vec<Tuple>, StoreError> {
        // A speculative state does not see all writes, because the replica changes beneath it.
        let owner = self.ahead.as_ref().filter(|ahead| ahead.resident.is_some());
        let (floors, cache) = owner.map(|owner| (&owner.floors, &owner.hot)).unzip();
        let from = floors.map_or_default(|floors| floors.get(tenant, filter, skips_kept));
        let index = &|| self.index_of(tenant);
        let predicate = &|tuple: &Tuple| !(skips_kept && tuple.qualifier.is_kept());
        let selection = Selection { rows: self, tenant, filter, predicate, ignores_ids: false, index, cache };
        let mut found = selection.first(Order::of_commands(filter), &from, max)?;
        let is_named = filter.resource_key.is_some() || filter.subject.as_ref().is_some_and(|one| one.which.is_some());
        if let Some(floors) = floors
            && max > 0
            && (!is_named || found.len() >= FLOOR_MATCHES_MIN)
        {
            floors.set(tenant, filter, skips_kept, found.first().map(|tuple| &tuple.relationship));
        }
        found.sort();
        Ok(found)
    }

    /// Returns a tenant's in-memory index as of the last change, if this reader maintains one.
    pub(in crate::state) fn index_of(&self, tenant: &TenantId) -> Option<Arc<TenantIndex>> {
        self.ahead.as_ref()?.resident.as_ref()?.tenant(tenant).cloned()
    }

    pub(crate) fn qualifier_of(
        &self,
        tenant: &TenantId,
        relationship: &Relationship,
    ) -> Result<Option<Qualifier>, StoreError> {
        match self.ahead.as_ref().map(|ahead| ahead.qualifier_of(tenant, relationship)) {
            Some(Known::Row(qualifier)) => return Ok(Some(qualifier)),
            Some(Known::Absent) => return Ok(None),
            Some(Known::Unknown) | None => {}
        }
        let key = TUPLE.key(self.keys, tenant, relationship);
        self.raw(&key)?.map(|value| qualifier(key.as_bytes(), &value)).transpose()
    }

    /// Returns up to `max` relationships that expire at or before `by`.
    pub(crate) fn due_relationships(&self, by: Timestamp, max: usize) -> Result<Vec<DueRelationship>, StoreError> {
        self.due(&TUPLE_DUE, by, max, |tenant, relationship| {
            let qualifier = self.qualifier_of(&tenant, &relationship)?;
            let expires = qualifier.and_then(|qualifier| qualifier.expires).filter(|expires| *expires <= by);
            Ok(expires.map(|expires| DueRelationship { tenant, relationship, expires }))
        })
    }

    pub(super) fn tuple_dues(&self, tenant: &TenantId, max: usize) -> Result<Option<Vec<Key>>, StoreError> {
        if !self.has(&SCHEMA, tenant, ())? {
            // Without a schema no relationship can expire, so the scan is unnecessary.
            return Ok(Some(Vec::new()));
        }
        let mut own = self.rows(&TUPLE.prefix(self.keys, tenant)).map(|row| {
            let (key, value) = row?;
            let Some(expires) = qualifier(&key, &value)?.expires else { return Ok(Vec::new()) };
            Ok(vec![TUPLE_DUE.key(self.keys, Global, (expires, tenant, &relationship(&key)?))])
        });
        self.dues_of(tenant, &[TUPLE_DUE.prefix(self.keys, Global)], &mut own, max)
    }

    /// Reads a relationship's row while a change is being written, including that change's earlier writes. Unless the row
    /// `is_expected`, the in-memory index is asked first.
    fn tuple_row(
        &self,
        tenant: &TenantId,
        relationship: &Relationship,
        key: &Key,
        is_expected: bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(ahead) = &self.ahead {
            match ahead.pending.get(key) {
                Known::Row(value) => return Ok(Some(value.to_vec())),
                Known::Absent => return Ok(None),
                Known::Unknown if !is_expected && ahead.qualifier_of(tenant, relationship) == Known::Absent => {
                    return Ok(None);
                }
                Known::Unknown => {}
            }
            if let Known::Row(value) = ahead.hot.get(key) {
                return Ok(Some(value));
            }
        }
        // The row is about to be replaced, so caching it would not pay.
        count_visit();
        Ok(self.db.get(key)?)
    }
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

impl Batch<'_> {
    pub(super) fn put_relationship(&mut self, tenant: &TenantId, new: &Relationship) -> Result<(), StoreError> {
        self.write_tuple(tenant, new, Some((row::encode(self.revision, &()), &Qualifier::default())))
    }

    pub(super) fn put_tuple(&mut self, tenant: &TenantId, tuple: &Tuple) -> Result<(), StoreError> {
        let Tuple { relationship, qualifier } = tuple;
        self.write_tuple(tenant, relationship, Some((row::encode(self.revision, qualifier), qualifier)))
    }

    /// Writes a relationship and its index entries, replacing any stored version. Deletes them if `new` is `None`.
    pub(super) fn write_tuple(
        &mut self,
        tenant: &TenantId,
        relationship: &Relationship,
        new: Option<(Vec<u8>, &Qualifier)>,
    ) -> Result<(), StoreError> {
        let keys = self.keys;
        let key = TUPLE.key(self.keys, tenant, relationship);
        let old = self.reads.tuple_row(tenant, relationship, &key, new.is_none())?;
        if let Some(old) = &old
            && let Some(expired) = qualifier(key.as_bytes(), old)?.expires
        {
            self.index(TUPLE_DUE.key(keys, Global, (expired, tenant, relationship)), false);
        }
        let (value, new) = new.unzip();
        let mark = new.map(|new| if new.is_kept() { KEPT_MARK.to_vec() } else { Vec::new() });
        self.write(TUPLE_BY_SUBJECT.key(keys, tenant, relationship), mark);
        if new.is_some() {
            self.ahead().floors.written(tenant, relationship);
        }
        if let Some(expires) = new.and_then(|new| new.expires) {
            self.index(TUPLE_DUE.key(keys, Global, (expires, tenant, relationship)), true);
        }
        self.replace(Some(tenant), &TUPLE.info, key, old.as_deref(), value)
    }
}

/// Compiles a stored schema, unless the process already has the result.
pub(crate) fn compiled(schema: &StoredSchema) -> Schema {
    Shared::compile(Edition::LATEST, &schema.text).schema().expect("INVARIANT: only valid schemas are stored")
}

/// Decodes a tuple from a row of [`TUPLE`].
pub(crate) fn whole_tuple(key: &[u8], value: &[u8]) -> Result<Tuple, StoreError> {
    Ok(Tuple { relationship: relationship(key)?, qualifier: qualifier(key, value)? })
}

/// Decodes the qualifier from a row of [`TUPLE`].
pub(crate) fn qualifier(key: &[u8], value: &[u8]) -> Result<Qualifier, StoreError> {
    let is_empty = row::is_empty(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })?;
    if is_empty { Ok(Qualifier::default()) } else { decode(key, value) }
}

/// Parses a relationship from a key of [`TUPLE`].
fn relationship(key: &[u8]) -> Result<Relationship, StoreError> {
    parse_suffix(suffix(key), Order::Resource).ok_or_else(|| StoreError::malformed(key))
}

/// Parses a relationship from a key suffix of [`TUPLE`] or [`TUPLE_BY_SUBJECT`].
pub(in crate::state) fn parse_suffix(suffix: &[u8], order: Order) -> Option<Relationship> {
    let mut fields = std::str::from_utf8(suffix).ok()?.split_terminator('\0');
    let mut next = || fields.next();
    let (resource, relation, subject) = match order {
        Order::Resource => {
            (Object { object_type: next()?.parse().ok()?, key: next()?.parse().ok()? }, next()?, next()?)
        }
        Order::Subject => {
            let subject = next()?;
            let relation = next()?;
            (next()?.parse().ok()?, relation, subject)
        }
    };
    let relationship = Relationship { resource, relation: relation.parse().ok()?, subject: subject.parse().ok()? };
    next().is_none().then_some(relationship)
}

/// Converts a key suffix of [`TUPLE`] to that of [`TUPLE_BY_SUBJECT`].
fn by_subject(tuple_suffix: &[u8]) -> Option<Vec<u8>> {
    let mut parts = tuple_suffix.split(|byte| *byte == 0);
    let [Some(object_type), Some(id), Some(relation), Some(subject), Some([]), None] =
        std::array::from_fn(|_| parts.next())
    else {
        return None;
    };
    let parts: [&[u8]; 8] = [subject, &[0], relation, &[0], object_type, b":", id, &[0]];
    Some(parts.concat())
}

/// Returns the key in [`VERSION_BY_SUBJECT`] for a history key, if that holds a relationship.
pub(in crate::state) fn version_by_subject(version: &[u8]) -> Option<Key> {
    let (tuple_suffix, lifetime) =
        suffix(version).strip_prefix(&[TUPLE.info.tag])?.split_last_chunk::<LIFETIME_BYTES>()?;
    Some(Key::beside(version, VERSION_BY_SUBJECT.info.tag).bytes(&by_subject(tuple_suffix)?).bytes(lifetime))
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let Tuple { relationship, qualifier } = whole_tuple(row.key, row.value)?;
    if qualifier.is_kept() && row.is(&relationship.subject) {
        return Ok(ErasureAction::Unkeep(row.tenant(), Box::new(relationship)));
    }
    if row.is(&relationship.subject) || relationship.resource == *row.erasure.subject() {
        return Ok(ErasureAction::InUse(InUse::Relationship(row.tenant(), Box::new(relationship))));
    }
    Ok(ErasureAction::Stays)
}

fn rename_key(row: &Row<'_>) -> Result<Option<Key>, StoreError> {
    let renamed = row.erasure.of(&relationship(row.key)?);
    Ok(renamed.map(|renamed| TUPLE.key(row.reads.keys, &row.tenant(), &renamed)))
}
