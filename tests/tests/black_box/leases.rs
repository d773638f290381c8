//! Read leases: checks that need no other node, and holders that fail.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use portcullis_client::{Kind, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use v1::Decision::{Allow, Deny};

use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::lease_config::lengthen_leases;

/// The number of checks during which peer messages are counted.
const CHECKS: u64 = 2_000;
const AT_ONCE: usize = 16;
const BY_LEASE: &str = "portcullis_decisions_total{group=\"1\",by=\"lease\"}";
/// The limit on a node's background messages per second: a few per renewal and heartbeat to each peer. `tests/sim`
/// shows, with time stopped, that checks add none.
const MESSAGES_A_SECOND_MAX: u64 = 300;
/// The timeout of a check that is expected to wait.
const SHORT: Duration = Duration::from_secs(1);

async fn cluster_with(documents: &[&str]) -> anyhow::Result<Cluster> {
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    for document in documents {
        cluster.client(1).create_grant(may_view("alice", document)).await?;
        assert_allowed(&cluster, &views("alice", document)).await;
    }
    Ok(cluster)
}

/// Returns the sum of a node's metric series that start with `begin`.
async fn counter(cluster: &Cluster, node: u64, begin: &str) -> anyhow::Result<u64> {
    let (_, metrics) = cluster.node(node).http("/metrics").await?;
    let lines = metrics.lines().filter(|line| line.starts_with(begin));
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_sends_no_message_to_another_node() -> anyhow::Result<()> {
    let cluster = cluster_with(&["plan"]).await?;
    // A short lease can lapse on a busy machine.
    lengthen_leases(&cluster).await?;
    let question = views("alice", "plan");
    for node in [cluster.leader().await?, cluster.followers().await?[0]] {
        // If the checks are slow, the limit on background messages would also cover one message for each check.
        let (messages, by_itself) =
            wait::until("checks that outnumber background messages", WAIT_TIMEOUT, async || {
                let began = Instant::now();
                let messages = counter(&cluster, node, "portcullis_peer_messages_total").await?;
                let leased = counter(&cluster, node, BY_LEASE).await?;
                let checks = stream::iter(0..CHECKS).map(|_| cluster.client(node).check(question.clone()));
                for response in checks.buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
                    assert_eq!(response.expect("the node holds a lease").decision(), Allow);
                }
                let leased = counter(&cluster, node, BY_LEASE).await? - leased;
                let messages = counter(&cluster, node, "portcullis_peer_messages_total").await? - messages;
                assert_eq!(leased, CHECKS, "node {node} did not serve every check from its lease");
                let by_itself = MESSAGES_A_SECOND_MAX * (began.elapsed().as_secs() + 1);
                Ok((by_itself < CHECKS).then_some((messages, by_itself)))
            })
            .await?;
        assert!(messages < by_itself, "node {node} sent {messages} messages during {CHECKS} checks");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_holder_stalls_writes_once_and_is_reported() -> anyhow::Result<()> {
    let mut cluster = cluster_with(&["plan", "draft"]).await?;
    let (leader, killed) = (cluster.leader().await?, cluster.followers().await?[0]);
    cluster.kill(killed)?;
    cluster.client(leader).revoke_grants(requests::revoke("plan")).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;
    assert_allowed(&cluster, &views("alice", "draft")).await;
    let stalls = format!("portcullis_lease_stalls_total{{group=\"1\",holder=\"{killed}\"}}");
    let stalled = counter(&cluster, leader, &stalls).await?;
    assert!(stalled > 0, "the leader does not say that node {killed} held up a write");
    assert!(cluster.node(leader).log().contains("a lease holder is blocking writes"));

    cluster.client(leader).revoke_grants(requests::revoke("draft")).await?;
    assert_denied(&cluster, &views("alice", "draft")).await;
    assert_eq!(counter(&cluster, leader, &stalls).await?, stalled, "it held up a second write");
    cluster.restart(killed).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_holder_never_returns_a_stale_allow() -> anyhow::Result<()> {
    let mut cluster = cluster_with(&[]).await?;
    for round in 0..2 {
        let document = format!("plan-{round}");
        cluster.client_of_all()?.create_grant(may_view("alice", &document)).await?;
        assert_allowed(&cluster, &views("alice", &document)).await;
        // The follower of the previous round is quarantined, and has no lease.
        let (leader, frozen) = (cluster.leader().await?, cluster.followers().await?[round]);
        cluster.pause(frozen)?;
        cluster.client(leader).revoke_grants(requests::revoke(&document)).await?;
        cluster.resume(frozen)?;
        wait::until_true("the node that was frozen to answer", WAIT_TIMEOUT, async || {
            let answer = cluster.client(frozen).check(views("alice", &document)).await;
            assert_ne!(answer.as_ref().map(v1::CheckResponse::decision), Ok(Allow), "round {round}");
            Ok(answer.is_ok())
        })
        .await?;
    }
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_check_affected_by_a_pending_write_waits() -> anyhow::Result<()> {
    let mut cluster = cluster_with(&["plan", "draft"]).await?;
    let (leader, frozen) = (cluster.leader().await?, cluster.followers().await?[0]);
    lengthen_leases(&cluster).await?;
    let (client, impatient) = (cluster.client(leader).clone(), cluster.node(leader).client_within(SHORT)?);
    cluster.pause(frozen)?;
    let caller = cluster.node(leader).client_within(WAIT_TIMEOUT)?;
    let revoked = tokio::spawn(async move { caller.revoke_grants(requests::revoke("plan")).await });
    wait::until_true("the revocation to be under way", WAIT_TIMEOUT, async || {
        Ok(cluster.node(leader).gauge("portcullis_lease_pending_entries").await? > 0)
    })
    .await?;

    // Unaffected checks are served under the lease. The client's timeout ends long before the paused holder's lease.
    assert_eq!(client.check(views("alice", "draft")).await?.decision(), Allow);
    assert_eq!(client.check(views("bob", "plan")).await?.decision(), Deny);
    // An affected check waits until the write is visible, unless it fails closed.
    let waited = impatient.check(views("alice", "plan")).await.expect_err("the paused holder may still allow");
    assert_eq!(waited.kind(), Kind::Unavailable, "{waited}");
    let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::FailClosed(true)) });
    let closed = client.check(v1::CheckRequest { consistency, ..views("alice", "plan") }).await?;
    assert_eq!(closed.decision(), Deny);
    assert!(!revoked.is_finished(), "the revocation was acknowledged while a lease was left");

    cluster.resume(frozen)?;
    assert_eq!(revoked.await??.ids, ["plan"]);
    assert_eq!(client.check(views("alice", "plan")).await?.decision(), Deny);
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_reports_lease_holders_and_why_a_lease_is_missing() -> anyhow::Result<()> {
    let mut cluster = cluster_with(&[]).await?;
    let (leader, followers) = (cluster.leader().await?, cluster.followers().await?);
    let client = cluster.client(leader).clone();
    let status = client.status(v1::StatusRequest {}).await?;
    for node in &status.nodes {
        let lease = node.lease.clone().unwrap_or_default();
        assert!(lease.held && lease.seconds_left > 0.0 && lease.epoch == status.term, "node {}: {lease:?}", node.id);
    }
    let explained = v1::ExplainRequest { item: views("alice", "plan").item, ..v1::ExplainRequest::default() };
    let used = client.explain(explained).await?.evaluation.and_then(|evaluation| evaluation.lease).unwrap_or_default();
    assert!(used.by == "lease" && used.epoch == status.term && used.left_ms > 0, "{used:?}");

    for follower in &followers {
        cluster.pause(*follower)?;
    }
    let own = wait::until("the leader's own lease to run out", WAIT_TIMEOUT, async || {
        let status = client.status(v1::StatusRequest {}).await?;
        let own = status.nodes.into_iter().find(|node| node.id == leader).and_then(|node| node.lease);
        Ok(own.filter(|lease| !lease.held && !lease.reason.is_empty()))
    })
    .await?;
    assert_eq!(own.reason, "the leader has not been confirmed by a majority within the lease length");
    for follower in &followers {
        cluster.resume(*follower)?;
    }
    cluster.finish()
}
