//! A program written against the `client`, `model` and `wire` crates of 8c7dcba. Do not adapt it to a change: it stands for users'
//! programs.
//!
//! It lists every field of its structs and every variant in its matches on purpose, because adding one breaks such code.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::TryStreamExt;
use portcullis_client::{Client, Error, Kind, Options, v1};
use portcullis_model::{Object, Relationship, Subject, Token};

/// Grants, checks, watches and revokes at a new cluster.
pub(crate) async fn run(endpoint: &str) -> anyhow::Result<()> {
    let client = Client::new(Options {
        endpoints: vec![endpoint.to_owned()],
        tenant: "default".to_owned(),
        run_as: Some("user:admin".parse::<Subject>()?),
        trust: None,
        credential: None,
        certificate: None,
        timeout: Duration::from_secs(20),
        max_decision_age: Duration::from_secs(20),
    })?;
    let granted = grant(&client).await?;
    let token: Token = granted.parse()?;
    ensure!(token.to_string() == granted);
    ensure!(may_view(&client, v1::consistency::Mode::AtLeastAsFresh(granted.clone())).await?);

    let lookup = v1::LookupResourcesRequest {
        subject: "user:ann".to_owned(),
        permission: "view".to_owned(),
        resource_type: "document".to_owned(),
        ..Default::default()
    };
    let found: Vec<v1::LookupResourcesResponse> = client.lookup_resources(lookup).await?.try_collect().await?;
    ensure!(format!("{found:?}").contains("document:plan"), "{found:?}");

    let mut watch = client.watch(v1::WatchRequest {
        tenant: String::new(),
        since: granted.clone(),
        kinds: vec![v1::ChangeKind::Grant.into()],
        object_types: Vec::new(),
        relationships: Vec::new(),
        checkpoint_every: Some(portcullis_wire::Duration { seconds: 5, nanos: 0 }),
    });
    let revoke = |id: &str| v1::RevokeGrantsRequest { tenant: String::new(), ids: vec![id.to_owned()], options: None };
    client.revoke_grants(revoke("eng")).await?;
    ensure!(!may_view(&client, v1::consistency::Mode::Linearizable(true)).await?);
    ensure!(may_view(&client, v1::consistency::Mode::AtExact(granted.clone())).await?);
    while watch.token() == granted {
        tokio::time::timeout(Duration::from_secs(20), watch.message()).await??;
    }

    let missing = client.get_role(v1::GetRoleRequest { id: "nobody".to_owned(), ..Default::default() }).await;
    let missing = missing.err().context("a role that was never created exists")?;
    ensure!((missing.kind(), missing.reason(), may_retry(&missing)) == (Kind::NotFound, "ROLE_NOT_FOUND", false));
    Ok(())
}

/// Returns the token of the grant.
async fn grant(client: &Client) -> anyhow::Result<String> {
    let role = v1::CreateRoleRequest {
        tenant: String::new(),
        id: "viewer".to_owned(),
        permissions: vec!["document#view".to_owned()],
        inherits: Vec::new(),
        options: None,
        elevated_only: false,
    };
    client.create_role(role).await?;
    let member: Relationship = "group:eng#member@user:ann".parse()?;
    let update = v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Touch.into(),
        relationship: member.to_string(),
    };
    client.write_relationships(v1::WriteRelationshipsRequest { updates: vec![update], ..Default::default() }).await?;
    let options = v1::WriteOptions {
        reason: "an example".to_owned(),
        idempotency_key: "grant-eng".to_owned(),
        preconditions: Vec::new(),
        ack: v1::Ack::default().into(),
        metadata: String::new(),
    };
    let grant = v1::CreateGrantRequest {
        tenant: String::new(),
        id: "eng".to_owned(),
        subject: Subject::Userset { object: member.resource, relation: member.relation }.to_string(),
        role: "viewer".to_owned(),
        scope: "document:plan".parse::<Object>()?.to_string(),
        start: None,
        until: Some(v1::create_grant_request::Until::Duration(Duration::from_hours(1).try_into()?)),
        options: Some(options),
        session: String::new(),
        tags: Vec::new(),
    };
    Ok(client.create_grant(grant).await?.position.context("a write has a position")?.token)
}

async fn may_view(client: &Client, mode: v1::consistency::Mode) -> Result<bool, Error> {
    let item = v1::CheckItem {
        subject: "user:ann".to_owned(),
        permission: "view".to_owned(),
        resource: "document:plan".to_owned(),
        context: String::new(),
    };
    let consistency = Some(v1::Consistency { mode: Some(mode) });
    let answer = client.check(v1::CheckRequest { tenant: String::new(), item: Some(item), consistency }).await?;
    Ok(match answer.decision() {
        v1::Decision::Allow => true,
        v1::Decision::Deny | v1::Decision::Conditional | v1::Decision::Unspecified => false,
    })
}

fn may_retry(error: &Error) -> bool {
    match error {
        Error::Answered { kind, reason: _reason, message: _message, retry_after } => match kind {
            Kind::Unavailable => true,
            Kind::TooMuch => retry_after.is_some(),
            Kind::Invalid | Kind::NotFound | Kind::AlreadyExists | Kind::Refused | Kind::Internal => false,
        },
        Error::Unreachable { .. } | Error::TooOld { .. } => true,
    }
}
