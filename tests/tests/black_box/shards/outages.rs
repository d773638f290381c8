//! Calls that take several steps, in the root and in a shard, while one of them or a third is down.

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use serde_json::{Value, json};

use super::{HOST, ROOT, Sharded};
use crate::callers::assert_not_on_disks;
use crate::console::browser::Browser;
use crate::scim::Provider;
use crate::shell::{assert_refused_in_time, run_in};

/// The only node of the shard `other`.
const OTHER: u64 = 3;

async fn with_scim() -> anyhow::Result<Sharded> {
    let sharded = Sharded::start(1, 1, &[]).await?;
    sharded.must(ROOT, "shard create other --nodes 3 --timeout 25s").await?;
    sharded.must(HOST, "--tenant acme scim enable").await?;
    Ok(sharded)
}

impl Sharded {
    fn provider(&self) -> Provider<'_> {
        Provider { cluster: &self.cluster, key: &self.admin, tenant: "acme" }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_is_down_keeps_no_access_alive_in_the_others() -> anyhow::Result<()> {
    let mut sharded = with_scim().await?;
    let user = sharded.provider().create("/Users", json!({"userName": "alice"})).await?;
    let (alice, eve) = (sharded.holder("user:alice", "reader").await?, sharded.holder("user:eve", "reader").await?);
    sharded.must(ROOT, "--tenant system grant user:eve reader tenant:default").await?;
    sharded.must(ROOT, "tenant create gone --shard eu").await?;
    sharded.cluster.pause(OTHER)?;

    assert_refused_in_time(&["other"], async || sharded.run(ROOT, "offboard user:eve --timeout 3s").await).await?;
    assert_eq!(sharded.refusal(&eve.key, HOST).await?, "UNAUTHENTICATED");
    sharded.provider().delete(&user).await?;
    assert!(!sharded.may_view(&sharded.admin, HOST, "alice").await??);
    assert_eq!(sharded.refusal(&alice.key, HOST).await?, "PERMISSION_DENIED");
    let key = sharded.must(ROOT, "key create user:root --timeout 4s").await?;
    assert_eq!(sharded.refusal(key.trim(), HOST).await?, "");
    for _ in 0..2 {
        let delete = async || sharded.run(HOST, "tenant delete gone --idempotency-key once --timeout 4s").await;
        assert_refused_in_time(&["other"], delete).await?;
    }
    let delete = async || sharded.run(HOST, "tenant delete gone --timeout 4s").await;
    assert_refused_in_time(&["changed nothing", "not exist", "other"], delete).await?;
    sharded.run(ROOT, "--tenant system grant user:x absent tenant:acme").await?.assert_refused(&["`absent`"]);

    sharded.cluster.resume(OTHER)?;
    sharded.must(ROOT, "tenant create gone").await?;
    sharded.must(ROOT, "tenant delete gone --idempotency-key once").await?;
    assert!(sharded.must(ROOT, "tenant list").await?.contains("gone"), "a repetition spares a later tenant");
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_is_deleted_without_the_root_and_leaves_no_trace_there() -> anyhow::Result<()> {
    let mut sharded = with_scim().await?;
    let marked = sharded.provider().create("/Users", json!({"userName": "zq-marker"})).await?;
    sharded.provider().delete(&marked).await?;
    sharded.must(HOST, "--tenant acme offboard user:zq-marker-2 --keep-credentials").await?;
    sharded.holder("user:eve", "reader").await?;
    sharded.must(HOST, "--tenant acme offboard user:eve --reason zq-marker").await?;
    assert_not_on_disks(&sharded.cluster, &[ROOT, OTHER], b"zq-marker")?;

    let delete = format!("DELETE {}", sharded.provider().create("/Users", json!({"userName": "alice"})).await?);
    assert!(sharded.may_view(&sharded.admin, HOST, "alice").await??);
    sharded.cluster.pause(ROOT)?;
    assert_eq!(sharded.provider().at(HOST, &delete, &Value::Null).await?.status, 503);
    assert!(!sharded.may_view(&sharded.admin, HOST, "alice").await??);
    sharded.cluster.resume(ROOT)?;
    sharded.cluster.until_ready(ROOT).await?;
    assert_eq!(sharded.provider().at(HOST, &delete, &Value::Null).await?.status, 204);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_rights_over_a_parent_tenant_waits_for_the_shards_of_its_children() -> anyhow::Result<()> {
    let mut sharded = with_scim().await?;
    sharded.must(ROOT, "tenant create child --shard other").await?;
    sharded.must(ROOT, "--tenant system relationship create tenant:child#parent@tenant:acme").await?;
    let user = sharded.provider().create("/Users", json!({"userName": "alice"})).await?;
    let keys = [sharded.holder("user:alice", "reader").await?, sharded.holder("user:bob", "reader").await?];
    let delete = format!("DELETE {user}");
    let offboard = "--tenant acme offboard user:bob --keep-credentials";
    sharded.cluster.pause(OTHER)?;
    // The second call finds no right to revoke.
    for _ in 0..2 {
        assert_refused_in_time(&["other"], async || sharded.run(HOST, &format!("{offboard} --timeout 4s")).await)
            .await?;
    }
    assert_eq!(sharded.provider().at(HOST, &delete, &Value::Null).await?.status, 503);
    assert!(!sharded.may_view(&sharded.admin, HOST, "alice").await??);

    sharded.cluster.resume(OTHER)?;
    sharded.must(HOST, offboard).await?;
    assert_eq!(sharded.provider().at(HOST, &delete, &Value::Null).await?.status, 204);
    for key in keys {
        sharded.run_by(&key.key, OTHER, "--tenant child role list").await?.assert_refused(&["read"]);
    }
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_over_all_shards_name_one_that_is_down_and_finish_in_the_others() -> anyhow::Result<()> {
    let mut sharded = with_scim().await?;
    for tenant in ["a1", "a2", "a3"] {
        sharded.must(ROOT, &format!("tenant create {tenant} --shard other")).await?;
    }
    let row = |table: &str, first: &str| {
        let row = table.lines().find(|line| line.trim_start().starts_with(first)).unwrap_or_default();
        row.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(row(&sharded.must(ROOT, "tenant list").await?, "a1").last().map(String::as_str), Some("other"));
    assert_eq!(row(&sharded.must(ROOT, "tenant get acme").await?, "shard"), ["shard", "eu"]);
    assert_eq!(row(&sharded.must(ROOT, "shard list").await?, "other")[3], "3");
    sharded.cluster.pause(OTHER)?;

    assert_eq!(row(&sharded.must(ROOT, "shard list").await?, "other")[2..4], ["unavailable", "-"]);
    let page = Browser::with_key(&sharded.cluster, &sharded.admin).await?.get("/ui/cluster").await?.body;
    assert!(page.contains("This node reaches no leader of: other."), "{page}");
    let listed = sharded.run(ROOT, "tenant list --timeout 4s").await?;
    assert!(listed.status == Some(2) && listed.stderr.contains("the tenants in `other`"), "{listed:?}");
    let locked = sharded.run(ROOT, "lock add user:bob --all-tenants --reason stolen --timeout 4s").await?;
    assert!(locked.status == Some(2) && locked.stderr.contains("`a1`, `a2`, `a3`"), "{locked:?}");
    assert!(!locked.stderr.contains("tenant `a2`:"), "the outage is reported once: {locked:?}");

    let is_locked = async || Ok(!sharded.may_view(&sharded.admin, HOST, "alice").await??);
    tokio::select! {
        ended = sharded.run(ROOT, "lock add user:alice --all-tenants --reason stolen --timeout 10m") => panic!("{ended:?}"),
        locked = wait::until_true("the lock in `acme`", WAIT_TIMEOUT, is_locked) => locked?,
    }
    sharded.cluster.resume(OTHER)?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_is_down_stops_no_later_step_and_loses_no_secret() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &["--webhook-allow", "127.0.0.0/8"]).await?;
    sharded.holder("user:leaver", "reader").await?;
    sharded.cluster.kill(HOST)?;

    assert_eq!(sharded.run(ROOT, "offboard user:leaver --all-tenants --timeout 4s").await?.status, Some(2));
    let has_no_key = async || Ok(!sharded.must(ROOT, "key list").await?.contains("user:leaver"));
    wait::until_true("the key to be revoked", WAIT_TIMEOUT, has_no_key).await?;

    let endpoint = crate::endpoint::Endpoint::open().await?;
    sharded
        .must(ROOT, &format!("--tenant system webhook create w --url {} --event alert.raised", endpoint.url()))
        .await?;
    sharded.must(ROOT, "--tenant system webhook rotate-secret w").await?;

    sharded.cluster.kill(ROOT)?;
    let folder = sharded.cluster.node(ROOT).data_dir.display().to_string();
    let key = run_in(&[], &["cluster", "recover", "--data-dir", &folder, "--admin", "user:eve"]).await?.stdout;
    sharded.cluster.restart(ROOT).await?;
    let works = async || Ok(sharded.run_by(key.trim(), ROOT, "key list").await?.status == Some(0));
    wait::until_true("the recovered key to work", WAIT_TIMEOUT, works).await?;
    assert_eq!(sharded.must(ROOT, "--tenant system -o json grants list --subject user:eve").await?.lines().count(), 1);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_directory_gets_it_again() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.kill(HOST)?;
    std::fs::remove_file(sharded.cluster.node(HOST).data_dir.join("directory"))?;
    sharded.cluster.restart(HOST).await?;
    sharded.until_serves(HOST).await?;
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_the_first_shard_never_denies_that_its_tenant_exists() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, absent) = (cluster.leader().await?, cluster.followers().await?[0]);
    cluster.terminate(absent).await?;
    let client = cluster.node(leader).client_within(WAIT_TIMEOUT)?;
    client
        .create_shard(v1::CreateShardRequest { name: "eu".to_owned(), nodes: vec![leader], ..<_>::default() })
        .await?;
    client
        .create_tenant(v1::CreateTenantRequest { id: "acme".to_owned(), shard: "eu".to_owned(), ..<_>::default() })
        .await?;

    cluster.restart_unready(absent)?;
    wait::until_true("the node to answer for `acme`", WAIT_TIMEOUT, async || {
        let checked = cluster.client(absent).for_tenant("acme").check(super::views("alice")).await;
        assert!(!checked.as_ref().is_err_and(|error| error.reason() == "TENANT_NOT_FOUND"));
        Ok(checked.is_ok())
    })
    .await?;
    cluster.finish()
}
