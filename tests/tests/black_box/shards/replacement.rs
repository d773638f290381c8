//! Nodes that leave the cluster while they host shards.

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
    sharded.must(ROOT, "cluster remove-node 2").await?;
    assert_eq!(voters(&sharded).await?, [[vec![3, 4, 6], vec![]], [vec![1, 3, 5], vec![]]]);
    sharded.cluster.kill(3)?;
    sharded.until_serves(6).await?;
    assert!(sharded.may_view(&sharded.admin, 6, "alice").await??);
    sharded.cluster.finish()
}
