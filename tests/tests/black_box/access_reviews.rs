//! An access review completes at its deadline, even after a leader change, and undecided grants are revoked on every
//! node.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, Options, v1};
use portcullis_model::limit;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use v1::Decision::{Allow, Deny};
use v1::access_review::State;
use v1::create_access_review_request::Until;

use crate::callers::{key_of, right};
use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::credentials::{Issuer, write};

/// A review of all grants, with `user:lea` as the reviewer.
fn review(id: &str, lasts: Duration) -> anyhow::Result<v1::CreateAccessReviewRequest> {
    Ok(v1::CreateAccessReviewRequest {
        id: id.to_owned(),
        all: true,
        reviewers: vec!["user:lea".to_owned()],
        until: Some(Until::Duration(lasts.try_into()?)),
        unanswered: v1::Fate::Revoke.into(),
        ..v1::CreateAccessReviewRequest::default()
    })
}

fn decision(id: &str, grant: &str, decision: v1::Fate) -> v1::DecideAccessReviewRequest {
    v1::DecideAccessReviewRequest {
        id: id.to_owned(),
        grants: vec![grant.to_owned()],
        decision: decision.into(),
        ..v1::DecideAccessReviewRequest::default()
    }
}

async fn fetch(client: &Client, id: &str) -> anyhow::Result<v1::GetAccessReviewResponse> {
    let request = v1::GetAccessReviewRequest { id: id.to_owned(), ..v1::GetAccessReviewRequest::default() };
    Ok(client.get_access_review(request).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_ends_when_it_is_due_although_the_leader_dies() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    for user in ["alice", "bob", "cid"] {
        root.create_grant(requests::grant(user, &format!("user:{user}"), VIEWER, "document:plan")).await?;
    }
    let leader = cluster.leader().await?;
    let other = 1 + leader % 3;
    let made = root.create_access_review(review("", Duration::from_secs(8))?).await?;
    let id = made.review.context("no review")?.id;
    assert!(id.starts_with("v-"), "{id}");
    let address = cluster.node(other).client_address.clone();
    let lea = Client::new(Options { run_as: Some("user:lea".parse()?), ..Options::new([address]) })?;
    lea.decide_access_review(decision(&id, "alice", v1::Fate::Keep)).await?;
    lea.decide_access_review(decision(&id, "bob", v1::Fate::Revoke)).await?;
    assert_denied(&cluster, &views("bob", "plan")).await;
    assert_allowed(&cluster, &views("cid", "plan")).await;
    cluster.kill(leader)?;
    wait::until_true("the review to be completed", WAIT_TIMEOUT, async || {
        let review = fetch(cluster.client(other), &id).await?.review.unwrap_or_default();
        Ok(review.state() == State::Completed)
    })
    .await?;
    for (user, expected) in [("alice", Allow), ("bob", Deny), ("cid", Deny)] {
        let answers = cluster.ask(&views(user, "plan")).await;
        assert!(answers.iter().all(|(_, answer)| *answer == Ok(expected)), "{user}: {answers:?}");
    }
    let refused = lea.decide_access_review(decision(&id, "alice", v1::Fate::Revoke)).await.unwrap_err();
    assert_eq!(refused.reason(), "ACCESS_REVIEW_CLOSED", "{refused}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_needs_the_permission_and_an_assignment() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    let grant = root.create_grant(may_view("alice", "plan")).await?.grant.unwrap_or_default().id;
    root.create_access_review(review("q3", Duration::from_hours(1))?).await?;
    let answer = decision("q3", &grant, v1::Fate::Revoke);
    root.create_grant(right("user:max", "reviewer", "default")).await?;
    root.create_grant(right("user:lea", "reader", "default")).await?;
    let lea = cluster.node(1).client_of(&key_of(root, "user:lea").await?.key)?;
    let max = cluster.node(1).client_of(&key_of(root, "user:max").await?.key)?;
    assert_eq!(lea.decide_access_review(answer.clone()).await.unwrap_err().reason(), "PERMISSION_DENIED");
    assert_eq!(max.decide_access_review(answer.clone()).await.unwrap_err().reason(), "NOT_REVIEWER");
    root.create_grant(right("user:lea", "reviewer", "default")).await?;
    lea.decide_access_review(answer).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_does_not_certify_a_grant_of_a_group_in_its_token() -> anyhow::Result<()> {
    let (issuer, folder) = (Issuer::new(1), tempfile::tempdir()?);
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_authenticated(1, &["--callers-file", &callers]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(right("user:lea", "reviewer", "default")).await?;
    for group in ["eng", "sales"] {
        root.create_grant(requests::grant(group, &format!("group:{group}#member"), VIEWER, "document:plan")).await?;
    }
    root.create_access_review(review("q1", Duration::from_hours(1))?).await?;
    let lea = cluster.node(1).client_of(&issuer.token(3_600, &serde_json::json!({"sub": "lea", "groups": ["eng"]})))?;
    let refused = lea.decide_access_review(decision("q1", "eng", v1::Fate::Keep)).await.unwrap_err();
    assert!(refused.to_string().contains("`user:lea` benefits from grant `eng`"), "{refused}");
    lea.decide_access_review(decision("q1", "sales", v1::Fate::Keep)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_on_a_group_stops_a_reviewer_who_is_in_it_by_token() -> anyhow::Result<()> {
    let (issuer, folder) = (Issuer::new(1), tempfile::tempdir()?);
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_authenticated(1, &["--callers-file", &callers]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(right("user:lea", "reviewer", "default")).await?;
    for user in ["ann", "bob"] {
        root.create_grant(requests::grant(user, &format!("user:{user}"), VIEWER, "document:plan")).await?;
    }
    root.create_access_review(review("q1", Duration::from_hours(1))?).await?;
    let claims = serde_json::json!({"sub": "lea", "groups": ["eng"]});
    let lea = cluster.node(1).client_of(&issuer.token(3_600, &claims))?;
    lea.decide_access_review(decision("q1", "ann", v1::Fate::Keep)).await?;
    root.create_lock(requests::lock("incident", "group:eng#member")).await?;
    let refused = lea.decide_access_review(decision("q1", "bob", v1::Fate::Keep)).await.unwrap_err();
    assert!(refused.to_string().contains("`user:lea` is locked"), "{refused}");
    // A lock that the stored data shows is still named.
    root.create_lock(requests::lock("by-name", "user:lea")).await?;
    let refused = lea.decide_access_review(decision("q1", "bob", v1::Fate::Keep)).await.unwrap_err();
    assert!(refused.to_string().contains("by-name"), "{refused}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_review_is_paginated_and_completes_in_one_call() -> anyhow::Result<()> {
    const GRANTS: usize = 1_200;
    const AT_ONCE: usize = 100;
    let cluster = Cluster::start(1).await?;
    let client = &cluster.node(1).client_within(WAIT_TIMEOUT)?;
    make_viewer(client).await?;
    let grant = |nth: usize| client.create_grant(requests::grant("", &format!("user:u{nth}"), VIEWER, "document:plan"));
    stream::iter(0..GRANTS).map(grant).buffer_unordered(AT_ONCE).try_collect::<Vec<_>>().await?;
    client.create_access_review(review("all", Duration::from_hours(1))?).await?;
    let first = fetch(client, "all").await?;
    assert_eq!(first.grants.len(), limit::PAGE_DEFAULT);
    let page_token = first.next_page_token;
    let next = v1::GetAccessReviewRequest { id: "all".to_owned(), page_token, ..v1::GetAccessReviewRequest::default() };
    assert_eq!(client.get_access_review(next).await?.grants.len(), GRANTS - limit::PAGE_DEFAULT);
    let complete =
        v1::CompleteAccessReviewRequest { id: "all".to_owned(), ..v1::CompleteAccessReviewRequest::default() };
    client.complete_access_review(complete).await?;
    let live = v1::ListGrantsRequest { active_only: true, ..v1::ListGrantsRequest::default() };
    assert!(client.list_grants(live).await?.grants.is_empty());
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_members_as_reviewer_and_an_empty_export_get_warnings() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    crate::checks::make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(crate::checks::may_view("ann", "plan")).await?;
    let create = "access-review create --all --due 1h --unanswered keep --reason test --reviewer";
    for (line, warning, warns) in [
        (format!("{create} group:leads"), "`group:leads#member`", true),
        (format!("{create} group:leads#member"), "the group itself", false),
        ("request list --entitlement prd --state APPROVED -o csv".to_owned(), "no request under `prd`", true),
    ] {
        let ended = crate::gateways::run(&cluster, &line).await?;
        assert!(ended.status == Some(0) && ended.stderr.contains(warning) == warns, "{line}: {ended:?}");
    }
    cluster.finish()
}
