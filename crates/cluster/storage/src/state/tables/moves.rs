//! The rows about tenants that move between shards.

use portcullis_machine::shard::moves::{Arrival, ListedMove, Put, Transit};
use portcullis_machine::{Effect, IdempotencyRecordKey};
use portcullis_model::TenantId;

use super::idempotency::IDEMPOTENCY_RECORDS;
use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::erasure::rename_value;
use crate::state::reader::Reader;
use crate::state::reads::{StoreError, decode};
use crate::state::source::Source;
use crate::state::table::{Erase, Global, Kind, Table, tables};

tables! {
    /// In the root, the last move of each tenant.
    #[kept(Forever("the last move of each tenant name fences earlier ones"))]
    LISTED_MOVE: Table<Global, TenantId, ListedMove> = Table::new(0x15, Kind::Hashed, Erase::Skip);
    #[kept(Forever("the last move of each tenant name fences earlier ones"))]
    TRANSIT: Table<Global, TenantId, Transit> =
        Table::new(0x16, Kind::Hashed, Erase::With(rename_value::<Transit>)).cached();
    #[kept(Live)]
    ARRIVAL: Table<TenantId, (), Arrival> = Table::new(0x45, Kind::Hashed, Erase::Skip).loaded_by(load_arrival);
}

impl Reader {
    pub fn listed_move(&self, tenant: &TenantId) -> Result<Option<ListedMove>, StoreError> {
        self.reads().get(&LISTED_MOVE, Global, tenant)
    }
}

impl Batch<'_> {
    pub(super) fn write_move(&mut self, tenant: &TenantId, put: &Put) -> Result<(), StoreError> {
        match put {
            Put::Transit(transit) => self.put(&TRANSIT, Global, tenant, transit),
            Put::Arrival(arrival) => self.put(&ARRIVAL, tenant, (), arrival),
            Put::Event(_) => Ok(()),
            Put::Copy { rows } => {
                self.is_copying = true;
                let written = rows.iter().try_for_each(|row| self.copy(row));
                self.is_copying = false;
                written
            }
        }
    }

    fn copy(&mut self, row: &Effect) -> Result<(), StoreError> {
        // The record has another revision here, or was evicted before it could be copied.
        let Effect::Forget { tenant, caller, key, .. } = row else { return self.effect(row) };
        let Some(stored) = self.reads.get(&IDEMPOTENCY_RECORDS, tenant, (caller, key))? else { return Ok(()) };
        let record = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
        self.forget(&record, stored.revision)
    }
}

pub(super) fn update(resident: &mut Resident, tenant: &TenantId, put: &Put) {
    match put {
        Put::Transit(transit) => resident.put_transit(transit),
        Put::Arrival(arrival) => resident.put_arrival(tenant, *arrival),
        Put::Copy { rows } => super::update_all(resident, rows),
        Put::Event(_) => {}
    }
}

fn load_arrival(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|arrival| resident.put_arrival(tenant, arrival))
}
