//! External subjects.

use portcullis_model::{External, Object, TenantId};

use super::InUse;
use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row, rename_object_key};
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Erase, Index, Kind, Table, tables};

tables! {
    #[kept(Live)]
    EXTERNAL: Table<TenantId, Object, External> =
        Table::new(0x6a, Kind::Versioned, Erase::With(erase)).key_renamed_by(rename_object_key).loaded_by(load);
    #[kept(Live)]
    EXTERNAL_BY_SPONSOR: Index<(Object, Object)> = Table::index(0x6b);
}

impl<R: Source> TableReader<R> {
    pub fn external(&self, tenant: &TenantId, subject: &Object) -> Result<Option<External>, R::Error> {
        self.rows.get(&EXTERNAL, tenant, subject)
    }

    /// Lists a tenant's external subjects, ordered by subject.
    pub fn externals(&self, tenant: &TenantId, after: Option<&[u8]>, max: usize) -> Result<Page<External>, R::Error> {
        self.rows.page(&EXTERNAL, tenant, after, max)
    }
}

impl Batch<'_> {
    /// Writes an external subject, or deletes it if `new` is `None`.
    pub(super) fn write_external(
        &mut self,
        tenant: &TenantId,
        subject: &Object,
        new: Option<&External>,
    ) -> Result<(), StoreError> {
        if let Some(old) = self.reads.get(&EXTERNAL, tenant, subject)? {
            self.index(EXTERNAL_BY_SPONSOR.key(self.keys, tenant, (&old.sponsor, subject)), false);
        }
        if let Some(new) = new {
            self.index(EXTERNAL_BY_SPONSOR.key(self.keys, tenant, (&new.sponsor, subject)), true);
        }
        self.put_or_delete(&EXTERNAL, tenant, subject, new)
    }
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|external: &External| {
        let is_theirs = [&external.subject, &external.sponsor].contains(&row.erasure.subject());
        is_theirs.then(|| InUse::External(row.tenant(), external.subject.clone()))
    })
}

pub(super) fn index(resident: &mut Resident, tenant: &TenantId, external: &External) {
    resident.change(tenant, |index| _ = index.contracts.insert(external.subject.clone(), external.until));
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    index(resident, tenant, &decode(key, value)?);
    Ok(())
}
