//! Leadership is transferred on request and before a leader stops, transparently to writers.

use std::time::{Duration, Instant};

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};

use crate::checks::make_viewer;
use crate::writers::Writers;

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_transferred_to_the_requested_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let writers = Writers::start(&cluster.client_of_all()?);
    writers.go_on().await?;
    let leader = cluster.leader().await?;
    let followers = cluster.followers().await?;

    let to = followers[0];
    let moved = cluster.client(followers[1]).transfer_leader(v1::TransferLeaderRequest { to }).await?;
    assert_eq!((moved.leader, cluster.leader().await?), (to, to));
    writers.go_on().await?;

    let moved = cluster.client(to).transfer_leader(v1::TransferLeaderRequest { to: 0 }).await?;
    assert_ne!(moved.leader, to);
    assert_eq!(cluster.leader().await?, moved.leader);
    writers.go_on().await?;

    let nobody = cluster.client(leader).transfer_leader(v1::TransferLeaderRequest { to: 9 }).await.unwrap_err();
    assert_eq!(nobody.reason(), "CLUSTER_CHANGE_REFUSED", "{nobody}");
    assert_eq!(cluster.leader().await?, moved.leader, "a refused transfer moves nothing");
    writers.stop().await.assert_all_there(&cluster).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_transfers_leadership_before_shutting_down() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let writers = Writers::start(&cluster.client_of_all()?);
    writers.go_on().await?;
    // The second transfer may target the node that was just restarted.
    for _ in 0..2 {
        let leader = cluster.leader().await?;
        let status = cluster.terminate(leader).await?;
        assert!(status.success(), "node {leader} ended with {status}");
        let aborted = cluster.node(leader).log().contains("aborting in-flight calls after the shutdown timeout");
        assert!(!aborted, "node {leader} stopped only by its shutdown timeout");
        let kept = cluster.node(leader).log().contains("leadership transfer before shutdown failed");
        assert!(!kept, "node {leader} stopped as the leader");
        assert_ne!(cluster.leader().await?, leader);
        writers.go_on().await?;
        cluster.restart(leader).await?;
    }
    writers.stop().await.assert_all_there(&cluster).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

/// A node requests a lease as soon as its log is open. If the signal killed it, writes would have to wait for that
/// lease to expire.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_still_starting_shuts_down_gracefully() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.launch_flagged(2, None, &[])?;
    let log = cluster.node(2).data_dir.join("log");
    wait::until_true("node 2 to open its log", WAIT_TIMEOUT, async || Ok(log.exists())).await?;
    let ended = cluster.terminate(2).await?;
    assert!(ended.success(), "{ended}");
    cluster.finish()
}

/// Load can only delay the node, so the lower bound holds on any machine.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_does_not_lead_within_the_longest_election_timeout() -> anyhow::Result<()> {
    const WIDE_AREA_ELECTION_MAX: Duration = Duration::from_millis(1_500);
    let mut cluster = Cluster::start_with(3, &["--wide-area"]).await?;
    let (leader, to) = (cluster.leader().await?, cluster.followers().await?[0]);
    cluster.terminate(to).await?;
    let stopped = Instant::now();
    cluster.restart(to).await?;
    wait::until_true("the restarted node to lead", WAIT_TIMEOUT, async || {
        Ok(cluster.client(leader).transfer_leader(v1::TransferLeaderRequest { to }).await.is_ok())
    })
    .await?;
    let waited = stopped.elapsed();
    assert!(waited >= WIDE_AREA_ELECTION_MAX, "node {to} led {waited:?} after its restart");
    cluster.finish()
}
