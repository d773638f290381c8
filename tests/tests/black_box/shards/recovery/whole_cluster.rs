//! The guide's recovery of a whole cluster, with three voters in each shard before and after it.

/// It runs twelve nodes, six at a time.
#[cfg(test)]
mod slow {
    use super::super::*;

    /// Gives the root, `eu` and `us` three voters each. The root's nodes also host `us`.
    async fn grow(drill: &mut Drill) -> anyhow::Result<Vec<u64>> {
        let (root, mut added) = (drill.nodes["root"], Vec::new());
        for _ in 0..2 {
            let (voter, host) = (drill.next_id, drill.next_id + 1);
            drill.next_id += 2;
            let cluster = &mut drill.sharded.cluster;
            let token = cluster.client(root).create_join_token(<_>::default()).await?.token;
            cluster.launch_with_token(voter, root, &token)?;
            cluster.add_node_without_root_at(host, root, "eu-west").await?;
            for line in [
                format!("cluster promote {voter}"),
                format!("shard add-node us {voter}"),
                format!("shard add-node eu {host}"),
            ] {
                drill.until_done(&line).await?;
            }
            added.extend([voter, host]);
        }
        Ok(added)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn three_voters_in_each_shard_are_lost_and_replaced() -> anyhow::Result<()> {
        let mut drill = Drill::start(ARCHIVED).await?;
        let others = grow(&mut drill).await?;
        let leaked = drill.sharded.holder("service:leaked", "reader").await?;
        drill.create("beta", "root").await?;
        drill.must("tenant move beta --to us").await?;
        drill.must("--tenant beta revoke g1").await?;
        drill.must(&format!("key revoke {}", id_of(&leaked))).await?;
        drill.until_archived().await?;
        for node in others.into_iter().chain(drill.nodes.values().copied()) {
            drill.sharded.cluster.kill(node)?;
        }

        drill.restore_root("DIR/main", "--lost-shards eu,us").await?;
        drill.until_done("shard list").await?;
        drill.restore("eu", "DIR/eu").await?;
        drill.restore("us", "DIR/main/shards/us").await?;
        assert!(drill.allows("acme", "alice").await? && !drill.allows("beta", "alice").await?);
        for node in grow(&mut drill).await? {
            drill.until_refuses(&leaked.key, node).await?;
        }

        // The new voters carry on without the nodes that were restored.
        drill.lose("eu")?;
        drill.lose("us")?;
        drill.until_done("--tenant acme revoke g1").await?;
        drill.until_done("tenant move beta --to eu").await?;
        assert!(!drill.allows("acme", "alice").await? && !drill.allows("beta", "alice").await?);
        drill.sharded.cluster.finish()
    }
}
