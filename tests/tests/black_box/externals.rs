//! No grant to an external subject outlasts the subject's contract.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use portcullis_client::{Client, v1};
use portcullis_model::Timestamp;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use portcullis_wire::{timestamp, wire_timestamp};
use v1::Decision::Allow;
use v1::grant::State;

use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::shell::run_in;

fn in_ms(ms: u64) -> anyhow::Result<Timestamp> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH)? + Duration::from_millis(ms);
    Ok(Timestamp(i64::try_from(time.as_millis())?))
}

async fn register(client: &Client, subject: &str, until: Timestamp) -> anyhow::Result<u64> {
    let request = v1::CreateExternalSubjectRequest {
        subject: subject.to_owned(),
        sponsor: "user:boss".to_owned(),
        until: Some(wire_timestamp(until)),
        ..v1::CreateExternalSubjectRequest::default()
    };
    Ok(client.create_external_subject(request).await?.capped_grants)
}

async fn grant(client: &Client, id: &str) -> anyhow::Result<v1::Grant> {
    let request = v1::GetGrantRequest { id: id.to_owned(), ..v1::GetGrantRequest::default() };
    client.get_grant(request).await?.grant.context("no grant")
}

/// No node allows at or after the end of the contract, although the grant was created without an expiry.
#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_contract_ends_a_grant_without_expiry() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let until = in_ms(5_000)?;
    assert_eq!(register(cluster.client(2), "user:alice", until).await?, 1);
    assert_allowed(&cluster, &views("alice", "plan")).await;
    wait::closely_until_true("every node to deny", WAIT_TIMEOUT, async || {
        let asked = in_ms(0)?;
        let answers = cluster.ask(&views("alice", "plan")).await;
        let allowed = answers.iter().filter(|(_, answer)| *answer == Ok(Allow)).count();
        assert!(allowed == 0 || asked < until, "at {asked}, after {until}: {answers:?}");
        // Clock uncertainty makes the grant end early. Until the contract ends, new grants are capped and not refused.
        Ok(allowed == 0 && asked >= until)
    })
    .await?;
    let refused = cluster.client(3).create_grant(may_view("alice", "memo")).await.unwrap_err();
    assert_eq!(refused.reason(), "CONTRACT_ENDED");
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_registers_extends_and_removes_an_external_subject() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |line: &str| run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await;
    let added = run("external add user:alice --sponsor user:boss --until 30d --reason audit").await?.done();
    assert!(added.contains("sponsored by user:boss"), "{added}");
    let listed = run("external list").await?.done();
    assert!(listed.contains("user:alice") && listed.contains("audit"), "{listed}");
    assert!(run("external get user:alice").await?.done().contains("external until"));
    let refused = run("external add user:bob --sponsor user:alice --until 30d").await?;
    assert!(refused.stderr.contains("an external subject cannot be a sponsor"), "{refused:?}");

    client.create_grant(may_view("alice", "plan")).await?;
    let end = grant(client, "plan").await?.end.context("it does not end")?;
    let end = timestamp("end", &end)?;
    assert!(end > in_ms(29 * 86_400_000)? && end <= in_ms(30 * 86_400_000)?, "{end}");
    run("external extend user:alice --until 60d").await?.done();
    assert_eq!(grant(client, "plan").await?.end, Some(wire_timestamp(end)));
    let shorter = run("external extend user:alice --until 1d").await?.done();
    assert!(shorter.contains("1 grant ends sooner"), "{shorter}");
    assert!(timestamp("end", &grant(client, "plan").await?.end.context("it does not end")?)? < end);

    run("entitlement create see --role viewer --scope document:memo --who user:alice --max 60d").await?.done();
    let asked = run("--as user:alice request create see --for 30d --id asked").await?.done();
    assert!(asked.starts_with("asked APPROVED, for ") && asked.ends_with(" only\n"), "{asked}");

    run("external remove user:alice").await?.done();
    client.create_grant(requests::grant("ever", "user:alice", "viewer", "document:memo")).await?;
    let ever = grant(client, "ever").await?;
    assert_eq!((ever.state(), ever.end), (State::Active, None));
    assert_denied(&cluster, &views("bob", "plan")).await;
    cluster.finish()
}
