//! The progress of tenant imports.

use portcullis_machine::import::Progress;
use portcullis_model::TenantId;

use crate::resident::Resident;
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Source, TableReader};
use crate::state::table::{Erase, Kind, Table, tables};

tables! {
    /// The progress of a tenant's import. Every command reads it.
    #[kept(Live)]
    IMPORT: Table<TenantId, (), Progress> = Table::new(0x44, Kind::Versioned, Erase::Skip).cached().loaded_by(load);
}

impl<R: Source> TableReader<R> {
    pub fn is_importing(&self, tenant: &TenantId) -> Result<bool, R::Error> {
        Ok(self.rows.get(&IMPORT, tenant, ())?.is_some_and(|progress| progress.is_incomplete()))
    }
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    let progress: Progress = decode(key, value)?;
    resident.change(tenant, |index| index.is_importing = progress.is_incomplete());
    Ok(())
}
