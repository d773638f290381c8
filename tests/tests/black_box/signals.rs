//! A detection rule raises each alert once, in the audit log and to webhooks.

use portcullis_client::{Client, v1};
use portcullis_model::{GroupId, Revision};
use portcullis_storage::state::{Options, ReadLimits, Store};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::checks::{VIEWER, make_viewer, views};
use crate::endpoint::Endpoint;
use crate::shell;

/// The number of denials, which exceeds every rule's threshold.
const DENIALS: usize = 120;

async fn deny(client: &Client, user: &str) -> anyhow::Result<()> {
    for _ in 0..DENIALS {
        assert_eq!(client.check(views(user, "plan")).await?.decision(), v1::Decision::Deny);
    }
    Ok(())
}

/// Returns the alerts delivered to an endpoint, as rule and subject.
fn delivered(endpoint: &Endpoint) -> anyhow::Result<Vec<String>> {
    let alert = |event: serde_json::Value| {
        let text = |field: &str| event["data"]["alert"][field].as_str().unwrap_or_default().to_owned();
        format!("{} {}", text("rule"), text("subject"))
    };
    endpoint.taken().iter().map(|taken| taken.event().map(alert)).collect()
}

async fn until_delivered(endpoint: &Endpoint, expected: &[&str]) -> anyhow::Result<()> {
    let what = format!("{expected:?} to be delivered");
    wait::until_true(&what, WAIT_TIMEOUT, async || Ok(delivered(endpoint)?.len() >= expected.len())).await?;
    assert_eq!(delivered(endpoint)?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_denials_is_one_alert_wherever_it_is_seen() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(3, &["--webhook-allow", "127.0.0.0/8"]).await?;
    let (all, endpoint) = (cluster.client_of_all()?, Endpoint::open().await?);
    make_viewer(&all).await?;
    let (id, url, events) = ("siem".to_owned(), endpoint.url(), vec!["alert.raised".to_owned()]);
    all.create_webhook(v1::CreateWebhookRequest { id, url, events, ..<_>::default() }).await?;

    let followers = cluster.followers().await?;
    deny(cluster.client(followers[0]), "eve").await?;
    until_delivered(&endpoint, &["denial-burst user:eve"]).await?;
    // Another node sees the same burst and then a different one. Alerts are ordered, so a duplicate would arrive first.
    deny(cluster.client(followers[1]), "eve").await?;
    deny(cluster.client(followers[1]), "mallory").await?;
    until_delivered(&endpoint, &["denial-burst user:eve", "denial-burst user:mallory"]).await?;
    // The leader evaluates the rules about writes.
    all.create_grant(requests::grant("own", "user:admin", VIEWER, "document:plan")).await?;
    let all_three = ["denial-burst user:eve", "denial-burst user:mallory", "self-expansion user:admin"];
    until_delivered(&endpoint, &all_three).await?;

    let address = &cluster.node(1).client_address;
    let log = shell::run_in(&[], &["--endpoint", address, "audit", "tail", "--since", "0"]).await?.done();
    let leaves: Vec<&str> = log.lines().filter(|leaf| leaf.contains("RaiseAlert")).collect();
    assert_eq!(leaves.len(), all_three.len(), "{log}");
    assert!(leaves[0].ends_with("alert denial-burst about user:eve, 50 seen"), "{log}");
    assert!(leaves[2].ends_with("alert self-expansion about user:admin with grant:own, 1 seen"), "{log}");
    let (_, metrics) = cluster.node(followers[0]).http("/metrics").await?;
    assert!(metrics.contains("portcullis_alerts_total{group=\"1\",rule=\"denial-burst\"} 1"), "{metrics}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn denials_in_a_batch_raise_an_alert() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let items = (0..DENIALS).filter_map(|_| views("eve", "plan").item).collect();
    cluster.client(1).batch_check(v1::BatchCheckRequest { items, ..<_>::default() }).await?;
    let tail = ["--endpoint", &cluster.node(1).client_address, "audit", "tail", "--command", "RaiseAlert"];
    let is_raised = async || Ok(shell::run_in(&[], &tail).await?.done().contains("denial-burst about user:eve"));
    wait::until_true("the alert", WAIT_TIMEOUT, is_raised).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_denials_of_a_filter_raise_no_alert() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    deny(&cluster.client(1).for_filtering(), "lister").await?;
    deny(cluster.client(1), "eve").await?;
    let is_raised = async || {
        Ok(Some(run(&cluster, "audit tail --command RaiseAlert").await?).filter(|log| log.contains("user:eve")))
    };
    assert!(!wait::until("the alert", WAIT_TIMEOUT, is_raised).await?.contains("user:lister"));
    until_metric(&cluster, &format!(r#"portcullis_detection_filtered_total{{group="1"}} {DENIALS}"#)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rules_keep_a_node_from_starting() -> anyhow::Result<()> {
    for (rules, says) in [
        ("bursts=1/1m", "`bursts=1/1m` is not a valid rule setting: give `RULE=VALUE` or `RULE=off`"),
        ("probing=lots", "`lots` is not a valid limit: give a count up to 1000"),
    ] {
        shell::run_in(&[], &["config", "--signals", rules]).await?.assert_refused(&[says]);
    }
    let text = shell::run_in(&[("PORTCULLIS_SIGNALS", "probing=off")], &["config"]).await?.done();
    assert!(text.contains("denial-burst=50/1m,probing=off,mass-revocation=100/10m"), "{text}");
    Ok(())
}

/// Runs a command, split at spaces, on node 1.
async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<String> {
    let words: Vec<&str> = line.split(' ').collect();
    let output = shell::run_in(&[("PORTCULLIS_ENDPOINT", &cluster.node(1).client_address)], &words).await?;
    assert_eq!(output.status, Some(0), "{line}: {output:?}");
    Ok(output.stdout)
}

async fn until_metric(cluster: &Cluster, line: &str) -> anyhow::Result<()> {
    let is_shown = async || Ok(cluster.node(1).http("/metrics").await?.1.lines().any(|shown| shown == line));
    wait::until_true(line, WAIT_TIMEOUT, is_shown).await
}

async fn until_raised(cluster: &Cluster, rule: &str, count: u64) -> anyhow::Result<()> {
    until_metric(cluster, &format!(r#"portcullis_alerts_total{{group="1",rule="{rule}"}} {count}"#)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_denials_is_reported_and_spares_other_tenants() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--signals", "denial-burst=1/1m"]).await?;
    run(&cluster, "tenant create quiet").await?;
    let quiet = cluster.client(1).for_tenant("quiet");
    make_viewer(cluster.client(1)).await?;
    make_viewer(&quiet).await?;
    let items = (0..25).filter_map(|nth| views(&format!("u{nth}"), "plan").item).collect();
    cluster.client(1).batch_check(v1::BatchCheckRequest { items, ..<_>::default() }).await?;
    until_raised(&cluster, "denial-burst", 20).await?;
    quiet.check(views("eve", "plan")).await?;
    until_raised(&cluster, "denial-burst", 21).await?;
    let (_, metrics) = cluster.node(1).http("/metrics").await?;
    assert!(metrics.lines().any(|line| line.contains(r#"reason="rate_limit""#) && !line.ends_with(" 0")), "{metrics}");
    let is_logged = async || Ok(cluster.node(1).log().contains("detection dropped events"));
    wait::until_true("the log line", WAIT_TIMEOUT, is_logged).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_raises_missed_alerts_and_continues_the_counts() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(1, &["--signals", "off"]).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    client.create_grant(requests::grant("own", "user:admin", VIEWER, "document:plan")).await?;
    client.revoke_grants(requests::revoke("own")).await?;
    // Only the replay reaches back this far.
    for nth in 0..300 {
        client
            .create_grant(requests::grant(&format!("g{nth}"), &format!("user:u{nth}"), VIEWER, "document:plan"))
            .await?;
    }
    cluster.kill(1)?;
    cluster.set_flags(1, &["--signals", "mass-revocation=2/1h", "--history-retention-s", "1"]);
    cluster.restart(1).await?;
    run(&cluster, "revoke g0").await?;
    until_raised(&cluster, "self-expansion", 1).await?;
    until_raised(&cluster, "mass-revocation", 1).await?;
    until_metric(&cluster, r#"portcullis_detection_lag_seconds{group="1"} 0"#).await?;
    until_metric(&cluster, r#"portcullis_detection_dropped_total{group="1",reason="expired"} 0"#).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_arrow_that_a_later_schema_adds_is_followed() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let file = tempfile::NamedTempFile::new()?;
    for (count, member) in [(1, "direct"), (2, "direct + part->member")] {
        let team = format!("relation direct: user relation part: team permission member = {member}");
        std::fs::write(&file, format!("definition user {{}} definition document {{}} definition team {{ {team} }}"))?;
        run(&cluster, &format!("schema write {}", file.path().display())).await?;
        run(&cluster, &format!("grant team:t{count}#member {VIEWER} document:plan")).await?;
        run(&cluster, &format!("relationship create team:t{count}#direct@user:other")).await?;
        let joining = if count == 1 { "team:t1#direct@user:joiner" } else { "team:t2#part@team:t1" };
        run(&cluster, &format!("--as user:joiner relationship create {joining}")).await?;
        until_raised(&cluster, "self-expansion", count).await?;
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_that_is_evicted_within_its_window_is_reported() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--signals", "probing=30/1h"]).await?;
    make_viewer(cluster.client(1)).await?;
    let none = r#"portcullis_detection_dropped_total{group="1",reason="evicted"} 0"#;
    until_metric(&cluster, none).await?;
    // The queue of denials may drop some, so the number of batches varies.
    let is_reported = async || {
        let batch: u64 = rand::random();
        let items = (0..2_000).filter_map(|nth| views(&format!("u{batch}-{nth}"), "plan").item).collect();
        cluster.client(1).batch_check(v1::BatchCheckRequest { items, ..<_>::default() }).await?;
        Ok(!cluster.node(1).http("/metrics").await?.1.contains(none))
    };
    wait::until_true("an eviction", WAIT_TIMEOUT, is_reported).await?;
    cluster.finish()
}

/// The scanner filters changes before the rule sees them. This runs the rule over the whole log, without that filter.
#[tokio::test(flavor = "multi_thread")]
async fn every_expansion_in_the_log_has_its_alert() -> anyhow::Result<()> {
    let schema = "use expiration definition user {} definition document {} definition team {
        relation direct: user | user:* | team#direct | user with expiration
        relation banned: user | team#direct
        relation part: team
        relation each: team
        permission member = (direct + part->direct + each.all(direct)) - banned
    }";
    // Each step has its own author, `user:N`, who is in `team:ownN`. The members of `team:N` have a grant.
    let steps = [
        ("", "grant user:N viewer document:plan"),
        ("", "grant team:ownN#direct viewer document:plan"),
        ("team:N#direct@user:N", "role update viewer --permission document#*"),
        ("", "relationship create team:N#direct@user:N"),
        ("", "relationship create team:N#direct@user:N[expiration:2099-01-01T00:00:00Z]"),
        ("", "relationship create team:N#direct@user:*"),
        ("", "relationship create team:N#direct@team:ownN#direct"),
        ("", "relationship create team:N#part@team:ownN"),
        ("team:N#direct@user:N team:N#banned@user:N", "relationship delete team:N#banned@user:N"),
        ("team:N#direct@user:N team:N#banned@team:ownN#direct", "relationship delete team:N#banned@team:ownN#direct"),
        ("team:N#each@team:ownN team:N#each@team:other", "relationship delete team:N#each@team:other"),
    ];
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, schema)?;
    run(&cluster, &format!("schema write {}", file.path().display())).await?;
    for (nth, (rows, command)) in (1_u64..).zip(steps) {
        for line in [
            format!("relationship create team:ownN#direct@user:N {rows}"),
            "grant team:N#member viewer document:plan".to_owned(),
            format!("--as user:N {command}"),
        ] {
            run(&cluster, &line.trim_end().replace('N', &nth.to_string())).await?;
        }
        until_raised(&cluster, "self-expansion", nth).await?;
    }
    cluster.terminate(1).await?;

    let store = Store::open(&cluster.node(1).data_dir.join("state"), &Options::new(GroupId::FIRST), &mut |_| ())?;
    let reader = store.reader();
    let last = reader.view().revision;
    let mut found = Vec::new();
    for record in reader.changes(Revision(0), last, ReadLimits { records: 1_000, bytes: 1 << 24 })?.records {
        found.extend(reader.expansion(&record.change)?);
    }
    assert_eq!(found.len(), steps.len(), "{found:?}");
    cluster.finish()
}

/// Each erasure races with the scanner, and either result is right.
#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_before_an_erasure_raises_its_alert_or_is_reported() -> anyhow::Result<()> {
    const ROUNDS: u64 = 8;
    let mut cluster = Cluster::start_with(1, &["--signals", "mass-revocation=1/1h,self-expansion=off"]).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    for nth in 0..ROUNDS {
        let subject = format!("user:u{nth}");
        client.create_grant(requests::grant(&format!("g{nth}"), &subject, VIEWER, "document:plan")).await?;
        run(&cluster, &format!("--as user:revoker{nth} revoke g{nth}")).await?;
        run(&cluster, &format!("audit erase {subject}")).await?;
    }
    let is_complete = async || {
        let (_, metrics) = cluster.node(1).http("/metrics").await?;
        let count = |label: &str| metrics.lines().find_map(|line| line.split_once(label)?.1.parse::<u64>().ok());
        let counts = [r#"rule="mass-revocation"} "#, r#"reason="erased"} "#].map(count);
        Ok(counts.into_iter().flatten().sum::<u64>() == ROUNDS)
    };
    wait::until_true("an alert or a loss for each revocation", WAIT_TIMEOUT, is_complete).await?;
    // A new leader cannot know which of them were judged.
    cluster.kill(1)?;
    cluster.restart(1).await?;
    until_metric(&cluster, &format!(r#"portcullis_detection_dropped_total{{group="1",reason="erased"}} {ROUNDS}"#))
        .await?;
    cluster.finish()
}
