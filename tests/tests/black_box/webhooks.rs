//! Webhooks deliver every event at least once and in order despite failures, and never to a forbidden destination.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::callers::assert_on_no_disk;
use crate::checks::{make_viewer, may_view};
use crate::endpoint::{Endpoint, ReceivedRequest};
use crate::shell;

/// Allows webhooks to reach the test endpoints.
const LOOPBACK: [&str; 2] = ["--webhook-allow", "127.0.0.0/8"];

/// Creates a webhook for all events, and returns its secret.
async fn make(client: &Client, url: &str) -> anyhow::Result<String> {
    let request =
        v1::CreateWebhookRequest { id: "hook".to_owned(), url: url.to_owned(), ..v1::CreateWebhookRequest::default() };
    Ok(client.create_webhook(request).await?.secret)
}

async fn webhook(client: &Client) -> anyhow::Result<v1::Webhook> {
    let request = v1::GetWebhookRequest { id: "hook".to_owned(), ..v1::GetWebhookRequest::default() };
    client.get_webhook(request).await?.webhook.context("there is no webhook in the answer")
}

/// Returns the distinct delivered events in order of first arrival. Each must be signed, and identical on redelivery.
fn verified_events(taken: &[ReceivedRequest], secret: &str) -> anyhow::Result<Vec<String>> {
    let (mut bodies, mut told) = (BTreeMap::new(), Vec::new());
    let mut last = (0, 0);
    for one in taken {
        ensure!(one.is_signed(secret), "{one:?} is not signed");
        let event = one.event()?;
        ensure!(event["id"] == one.header("webhook-id"), "{one:?} has another id than its event");
        if let Some(before) = bodies.insert(one.header("webhook-id").to_owned(), one.body.clone()) {
            ensure!(before == one.body, "{one:?} came as another event before");
            continue;
        }
        let place = place(one.header("webhook-id"))?;
        ensure!(place > last, "{place:?} arrived after {last:?}");
        last = place;
        let data = &event["data"];
        let ids = ["grant", "request", "role"].iter().find_map(|object| data[object]["id"].as_str());
        let about = ids.or(data["roleDeleted"].as_str());
        let kind = event["type"].as_str().unwrap_or_default().trim_start_matches("portcullis.");
        told.push(format!("{kind} {}", about.unwrap_or("-")));
    }
    Ok(told)
}

/// Parses the revision and effect index at the end of an event id.
fn place(id: &str) -> anyhow::Result<(u64, u64)> {
    let mut parts = id.rsplit('-');
    let (effect, revision) = (parts.next().context("no effect")?, parts.next().context("no revision")?);
    Ok((revision.parse()?, effect.parse()?))
}

/// Waits for the last expected event, then asserts that exactly the expected events were delivered.
async fn until_delivered(endpoint: &Endpoint, secret: &str, expected: &[String]) -> anyhow::Result<()> {
    let last = expected.last().context("nothing is expected")?;
    let what = format!("`{last}` to be delivered");
    let delivered = wait::until(&what, WAIT_TIMEOUT, async || {
        let delivered = verified_events(&endpoint.taken(), secret)?;
        Ok(delivered.contains(last).then_some(delivered))
    })
    .await?;
    assert_eq!(delivered, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_event_is_delivered_in_order_despite_failures() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(3, &LOOPBACK).await?;
    let (all, mut endpoint) = (cluster.client_of_all()?, Endpoint::open().await?);
    make_viewer(&all).await?;
    // Changes made before the webhook existed are not delivered.
    let secret = make(&all, &endpoint.url()).await?;
    let mut expected = Vec::new();
    let grant = async |id: &str, expected: &mut Vec<String>| {
        expected.push(format!("grant.created {id}"));
        all.create_grant(may_view("alice", id)).await.map(drop)
    };
    for id in ["a", "b", "c"] {
        grant(id, &mut expected).await?;
    }
    all.revoke_grants(requests::revoke("b")).await?;
    all.create_role(requests::role("editor", ["document#edit"])).await?;
    all.delete_role(v1::DeleteRoleRequest { id: "editor".to_owned(), ..v1::DeleteRoleRequest::default() }).await?;
    expected.extend(["grant.revoked b", "role.changed editor", "role.deleted editor"].map(str::to_owned));
    until_delivered(&endpoint, &secret, &expected).await?;

    // The endpoint is down, and the leader is killed with undelivered events.
    endpoint.close().await;
    for nth in 0..5 {
        grant(&format!("down-{nth}"), &mut expected).await?;
    }
    let leader = cluster.leader().await?;
    cluster.kill(leader)?;
    for nth in 0..5 {
        grant(&format!("failover-{nth}"), &mut expected).await?;
    }
    endpoint.reopen().await?;
    until_delivered(&endpoint, &secret, &expected).await?;

    // The leader is killed during delivery.
    cluster.restart(leader).await?;
    let leader = cluster.leader().await?;
    for nth in 0..40 {
        grant(&format!("midst-{nth}"), &mut expected).await?;
        if nth == 20 {
            cluster.kill(leader)?;
        }
    }
    until_delivered(&endpoint, &secret, &expected).await?;
    cluster.restart(leader).await?;
    wait::until_true("delivery progress to be recorded", WAIT_TIMEOUT, async || {
        let webhook = webhook(&all).await?;
        let last = endpoint.taken().last().map(|taken| place(taken.header("webhook-id"))).transpose()?;
        Ok(last.is_some_and(|(revision, _)| webhook.told_revision >= revision))
    })
    .await?;
    let raw = BASE64_STANDARD.decode(secret.trim_start_matches("whsec_"))?;
    assert_on_no_disk(&cluster, &raw)?;
    assert_on_no_disk(&cluster, secret.as_bytes())?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

/// Runs a `webhook` subcommand against node 1.
async fn run(cluster: &Cluster, args: &[&str]) -> anyhow::Result<shell::CommandOutput> {
    let endpoint = ["--endpoint", &cluster.node(1).client_address, "webhook"];
    shell::run_in(&[], &[&endpoint, args].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_event_becomes_a_dead_letter_and_can_be_redelivered() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &[&LOOPBACK[..], &["--webhook-attempts", "2"]].concat()).await?;
    let endpoint = Endpoint::open().await?;
    let url = endpoint.url();
    let create = ["create", "hook", "--url", &url, "--event", "role.changed", "--event", "grant.created"];
    let secret = run(&cluster, &create).await?.done().trim().to_owned();
    run(&cluster, &create).await?.assert_refused(&["webhook `hook` already exists"]);
    let tested = run(&cluster, &["test", "hook"]).await?.done();
    assert!(tested.starts_with("webhook hook accepted event test-"), "{tested}");
    let test = endpoint.taken().pop().context("nothing was sent")?;
    ensure!(test.is_signed(&secret) && test.event()?["type"] == "portcullis.webhook.test", "{test:?}");
    endpoint.forget();

    endpoint.answer(500);
    make_viewer(cluster.client(1)).await?;
    wait::until_true("an event to become a dead letter", WAIT_TIMEOUT, async || {
        Ok(webhook(cluster.client(1)).await?.dead_letters == 1)
    })
    .await?;
    let given_up = endpoint.taken();
    assert_eq!(given_up.len(), 2);
    run(&cluster, &["test", "hook"]).await?.assert_refused(&["failed: the endpoint answered with status 500"]);
    endpoint.answer(204);
    endpoint.forget();

    // Later events are delivered, except for kinds that the webhook did not select.
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    cluster.client(1).revoke_grants(requests::revoke("plan")).await?;
    cluster.client(1).create_grant(may_view("alice", "notes")).await?;
    until_delivered(&endpoint, &secret, &["grant.created plan", "grant.created notes"].map(str::to_owned)).await?;
    let listed = run(&cluster, &["dead-letters", "hook"]).await?.done();
    assert!(listed.contains("role.changed") && listed.contains("the endpoint answered with status 500"), "{listed}");
    let (revision, _) = place(given_up[0].header("webhook-id"))?;
    let none = (revision - 1).to_string();
    run(&cluster, &["redeliver", "hook", &none]).await?.assert_refused(&["has no dead letter for revision"]);
    endpoint.forget();
    let again = run(&cluster, &["redeliver", "hook", &revision.to_string()]).await?.done();
    assert_eq!(again, "1 event queued for redelivery\n");
    until_delivered(&endpoint, &secret, &["role.changed viewer".to_owned()]).await?;
    assert_eq!(endpoint.taken()[0].header("webhook-id"), given_up[0].header("webhook-id"), "it is the same event");
    wait::until_true("the redelivery to be recorded", WAIT_TIMEOUT, async || {
        Ok(webhook(cluster.client(1)).await?.dead_letters == 0)
    })
    .await?;

    // The secret is shown only at creation.
    for args in [&["get", "hook"][..], &["list"], &["dead-letters", "hook"]] {
        let printed = run(&cluster, args).await?.done();
        assert!(!printed.contains(&secret), "{printed}");
    }
    let (_, metrics) = cluster.node(1).http("/metrics").await?;
    for metric in ["portcullis_webhook_deliveries_total", "portcullis_webhook_lag_seconds", "result=\"given-up\""] {
        assert!(metrics.contains(metric), "{metric} is not in {metrics}");
    }
    run(&cluster, &["delete", "hook"]).await?.done();
    run(&cluster, &["get", "hook"]).await?.assert_refused(&["webhook `hook` does not exist"]);
    cluster.finish()
}

/// These events notify reviewers of a request.
#[tokio::test(flavor = "multi_thread")]
async fn access_request_events_are_delivered() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &LOOPBACK).await?;
    let endpoint = Endpoint::open().await?;
    make_viewer(cluster.client(1)).await?;
    let secret = make(cluster.client(1), &endpoint.url()).await?;
    let who = ["--who", "user:olga", "--approve", "1 of user:lena"];
    let create = ["entitlement", "create", "see", "--role", "viewer", "--scope", "document:plan"];
    for args in [
        &[&create[..], &who].concat()[..],
        &["--as", "user:olga", "request", "create", "see", "--id", "first"],
        &["--as", "user:lena", "review", "deny", "first"],
        &["--as", "user:olga", "request", "create", "see", "--id", "second"],
        &["--as", "user:lena", "review", "approve", "second"],
        &["--as", "user:olga", "relinquish", "second"],
    ] {
        let endpoint = ["--endpoint", &cluster.node(1).client_address];
        shell::run_in(&[], &[&endpoint, args].concat()).await?.done();
    }
    let expected = [
        "request.created first",
        "request.denied first",
        "request.created second",
        "request.approved second",
        "grant.created second",
        "grant.ended second",
    ];
    until_delivered(&endpoint, &secret, &expected.map(str::to_owned)).await?;
    let asked = endpoint.taken()[0].event()?;
    let request = &asked["data"]["request"];
    assert_eq!((&request["beneficiary"], &request["scope"]), (&"user:olga".into(), &"document:plan".into()), "{asked}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_addresses_are_forbidden_with_a_reason() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = Endpoint::open().await?;
    let client = cluster.client(1);
    for (url, says) in [
        (endpoint.url(), "the address 127.0.0.1 is forbidden to webhooks"),
        ("https://[::1]/".to_owned(), "the address ::1 is forbidden"),
        ("https://[::ffff:127.0.0.1]/".to_owned(), "a loopback address"),
        ("https://169.254.169.254/latest/meta-data".to_owned(), "link-local"),
        ("https://0.0.0.0/".to_owned(), "unspecified"),
        ("http://example.org/".to_owned(), "over `https` only"),
    ] {
        let refused = make(client, &url).await.unwrap_err();
        let refused = refused.downcast::<portcullis_client::Error>()?;
        assert_eq!(refused.reason(), "WEBHOOK_URL_FORBIDDEN", "{url}: {refused}");
        assert!(refused.to_string().contains(says), "{url}: {refused}");
    }
    // A host name is resolved only when the node connects.
    make(client, &endpoint.url().replace("http://127.0.0.1", "https://localhost")).await?;
    let refused = run(&cluster, &["test", "hook"]).await?;
    refused.assert_refused(&["is forbidden to webhooks, because it is a loopback address"]);
    assert!(endpoint.taken().is_empty());
    cluster.finish()
}

/// The example receiver in the documentation accepts only correctly signed events.
#[tokio::test(flavor = "multi_thread")]
async fn the_example_receiver_verifies_signatures() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_tls_and_flags(1, &LOOPBACK).await?;
    let secret = format!("whsec_{}", BASE64_STANDARD.encode([7; 32]));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/integrate/webhook_receiver.py");
    let mut receiver = Command::new("python3");
    receiver.arg(script).arg("0").env("WEBHOOK_SECRET", &secret).stdout(Stdio::piped()).kill_on_drop(true);
    let mut receiver = receiver.spawn().context("python3 cannot be started")?;
    let mut lines = BufReader::new(receiver.stdout.take().context("it prints nothing")?).lines();
    let mut line =
        async || tokio::time::timeout(WAIT_TIMEOUT, lines.next_line()).await??.context("the receiver has ended");
    let port = line().await?.rsplit(' ').next().unwrap_or_default().to_owned();

    let client = cluster.client(1);
    for (id, secret) in [("known", secret.clone()), ("other", String::new())] {
        let url = format!("http://127.0.0.1:{port}/");
        let request =
            v1::CreateWebhookRequest { id: id.to_owned(), url, secret, ..v1::CreateWebhookRequest::default() };
        let made = client.create_webhook(request).await?;
        assert_eq!(made.secret.is_empty(), id == "known", "a supplied secret is not returned");
        let tested = client.test_webhook(v1::TestWebhookRequest { id: id.to_owned(), ..<_>::default() }).await?;
        assert_eq!(tested.error, if id == "known" { "" } else { "the endpoint answered with status 401" });
    }
    assert!(line().await?.starts_with("portcullis.webhook.test /tenants/default test-"));
    make_viewer(client).await?;
    assert!(line().await?.starts_with("portcullis.role.changed /tenants/default "));
    receiver.kill().await?;
    assert_on_no_disk(&cluster, &[7; 32])?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_reports_which_webhooks_have_not_confirmed_it() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &[&LOOPBACK[..], &["--webhook-attempts", "2"]].concat()).await?;
    let endpoint = Endpoint::open().await?;
    let url = endpoint.url();
    let deaf = ["create", "hook", "--url", &url, "--confirm", "--event", "grant.revoked"];
    run(&cluster, &deaf).await?.assert_refused(&["must subscribe to their creation: add `grant.created`"]);
    run(&cluster, &["create", "hook", "--url", &url, "--confirm", "--event", "grant.created"]).await?.done();
    make_viewer(cluster.client(1)).await?;
    let until = async |id: &str, wanted: &str| {
        let address = &cluster.node(1).client_address;
        wait::until(&format!("{id} to be {wanted}"), WAIT_TIMEOUT, async || {
            let text = shell::run_in(&[], &["--endpoint", address, "grants", "get", id]).await?.done();
            Ok(text.contains(wanted).then_some(()))
        })
        .await
    };
    // Status 202 means accepted but not yet complete.
    endpoint.answer(202);
    cluster.client(1).create_grant(may_view("alice", "slow")).await?;
    until("slow", "hook: PENDING, not usable there yet").await?;
    until("slow", "hook: FAILED, not usable there: the endpoint is not done yet").await?;
    endpoint.answer(200);
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    until("plan", "hook: CONFIRMED").await?;
    run(&cluster, &["redeliver", "hook"]).await?.done();
    until("slow", "hook: CONFIRMED").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_webhook_of_a_deleted_tenant_delivers_the_revocations_after_a_failover() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(3, &LOOPBACK).await?;
    let (all, mut endpoint) = (cluster.client_of_all()?, Endpoint::open().await?);
    let (acme, system) = (all.for_tenant("acme"), all.for_tenant("system"));
    let create = async || {
        all.create_tenant(v1::CreateTenantRequest { id: "acme".to_owned(), ..Default::default() }).await?;
        make_viewer(&acme).await
    };
    create().await?;
    let secret = make(&acme, &endpoint.url()).await?;
    endpoint.close().await;
    acme.create_grant(may_view("alice", "plan")).await?;
    all.delete_tenant(v1::DeleteTenantRequest { id: "acme".to_owned(), options: None }).await?;
    create().await?;
    acme.create_grant(may_view("bob", "successor")).await?;
    let draining = async || anyhow::Ok(system.list_webhooks(v1::ListWebhooksRequest::default()).await?.webhooks.len());
    assert_eq!(draining().await?, 1);

    let leader = cluster.leader().await?;
    cluster.kill(leader)?;
    endpoint.reopen().await?;
    wait::until_true("the drained webhook to be deleted", WAIT_TIMEOUT, async || Ok(draining().await? == 0)).await?;
    assert_eq!(verified_events(&endpoint.taken(), &secret)?, ["grant.created plan", "grant.revoked plan"]);
    assert_eq!(endpoint.taken()[0].event()?["source"], "/tenants/acme");
    cluster.restart(leader).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}
