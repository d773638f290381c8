//! Once a subject's risk score is set, no node uses the previous score.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::try_join_all;
use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};

use crate::callers::{key_of, right};
use crate::checks::{assert_allowed, assert_denied, views};
use crate::locks::check_continuously;
use crate::revocation::touch;

/// The number of times that the score is raised and lowered.
const ROUNDS: u64 = 30;
const SCHEMA: &str = "caveat calm(subject_risk int) { subject_risk < 50 }
    definition user {}
    definition group { relation member: user }
    definition document { relation reader: user with calm | group#member with calm permission view = reader }";

fn score(subject: &str, score: u32) -> v1::SetRiskScoreRequest {
    v1::SetRiskScoreRequest { subject: subject.to_owned(), score, ..v1::SetRiskScoreRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_decides_by_an_older_score() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    let schema = v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..v1::WriteSchemaRequest::default() };
    cluster.client(1).write_schema(schema).await?;
    let relationships = ["group:eng#member@user:alice", "document:plan#reader@group:eng#member[calm]"];
    cluster.client(2).write_relationships(touch(&relationships)).await?;
    cluster.client(3).set_risk_score(score("user:alice", 0)).await?;
    let question = views("alice", "plan");
    let (turns, done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let say = async {
        for round in 0..ROUNDS {
            assert_allowed(&cluster, &question).await;
            cluster.client(1 + round % 3).set_risk_score(score("user:alice", 50)).await?;
            turns.fetch_add(1, Ordering::SeqCst);
            assert_denied(&cluster, &question).await;
            turns.fetch_add(1, Ordering::SeqCst);
            cluster.client(1 + (round + 1) % 3).set_risk_score(score("user:alice", 49)).await?;
        }
        done.store(true, Ordering::SeqCst);
        anyhow::Ok(())
    };
    let asked = try_join_all((1..=3).map(|id| check_continuously(cluster.client(id), &turns, &done)));
    let ((), denied) = tokio::try_join!(say, asked)?;
    // On every node, historical checks use the score at that revision.
    let high = cluster.client(1).set_risk_score(score("user:alice", 90)).await?.position.unwrap_or_default();
    cluster.client(2).set_risk_score(score("user:alice", 0)).await?;
    assert_allowed(&cluster, &question).await;
    let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(high.token)) });
    assert_denied(&cluster, &v1::CheckRequest { consistency, ..question }).await;
    assert!(denied.iter().sum::<usize>() > 0, "no check ran while the score was high");
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_permission_to_set_scores_does_not_allow_reading_them() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(3, &[]).await?;
    let root = cluster.client(1);
    let role = v1::CreateRoleRequest { tenant: "system".to_owned(), ..requests::role("scorer", ["tenant#score"]) };
    root.create_role(role).await?;
    root.create_grant(right("service:edr", "scorer", "default")).await?;
    let watcher = cluster.node(2).client_of(&key_of(root, "service:edr").await?.key)?;
    watcher.set_risk_score(score("user:alice", 7)).await?;
    let get = v1::GetRiskScoreRequest { subject: "user:alice".to_owned(), ..v1::GetRiskScoreRequest::default() };
    assert_eq!(watcher.get_risk_score(get.clone()).await.unwrap_err().reason(), "PERMISSION_DENIED");
    assert_eq!(root.get_risk_score(get).await?.risk_score.map(|risk| risk.score), Some(7));
    let too_high = watcher.set_risk_score(score("user:alice", 101)).await.unwrap_err();
    assert!(
        too_high.to_string().contains("`101` is not a valid risk score: give a number from 0 to 100"),
        "{too_high}"
    );
    cluster.finish()
}
