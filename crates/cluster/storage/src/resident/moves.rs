//! Which tenants this shard owns, while they move.
//!
//! Rows alone do not mean ownership. A fenced source, a destination before its takeover and a shard that withholds a
//! disputed tenant all *hold* rows from which they must not answer.

use std::sync::Arc;

use portcullis_machine::shard::moves::{Arrival, Transit};
use portcullis_machine::shard::recovery::{Gap, Recoveries};
use portcullis_model::{ConsistencyToken, TenantId};

use super::Resident;

impl Resident {
    /// Returns whether this shard answers for a tenant.
    pub fn owns(&self, tenant: &TenantId) -> bool {
        self.tenants.contains_key(tenant) && !self.is_held(tenant)
    }

    /// Returns whether this shard has rows of a tenant that it does not own.
    pub fn is_held(&self, tenant: &TenantId) -> bool {
        self.transit(tenant).is_some_and(|transit| transit.stage.is_held()) || self.is_withheld(tenant)
    }

    /// Returns whether this shard waits for a recovery to decide who owns a tenant.
    pub fn is_withheld(&self, tenant: &TenantId) -> bool {
        !self.withheld.is_empty() && self.withheld.contains_key(tenant)
    }

    /// Returns the revisions around a token's, if a recovery of any shard may have lost its write to a tenant.
    pub fn losing(&self, tenant: &TenantId, token: ConsistencyToken) -> Option<Gap> {
        self.recoveries.losing(tenant, token, self.arrival(tenant))
    }

    pub(crate) fn withhold(&mut self, tenant: &TenantId, is_withheld: bool) {
        if is_withheld {
            self.withheld.insert(tenant.clone(), ());
        } else {
            self.withheld.remove(tenant);
        }
    }

    pub(crate) fn put_recoveries(&mut self, recoveries: Recoveries) {
        self.recoveries = Arc::new(recoveries);
    }

    /// Returns whether a tenant of this name was here, or will be, and is now owned by another shard if it exists.
    pub fn is_elsewhere(&self, tenant: &TenantId) -> bool {
        self.transit(tenant).is_some() && !self.owns(tenant)
    }

    pub fn transit(&self, tenant: &TenantId) -> Option<&Arc<Transit>> {
        if self.transits.is_empty() { None } else { self.transits.get(tenant) }
    }

    /// Returns the last move of each tenant that this shard took part in, in unspecified order.
    pub fn transits(&self) -> impl Iterator<Item = &Transit> {
        self.transits.values().map(|transit| &**transit)
    }

    pub fn arrival(&self, tenant: &TenantId) -> Option<Arrival> {
        if self.arrivals.is_empty() { None } else { self.arrivals.get(tenant).copied() }
    }

    pub(crate) fn put_transit(&mut self, transit: &Transit) {
        self.transits.insert(transit.tenant_move.tenant.clone(), Arc::new(transit.clone()));
    }

    pub(crate) fn put_arrival(&mut self, tenant: &TenantId, arrival: Arrival) {
        self.arrivals.insert(tenant.clone(), arrival);
    }
}
