//! Deactivations.

use portcullis_machine::idp::{Owner, Ownership};
use portcullis_model::{Deactivation, Object, TenantId};

use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row, rename_object_key};
use crate::state::latest::LatestReader;
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Erase, Kind, Table, tables};

tables! {
    /// Deactivations by subject. They are not metered, because they must be possible when a tenant is over its quota.
    #[kept(Live)]
    DEACTIVATION: Table<TenantId, Object, Deactivation> = Table::new(0x26, Kind::Versioned, Erase::With(erase))
        .key_renamed_by(rename_object_key)
        .loaded_by(load);
    /// The owners of deactivations. An erasure lifts the deactivation first, which deletes the row.
    #[kept(Live)]
    DEACTIVATION_OWNER: Table<TenantId, Object, Ownership> =
        Table::new(0xab, Kind::Hashed, Erase::With(|_| Ok(ErasureAction::Stays)));
}

impl<R: Source> TableReader<R> {
    pub fn deactivation(&self, tenant: &TenantId, subject: &Object) -> Result<Option<Deactivation>, R::Error> {
        self.rows.get(&DEACTIVATION, tenant, subject)
    }

    /// Lists a tenant's deactivations, ordered by subject.
    pub fn deactivations(
        &self,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Deactivation>, R::Error> {
        self.rows.page(&DEACTIVATION, tenant, after, max)
    }
}

impl LatestReader {
    pub fn deactivation_owner(&self, tenant: &TenantId, subject: &Object) -> Result<Option<Owner>, StoreError> {
        let Some(deactivation) = self.deactivation(tenant, subject)? else { return Ok(None) };
        let recorded = self.rows.get(&DEACTIVATION_OWNER, tenant, subject)?;
        Ok(Some(Owner::resolve(recorded.map(|row| row.owner), &deactivation)))
    }
}

impl Batch<'_> {
    pub(super) fn write_deactivation(
        &mut self,
        tenant: &TenantId,
        subject: &Object,
        new: Option<&Deactivation>,
    ) -> Result<(), StoreError> {
        if self.reads.has(&DEACTIVATION_OWNER, tenant, subject)? {
            self.delete(&DEACTIVATION_OWNER, tenant, subject)?;
        }
        self.put_or_delete(&DEACTIVATION, tenant, subject, new)
    }
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let deactivation: Deactivation = decode(row.key, row.value)?;
    if deactivation.subject == *row.erasure.subject() {
        return Ok(ErasureAction::Reactivate(row.tenant()));
    }
    row.renamed(|_: &Deactivation| None)
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    let deactivation: Deactivation = decode(key, value)?;
    resident.change(tenant, |index| index.deactivations.insert(&deactivation.subject));
    Ok(())
}
