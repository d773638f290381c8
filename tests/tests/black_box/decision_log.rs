//! A node's decision log survives a crash and is tamper-evident.

use std::path::Path;

use anyhow::Context;
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::Value;

use crate::checks::{make_viewer, may_view, views};
use crate::shell::{CommandOutput, run_in};

/// The number of times that a recorded check is repeated.
const ASKED: u64 = 10;

async fn ask(client: &Client, user: &str) -> anyhow::Result<()> {
    for _ in 0..ASKED {
        client.check(views(user, "plan")).await?;
    }
    Ok(())
}

async fn decisions(args: &[&str]) -> anyhow::Result<CommandOutput> {
    run_in(&[], &[&["audit", "decisions"], args].concat()).await
}

/// Returns the output of `verify` for an intact data folder.
async fn found(data_dir: &Path) -> anyhow::Result<Value> {
    let path = data_dir.to_str().context("a path of a test is text")?;
    Ok(serde_json::from_str(&decisions(&["verify", path, "-o", "json"]).await?.done())?)
}

async fn until_recorded(data_dir: &Path, count: u64) -> anyhow::Result<()> {
    let what = format!("{count} decisions to be recorded");
    wait::until_true(&what, WAIT_TIMEOUT, async || Ok(found(data_dir).await?["decisions"] == count)).await
}

/// Exports and verifies the log, and returns its decisions.
pub(crate) async fn exported(data_dir: &Path, out: &Path) -> anyhow::Result<Vec<Value>> {
    let [data_dir, file] = [data_dir, out].map(|path| path.display().to_string());
    decisions(&["export", "--data-dir", &data_dir, "--out", &file]).await?.done();
    decisions(&["verify", &file]).await?.done();
    let text = std::fs::read_to_string(out)?;
    let entries: Vec<Value> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let entries = entries.into_iter().map(|mut line| line["entry"].take());
    Ok(entries.filter(|entry| entry["kind"] == "decision").collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_keeps_its_decisions_and_marks_a_possible_gap() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    make_viewer(cluster.client(1)).await?;
    let data_dir = cluster.node(1).data_dir.clone();
    ask(cluster.client(1), "alice").await?;
    until_recorded(&data_dir, ASKED).await?;

    cluster.kill(1)?;
    let left = found(&data_dir).await?;
    assert_eq!((&left["sealed"], &left["gaps"]), (&false.into(), &0.into()), "{left}");
    cluster.restart(1).await?;
    ask(cluster.client(1), "bob").await?;
    assert!(cluster.terminate(1).await?.success());
    let whole = found(&data_dir).await?;
    let expected =
        [("decisions", Value::from(2 * ASKED)), ("gaps", 1.into()), ("dropped", 0.into()), ("sealed", true.into())];
    for (field, expected) in expected {
        assert_eq!(whole[field], expected, "{whole}");
    }

    let folder = tempfile::tempdir()?;
    let out = folder.path().join("decisions.jsonl");
    let recorded = exported(&data_dir, &out).await?;
    assert_eq!((&recorded[0]["subject"], &recorded[0]["decision"]), (&"user:alice".into(), &"deny".into()));
    // Change one character of the export, then truncate it.
    let (text, file) = (std::fs::read_to_string(&out)?, out.display().to_string());
    std::fs::write(&out, text.replacen("user:alice", "user:alicf", 1))?;
    let forged = decisions(&["verify", &file]).await?;
    assert_eq!(forged.status, Some(1), "{forged:?}");
    assert!(forged.stdout.contains("entry 1, on line 2, was changed"), "{forged:?}");
    let (cut, _) = text.trim_end().rsplit_once('\n').context("an export has more than one line")?;
    std::fs::write(&out, format!("{cut}\n"))?;
    let forged = decisions(&["verify", &file]).await?;
    assert_eq!(forged.status, Some(1), "{forged:?}");
    assert!(forged.stdout.contains("without a seal"), "{forged:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn elevated_access_and_denials_by_locks_are_recorded_by_default() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    client.create_grant(may_view("alice", "plan")).await?;
    client.create_grant(may_view("bob", "memo")).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    for line in [
        "entitlement create see --role viewer --scope document:plan --who user:carol",
        "--as user:carol request create see --id asked",
    ] {
        run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await?.done();
    }
    client.create_lock(requests::lock("stolen", "user:bob")).await?;
    // A standing grant, a requested grant, no grant, and a locked grant.
    for (user, document) in [("alice", "plan"), ("carol", "plan"), ("dave", "plan"), ("bob", "memo")] {
        client.check(views(user, document)).await?;
    }
    let items = ["carol", "alice"].map(|user| views(user, "plan").item.unwrap_or_default());
    client.batch_check(v1::BatchCheckRequest { items: items.into(), ..v1::BatchCheckRequest::default() }).await?;
    run_in(&environment, &["check", "user:carol", "view", "document:plan", "--explain"]).await?.done();
    assert!(cluster.terminate(1).await?.success());

    let folder = tempfile::tempdir()?;
    let recorded = exported(&cluster.node(1).data_dir, &folder.path().join("decisions.jsonl")).await?;
    let rendered = |decision: &Value| {
        let text = |field: &str| decision[field].as_str().unwrap_or_default().to_owned();
        (text("subject"), text("decision"), text("access"), text("grant"), decision["locked"] == true)
    };
    let text = |text: &str| text.to_owned();
    let by_request = (text("user:carol"), text("allow"), text("elevated"), text("asked"), false);
    let by_lock = (text("user:bob"), text("deny"), text(""), text(""), true);
    assert_eq!(
        recorded.iter().map(rendered).collect::<Vec<_>>(),
        [by_request.clone(), by_lock, by_request.clone(), by_request]
    );
    cluster.finish()
}
