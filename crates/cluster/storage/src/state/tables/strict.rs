//! Strict entitlements, and the additional state of their requests.

use portcullis_machine::elevation::StrictRequest;
use portcullis_model::{EntitlementId, RequestId, RoleId, TenantId};

use crate::resident::Resident;
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Source, TableReader};
use crate::state::table::{Erase, Kind, Table, tables};

tables! {
    /// The strict entitlements, each with its ID and role.
    #[kept(Live)]
    STRICT: Table<TenantId, EntitlementId, (EntitlementId, RoleId)> = Table::new(0x5a, Kind::Versioned, Erase::Skip).loaded_by(load);
    /// The additional state of requests under strict entitlements.
    #[kept(Forever("closed requests are evidence"))]
    STRICT_REQUEST: Table<TenantId, RequestId, StrictRequest> = Table::new(0x5b, Kind::Versioned, Erase::Skip);
}

impl<R: Source> TableReader<R> {
    pub fn is_strict(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Result<bool, R::Error> {
        Ok(self.rows.get(&STRICT, tenant, entitlement)?.is_some())
    }

    pub fn strict_request(&self, tenant: &TenantId, request: &RequestId) -> Result<Option<StrictRequest>, R::Error> {
        self.rows.get(&STRICT_REQUEST, tenant, request)
    }
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    let (entitlement, role): (EntitlementId, RoleId) = decode(key, value)?;
    resident.change(tenant, |index| index.strict.put(&entitlement, &role));
    Ok(())
}
