//! The losses that only a restore with shards can have.

use portcullis_tests::Cluster;

use super::{ARCHIVED, Drill, ROOT};
use crate::checks::may_view;
use crate::shell::run_in;

/// Returns the revision of a new change in a tenant's shard.
async fn point(drill: &Drill, tenant: &str) -> anyhow::Result<u64> {
    drill.until_archived().await?;
    let client = drill.sharded.cluster.client(ROOT).for_tenant(tenant);
    Ok(client.create_grant(may_view("bob", "plan")).await?.position.unwrap_or_default().revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_cannot_undo_the_deletion_of_a_tenant() -> anyhow::Result<()> {
    let mut drill = Drill::start(ARCHIVED).await?;
    let before = point(&drill, "acme").await?;
    drill.must("tenant delete acme").await?;
    drill.until_archived().await?;
    drill.lose("eu")?;
    let refused = drill.restore("eu", &format!("DIR/eu --to {before} --reapply none")).await.unwrap_err();
    assert!(refused.to_string().contains("tenant `acme` was deleted, and drops it again"), "{refused}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_shard_of_a_tenant_that_left_must_be_named() -> anyhow::Result<()> {
    let mut drill = Drill::start(ARCHIVED).await?;
    drill.create("beta", "root").await?;
    let before = point(&drill, "beta").await?;
    let node = drill.add_node("new").await?;
    drill.until_done(&format!("shard create new --nodes {node} --timeout 25s")).await?;
    drill.must("tenant move beta --to new").await?;
    drill.until_archived().await?;
    let restore = format!(
        "backup restore DIR/main --identity-file DIR/key --data-dir DIR/restored --node-id 9 --to {before} --reapply all"
    );
    let refused = drill.run(&format!("{restore} --lost-shards eu,us")).await?;
    assert!(refused.status == Some(2) && refused.stderr.contains("`beta` moved to shard `new`"), "{refused:?}");
    drill.must(&format!("{restore} --lost-shards eu,us,new")).await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_on_members_of_the_old_root_cannot_keep_running() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let dir = folder.path().display();
    let mut cluster = Cluster::start_with(2, &[]).await?;
    let endpoint = cluster.node(1).client_address.clone();
    let run = async |line: &str| {
        run_in(&[("PORTCULLIS_ENDPOINT", endpoint.as_str())], &line.split_whitespace().collect::<Vec<_>>()).await
    };
    assert_eq!(run("shard create eu --nodes 2 --timeout 25s").await?.status, Some(0));
    assert_eq!(run(&format!("backup create {dir}/root.pcb")).await?.status, Some(0));
    cluster.kill(1)?;
    let flags =
        format!("--running-shards eu --running-node 2={} --confirm-others-stopped", cluster.node(2).peer_address);
    for command in [
        format!("backup restore {dir}/root.pcb --data-dir {dir}/restored --node-id 9"),
        format!("cluster force-new --data-dir {}", cluster.node(1).data_dir.display()),
    ] {
        run(&format!("{command} {flags}")).await?.assert_refused(&["shard `eu` loses its majority", "stopped-shards"]);
    }
    Ok(())
}
