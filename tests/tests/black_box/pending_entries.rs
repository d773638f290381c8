//! Every kind of answer waits for a pending entry that could change it.

use anyhow::Context;
use futures::future::join;
use portcullis_client::{Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::json;

use crate::checks::{make_viewer, may_view};
use crate::credentials::{Issuer, write};
use crate::shell::run_in;

const SCHEMA: &str = "definition user {} definition document { relation reader: user }";

/// Reads a node's last log index through its local socket, which needs no credential.
async fn last_index(data_dir: &str) -> anyhow::Result<u64> {
    let metrics = run_in(&[("PORTCULLIS_DATA_DIR", data_dir)], &["node", "metrics"]).await?.done();
    let line = metrics.lines().find(|line| line.starts_with("portcullis_raft_last_log_index"));
    Ok(line.and_then(|line| line.rsplit(' ').next()).context("the metric is missing")?.parse()?)
}

/// Reads once a write is in the leader's log. A paused lease holder keeps the write from becoming visible.
async fn read_while_pending<W, R>(
    cluster: &mut Cluster,
    write: impl Future<Output = Result<W, Error>>,
    read: impl Future<Output = R>,
) -> anyhow::Result<R> {
    let (leader, holder) = (cluster.leader().await?, cluster.followers().await?[0]);
    cluster.until_leased().await?;
    let data_dir = cluster.node(leader).data_dir.display().to_string();
    let before = last_index(&data_dir).await?;
    cluster.pause(holder)?;
    let read = async {
        wait::until_true("the write to be appended", WAIT_TIMEOUT, async || Ok(last_index(&data_dir).await? > before))
            .await?;
        anyhow::Ok(read.await)
    };
    let (written, read) = join(write, read).await;
    cluster.resume(holder)?;
    written?;
    read
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_is_being_deleted_allows_nothing_on_contextual_relationships() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (client, tenant) = (cluster.client(cluster.leader().await?).clone(), || "acme".to_owned());
    client.create_tenant(v1::CreateTenantRequest { id: tenant(), ..<_>::default() }).await?;
    client
        .write_schema(v1::WriteSchemaRequest { tenant: tenant(), schema: SCHEMA.to_owned(), ..<_>::default() })
        .await?;
    let check = v1::CheckContextualRequest {
        tenant: tenant(),
        item: requests::question("user:ann", "reader", "document:plan").item,
        relationships: vec!["document:plan#reader@user:ann".to_owned()],
        ..<_>::default()
    };
    client.check_contextual(check.clone()).await?;

    let delete = client.delete_tenant(v1::DeleteTenantRequest { id: tenant(), options: None });
    let answer = read_while_pending(&mut cluster, delete, client.check_contextual(check)).await?;
    assert_eq!(answer.unwrap_err().reason(), "TENANT_NOT_FOUND");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_that_a_role_is_gaining_or_losing_is_found_accordingly() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = cluster.client(cluster.leader().await?).clone();
    client.write_schema(v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..<_>::default() }).await?;
    make_viewer(&client).await?;
    client.create_grant(may_view("ann", "plan")).await?;
    let update =
        |permission: &str| client.edit_role(requests::edit_role("viewer", [format!("document#{permission}").as_str()]));
    let edits = |user| client.check(requests::question(user, "edit", "document:plan"));

    assert_eq!(
        read_while_pending(&mut cluster, update("edit"), edits("user:ann")).await??.decision(),
        v1::Decision::Allow
    );
    let answer = read_while_pending(&mut cluster, update("view"), edits("user:bob")).await?;
    assert_eq!(answer.unwrap_err().reason(), "PERMISSION_NOT_FOUND");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_is_being_invalidated_is_not_admitted_to_a_call_that_needs_no_right() -> anyhow::Result<()> {
    let (issuer, folder) = (Issuer::new(1), tempfile::tempdir()?);
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let mut cluster = Cluster::start_authenticated(3, &["--callers-file", &callers]).await?;
    let leader = cluster.leader().await?;
    let root = cluster.client(leader).clone();
    let alice = cluster.node(leader).client_of(&issuer.token(3_600, &json!({"sub": "alice"})))?;
    let current_key = || alice.get_current_api_key(v1::GetCurrentApiKeyRequest::default());
    let is_admitted = |answer: Result<_, Error>| answer.err().is_none_or(|error| error.reason() != "UNAUTHENTICATED");
    assert!(is_admitted(current_key().await));

    let invalidate =
        root.set_not_before(v1::SetNotBeforeRequest { subject: "user:alice".to_owned(), ..<_>::default() });
    assert!(!is_admitted(read_while_pending(&mut cluster, invalidate, current_key()).await?));
    assert!(!is_admitted(current_key().await), "the connection has cached the admission");
    cluster.finish()
}
