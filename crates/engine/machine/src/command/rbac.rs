//! Commands for roles and grants.

pub(crate) mod create_grant;
pub(crate) mod create_role;
pub(crate) mod delete_role;
pub(crate) mod expire_grants;
pub(crate) mod inheritance;
pub(crate) mod revoke_by_filter;
pub(crate) mod revoke_grants;
pub(crate) mod start_grants;
pub(crate) mod subject;
pub(crate) mod update_role;
