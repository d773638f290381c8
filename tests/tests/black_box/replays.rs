//! Replaying the decision log reproduces each decision despite later changes, and detects edited decisions.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::future::try_join_all;
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use ring::digest;
use serde_json::Value;
use v1::consistency::Mode;
use v1::create_grant_request::Until;

use crate::checks::{make_viewer, may_view, views};
use crate::shell::{CommandOutput, run_in};

/// The number of grants that are created and then ended.
const CHANGES: u64 = 24;
const DOCUMENTS: [&str; 4] = ["d0", "d1", "d2", "d3"];

async fn replay(cluster: &Cluster, decisions: &Path) -> anyhow::Result<CommandOutput> {
    let path = decisions.to_str().context("a path of a test is text")?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    run_in(&environment, &["audit", "replay", path, "-o", "json"]).await
}

fn summary(ran: &CommandOutput) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(ran.stdout.lines().last().context("nothing was printed")?)?)
}

/// Creates grants that are revoked, locked or left to expire.
async fn change(client: &Client) -> anyhow::Result<()> {
    for nth in 0..CHANGES {
        let id = format!("d{}", nth % 4);
        let until = Some(Until::Duration(Duration::from_millis(400 + 100 * (nth % 3)).try_into()?));
        let grant = v1::CreateGrantRequest { id: format!("g{nth}"), until, ..may_view("alice", &id) };
        client.create_grant(grant).await?;
        match nth % 4 {
            0 => drop(client.revoke_grants(requests::revoke(&format!("g{nth}"))).await?),
            1 => {
                client.create_lock(requests::lock(&format!("l{nth}"), "user:alice")).await?;
                client.delete_lock(requests::unlock(&format!("l{nth}"))).await?;
            }
            _ => {}
        }
    }
    wait::until_true("the last grants to end", WAIT_TIMEOUT, async || {
        let answers = DOCUMENTS.map(|document| client.check(views("alice", document)));
        Ok(try_join_all(answers).await?.iter().all(|answer| answer.decision() == v1::Decision::Deny))
    })
    .await
}

/// Checks in each consistency mode until the changes are complete.
async fn ask(client: &Client, changed: &tokio::sync::watch::Receiver<bool>) -> anyhow::Result<()> {
    let modes = [Mode::Linearizable(true), Mode::FailClosed(true), Mode::MinimizeLatency(true)];
    while !*changed.borrow() {
        for (document, mode) in DOCUMENTS.into_iter().flat_map(|id| modes.iter().map(move |mode| (id, mode))) {
            let consistency = Some(v1::Consistency { mode: Some(mode.clone()) });
            // In the weaker modes, a check that a pending write affects may fail.
            let _ = client.check(v1::CheckRequest { consistency, ..views("alice", document) }).await;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_made_during_concurrent_writes_replay_identically() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(3, &["--decision-log", "*"]).await?;
    make_viewer(cluster.client(1)).await?;
    let (done, changed) = tokio::sync::watch::channel(false);
    let asking = try_join_all((1..=3).map(|id| ask(cluster.client(id), &changed)));
    let changing = async {
        let made = change(cluster.client(2)).await;
        done.send_replace(true);
        made
    };
    tokio::try_join!(asking, changing)?;
    // Historical checks are recorded with their time, and replayed at that time.
    let position = cluster.client(1).check(views("alice", "d0")).await?.evaluation.and_then(|given| given.position);
    let token = position.context("an answer has a position")?.token;
    let consistency = Some(v1::Consistency { mode: Some(Mode::AtExact(token)) });
    cluster.client(1).check(v1::CheckRequest { consistency, ..views("alice", "d1") }).await?;
    for id in 1..=3 {
        wait::until_true("decisions to be replayed", WAIT_TIMEOUT, async || {
            let ran = replay(&cluster, &cluster.node(id).data_dir).await?;
            assert_eq!(ran.status, Some(0), "node {id}: {ran:?}");
            let found = summary(&ran)?;
            assert_eq!(
                (&found["different"], &found["unanswered"], &found["notKept"]),
                (&0.into(), &0.into(), &0.into())
            );
            Ok(found["same"].as_u64() >= Some(CHANGES))
        })
        .await?;
    }
    cluster.finish()
}

/// Recomputes the hash chain, as an attacker with write access to the folder could.
fn chained(log: &str) -> anyhow::Result<String> {
    let (mut hash, mut lines) = (vec![0; 32], String::new());
    for line in log.lines() {
        let (entry, _) = line.rsplit_once(r#","hash":""#).context("a line has a hash")?;
        let entry = entry.strip_prefix(r#"{"entry":"#).context("a line has an entry")?;
        hash = digest::digest(&digest::SHA256, &[&hash, entry.as_bytes()].concat()).as_ref().to_vec();
        lines.extend([r#"{"entry":"#, entry, r#","hash":""#, &BASE64_STANDARD.encode(&hash), "\"}\n"]);
    }
    Ok(lines)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_that_was_edited_is_found_although_its_log_is_intact() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    for user in ["alice", "bob"] {
        cluster.client(1).check(views(user, "plan")).await?;
    }
    let folder = tempfile::tempdir()?;
    let data_dir = cluster.node(1).data_dir.display().to_string();
    let (mut nth, mut log) = (0, String::new());
    wait::until_true("both decisions to be recorded", WAIT_TIMEOUT, async || {
        nth += 1;
        let out = folder.path().join(format!("{nth}.jsonl"));
        let args = ["audit", "decisions", "export", "--data-dir", &data_dir, "--out", &out.display().to_string()];
        run_in(&[], &args).await?.done();
        log = std::fs::read_to_string(out)?;
        Ok(log.contains("user:bob"))
    })
    .await?;
    let file = folder.path().join("decisions.jsonl");
    std::fs::write(&file, chained(&log)?)?;
    let ran = replay(&cluster, &file).await?;
    assert_eq!((ran.status, &summary(&ran)?["same"]), (Some(0), &2.into()), "{ran:?}");

    let forged = log.replace(r#""decision":"deny""#, r#""decision":"allow""#);
    assert_ne!(forged, log);
    std::fs::write(&file, chained(&forged)?)?;
    run_in(&[], &["audit", "decisions", "verify", &file.display().to_string()]).await?.done();
    let ran = replay(&cluster, &file).await?;
    assert_eq!((ran.status, &summary(&ran)?["different"]), (Some(1), &1.into()), "{ran:?}");
    let named: Value = serde_json::from_str(ran.stdout.lines().next().unwrap_or_default())?;
    assert_eq!(
        (&named["subject"], &named["then"], &named["now"]),
        (&"user:bob".into(), &"allow".into(), &"deny".into())
    );

    // A decision at a revision that never existed is also detected.
    let revision = log.rsplit(r#""revision":"#).next().and_then(|rest| rest.split(',').next()).context("a revision")?;
    let forged = log.replace(&format!(r#""revision":{revision},"#), r#""revision":1000000000,"#);
    std::fs::write(&file, chained(&forged)?)?;
    let ran = replay(&cluster, &file).await?;
    assert_eq!(ran.status, Some(1), "{ran:?}");
    assert!(ran.stdout.contains("which the cluster has not reached"), "{ran:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_about_an_erased_subject_are_counted_as_erased() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    client.create_grant(v1::CreateGrantRequest { id: "g".to_owned(), ..may_view("carol", "plan") }).await?;
    assert_eq!(client.check(views("carol", "plan")).await?.decision(), v1::Decision::Allow);
    client.revoke_grants(requests::revoke("g")).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    run_in(&environment, &["audit", "erase", "user:carol"]).await?.done();
    wait::until_true("the decision to be replayed", WAIT_TIMEOUT, async || {
        let ran = replay(&cluster, &cluster.node(1).data_dir).await?;
        assert_eq!(ran.status, Some(0), "{ran:?}");
        Ok(summary(&ran)?["erased"] == 1)
    })
    .await?;
    cluster.finish()
}
