//! OpenFGA's stores, their models and their changes.

use portcullis_machine::openfga::{Model, Put, Records, Store, WriteAssertions};
use portcullis_machine::{Change, Effect, Item, Read, Stored};
use portcullis_model::{Relationship, Revision, TenantId, Timestamp, Tuple, Ulid};

use super::moves::ARRIVAL;
use super::relationships::TUPLE;
use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::erasure::rename_value;
use crate::state::keys::{Key, Keys};
use crate::state::latest::LatestReader;
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::row;
use crate::state::source::Source;
use crate::state::table::{Erase, Global, Kind, Meter, Table, key_type, tables};

tables! {
    #[kept(Live)]
    STORE: Table<TenantId, (), Store> = Table::new(0xc0, Kind::Versioned, Erase::Skip).cached().loaded_by(load_store);
    #[kept(Forever("OpenFGA cannot delete a model"))]
    MODEL: Table<TenantId, Ulid, Model> =
        Table::new(0xc1, Kind::Versioned, Erase::Skip).metered(Meter::Bytes).loaded_by(load_model);
    #[kept(Forever("OpenFGA cannot delete a model"))]
    ASSERTIONS: Table<TenantId, Ulid, WriteAssertions> =
        Table::new(0xc2, Kind::Versioned, Erase::With(rename_value::<WriteAssertions>)).metered(Meter::Bytes);
    /// The revisions that changed a store's tuples, with their times. Without it, each poll for changes would read those of
    /// all tenants. The row of [`BEGINNING`] says that the list is complete: a store that moved here has none.
    #[kept(Forever("a tuple reports when it was written"))]
    STORE_CHANGE: Table<TenantId, Revision, (Revision, Timestamp)> = Table::opaque(0xc3, Kind::Unhashed, Erase::Skip);
}

const BEGINNING: Revision = Revision(0);

key_type!(Ulid, &'a Self, |key, id| key.text(id.as_str()));

/// A tuple that was written or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TupleChange {
    pub tuple: Tuple,
    pub is_deleted: bool,
}

impl LatestReader {
    pub fn store(&self, tenant: &TenantId) -> Result<Option<Store>, StoreError> {
        self.rows.get(&STORE, tenant, ())
    }

    pub fn model(&self, tenant: &TenantId, id: &Ulid) -> Result<Option<Model>, StoreError> {
        self.rows.get(&MODEL, tenant, id)
    }

    pub fn assertions(&self, tenant: &TenantId, model: &Ulid) -> Result<Option<WriteAssertions>, StoreError> {
        self.rows.get(&ASSERTIONS, tenant, model)
    }

    /// Returns when a store's tuple was written. Times do not move with a store, so a moved tuple has that of its arrival,
    /// which is never too early.
    pub fn written_at(&self, tenant: &TenantId, tuple: &Relationship) -> Result<Option<Timestamp>, StoreError> {
        let key = TUPLE.key(self.rows.keys(), tenant, tuple);
        let Some(value) = self.rows.raw(&key)? else { return Ok(None) };
        let revision = row::revision(&value).map_err(|error| StoreError::damaged(&key, error))?;
        if let Some(time) = self.store_change_time(tenant, revision)? {
            return Ok(Some(time));
        }
        Ok(self.rows.get(&ARRIVAL, tenant, ())?.map(|arrival| arrival.at))
    }

    /// Returns the time of a revision, if it changed a store's tuples.
    pub fn store_change_time(&self, tenant: &TenantId, revision: Revision) -> Result<Option<Timestamp>, StoreError> {
        Ok(self.rows.get(&STORE_CHANGE, tenant, revision)?.map(|(_, time)| time))
    }

    /// Returns whether the store was created in this shard, so that its changes add up to its tuples.
    pub fn has_all_changes(&self, tenant: &TenantId) -> Result<bool, StoreError> {
        Ok(self.store_change_time(tenant, BEGINNING)?.is_some())
    }

    /// Returns up to `max` later revisions that changed a store's tuples, with their times.
    pub fn store_changes(
        &self,
        tenant: &TenantId,
        after: Revision,
        max: usize,
    ) -> Result<Vec<(Revision, Timestamp)>, StoreError> {
        Ok(self.rows.page(&STORE_CHANGE, tenant, Some(&after.0.to_be_bytes()), max)?.items)
    }

    /// Returns what one of those revisions did to the tuples.
    pub fn tuple_changes(&self, tenant: &TenantId, revision: Revision) -> Result<Vec<TupleChange>, StoreError> {
        let change = self.rows.get(&super::cluster::CHANGE, Global, revision)?;
        let change = change.ok_or(StoreError::Pruned { upto: revision })?;
        let own = relationships(&change).filter(|(of, ..)| *of == tenant);
        let convert = |(_, relationship, stored): (_, &Relationship, _)| TupleChange {
            tuple: if let Stored::Qualified(tuple) = stored { tuple.clone() } else { relationship.clone().into() },
            is_deleted: stored == Stored::Deleted,
        };
        Ok(own.map(convert).collect())
    }
}

impl Records for Reads {
    fn store(&self, tenant: &TenantId) -> Read<Option<Store>> {
        Ok(self.get(&STORE, tenant, ())?)
    }

    fn model(&self, tenant: &TenantId, id: &Ulid) -> Read<Option<Model>> {
        Ok(self.get(&MODEL, tenant, id)?)
    }

    fn models(&self, tenant: &TenantId) -> Read<Vec<Model>> {
        Ok(self.all(&MODEL, tenant)?)
    }

    fn known_models(&self, tenant: &TenantId) -> Option<Vec<portcullis_schema::Schema>> {
        let index = self.ahead.as_ref()?.resident.as_ref()?.tenant(tenant)?;
        Some(index.distinct_models().map(|model| model.schema().clone()).collect())
    }
}

impl Batch<'_> {
    pub(super) fn write_openfga(&mut self, tenant: &TenantId, put: &Put) -> Result<(), StoreError> {
        match put {
            Put::Store(store) => self.put(&STORE, tenant, (), store),
            Put::Model(model) => self.put(&MODEL, tenant, &model.id, model),
            Put::Assertions(assertions) => self.put(&ASSERTIONS, tenant, &assertions.model, assertions),
        }
    }

    /// Lists a change, whose effects have been written, in each store whose tuples it changed.
    pub(in crate::state) fn note_store_changes(&mut self, change: &Change) -> Result<(), StoreError> {
        let mut puts = change
            .effects
            .iter()
            .filter_map(|effect| if let Effect::OpenFga { tenant, put } = effect { Some((tenant, put)) } else { None });
        // Only a creation or an import writes the store without a model.
        if let (Some((tenant, Put::Store(_))), None) = (puts.next(), puts.next()) {
            self.put(&STORE_CHANGE, tenant, BEGINNING, &(BEGINNING, change.at))?;
        }
        let mut last = None;
        for (tenant, ..) in relationships(change) {
            // The API reaches only tenants with such an ID, so the others need no lookup.
            if last.replace(tenant) != Some(tenant)
                && Ulid::is_valid(tenant.as_str())
                && self.reads.has(&STORE, tenant, ())?
            {
                self.put(&STORE_CHANGE, tenant, change.revision, &(change.revision, change.at))?;
            }
        }
        Ok(())
    }
}

fn relationships(change: &Change) -> impl Iterator<Item = (&TenantId, &Relationship, Stored<'_>)> {
    change.effects.iter().filter_map(|effect| {
        let (tenant, Item::Relationship(relationship, stored)) = effect.item()? else { return None };
        Some((tenant, relationship, stored))
    })
}

pub(super) fn key(keys: Keys, tenant: &TenantId, put: &Put) -> Key {
    match put {
        Put::Store(_) => STORE.key(keys, tenant, ()),
        Put::Model(model) => MODEL.key(keys, tenant, &model.id),
        Put::Assertions(assertions) => ASSERTIONS.key(keys, tenant, &assertions.model),
    }
}

pub(super) fn update(resident: &mut Resident, tenant: &TenantId, put: &Put) {
    match put {
        Put::Store(store) => resident.change(tenant, |index| index.put_store(Store::clone(store))),
        Put::Model(model) => resident.change(tenant, |index| index.put_model(&model.id, &model.compiled())),
        Put::Assertions(_) => {}
    }
}

fn load_store(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|store| update(resident, tenant, &Put::Store(store)))
}

fn load_model(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|model| update(resident, tenant, &Put::Model(model)))
}
