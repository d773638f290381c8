//! A node that cannot reach a majority fails fresh reads before the deadline.

use std::time::Duration;

use futures::future::join_all;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::revocation::touch;

/// The caller's timeout.
const DEADLINE: Duration = Duration::from_secs(1);
/// The number of checks sent to the minority.
const QUESTIONS: usize = 5;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_followers_fails_reads_as_not_fresh() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    let leader = cluster.leader().await?;
    let followers = cluster.followers().await?;
    for follower in &followers {
        cluster.pause(*follower)?;
    }
    assert_cut_off(&cluster.node(leader).client_within(DEADLINE)?).await?;
    for follower in &followers {
        cluster.resume(*follower)?;
    }
    assert_works(&cluster, &followers).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_follower_fails_reads_as_not_fresh() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    let leader = cluster.leader().await?;
    let followers = cluster.followers().await?;
    let (alone, killed) = (followers[0], [leader, followers[1]]);
    for id in killed {
        cluster.kill(id)?;
    }
    assert_cut_off(&cluster.node(alone).client_within(DEADLINE)?).await?;
    for id in killed {
        cluster.restart_unready(id)?;
    }
    assert_works(&cluster, &killed).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_another_leader_dropped_do_not_hold_up_additions() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let leader = cluster.leader().await?;
    let followers = cluster.followers().await?;
    let impatient = cluster.node(leader).client_within(DEADLINE / 4)?;
    // Deletions are admitted beyond the write budget, and these fill it several times.
    let members: Vec<String> = (0..10).map(|nth| format!("group:{nth}#member@user:{}", "x".repeat(1_000))).collect();
    let mut deletion = touch(&members.iter().map(String::as_str).collect::<Vec<_>>());
    for update in &mut deletion.updates {
        update.set_operation(v1::relationship_update::Operation::Delete);
    }
    for follower in &followers {
        cluster.kill(*follower)?;
    }
    assert!(
        join_all((0..80).map(|_| impatient.write_relationships(deletion.clone()))).await.iter().all(Result::is_err)
    );
    cluster.pause(leader)?;
    for follower in &followers {
        cluster.restart_unready(*follower)?;
    }
    let other = cluster.client(followers[0]).clone();
    let adds = async || Ok(other.write_relationships(touch(&["group:g#member@user:a"])).await.is_ok());
    wait::until_true("another leader", WAIT_TIMEOUT, adds).await?;
    cluster.resume(leader)?;
    let returns = async || Ok(other.transfer_leader(v1::TransferLeaderRequest { to: leader }).await.is_ok());
    wait::until_true("the first node to lead again", WAIT_TIMEOUT, returns).await?;
    cluster.client(leader).create_grant(may_view("alice", "plan")).await?;
    cluster.finish()
}

/// A leader that was paused during an election is unaware of it, and must not serve its stale state.
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_leader_never_returns_a_stale_allow() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    for round in 0..3 {
        let document = format!("plan-{round}");
        cluster.client_of_all()?.create_grant(may_view("alice", &document)).await?;
        assert_allowed(&cluster, &views("alice", &document)).await;
        let frozen = cluster.leader().await?;
        cluster.pause(frozen)?;
        let others = cluster.client_of_all()?;
        others.revoke_grants(requests::revoke(&document)).await?;
        cluster.resume(frozen)?;
        let client = cluster.client(frozen);
        wait::until_true("the node that was frozen to answer", WAIT_TIMEOUT, async || {
            let answer = client.check(views("alice", &document)).await;
            assert_ne!(answer.as_ref().map(v1::CheckResponse::decision), Ok(v1::Decision::Allow), "round {round}");
            Ok(answer.is_ok())
        })
        .await?;
    }
    cluster.agreed_hash().await?;
    cluster.finish()
}

/// Asserts that after the lease expires, reads and writes fail by their deadline. Only `minimize_latency` reads
/// succeed, and they report their age.
async fn assert_cut_off(client: &Client) -> anyhow::Result<()> {
    wait::until_true("the lease to run out", WAIT_TIMEOUT, async || match client.check(views("alice", "plan")).await {
        // Nothing can be revoked meanwhile.
        Ok(answer) => {
            assert_eq!(answer.decision(), v1::Decision::Allow);
            Ok(false)
        }
        // On a busy machine, the client may give up while the lease still holds.
        Err(error) => Ok(error.reason() == "NOT_FRESH"),
    })
    .await?;
    for _ in 0..QUESTIONS {
        assert_refused(&["NOT_FRESH"], async || client.check(views("alice", "plan")).await).await?;
    }
    // Generated clients may send a mode whose flag is false.
    for mode in [v1::consistency::Mode::MinimizeLatency(false), v1::consistency::Mode::FailClosed(false)] {
        let request =
            v1::CheckRequest { consistency: Some(v1::Consistency { mode: Some(mode) }), ..views("alice", "plan") };
        assert_refused(&["NOT_FRESH"], async || client.check(request.clone()).await).await?;
    }
    assert_refused(&["NOT_FRESH"], async || client.list_grants(v1::ListGrantsRequest::default()).await).await?;
    assert_refused(&["NO_LEADER", "OUTCOME_UNKNOWN"], async || client.create_grant(may_view("alice", "draft")).await)
        .await?;

    let any_age = requests::check_minimize_latency("user:alice", "view", "document:plan");
    let mut ages = Vec::new();
    for _ in 0..QUESTIONS {
        let answer = client.check(any_age.clone()).await?;
        assert_eq!(answer.decision(), v1::Decision::Allow);
        ages.push(answer.evaluation.map_or(0, |evaluation| evaluation.age_ms));
    }
    let waited = u64::try_from((DEADLINE * 2).as_millis())?;
    assert!(ages.iter().all(|age| *age >= waited), "the node was isolated for longer than the reported ages {ages:?}");
    Ok(())
}

/// Asserts that a call fails with one of these reasons. The client gives up at the deadline, so a reason from the node proves
/// that it responded in time. On a busy machine the client may give up first, and the call is repeated.
async fn assert_refused<T: std::fmt::Debug>(
    reasons: &[&str],
    call: impl AsyncFn() -> Result<T, Error>,
) -> anyhow::Result<()> {
    wait::until_true(&format!("a refusal with {reasons:?}"), WAIT_TIMEOUT, async || {
        let error = call().await.expect_err("a node without a majority cannot answer");
        assert_eq!(error.kind(), Kind::Unavailable, "{error}");
        Ok(reasons.contains(&error.reason()))
    })
    .await
}

/// Asserts that the cluster has recovered.
async fn assert_works(cluster: &Cluster, returned: &[u64]) -> anyhow::Result<()> {
    let question = views("alice", "plan");
    for id in returned {
        wait::until_true(&format!("node {id} to answer"), WAIT_TIMEOUT, async || {
            Ok(cluster.client(*id).check(question.clone()).await.is_ok())
        })
        .await?;
    }
    cluster.client_of_all()?.revoke_grants(requests::revoke("plan")).await?;
    assert_denied(cluster, &question).await;
    cluster.agreed_hash().await?;
    Ok(())
}
