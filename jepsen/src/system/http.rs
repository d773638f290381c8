//! Portcullis as the system under test, accessed over HTTP/1.1.
//!
//! Grants and revocations use the JSON API, and checks use the JSON API or AuthZEN; or all use [OpenFGA's API](openfga). Each call
//! goes to one node.

pub mod openfga;
mod pool;

use std::time::Duration;

use anyhow::Context;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, StatusCode};
use portcullis_client::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::portcullis::{self, MAY_LIST, VIEWER};
use super::{Change, NodeClient, NodeClients, System};
use crate::history::{Answer, Outcome};
use crate::traffic::{CHECK_TIMEOUT, Connections, FINAL_TIMEOUT, SHORT_TIMEOUT, WRITE_TIMEOUT};
use crate::workload::revocation::{Access, Way};

pub use pool::Pool;

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The protocol of checks.
#[derive(Clone, Copy, Debug)]
pub enum Protocol {
    /// The JSON API.
    Json,
    /// AuthZEN, whose decisions have no revision.
    Authzen,
}

/// A Portcullis cluster, and how its nodes are called.
pub struct Http(pub Vec<Connections>, pub Connect);

/// Makes a client of a node from its HTTP connections and a gRPC client.
pub type Connect = fn(Pool, Client) -> Box<dyn NodeClient>;

impl System for Http {
    fn nodes(&self) -> Vec<u64> {
        self.0.iter().map(|connections| connections.node).collect()
    }

    fn connect(&self, node: u64) -> anyhow::Result<NodeClients> {
        let found = self.0.iter().find(|connections| connections.node == node);
        let at = found.with_context(|| format!("there is no node {node}"))?;
        let client = |grpc: &Client, timeout| self.1(Pool::new(at.http_address.clone(), timeout), grpc.clone());
        Ok(NodeClients {
            node,
            check: client(&at.check, CHECK_TIMEOUT),
            write: client(&at.write, WRITE_TIMEOUT),
            impatient: client(&at.impatient, SHORT_TIMEOUT),
            last: client(&at.last, FINAL_TIMEOUT),
        })
    }
}

/// Returns a client that sends its checks in this protocol.
pub fn client(protocol: Protocol, pool: Pool, grpc: Client) -> Box<dyn NodeClient> {
    Box::new(HttpClient { protocol, pool, grpc })
}

/// A client of one node.
struct HttpClient {
    protocol: Protocol,
    pool: Pool,
    /// For the preparations, which the history does not record.
    grpc: Client,
}

impl NodeClient for HttpClient {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async move { Ok(portcullis::set_up(&self.grpc).await?) }.boxed()
    }

    fn prepare(&self, access: Access) -> BoxFuture<'_, ()> {
        portcullis::prepare(&self.grpc, access).boxed()
    }

    fn change(&self, access: Access, change: Change) -> BoxFuture<'_, Outcome> {
        let (method, mut body) = write(access, change);
        body["options"] = json!({"idempotencyKey": format!("{:032x}", rand::random::<u128>())});
        async move { self.write(&format!("/portcullis.v1.{method}"), &body).await }.boxed()
    }

    fn check(&self, access: Access) -> BoxFuture<'_, Outcome> {
        let (subject, resource) = access.question();
        let (path, body) = match self.protocol {
            Protocol::Json => (
                "/portcullis.v1.Authorization/Check",
                json!({"item": {"subject": subject, "permission": "view", "resource": resource}}),
            ),
            Protocol::Authzen => (
                "/access/v1/evaluation",
                json!({"subject": entity(&subject), "action": {"name": "view"}, "resource": entity(&resource)}),
            ),
        };
        async move { of_check(self.pool.post(path, &body).await) }.boxed()
    }
}

impl HttpClient {
    /// Repeats a write under its idempotency key until it succeeds or the time is up, as the client library does.
    async fn write(&self, path: &str, body: &Value) -> Outcome {
        let deadline = Instant::now() + self.pool.timeout;
        let first = of_write(self.pool.post(path, body).await);
        while matches!(first, Outcome::Unknown { .. }) && Instant::now() + 2 * RETRY_PAUSE < deadline {
            tokio::time::sleep(RETRY_PAUSE).await;
            let left = deadline.saturating_duration_since(Instant::now());
            match of_write(self.pool.send(Request::post(path), body, left).await) {
                done @ Outcome::Ok { .. } => return done,
                // A refusal of this attempt does not prove that the first had no effect.
                Outcome::Fail { .. } => break,
                Outcome::Unknown { .. } => {}
            }
        }
        first
    }
}

/// Returns the method and the request that grant or revoke an access.
fn write(access: Access, change: Change) -> (&'static str, Value) {
    let grant = |role: &str| {
        let grant = json!({"id": access.id(), "subject": access.user(), "role": role, "scope": access.document()});
        ("Grants/CreateGrant", grant)
    };
    let update = |operation: &str| {
        let updates = json!({"updates": [{"operation": operation, "relationship": access.link()}]});
        ("Relationships/WriteRelationships", updates)
    };
    match (change, access.way()) {
        (Change::Grant, Way::Direct | Way::Filter) => grant(VIEWER),
        (Change::Grant, Way::Role) => grant(&access.role()),
        (Change::Grant, Way::Group | Way::Scope) => update("OPERATION_TOUCH"),
        (Change::Revoke, Way::Direct) => ("Grants/RevokeGrants", json!({"ids": [access.id()]})),
        (Change::Revoke, Way::Filter) => ("Grants/RevokeGrantsByFilter", json!({"filter": {"subject": access.user()}})),
        (Change::Revoke, Way::Role) => {
            ("Roles/EditRole", json!({"id": access.role(), "updateMask": "permissions", "permissions": [MAY_LIST]}))
        }
        (Change::Revoke, Way::Group | Way::Scope) => update("OPERATION_DELETE"),
    }
}

fn entity(object: &str) -> Value {
    let (kind, id) = object.split_once(':').expect("INVARIANT: an object has a type");
    json!({"type": kind, "id": id})
}

/// Classifies a write. Only one that the node refused has certainly not taken effect.
fn of_write(answered: anyhow::Result<(StatusCode, Value)>) -> Outcome {
    match answered {
        Ok((StatusCode::OK, body)) => Outcome::Ok { answer: Answer::Done, revision: revision(&body["position"]) },
        Ok((status, body)) if matches!(status.as_u16(), 400 | 403 | 404 | 409 | 429) => {
            Outcome::Fail { error: body["message"].to_string() }
        }
        Ok((_, body)) => Outcome::Unknown { error: body["message"].to_string() },
        Err(error) => Outcome::Unknown { error: error.to_string() },
    }
}

/// Classifies a check in either protocol. In AuthZEN, `false` with a context is an error, not a denial.
fn of_check(answered: anyhow::Result<(StatusCode, Value)>) -> Outcome {
    let body = match answered {
        Ok((StatusCode::OK, body)) => body,
        Ok((_, body)) => return Outcome::Fail { error: body["message"].to_string() },
        Err(error) => return Outcome::Fail { error: error.to_string() },
    };
    let answer = match (body["decision"].as_bool(), body["decision"].as_str()) {
        (Some(true), _) | (_, Some("DECISION_ALLOW")) => Answer::Allow,
        (Some(false), _) | (_, Some("DECISION_DENY")) if body["context"].is_null() => Answer::Deny,
        _ => return Outcome::Fail { error: body.to_string() },
    };
    Outcome::Ok { answer, revision: revision(&body["evaluation"]["position"]) }
}

/// Returns the revision of a position, which JSON spells as a string, or 0 if there is none.
fn revision(position: &Value) -> u64 {
    position["revision"].as_str().and_then(|revision| revision.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_never_a_decision_and_a_lost_write_is_unknown() {
        let check = |body| of_check(Ok((StatusCode::OK, body)));
        let allowed = json!({"decision": "DECISION_ALLOW", "evaluation": {"position": {"revision": "7"}}});
        assert_eq!(check(allowed), Outcome::Ok { answer: Answer::Allow, revision: 7 });
        assert_eq!(check(json!({"decision": false})), Outcome::Ok { answer: Answer::Deny, revision: 0 });
        assert!(matches!(check(json!({"decision": false, "context": {"error": {}}})), Outcome::Fail { .. }));
        assert!(matches!(of_write(Ok((StatusCode::CONFLICT, json!({})))), Outcome::Fail { .. }));
        for status in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT] {
            assert!(matches!(of_write(Ok((status, json!({})))), Outcome::Unknown { .. }));
        }
    }
}
