//! An elevated-only role applies only through access requests. Once the update returns, its standing grants allow
//! nothing on any node.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::try_join_all;
use portcullis_client::{Client, v1};
use portcullis_tests::{Cluster, requests};
use v1::grant::State;

use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::locks::check_continuously;
use crate::shell::run_in;

/// The number of times that the role is made elevated-only.
const ROUNDS: usize = 10;

async fn mark(client: &Client, elevated_only: bool) -> anyhow::Result<u64> {
    let request = v1::EditRoleRequest {
        id: VIEWER.to_owned(),
        update_mask: Some(portcullis_client::FieldMask { paths: vec!["elevated_only".to_owned()] }),
        elevated_only,
        ..v1::EditRoleRequest::default()
    };
    let answer = client.edit_role(request).await?;
    assert_eq!(answer.role.unwrap_or_default().elevated_only, elevated_only);
    Ok(answer.dormant_grants)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_allows_by_a_standing_grant_of_an_elevated_only_role() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let question = views("alice", "plan");
    assert_allowed(&cluster, &question).await;
    let (turns, done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let change = async {
        for (_, node) in (0..ROUNDS).zip((1..=3).cycle()) {
            assert_eq!(mark(cluster.client(node), true).await?, 1);
            turns.fetch_add(1, Ordering::SeqCst);
            assert_denied(&cluster, &question).await;
            turns.fetch_add(1, Ordering::SeqCst);
            assert_eq!(mark(cluster.client(node), false).await?, 0);
            assert_allowed(&cluster, &question).await;
        }
        done.store(true, Ordering::SeqCst);
        anyhow::Ok(())
    };
    let asked = try_join_all((1..=3).map(|id| check_continuously(cluster.client(id), &turns, &done)));
    tokio::try_join!(change, asked)?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_elevated_only_role_is_obtained_only_by_request() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    client.create_role(requests::role("other", ["document#edit"])).await?;
    client.create_grant(may_view("alice", "plan")).await?;
    client.create_grant(requests::grant("edits", "user:alice", "other", "document:plan")).await?;
    mark(client, true).await?;
    let refused = client.create_grant(may_view("bob", "memo")).await.unwrap_err();
    assert_eq!(refused.reason(), "ROLE_ELEVATED_ONLY");

    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |line: &str| run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await;
    run("entitlement create see --role viewer --scope document:plan --who user:carol").await?.done();
    run("--as user:carol request create see --id asked").await?.done();
    assert_allowed(&cluster, &views("carol", "plan")).await;
    assert_denied(&cluster, &views("alice", "plan")).await;
    assert_eq!(run("check user:alice view document:plan --explain").await?.status, Some(1));
    assert!(run("role get viewer").await?.done().contains("elevated only"));
    assert!(run("role list").await?.done().contains("request only"));

    // The pages exclude requested grants and include dormant ones.
    let mut request = v1::ListGrantsRequest { standing_only: true, page_size: 1, ..v1::ListGrantsRequest::default() };
    let mut standing = Vec::new();
    loop {
        let page = client.list_grants(request.clone()).await?;
        standing.extend(page.grants.iter().map(|grant| (grant.id.clone(), grant.state())));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    assert_eq!(standing, [("edits".to_owned(), State::Active), ("plan".to_owned(), State::Dormant)]);
    let report = run("grants list --standing").await?.done();
    assert!(report.contains("DORMANT") && report.contains("SINCE") && !report.contains("asked"), "{report}");
    cluster.finish()
}
