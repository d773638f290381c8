//! The workload's calls: the administrator's changes to keys and permissions, and the service accounts' authenticated
//! calls.

use portcullis_client::{Client, Error, v1};

use super::{Answer, CallKind, ClientAction, KEPT_OUT, SERVICE, SYSTEM};
use crate::history::EventOutcome;
use crate::messages::{Touch, grant, may_view, revision, updates};
use crate::outcome;

/// A new key or secret, as returned once at creation.
pub(super) struct Made {
    /// The full API key.
    pub(super) text: String,
    pub(super) api_key: v1::ApiKey,
    pub(super) position: Option<v1::Position>,
}

/// Creates a key for a dedicated service account or, if `id` is given, adds a secret to that key.
pub(super) async fn make(client: &Client, key: u64, id: Option<&str>) -> Result<Made, Error> {
    if let Some(id) = id {
        let rotated = client.rotate_api_key(v1::RotateApiKeyRequest { id: id.to_owned(), options: None }).await?;
        let v1::RotateApiKeyResponse { key: text, api_key, position } = rotated;
        return Ok(Made { text, api_key: api_key.unwrap_or_default(), position });
    }
    // Every second key is restricted to this role, regardless of its service account's permissions.
    let role = if key.is_multiple_of(2) { String::new() } else { SERVICE.to_owned() };
    let request = v1::CreateApiKeyRequest { subject: service(key), role, ..<_>::default() };
    let v1::CreateApiKeyResponse { key: text, api_key, position } = client.create_api_key(request).await?;
    Ok(Made { text, api_key: api_key.unwrap_or_default(), position })
}

/// Revokes a secret of the key with this public ID, or grants or revokes its service account's permission.
pub(super) async fn change(
    client: &Client,
    over: &str,
    id: &str,
    deed: ClientAction,
) -> Result<Option<v1::Position>, Error> {
    let tenant = SYSTEM.to_owned();
    Ok(match deed {
        ClientAction::Revoke { secret, .. } => {
            let request = v1::RevokeApiKeyRequest { id: id.to_owned(), secret, options: None };
            client.revoke_api_key(request).await?.position
        }
        ClientAction::Give { key, round } => {
            let right = grant(&right(key, round), &service(key), SERVICE, &format!("tenant:{over}"));
            client.create_grant(v1::CreateGrantRequest { tenant, ..right }).await?.position
        }
        ClientAction::Take { key, round } => {
            let ids = vec![right(key, round)];
            client.revoke_grants(v1::RevokeGrantsRequest { tenant, ids, ..<_>::default() }).await?.position
        }
        ClientAction::Create { .. } | ClientAction::Rotate { .. } | ClientAction::Call { .. } => {
            unreachable!("INVARIANT: these calls are handled elsewhere")
        }
    })
}

/// Calls as a service account and returns whether the call was accepted. A rejection is recorded as a response, except
/// for a write, where it is a definite failure.
pub(super) async fn run(own: &Client, key: u64, call_kind: CallKind) -> EventOutcome {
    match call_kind {
        CallKind::Name => told(own.who_am_i(v1::WhoAmIRequest::default()).await.map(|_| 0)),
        CallKind::Check => {
            let item = Some(may_view("user:somebody", "document:something"));
            let answered = own.check(v1::CheckRequest { item, ..<_>::default() }).await;
            told(answered.map(|answered| revision(answered.evaluation.unwrap_or_default().position)))
        }
        CallKind::Write => {
            let member = format!("group:g{key}#member@user:somebody");
            let written = own.write_relationships(updates([(Touch, member)])).await;
            outcome::written(written.map(|written| (Answer::LetIn, revision(written.position))))
        }
    }
}

fn told(answered: Result<u64, Error>) -> EventOutcome {
    outcome::read(match answered {
        Ok(revision) => Ok((Answer::LetIn, revision)),
        Err(error) if KEPT_OUT.contains(&error.reason()) => Ok((Answer::KeptOut(error.reason().to_owned()), 0)),
        Err(error) => Err(error),
    })
}

fn service(key: u64) -> String {
    format!("service:s{key}")
}

/// Returns the ID of the grant that gives a service account its permission.
fn right(key: u64, round: u32) -> String {
    format!("right-{key}-{round}")
}
