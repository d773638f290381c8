//! A fencing token stops the writes of its earlier holders.

use anyhow::Context;
use futures::future::try_join_all;
use portcullis_client::{Client, Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::folder::Folder;
use crate::secured::Secured;
use crate::shell::run_in;

const STALE: &str = "PRECONDITION_FAILED";

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_can_write_only_with_the_latest_token() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let writer = node.client(&node.holder("service:sync", "writer", "default").await?)?;
    let mut watch = writer.watch(v1::WatchRequest::default());
    watch.message().await?;
    let other = acquire(&writer, "other").await?;
    let mut tokens = try_join_all((0..8).map(|_| acquire(&writer, "sync"))).await?;
    tokens.sort_by_key(|token| token.revision);
    let latest = tokens.pop().context("there is no token")?;
    for token in &tokens {
        assert_eq!(remove(&writer, token).await, STALE);
    }
    assert_eq!(remove(&writer, &latest).await, "OK");
    assert_eq!(remove(&writer, &other).await, "OK");

    while watch.message().await?.changes.is_empty() {}
    writer.classify_updates(v1::ClassifyUpdatesRequest { updates: removal(), ..<_>::default() }).await?;
    writer.read_relationships(v1::ReadRelationshipsRequest::default()).await?;
    writer.list_deactivations(v1::ListDeactivationsRequest::default()).await?;
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_does_not_replace_a_later_token() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let keyed = v1::AcquireFencingTokenRequest { options: requests::idempotency_key("first"), ..request("sync") };
    let first = client.acquire_fencing_token(keyed.clone()).await?;
    let later = acquire(client, "sync").await?;
    assert_eq!(client.acquire_fencing_token(keyed).await?.precondition, first.precondition);
    assert_eq!(remove(client, &later).await, "OK");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_survives_a_recreated_tenant_or_a_recovery() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = cluster.client(1).for_tenant("acme");
    let create = v1::CreateTenantRequest { id: "acme".to_owned(), ..Default::default() };
    client.create_tenant(create.clone()).await?;
    let token = acquire(&client, "sync").await?;
    client.delete_tenant(v1::DeleteTenantRequest { id: "acme".to_owned(), ..<_>::default() }).await?;
    client.create_tenant(create).await?;
    assert_eq!(remove(&client, &token).await, STALE);
    let token = acquire(&client, "sync").await?;

    cluster.terminate(1).await?;
    cluster.restart(1).await?;
    assert_eq!(remove(&client, &token).await, "OK");
    cluster.terminate(1).await?;
    let path = cluster.node(1).data_dir.display().to_string();
    let forced = run_in(&[], &["cluster", "force-new", "--data-dir", &path, "--confirm-others-stopped"]).await?;
    assert_eq!(forced.status, Some(0), "{forced:?}");
    cluster.restart(1).await?;
    assert_eq!(remove(&client, &token).await, STALE);
    assert_eq!(remove(&client, &acquire(&client, "sync").await?).await, "OK");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_number_of_names_limits_tokens() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = cluster.client(1).clone();
    let create_role = async |id: &str| reason(client.create_role(requests::role(id, [])).await);
    assert_eq!(create_role("first").await, "OK");
    cluster.terminate(1).await?;
    cluster.set_flags(1, &["--disk-reserve-mib", "1000000000000"]);
    cluster.restart(1).await?;
    wait::until_true("a full disk", WAIT_TIMEOUT, async || Ok(create_role("first").await == "DISK_RESERVE")).await?;
    let quotas = Some(v1::Quotas { storage_bytes: Some(1), writes_per_second: Some(1), ..<_>::default() });
    client.configure_tenant(v1::ConfigureTenantRequest { id: "default".to_owned(), quotas, ..<_>::default() }).await?;

    for name in 0..100 {
        acquire(&client, &name.to_string()).await?;
    }
    assert_eq!(reason(acquire(&client, "more").await), "TOO_MANY");
    assert_eq!(create_role("portcullis.fence/more").await, "QUOTA_EXCEEDED");
    assert_eq!(remove(&client, &acquire(&client, "0").await?).await, "OK");
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_the_configuration_leave_each_other_alone() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let own = client.create_role(requests::role("portcullis.fence/own", ["document#view"])).await?.role;
    assert_eq!(reason(acquire(client, "own").await), "ROLE_EXISTS");
    for name in ["", "a b", &"a".repeat(112)] {
        assert_eq!(reason(acquire(client, name).await), "INVALID_FIELD");
    }
    assert_eq!(reason(acquire(&client.for_tenant("system"), "sync").await), "INVALID_FIELD");
    assert_eq!(client.list_roles(v1::ListRolesRequest::default()).await?.roles, Vec::from_iter(own));

    let token = acquire(client, "sync").await?;
    let folder = Folder::new(Some(&cluster))?;
    let exported = folder.run("config-export").await?.done();
    assert!(exported.contains("fence/own") && !exported.contains("fence/sync"), "{exported}");
    folder.write("files.yaml", exported.replace("portcullis.fence/own", "viewer"))?;
    for (flags, status) in [("--prune --dry-run", 1), ("", 0), ("--prune", 0), ("--prune --dry-run", 0)] {
        let ran = folder.run(format!("apply -f files.yaml {flags}").trim_end()).await?;
        assert!(ran.status == Some(status) && !format!("{ran:?}").contains("fence/sync"), "{ran:?}");
    }
    assert_eq!(remove(client, &token).await, "OK");
    cluster.finish()
}

fn request(name: &str) -> v1::AcquireFencingTokenRequest {
    v1::AcquireFencingTokenRequest { name: name.to_owned(), ..<_>::default() }
}

async fn acquire(client: &Client, name: &str) -> Result<v1::Precondition, Error> {
    Ok(client.acquire_fencing_token(request(name)).await?.precondition.unwrap_or_default())
}

fn removal() -> Vec<v1::RelationshipUpdate> {
    let operation = v1::relationship_update::Operation::Delete.into();
    vec![v1::RelationshipUpdate { operation, relationship: "group:eng#member@user:ann".to_owned() }]
}

async fn remove(client: &Client, token: &v1::Precondition) -> String {
    let options = Some(v1::WriteOptions { preconditions: vec![token.clone()], ..<_>::default() });
    let write = v1::WriteRelationshipsRequest { updates: removal(), options, ..<_>::default() };
    reason(client.write_relationships(write).await)
}

fn reason<T>(result: Result<T, Error>) -> String {
    result.map_or_else(|error| error.reason().to_owned(), |_| "OK".to_owned())
}
