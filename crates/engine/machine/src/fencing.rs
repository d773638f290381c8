//! The roles that store fencing tokens. A token is the version of an empty role, which a move of its tenant also raises.

use portcullis_model::{RoleId, TenantId};

use crate::{Command, Read, State};

/// The ID of a token's role is this prefix and the token's name.
pub const ROLE_PREFIX: &str = "portcullis.fence/";
/// The number of names at which a tenant gets no further one.
pub const NAMES_MAX: usize = 100;

pub fn is_reserved(role: &RoleId) -> bool {
    role.as_str().starts_with(ROLE_PREFIX)
}

/// Returns whether a command creates the role of a token, within the limit.
pub(crate) fn adds_name<S: State>(state: &S, tenant: &TenantId, command: &Command) -> Read<bool> {
    let Command::CreateRole(new) = command else { return Ok(false) };
    Ok(is_reserved(&new.id)
        && new.permissions.is_empty()
        && new.inherits.is_empty()
        && state.roles(tenant)?.iter().filter(|role| is_reserved(&role.id)).count() < NAMES_MAX)
}
