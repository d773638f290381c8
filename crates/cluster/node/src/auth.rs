//! Authorization of API callers by the rights stored in the tenant `system`.

pub(crate) mod credential_status;
pub(crate) mod refused_calls;
pub(crate) mod rights;
