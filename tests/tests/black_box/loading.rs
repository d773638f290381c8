//! A node answers correctly while it loads a large tenant, and reports when it has finished.

use portcullis_client::v1;
use portcullis_client::v1::relationship_update::Operation;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, schedule, wait};

use crate::checks::{assert_allowed, assert_denied, make_viewer, views};
use crate::tenant_export::run;

/// Enough to be loaded in the background.
const MEMBERS: usize = 25_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_right_after_a_restart_holds_before_and_after_the_load() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    run(&cluster, "grant|group:all#member|viewer|document:plan").await.done();
    for first in (0..MEMBERS).step_by(1_000) {
        let touch = |nth| v1::RelationshipUpdate {
            operation: Operation::Touch.into(),
            relationship: format!("group:all#member@user:u{nth}"),
        };
        let updates = (first..first + 1_000).map(touch).collect();
        cluster.client(1).write_relationships(v1::WriteRelationshipsRequest { updates, ..<_>::default() }).await?;
    }
    cluster.kill(1)?;
    cluster.restart(1).await?;
    run(&cluster, "relationship|delete|group:all#member@user:u7").await.done();
    for _ in 0..2 {
        assert_denied(&cluster, &views("u7", "plan")).await;
        assert_allowed(&cluster, &views("u8", "plan")).await;
        let is_loaded = async || Ok(cluster.node(1).http("/readyz?loaded").await?.0 == 200);
        wait::until_true("the load to end", WAIT_TIMEOUT, is_loaded).await?;
    }
    assert_eq!(cluster.client(1).status(<_>::default()).await?.loading.map(|loading| loading.nodes), Some(Vec::new()));
    assert_eq!(cluster.node(1).gauge("portcullis_loading_relationships").await?, 0);
    cluster.finish()
}
