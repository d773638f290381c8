//! Commands for tenants and their quotas.

pub(crate) mod configure_tenant;
pub(crate) mod create_tenant;
pub(crate) mod delete_tenant;
