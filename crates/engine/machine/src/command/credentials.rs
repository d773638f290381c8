//! Commands for certificate authorities, join tokens and not-before times.

pub(crate) mod admit_by_token;
pub(crate) mod create_join_token;
pub(crate) mod drop_authority;
pub(crate) mod install_authority;
pub(crate) mod revoke_join_token;
pub(crate) mod set_not_before;
