//! The roles of a tenant's strict entitlements. Removing a relationship may end grants of these roles.

use portcullis_model::{EntitlementId, RoleId};

use super::Map;

#[derive(Clone, Debug, Default)]
pub(crate) struct StrictRoles {
    by_entitlement: Map<EntitlementId, RoleId>,
    /// The number of strict entitlements for each role that has any.
    counts: Map<RoleId, usize>,
}

impl StrictRoles {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_entitlement.is_empty()
    }

    pub(super) fn contains(&self, role: &RoleId) -> bool {
        self.counts.contains_key(role)
    }

    pub(crate) fn put(&mut self, entitlement: &EntitlementId, role: &RoleId) {
        self.delete(entitlement);
        self.by_entitlement.insert(entitlement.clone(), role.clone());
        *self.counts.entry(role.clone()).or_default() += 1;
    }

    pub(crate) fn delete(&mut self, entitlement: &EntitlementId) {
        let Some(role) = self.by_entitlement.remove(entitlement) else { return };
        if let Some(count) = self.counts.remove(&role).filter(|count| *count > 1) {
            self.counts.insert(role, count - 1);
        }
    }
}
