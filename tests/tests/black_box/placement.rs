//! The leader preference, the lease settings of a new wide-area cluster, and which learners may be promoted.

use std::time::Duration;

use portcullis_client::v1;
use portcullis_tests::{Cluster, requests, wait};

use crate::checks::make_viewer;
use crate::shell::{CommandOutput, run_in};

const TIMEOUT: Duration = Duration::from_mins(1);

async fn preference(cluster: &Cluster, node: u64, args: &[&str]) -> anyhow::Result<CommandOutput> {
    let command = ["--endpoint", &cluster.node(node).client_address, "cluster", "leader-preference"];
    run_in(&[], &[&command, args].concat()).await
}

/// Waits until a node is the leader and returns its term.
async fn until_leads(cluster: &Cluster, node: u64) -> anyhow::Result<u64> {
    wait::until(&format!("node {node} to lead"), TIMEOUT, async || {
        let status = cluster.client(node).status(v1::StatusRequest {}).await.ok();
        Ok(status.filter(|status| status.leader == node).map(|status| status.term))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_follows_the_first_healthy_region() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(1, &["--region", "south"]).await?;
    for (id, region) in [(2, "east"), (3, "west")] {
        cluster.launch_flagged(id, Some(1), &["--region", region])?;
        cluster.promote(id).await?;
    }
    assert_eq!(preference(&cluster, 1, &["get"]).await?.done(), "no leader preference\n");
    preference(&cluster, 1, &["set", "west,west"]).await?.assert_refused(&["`west` is listed twice"]);
    let set = preference(&cluster, 2, &["set", "north,west,east"]).await?;
    assert!(set.status == Some(0) && set.stderr.contains("region `north` has no voter"), "{set:?}");
    assert_eq!(preference(&cluster, 3, &["get"]).await?.done(), "leader preference: north, west, east\n");
    until_leads(&cluster, 3).await?;

    cluster.kill(3)?;
    until_leads(&cluster, 2).await?;
    cluster.restart(3).await?;
    until_leads(&cluster, 3).await?;
    make_viewer(&cluster.client_of_all()?).await?;

    assert_eq!(preference(&cluster, 1, &["clear"]).await?.done(), "no leader preference\n");
    assert_eq!(preference(&cluster, 2, &["get"]).await?.done(), "no leader preference\n");
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_wide_area_cluster_has_long_leases() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--wide-area"]).await?;
    let config =
        cluster.client(1).get_lease_config(v1::GetLeaseConfigRequest::default()).await?.config.unwrap_or_default();
    assert_eq!(config.length, Some(Duration::from_secs(5).try_into()?));
    assert_eq!(config.renewal, Some(Duration::from_millis(250).try_into()?));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_learner_is_not_promoted() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.add_node(2, 1).await?;
    // The learner has the whole log, so only a probe shows that it is down.
    cluster.agreed_hash().await?;
    cluster.kill(2)?;
    let client = cluster.node(1).client_within(TIMEOUT)?;
    let refused = client.promote_node(v1::PromoteNodeRequest { id: 2 }).await.unwrap_err();
    assert_eq!(refused.reason(), "CLUSTER_CHANGE_REFUSED", "{refused}");
    assert!(refused.to_string().contains("node 2 is unreachable"), "{refused}");
    client.create_role(requests::role("still-writable", [])).await?;

    cluster.restart(2).await?;
    client.promote_node(v1::PromoteNodeRequest { id: 2 }).await?;
    cluster.finish()
}
