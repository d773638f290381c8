//! The tenant that a request names in its path.

use portcullis_service::error;

use crate::failure::Failure;

pub(crate) fn split_tenant(path: &str) -> (Option<&str>, &str) {
    let Some(rest) = path.strip_prefix("/t/") else { return (None, path) };
    let (tenant, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (Some(tenant), path)
}

pub(crate) fn two_tenants(one: &[u8], other: &[u8]) -> Failure {
    let one = String::from_utf8_lossy(one);
    let other = String::from_utf8_lossy(other);
    let problem = format!("the request names both `{one:.70}` and `{other:.70}`: name one tenant");
    error::invalid("tenant", &problem).into()
}
