//! `portcullis watch`.

use anyhow::Context;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_wire::wire_tuple_filter;
use v1::change::Change;

use super::{request_state_text, revision, token};
use crate::args::{ChangeKind, Watch};

/// Prints changes as they arrive, until an error occurs or the command is interrupted.
pub(crate) async fn run(client: &Client, output: Output, watch: Watch) -> anyhow::Result<()> {
    let kind = |kind: &ChangeKind| match kind {
        ChangeKind::Relationship => v1::ChangeKind::Relationship,
        ChangeKind::Grant => v1::ChangeKind::Grant,
        ChangeKind::Role => v1::ChangeKind::Role,
        ChangeKind::Schema => v1::ChangeKind::Schema,
        ChangeKind::Request => v1::ChangeKind::Request,
        ChangeKind::Lock => v1::ChangeKind::Lock,
        ChangeKind::RiskScore => v1::ChangeKind::RiskScore,
    };
    let since = match &watch.since {
        Some(since) => Some(token(client, since).await.context("since")?),
        None => None,
    };
    let mut stream = client.watch(v1::WatchRequest {
        tenant: String::new(),
        since: since.map_or_default(|token| token.to_string()),
        kinds: watch.kinds.iter().map(|given| kind(given).into()).collect(),
        object_types: watch.types.iter().map(ToString::to_string).collect(),
        relationships: watch.relationships.iter().map(wire_tuple_filter).collect(),
        checkpoint_every: None,
    });
    loop {
        let next = stream.message().await;
        let event = next.with_context(|| match stream.token() {
            "" => "the watch did not start".to_owned(),
            token => format!("the watch ended; resume with `--since {token}`"),
        })?;
        match output {
            Output::Json => output::one(output, &event, |_| String::new()),
            Output::Table => rows(&event).for_each(|row| output::line(output::inline(&row.join("  ")))),
            Output::Csv => rows(&event).for_each(|row| output::csv_row(&row.each_ref().map(String::as_str))),
        }
    }
}

/// Returns the revision, the caller and a description for each change of a commit.
fn rows(event: &v1::WatchResponse) -> impl Iterator<Item = [String; 3]> {
    let at = revision(event.position.as_ref());
    let by = event.actor.as_ref().map_or_default(|actor| actor.caller.clone());
    let changes = event.changes.iter().filter_map(|change| change.change.as_ref());
    changes.map(move |change| [at.clone(), by.clone(), words(change)])
}

fn words(change: &Change) -> String {
    match change {
        Change::RelationshipTouched(relationship) => format!("touched {relationship}"),
        Change::RelationshipDeleted(relationship) => format!("deleted {relationship}"),
        Change::Grant(grant) => {
            let v1::Grant { id, subject, role, scope, .. } = &**grant;
            let state = super::grants::state(grant);
            format!("grant {id}: {subject} is {role} on {scope}, {state}")
        }
        Change::Role(role) => format!("role {}: {}", role.id, role.permissions.join(" ")),
        Change::RoleDeleted(id) => format!("role {id} deleted"),
        Change::Schema(text) => format!("schema written, {} bytes", text.len()),
        Change::Request(request) => {
            let v1::AccessRequest { id, beneficiary, role, scope, .. } = &**request;
            format!("request {id}: {beneficiary} as {role} on {scope}, {}", request_state_text(request))
        }
        Change::Lock(lock) => format!("lock {} on {}: {}", lock.id, lock.target, lock.reason),
        Change::LockDeleted(id) => format!("lock {id} is gone"),
        Change::RiskScore(risk) => format!("risk score of {}: {}", risk.subject, risk.score),
        Change::RiskScoreDeleted(subject) => format!("risk score of {subject} is gone"),
    }
}
