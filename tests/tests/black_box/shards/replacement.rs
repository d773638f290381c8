//! Nodes that leave the cluster while they host shards.

use portcullis_client::v1;
use portcullis_tests::Cluster;
use portcullis_tests::cluster::WAIT_TIMEOUT;

use super::{HOST, ROOT, Sharded};

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_replaced_in_all_its_shards_or_in_none() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(3, 1, &[]).await?;
    sharded.must(ROOT, "shard create any --nodes 1,2,5 --timeout 25s").await?;
    sharded.cluster.kill(HOST)?;
    let voters = async |sharded: &Sharded| {
        let listed = sharded.cluster.client(ROOT).list_shards(<_>::default()).await?.shards;
        anyhow::Ok(listed.into_iter().skip(1).map(|shard| [shard.voters, shard.learners]).collect::<Vec<_>>())
    };
    let before = voters(&sharded).await?;
    sharded.run(ROOT, "cluster remove-node 2").await?.assert_refused(&["shard `eu`", "no running node"]);
    assert_eq!(voters(&sharded).await?, before);

    sharded.cluster.add_node_without_root(6, "eu-west").await?;
    // The shards that the node led must first elect another leader.
    let is_removed = async || Ok(sharded.run(ROOT, "cluster remove-node 2").await?.status == Some(0));
    portcullis_tests::wait::until_true("node 2 to be removed", WAIT_TIMEOUT, is_removed).await?;
    assert_eq!(voters(&sharded).await?, [[vec![3, 4, 6], vec![]], [vec![1, 3, 5], vec![]]]);
    sharded.cluster.kill(3)?;
    sharded.until_serves(6).await?;
    assert!(sharded.may_view(&sharded.admin, 6, "alice").await??);
    sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_deletes_its_shards_before_it_is_removed() -> anyhow::Result<()> {
    let mut sharded = Sharded::start(1, 0, &[]).await?;
    sharded.cluster.add_node_without_root(3, "eu-west").await?;
    sharded.must(ROOT, "cluster remove-node 2").await?;
    sharded.cluster.until_ended(HOST).await?;
    assert!(!sharded.cluster.node(HOST).data_dir.join("shards/2").exists());
    sharded.cluster.finish_unchecked();
    Ok(())
}

/// With TLS, the others refuse its connections, so it learns nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_during_its_removal_deletes_its_shards_when_it_is_told() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.launch_flagged(HOST, Some(ROOT), &["--without-root"])?;
    cluster.until_ready(HOST).await?;
    let client = cluster.node(ROOT).client_within(WAIT_TIMEOUT)?;
    let name = "eu".to_owned();
    client.create_shard(v1::CreateShardRequest { name: name.clone(), nodes: vec![ROOT], ..<_>::default() }).await?;
    client.add_shard_node(v1::AddShardNodeRequest { name, node: HOST, learner: true, ..<_>::default() }).await?;
    cluster.kill(HOST)?;
    client.remove_node(v1::RemoveNodeRequest { id: HOST }).await?;

    let folder = cluster.node(HOST).data_dir.join("shards/2");
    assert!(folder.exists());
    cluster.restart_unready(HOST)?;
    cluster.until_ended(HOST).await?;
    assert!(!folder.exists());
    cluster.finish_unchecked();
    Ok(())
}
