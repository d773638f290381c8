//! The roles that an application defines at run time, with the right `define_roles`.
//!
//! That right must not change what an administrator has configured, so a role leaves its reach once the configuration relies on it.

use std::collections::BTreeSet;

use portcullis_model::{RoleId, TenantId};

use crate::{Read, State};

/// Returns whether an id is that of a custom role. `system` has none, because its roles are rights.
pub fn is_custom_role(tenant: &TenantId, id: &str) -> bool {
    id.starts_with("custom/") && *tenant != TenantId::system()
}

/// Returns whether the roles, and all that inherit them, are custom, not elevated-only, and named by no entitlement or separation.
/// They need not exist: an entitlement outlives its role.
pub(super) fn are_independent<S: State>(state: &S, tenant: &TenantId, roles: &BTreeSet<RoleId>) -> Read<bool> {
    let mut affected = roles.clone();
    let mut unvisited: Vec<RoleId> = roles.iter().cloned().collect();
    while let Some(role) = unvisited.pop() {
        if !is_custom_role(tenant, role.as_str()) || state.is_elevated_only(tenant, &role)? {
            return Ok(false);
        }
        for heir in state.role_heirs(tenant, &role)? {
            if affected.insert(heir.clone()) {
                unvisited.push(heir);
            }
        }
    }
    Ok(state.separations(tenant)?.iter().all(|separation| separation.roles.is_disjoint(&affected))
        && state.entitlements(tenant)?.iter().all(|entitlement| !affected.contains(&entitlement.policy.role)))
}
