//! Relationships and schemas.

use std::borrow::Cow;

use portcullis_machine::StoredSchema;
use portcullis_machine::command::DueRelationship;
use portcullis_model::{Qualifier, Relationship, SubjectFilter, TenantId, Timestamp, Tuple, TupleFilter};
use portcullis_schema::{Edition, Schema, Shared};

use super::InUse;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::{Key, suffix, texts};
use crate::state::pending::Known;
use crate::state::reads::{Reads, StoreError, WriterState, decode};
use crate::state::row;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Meter, Table, key_type, tables};

tables! {
    /// Relationships by resource. The value of an unconditional relationship is empty, so [`qualifier`] decodes it.
    TUPLE: Table<TenantId, ByResource, Qualifier> =
        Table::new(0x30, Kind::Versioned, Erase::With(erase)).key_renamed_by(rename_key).metered(Meter::Relationship);
    /// Relationships by subject.
    TUPLE_BY_SUBJECT: Index<BySubject> = Table::index(0x31);
    /// Relationships that expire, by expiry time.
    TUPLE_DUE: DueIndex<Relationship> = Table::index(0x09);
    /// A tenant's schema.
    SCHEMA: Table<TenantId, (), StoredSchema> =
        Table::new(0x32, Kind::Versioned, Erase::Skip).metered(Meter::Bytes).cached();
}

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
    /// Returns a tenant's schema, if it has one.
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
        self.rows.scan(&TUPLE.prefix(self.rows.keys(), tenant), after, max, |key, value| {
            Ok(Some(whole_tuple(key, value)?).filter(|tuple| filter.matches(&tuple.relationship)))
        })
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

    /// Returns up to `max` tuples that match both `filter` and `is_wanted`, in order.
    pub(crate) fn matching(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        is_wanted: &dyn Fn(&Tuple) -> bool,
    ) -> Result<Vec<Tuple>, StoreError> {
        let (all, of_subject) = (TUPLE.prefix(self.keys, tenant), TUPLE_BY_SUBJECT.prefix(self.keys, tenant));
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
        let mut tuples = Vec::new();
        for row in self.rows(&prefix) {
            let (key, value) = row?;
            let relationship = relationship(&key, by_subject)?;
            if !filter.matches(&relationship) {
                continue;
            }
            let qualifier = if by_subject {
                self.qualifier_of(tenant, &relationship)?.ok_or_else(|| StoreError::malformed(&key))?
            } else {
                qualifier(&key, &value)?
            };
            let tuple = Tuple { relationship, qualifier };
            if is_wanted(&tuple) {
                tuples.push(tuple);
            }
            if tuples.len() >= max {
                break;
            }
        }
        tuples.sort();
        Ok(tuples)
    }

    /// Returns a relationship's qualifier, if the relationship is stored.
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

    /// Returns the due-index keys of a tenant's relationships.
    pub(super) fn tuple_dues(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        if !self.has(&SCHEMA, tenant, ())? {
            // Without a schema no relationship can expire, so the scan is unnecessary.
            return Ok(Vec::new());
        }
        let mut dues = Vec::new();
        for row in self.rows(&TUPLE.prefix(self.keys, tenant)) {
            let (key, value) = row?;
            if let Some(expires) = qualifier(&key, &value)?.expires {
                dues.push(TUPLE_DUE.key(self.keys, Global, (expires, tenant, &relationship(&key, false)?)));
            }
        }
        Ok(dues)
    }

    /// Reads a relationship's row while a change is being written, including that change's earlier writes.
    fn tuple_row(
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
        self.write_tuple(tenant, new, Some((row::encode(self.revision, &()), None)))
    }

    pub(super) fn put_tuple(&mut self, tenant: &TenantId, tuple: &Tuple) -> Result<(), StoreError> {
        let Tuple { relationship, qualifier } = tuple;
        self.write_tuple(tenant, relationship, Some((row::encode(self.revision, qualifier), qualifier.expires)))
    }

    /// Writes a relationship and its index entries, replacing any stored version. Deletes them if `new` is `None`.
    pub(super) fn write_tuple(
        &mut self,
        tenant: &TenantId,
        relationship: &Relationship,
        new: Option<(Vec<u8>, Option<Timestamp>)>,
    ) -> Result<(), StoreError> {
        let (keys, key) = (self.keys, TUPLE.key(self.keys, tenant, relationship));
        let old = self.reads.tuple_row(tenant, relationship, &key)?;
        if let Some(old) = &old
            && let Some(expired) = qualifier(key.as_bytes(), old)?.expires
        {
            self.index(TUPLE_DUE.key(keys, Global, (expired, tenant, relationship)), false);
        }
        self.index(TUPLE_BY_SUBJECT.key(keys, tenant, relationship), new.is_some());
        let (value, expires) = new.unzip();
        if let Some(expires) = expires.flatten() {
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
    Ok(Tuple { relationship: relationship(key, false)?, qualifier: qualifier(key, value)? })
}

/// Decodes the qualifier from a row of [`TUPLE`].
pub(crate) fn qualifier(key: &[u8], value: &[u8]) -> Result<Qualifier, StoreError> {
    let is_empty = row::is_empty(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })?;
    if is_empty { Ok(Qualifier::default()) } else { decode(key, value) }
}

/// Parses a relationship from a key of [`TUPLE`] or [`TUPLE_BY_SUBJECT`].
fn relationship(key: &[u8], by_subject: bool) -> Result<Relationship, StoreError> {
    let text = match (by_subject, &texts(suffix(key), 0)[..]) {
        (false, [object_type, id, relation, subject]) => format!("{object_type}:{id}#{relation}@{subject}"),
        (true, [subject, relation, resource]) => format!("{resource}#{relation}@{subject}"),
        _ => return Err(StoreError::malformed(key)),
    };
    text.parse().map_err(|_| StoreError::malformed(key))
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let relationship = whole_tuple(row.key, row.value)?.relationship;
    if row.is(&relationship.subject) || relationship.resource == *row.erasure.subject() {
        return Ok(ErasureAction::InUse(InUse::Relationship(row.tenant(), Box::new(relationship))));
    }
    Ok(ErasureAction::Stays)
}

fn rename_key(row: &Row<'_>) -> Result<Option<Key>, StoreError> {
    let renamed = row.erasure.of(&relationship(row.key, false)?);
    Ok(renamed.map(|renamed| TUPLE.key(row.reads.keys, &row.tenant(), &renamed)))
}
