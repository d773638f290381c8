//! Tenant quotas and usage.

pub(crate) mod accounts;
pub(crate) mod bucket;
pub(crate) mod quota;
