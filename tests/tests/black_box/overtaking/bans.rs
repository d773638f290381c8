//! A single ban is not refused because its tenant's earlier writes occupy the leader's queue.

use anyhow::Result;
use futures::future::join_all;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;

use super::{Fixture, Layout, SLOW};

/// More than a tenant's writes in flight.
const BANS: u64 = 250;

#[tokio::test(flavor = "multi_thread")]
async fn single_bans_reach_the_log_behind_a_full_queue() -> Result<()> {
    let Some(fixture) = Fixture::start(Layout::Root, SLOW).await? else { return Ok(()) };
    fixture.hold().await?;
    let client = fixture.cluster.client(1).for_tenant(SLOW);
    let last = async || {
        let nodes = client.status(v1::StatusRequest {}).await?.nodes;
        anyhow::Ok(nodes.iter().map(|node| node.last_log).max().unwrap_or_default())
    };
    let expected = last().await? + BANS;
    let ban = |n| {
        let operation = v1::relationship_update::Operation::Touch.into();
        let updates =
            vec![v1::RelationshipUpdate { operation, relationship: format!("document:plan#banned@user:u{n}") }];
        client.write_relationships(v1::WriteRelationshipsRequest { updates, ..<_>::default() })
    };
    let banning = async {
        join_all((0..BANS).map(ban)).await;
        std::future::pending::<Result<()>>().await
    };
    tokio::select! {
        logged = wait::until_true("every ban to be logged", WAIT_TIMEOUT, async || Ok(last().await? >= expected)) => logged?,
        never = banning => never?,
    }
    fixture.finish(&[]).await
}
