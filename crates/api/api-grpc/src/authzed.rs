//! `authzed.api.v1`, the SpiceDB-compatible API.
//!
//! Calls are served by the same service functions as those of `portcullis.v1`, for the tenant in the `portcullis-tenant`
//! metadata, or else the API key's default tenant, or else `default`. `docs/integrate/spicedb.md` lists the differences from SpiceDB.

mod bulk;
mod check;
mod error;
mod expand;
mod lookup;
mod permissions;
mod read;
mod reflect;
mod schema;
mod trace;
mod version;
mod watching;
mod write;

use std::sync::Arc;

use portcullis_model::{ConsistencyToken, TenantId};
use portcullis_service::{
    Call, CallContext, Code, Error, Freshness, Guarded, Request, RequiresPermissions, Service, TENANT_HEADER,
    error as native, node_freshness,
};
use portcullis_transport::{InlineMethod, InlineRequest};
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::{rpc, tenant};
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::service::Routes;

use crate::convert::Respond;
use crate::inline::{self, Answered};
use crate::router::{Reply, Router};
use crate::status;

/// The SpiceDB-compatible services of one node.
#[derive(Clone)]
pub(crate) struct Front {
    service: Service,
    /// The preshared key that callers must present, if one is configured.
    key: Option<Arc<str>>,
}

/// Adds the SpiceDB-compatible services to `routes`.
pub(crate) fn add_to(routes: Routes, service: &Service, key: Option<&str>) -> Routes {
    let mut methods = Router::new(Front::new(service, key));
    permissions::add_to(&mut methods);
    schema::add_to(&mut methods);
    watching::add_to(&mut methods);
    version::add_to(methods.add_to(routes, rpc::AUTHZED_API_V1))
}

/// `CheckPermission`.
impl InlineMethod for Front {
    fn serves(&self, path: &str, headers: &HeaderMap) -> bool {
        path == crate::INLINE_PATHS[1] && !version::is_requested(headers)
    }

    fn call(&self, request: InlineRequest) -> Answered<'_> {
        Box::pin(async move { self.check(inline::decoded(request)?).await.map(inline::encoded) })
    }
}

impl Front {
    pub(crate) fn new(service: &Service, key: Option<&str>) -> Self {
        Self { service: service.clone(), key: key.map(Arc::from) }
    }

    async fn check(
        &self,
        request: Request<v1::CheckPermissionRequest>,
    ) -> Result<Guarded<v1::CheckPermissionResponse>, Status> {
        let (call, tenant) = self.admit(request).await?;
        check::one(&self.service, &call, tenant).await.map_err(error::status)
    }

    /// Verifies the preshared key and returns the call and its tenant.
    async fn admit<T: RequiresPermissions>(&self, mut request: Request<T>) -> Result<(Call<T>, TenantId), Status> {
        self.service.fill_tenant_header(&mut request).await.map_err(status::of)?;
        let tenant = self.tenant(&request).map_err(status::of)?;
        Ok((Call::new(&self.service, request).await.map_err(status::of)?, tenant))
    }

    /// Like `admit`, for streaming methods.
    async fn streamed<T: RequiresPermissions>(&self, mut request: Request<T>) -> Result<(Call<T>, TenantId), Status> {
        self.service.fill_tenant_header(&mut request).await.map_err(status::of)?;
        let tenant = self.tenant(&request).map_err(status::of)?;
        Ok((Call::streamed(&self.service, request).await.map_err(status::of)?, tenant))
    }

    /// Verifies the preshared key and returns the request's tenant.
    fn tenant<T>(&self, request: &Request<T>) -> Result<TenantId, Error> {
        let headers = &request.headers;
        if let Some(key) = &self.key {
            let given = portcullis_service::bearer(headers).ok_or_else(|| {
                Error::without_reason(Code::Unauthenticated, "missing preshared key: send it as a bearer token")
            })?;
            if !is_same(given.as_bytes(), key.as_bytes()) {
                return Err(Error::without_reason(
                    Code::PermissionDenied,
                    "the bearer token does not match this server's preshared key",
                ));
            }
        }
        let named = headers.get(TENANT_HEADER).map_or_default(|value| value.to_str().unwrap_or("?"));
        tenant(named).map_err(native::field)
    }
}

/// Converts a method's result, with errors in SpiceDB's terms.
fn reply<T>(result: Result<impl Respond<T>, Error>) -> Reply<T> {
    result.map(Respond::respond).map_err(error::status)
}

/// Compares two keys in a time that does not depend on where they differ.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// Converts a consistency token.
#[expect(clippy::unnecessary_wraps, reason = "the response fields are optional")]
fn token(token: ConsistencyToken) -> Option<v1::ZedToken> {
    Some(wire::zed_token(token.group, token.revision))
}

/// Parses the requested consistency. SpiceDB recommends `at_least_as_fresh`, but a read that only reaches its token would allow access
/// that was revoked since. So the token is validated, and the read is linearizable.
async fn freshness(call: &CallContext, tenant: &TenantId, given: Option<&v1::Consistency>) -> Result<Freshness, Error> {
    let freshness = node_freshness(wire::freshness(given).map_err(native::field)?);
    let Freshness::AtLeast(token) = freshness else { return Ok(freshness) };
    call.validate_token(tenant, token).await?;
    Ok(Freshness::Linearizable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_identical_keys_match() {
        for (one, other, expected) in [("", "", true), ("a", "a", true), ("a", "b", false), ("a", "ab", false)] {
            assert_eq!(is_same(one.as_bytes(), other.as_bytes()), expected);
        }
    }
}
