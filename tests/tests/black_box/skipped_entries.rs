//! The runbook's way out of an entry that stops every replica.

use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};
use serde_json::Value;

use crate::checks::{assert_allowed, make_viewer, may_view, views};
use crate::shell::{CommandOutput, run_in};

/// Makes the deletion of a role panic.
const DEFECT: (&str, &str) = ("PORTCULLIS_PLANTED_FAULT", "ApplyPanics");

async fn skip_entry(
    cluster: &Cluster,
    node: u64,
    environment: &[(&str, &str)],
    flags: &[&str],
) -> anyhow::Result<CommandOutput> {
    let data_dir = cluster.node(node).data_dir.display().to_string();
    run_in(environment, &[&["-o", "json", "cluster", "skip-entry", "--data-dir", &data_dir], flags].concat()).await
}

fn start_with_defect(cluster: &mut Cluster, node: u64) -> anyhow::Result<()> {
    cluster.restart_adjusted(node, |command| {
        command.env(DEFECT.0, DEFECT.1);
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_stops_every_replica_is_shown_skipped_and_audited() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_role(requests::role("unused", ["document#edit"])).await?;
    cluster.client(1).create_grant(may_view("ann", "plan")).await?;
    skip_entry(&cluster, 1, &[], &[]).await?.assert_refused(&["in use by another process"]);
    for node in 1..=3 {
        cluster.terminate(node).await?;
    }
    skip_entry(&cluster, 1, &[], &["--revision", "5"]).await?.assert_refused(&["nothing to skip"]);
    if !run_in(&[], &["version"]).await?.done().contains("test build") {
        // No entry is known to stop a binary without fault hooks.
        return cluster.finish();
    }

    // Node 3 is down, so it never receives the original entry.
    for node in 1..=2 {
        start_with_defect(&mut cluster, node)?;
    }
    cluster.until_ready(1).await?;
    let delete =
        v1::DeleteRoleRequest { id: "unused".to_owned(), options: requests::idempotency_key("k"), ..<_>::default() };
    let leader = cluster.leader().await?;
    // This waits until the new leader serves.
    cluster.client(leader).list_grants(v1::ListGrantsRequest::default()).await?;
    assert!(cluster.client(leader).delete_role(delete.clone()).await.is_err());
    assert_eq!(cluster.until_ended(leader).await?.code(), Some(2));
    // The follower may not have learnt that the entry is committed.
    cluster.kill(3 - leader)?;

    let mut shown = Vec::new();
    for node in 1..=2 {
        let entry: Value = serde_json::from_str(&skip_entry(&cluster, node, &[DEFECT], &[]).await?.done())?;
        assert_eq!((&entry["command"], &entry["skipped"]), (&"DeleteRole".into(), &false.into()), "{entry}");
        assert!(
            entry["request"].to_string().contains("unused") && entry["cause"].to_string().contains("panicked"),
            "{entry}"
        );
        skip_entry(&cluster, node, &[DEFECT], &["--revision", "1"]).await?.assert_refused(&["nothing was changed"]);
        skip_entry(&cluster, node, &[DEFECT], &["--revision", &entry["revision"].to_string()]).await?.done();
        shown.push(entry["digest"].clone());
    }
    assert_eq!(shown[0], shown[1]);

    for node in 1..=3 {
        start_with_defect(&mut cluster, node)?;
    }
    for node in 1..=3 {
        cluster.until_ready(node).await?;
    }
    assert_allowed(&cluster, &views("ann", "plan")).await;
    cluster.agreed_hash().await?;
    let endpoint = [("PORTCULLIS_ENDPOINT", cluster.node(3).client_address.as_str())];
    assert!(run_in(&endpoint, &["role", "list"]).await?.done().contains("unused"));
    let audited = run_in(&endpoint, &["audit", "tail", "--command", "SkipEntry"]).await?.done();
    assert!(audited.contains("node:skip-entry"), "{audited}");
    cluster.finish_unchecked();
    Ok(())
}
