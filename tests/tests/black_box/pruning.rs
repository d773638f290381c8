//! Archived change records are pruned on every node, and the audit log still verifies.

use std::time::Duration;

use anyhow::Context as _;
use portcullis_tests::{Cluster, wait};

use crate::tenant_export::{assert_fails, run};

const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Creates and revokes a grant, which lets the start of history advance, and returns the revision of the revocation.
pub(crate) async fn churn(cluster: &Cluster) -> anyhow::Result<u64> {
    let id = run(cluster, "grant|user:ann|viewer|doc:a").await.done();
    let revoked = run(cluster, &format!("revoke|{}|-o|json", id.trim())).await.done();
    let revoked: serde_json::Value = serde_json::from_str(&revoked)?;
    revoked["position"]["revision"].as_u64().context("there is no revision")
}

pub(crate) async fn until_reached(cluster: &Cluster, gauge: &str, revision: u64) -> anyhow::Result<u64> {
    let reached = async || Ok(cluster.node(2).gauge(gauge).await.ok().filter(|reached| *reached >= revision));
    wait::until(gauge, WAIT_TIMEOUT, reached).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_proofs_and_awaited_events() -> anyhow::Result<()> {
    const PRUNED: &str = "portcullis_changes_pruned_revision";
    let folder = tempfile::tempdir()?;
    let folder = folder.path().display();
    let flags = format!(
        "--history-retention-s 1 --change-retention-s 1 --backup-to {folder}/backups --archive-changes --webhook-allow 127.0.0.1/32"
    );
    let cluster = Cluster::start_with(2, &flags.split(' ').collect::<Vec<_>>()).await?;
    // The endpoint accepts connections and never answers.
    let endpoint = std::net::TcpListener::bind("127.0.0.1:0")?;
    let create_webhook = format!("webhook|create|hook|--url|https://{}/|--event", endpoint.local_addr()?);
    for line in ["role|create|viewer|--permission|doc#view", &format!("{create_webhook}|lock.created")] {
        run(&cluster, line).await.done();
    }
    std::fs::write(format!("{folder}/head"), run(&cluster, "audit|head").await.done())?;
    let old = churn(&cluster).await?;
    run(&cluster, "lock|add|user:eve|--reason|stolen").await.done();
    let blocked = churn(&cluster).await?;

    // The webhook has delivered nothing, and holds back pruning only from its first event on.
    until_reached(&cluster, "portcullis_history_floor_revision", blocked).await?;
    until_reached(&cluster, PRUNED, old).await?;
    assert!(run(&cluster, "audit|tail|--records|--command|CreateLock").await.done().contains("eve"));
    run(&cluster, "webhook|delete|hook").await.done();
    until_reached(&cluster, PRUNED, blocked - 1).await?;
    cluster.agreed_hash().await?;

    assert_fails(&cluster, "audit|tail|--records|--command|CreateLock", "`change-retention-s`").await;
    assert_fails(&cluster, "audit|show|0", "`change-retention-s`").await;
    run(&cluster, "audit|prove|0").await.done();
    run(&cluster, &format!("audit|export|--out|{folder}/log")).await.done();
    let key = run(&cluster, "audit|keys").await.done();
    let verified =
        run(&cluster, &format!("audit|verify|{folder}/log|--key|{}|--previous-head|{folder}/head", key.trim()))
            .await
            .done();
    assert!(verified.starts_with("intact"), "{verified}");
    run(&cluster, "audit|erase|user:ann").await.done();
    assert!(!run(&cluster, "audit|tail|-n|1000").await.done().contains("user:ann"));
    cluster.agreed_hash().await?;
    cluster.finish()
}
