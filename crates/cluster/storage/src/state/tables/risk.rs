//! Risk scores.

use portcullis_model::{Object, Risk, TenantId};

use super::InUse;
use crate::resident::Resident;
use crate::state::erasure::{ErasureAction, Row, rename_object_key};
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Erase, Kind, Meter, Table, tables};

tables! {
    #[kept(Live)]
    RISK: Table<TenantId, Object, Risk> = Table::new(0x25, Kind::Versioned, Erase::With(erase))
        .key_renamed_by(rename_object_key)
        .metered(Meter::Bytes)
        .loaded_by(load);
}

impl<R: Source> TableReader<R> {
    pub fn risk(&self, tenant: &TenantId, subject: &Object) -> Result<Option<Risk>, R::Error> {
        self.rows.get(&RISK, tenant, subject)
    }

    /// Lists a tenant's risk scores, ordered by subject.
    pub fn risks(&self, tenant: &TenantId, after: Option<&[u8]>, max: usize) -> Result<Page<Risk>, R::Error> {
        self.rows.page(&RISK, tenant, after, max)
    }
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|_: &Risk| Some(InUse::Risk(row.tenant())))
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|risk| resident.change(tenant, |index| index.put_risk(&risk)))
}
