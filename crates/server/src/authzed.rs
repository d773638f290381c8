//! `authzed.api.v1`, the SpiceDB-compatible API.
//!
//! Calls are served by the same node functions as those of `portcullis.v1`, for the tenant in the `portcullis-tenant`
//! metadata or else the default tenant. `docs/spicedb.md` lists the differences from SpiceDB.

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
mod watching;
mod write;

use std::sync::Arc;

use portcullis_model::{Revision, TenantId, limit};
use portcullis_node::{Node, Served};
use portcullis_wire::authzed::server::experimental_service_server::ExperimentalServiceServer;
use portcullis_wire::authzed::server::permissions_service_server::PermissionsServiceServer;
use portcullis_wire::authzed::server::schema_service_server::SchemaServiceServer;
use portcullis_wire::authzed::server::watch_service_server::WatchServiceServer;
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::tenant;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Code, Request, Status};

use crate::call::Call;
use crate::callers::AuthGate;
use crate::required_permissions::{RequiresPermissions, TENANT};

/// Prefix of the `authorization` metadata value.
const BEARER: &str = "Bearer ";

/// The SpiceDB-compatible services of one node.
#[derive(Clone)]
struct Front {
    gate: AuthGate,
    /// The preshared key that callers must present, if one is configured.
    key: Option<Arc<str>>,
    /// Whether the listener has stopped accepting calls.
    stopped: watch::Receiver<bool>,
}

/// Adds the SpiceDB-compatible services to `routes`.
pub(crate) fn add_to(routes: Routes, gate: &AuthGate, key: Option<&str>, stopped: &watch::Receiver<bool>) -> Routes {
    let front = || Front { gate: gate.clone(), key: key.map(Arc::from), stopped: stopped.clone() };
    let most = limit::MESSAGE_BYTES_MAX;
    routes
        .add_service(PermissionsServiceServer::new(front()).max_decoding_message_size(most))
        .add_service(SchemaServiceServer::new(front()).max_decoding_message_size(most))
        .add_service(WatchServiceServer::new(front()).max_decoding_message_size(most))
        .add_service(ExperimentalServiceServer::new(front()).max_decoding_message_size(most))
}

impl Front {
    /// Verifies the preshared key and returns the call and its tenant.
    async fn call<T: RequiresPermissions>(&self, request: Request<T>) -> Result<(Call<T>, TenantId), Status> {
        let tenant = self.tenant(&request)?;
        Ok((Call::new(&self.gate, request).await?, tenant))
    }

    /// Like `call`, for streaming methods.
    async fn streamed<T: RequiresPermissions>(&self, request: Request<T>) -> Result<(Call<T>, TenantId), Status> {
        let tenant = self.tenant(&request)?;
        Ok((Call::streamed(&self.gate, request).await?, tenant))
    }

    /// Verifies the preshared key and returns the request's tenant.
    fn tenant<T>(&self, request: &Request<T>) -> Result<TenantId, Status> {
        let metadata = request.metadata();
        if let Some(key) = &self.key {
            let given = metadata.get("authorization").and_then(|value| value.to_str().ok());
            let given = given.and_then(|given| given.strip_prefix(BEARER));
            let given = given.ok_or_else(|| {
                Status::new(Code::Unauthenticated, "missing preshared key: send it as a bearer token")
            })?;
            if !is_same(given.as_bytes(), key.as_bytes()) {
                return Err(Status::new(
                    Code::PermissionDenied,
                    "the bearer token does not match this server's preshared key",
                ));
            }
        }
        let named = metadata.get(TENANT).map(|value| value.to_str().unwrap_or("?")).unwrap_or_default();
        tenant(named).map_err(crate::error::field)
    }
}

/// Compares two keys in a time that does not depend on where they differ.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// Returns the consistency token of the state that a decision was evaluated on.
#[expect(clippy::unnecessary_wraps, reason = "the response fields are optional")]
fn token(node: &Node, served: &Served) -> Option<v1::ZedToken> {
    Some(wire::zed_token(node.group_id(), served.token))
}

/// Returns the consistency token of `revision`.
#[expect(clippy::unnecessary_wraps, reason = "the response fields are optional")]
fn token_at(node: &Node, revision: Revision) -> Option<v1::ZedToken> {
    Some(wire::zed_token(node.group_id(), revision))
}

/// Parses the requested consistency.
fn freshness(given: Option<&v1::Consistency>) -> Result<portcullis_node::Freshness, Status> {
    Ok(crate::call::node_freshness(wire::freshness(given).map_err(crate::error::field)?))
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
