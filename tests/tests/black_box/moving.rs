//! Nodes that restart at other addresses.

use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};

use crate::fleet::Fleet;

fn name(id: u64) -> char {
    ['a', 'b', 'c'][usize::try_from(id - 1).expect("a node id is small")]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_the_leader_and_all_nodes_at_once_move() -> anyhow::Result<()> {
    let mut fleet = Fleet::new().await?;
    fleet.start('a', 9, "--node-id 1")?;
    fleet.until_initialised(9).await?;
    fleet.until_voters(&[9]).await?;
    fleet.start('a', 1, "--node-id 1")?;
    fleet.until_voters(&[1]).await?;
    for id in [2, 3] {
        fleet.start(name(id.into()), id, &format!("--node-id {id} --join NET.1:8620"))?;
        fleet.until_done(1, &format!("cluster promote {id}")).await?;
    }
    let leader = fleet.until_voters(&[1, 2, 3]).await?.leader;
    fleet.start(name(leader), 4, &format!("--node-id {leader}"))?;
    let hosts = [1, 2, 3].map(|host: u8| if u64::from(host) == leader { 4 } else { host });
    fleet.until_voters(&hosts).await?;

    // One hint is enough, because the nodes tell each other the rest.
    for name in ['a', 'b', 'c'] {
        fleet.kill(name)?;
    }
    fleet.start('a', 11, "--node-id 1")?;
    fleet.until_logged('a', "takes no part in the cluster until more voters accept that (missing: 2, 3)").await?;
    fleet.start('b', 12, "--node-id 2 --peer-hints 1=NET.11:8621")?;
    fleet.start('c', 13, "--node-id 3 --peer-hints 1=NET.11")?;
    fleet.until_voters(&[11, 12, 13]).await?;

    // With a voter down, a process at the old address could form a majority with it.
    fleet.kill('c')?;
    fleet.start('b', 22, "--node-id 2")?;
    fleet.until_logged('b', "(missing: 3)").await?;
    fleet.start('b', 22, "--node-id 2 --confirm-move")?;
    fleet.until_logged('b', "registered this node's new addresses").await?;

    // Node 3 was down during that move, and is moved by hand.
    for (line, says) in [
        ("cluster update-node 2 --peer NET.99:8621", "node 2 is running, and does not answer at"),
        ("cluster update-node 7 --region a", "node 7 is not a member"),
        ("cluster update-node 3 --peer ::1:8621", "`::1:8621` is not a valid address"),
        ("cluster update-node 3 --peer NET.22:8621", "is an address of node 2"),
        ("cluster update-node 3 --client 0.0.0.0:8620", "other machines cannot reach"),
        ("cluster update-node 3", "--peer"),
    ] {
        fleet.run(11, line).await?.assert_refused(&[says]);
    }
    fleet.run(11, "cluster update-node 3 --peer NET.23:8621 --client NET.23:8620 --region north").await?.done();
    fleet.start('c', 23, "--node-id 3")?;
    let status = fleet.until_voters(&[11, 22, 23]).await?;
    assert_eq!(status.nodes[2].region, "north");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_ready_only_where_its_peers_reach_it() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let id = cluster.followers().await?[0];
    let peer = cluster.node(id).peer_address.clone();
    cluster.kill(id)?;
    cluster.set_flags(id, &["--advertise-client", "[::1]:7", "--advertise-peer", &peer]);
    cluster.restart(id).await?;
    wait::until_true("the new client address", WAIT_TIMEOUT, async || {
        let status = cluster.client(id).status(portcullis_client::v1::StatusRequest {}).await?;
        Ok(status.nodes.iter().any(|node| node.client == "[::1]:7" && node.peer == peer))
    })
    .await?;

    // The node listens elsewhere but advertises its old address, so it can call the leader and is never called.
    cluster.agreed_hash().await?;
    let leader = cluster.leader().await?;
    cluster.kill(id)?;
    let mut fleet = Fleet::new_beside()?;
    std::fs::rename(&cluster.node(id).data_dir, fleet.expand("DIR/a"))?;
    fleet.start('a', 1, &format!("--node-id {id} --advertise-client [::1]:7 --advertise-peer {peer}"))?;
    wait::until_true("the leader to notice that the node only makes calls", WAIT_TIMEOUT, async || {
        let reply = fleet.readiness(1).await.unwrap_or_default();
        assert!(!reply.contains("200 OK"), "{reply}");
        Ok(reply.contains(" 503 ") && cluster.node(leader).log().contains("ONE_WAY_LINK"))
    })
    .await?;
    cluster.finish()
}
