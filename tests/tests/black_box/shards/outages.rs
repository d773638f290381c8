//! Calls that take several steps, in the root and in a shard, while one of them or a third is down.

use serde_json::{Value, json};

use super::{HOST, ROOT, Sharded};
use crate::callers::assert_not_on_disks;
use crate::scim::Provider;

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

    sharded.run(ROOT, "offboard user:eve --timeout 3s").await?.assert_refused(&["other"]);
    assert_eq!(sharded.refusal(&eve.key, HOST).await?, "UNAUTHENTICATED");
    sharded.provider().delete(&user).await?;
    assert!(!sharded.may_view(&sharded.admin, HOST, "alice").await??);
    assert_eq!(sharded.refusal(&alice.key, HOST).await?, "PERMISSION_DENIED");
    let key = sharded.must(ROOT, "key create user:root --timeout 4s").await?;
    assert_eq!(sharded.refusal(key.trim(), HOST).await?, "");
    sharded.must(HOST, "tenant delete gone --idempotency-key once").await?;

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
