//! Route rules.

use portcullis_model::{Route, RouteId, TenantId};

use crate::resident::Resident;
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Source, TableReader};
use crate::state::table::{Erase, Kind, Meter, Table, key_type, tables};

tables! {
    /// Route rules by ID. Like a schema, a rule is configuration, which an erasure does not rewrite.
    #[kept(Live)]
    ROUTE: Table<TenantId, RouteId, Route> =
        Table::new(0x98, Kind::Versioned, Erase::Skip).metered(Meter::Bytes).loaded_by(load);
}

key_type!(RouteId, &'a Self, |key, id| key.text(id.as_str()));

impl<R: Source> TableReader<R> {
    /// Returns a tenant's route rules, ordered by ID.
    pub fn routes(&self, tenant: &TenantId) -> Result<Vec<Route>, R::Error> {
        // A restore may leave more rules than a write can.
        let mut routes = Vec::new();
        let mut after = None;
        loop {
            let page = self.rows.page(&ROUTE, tenant, after.as_deref(), portcullis_model::limit::ROUTES_MAX)?;
            routes.extend(page.items);
            after = page.next;
            if after.is_none() {
                return Ok(routes);
            }
        }
    }
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|route| resident.change(tenant, |index| index.routes_mut().put(route)))
}
