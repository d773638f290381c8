//! Tenants, their quotas and their running totals.

use portcullis_machine::old_rules;
use portcullis_model::{Quotas, Tenant, TenantId};

use super::cluster::{META, VERSION};
use crate::resident::{Resident, Usage};
use crate::state::batch::{Batch, Totals};
use crate::state::keys::Key;
use crate::state::latest::LatestReader;
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Page, Source};
use crate::state::stale_dues::{SLICE_ROWS, StaleDues};
use crate::state::sum::Sum;
use crate::state::table::{Erase, Global, Kind, Table, tables};

tables! {
    #[kept(Live)]
    TENANT: Table<Global, TenantId, Tenant> = Table::new(0x02, Kind::Hashed, Erase::Skip).cached();
    #[kept(Live)]
    TOTALS: Table<TenantId, (), Totals> = Table::opaque(0x42, Kind::Unhashed, Erase::Skip).cached();
    #[kept(Live)]
    QUOTAS: Table<TenantId, (), Quotas> = Table::new(0x43, Kind::Hashed, Erase::Skip).loaded_by(load_quotas);
    /// The deleted tenants that may still have entries in the due indexes.
    #[kept(Live)]
    STALE_DUES: Table<Global, TenantId, StaleDues> = Table::opaque(0x19, Kind::Unhashed, Erase::Skip);
}

/// The usage of each large tenant, with the hash of the rows that it was counted from.
pub(crate) static USAGE: Table<Global, TenantId, ([u8; 32], Usage)> = META.section("usage");

impl LatestReader {
    pub fn tenant(&self, tenant: &TenantId) -> Result<Option<Tenant>, StoreError> {
        self.rows.get(&TENANT, Global, tenant)
    }

    /// Lists tenants, ordered by ID.
    pub fn tenants(&self, after: Option<&[u8]>, max: usize) -> Result<Page<Tenant>, StoreError> {
        self.rows.page(&TENANT, Global, after, max)
    }
}

impl Batch<'_> {
    pub(super) fn put_tenant(&mut self, tenant: &Tenant) -> Result<(), StoreError> {
        // An existing tenant keeps its totals, as it keeps its rows.
        self.totals(&tenant.id)?;
        self.put(&TENANT, Global, &tenant.id, tenant)
    }

    pub(super) fn drop_tenant(&mut self, tenant: &TenantId) -> Result<(), StoreError> {
        let dropped = *self.totals(tenant)?;
        self.totals.remove(tenant);
        self.sum = self.sum.minus(Sum::from_bytes(dropped.sum));
        self.ahead().oldest.drop_tenant(tenant);
        // The tenant's entries in the due indexes are outside its key range.
        let may_defer = self.reads.get(&VERSION, Global, ())? >= Some(old_rules::DEFERRED_DUES);
        let max = if may_defer { SLICE_ROWS } else { usize::MAX };
        let of_grants = self.reads.grant_dues(tenant, max)?;
        let of_tuples = self.reads.tuple_dues(tenant, max)?;
        if of_grants.is_none() || of_tuples.is_none() {
            self.defer_dues(tenant)?;
        }
        let dues = [
            of_grants.unwrap_or_default(),
            self.reads.lock_dues(tenant)?,
            of_tuples.unwrap_or_default(),
            self.reads.request_dues(tenant)?,
            self.reads.access_review_dues(tenant)?,
        ];
        for key in dues.into_iter().flatten() {
            self.index(key, false);
        }
        self.write(USAGE.key(self.keys, Global, tenant), None);
        let range = Key::tenant(self.keys.group, tenant);
        self.ahead().pending.drop_all(range);
        self.delete(&TENANT, Global, tenant)
    }
}

fn load_quotas(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|quotas| resident.put_quotas(tenant, &quotas))
}
