//! A tenant's route rules in memory.

use std::sync::Arc;

use portcullis_model::RouteTable;

use super::TenantIndex;

impl TenantIndex {
    /// Returns the route rules. Versions share the table until a rule changes.
    pub fn routes(&self) -> &Arc<RouteTable> {
        &self.routes
    }

    pub(crate) fn routes_mut(&mut self) -> &mut RouteTable {
        Arc::make_mut(&mut self.routes)
    }
}
