//! Reads route rules. A change of the rules can remove access, so gateways read them as they read a decision.

use std::sync::Arc;

use portcullis_model::{Route, RouteTable, TenantId};
use portcullis_storage::resident::TenantOverlay;
use tokio::time::Instant;

use crate::facets::Checks;
use crate::read::check::CheckError;
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::list::{Listed, Source};
use crate::read::view::{Freshness, Served, ViewError};

impl Checks<'_> {
    pub fn route_rules(self, source: &Source, tenant: &TenantId) -> Result<Listed<Vec<Route>>, ViewError> {
        source.read(|past| past.routes(tenant), |present| present.routes(tenant))
    }

    /// Returns a version whose route rules reflect every write that was acknowledged before the call.
    pub async fn current_routes(self, tenant: &TenantId, deadline: Instant) -> Result<Served, DecideError> {
        // The caller revalidates, with `revalidate_routes`, once it knows that the request is allowed.
        let evaluate = |read_context: &ReadContext<'_>| {
            settled(read_context, tenant).map(|_| Evaluated { value: (), allows: false })
        };
        Ok(self.decide(Freshness::Linearizable, tenant, deadline, evaluate).await?.1)
    }

    /// Returns whether the rules of a version from [`Checks::current_routes`] are still in force.
    pub fn revalidate_routes(self, served: &Served, tenant: &TenantId) -> bool {
        self.revalidate(served, tenant, |read_context| {
            settled(read_context, tenant).is_ok_and(|routes| Some(routes) == served.routes(tenant))
        })
    }
}

impl Served {
    /// Returns a tenant's route rules at this version, if the tenant exists.
    pub fn routes(&self, tenant: &TenantId) -> Option<&Arc<RouteTable>> {
        Some(self.view.resident.tenant(tenant)?.routes())
    }
}

/// Returns the rules, unless a pending write may change them.
fn settled<'a>(read_context: &'a ReadContext<'_>, tenant: &'a TenantId) -> Result<&'a Arc<RouteTable>, CheckError> {
    let (_, overlay) = read_context.tenant(tenant)?;
    if overlay.is_some_and(TenantOverlay::touches_routes) {
        return Err(CheckError::Undecided);
    }
    let index = read_context.state().resident.tenant(tenant);
    index.map(|index| index.routes()).ok_or_else(|| CheckError::TenantMissing(tenant.clone()))
}
