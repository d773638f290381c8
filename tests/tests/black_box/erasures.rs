//! Erasure removes a subject from every node's responses and files.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use memchr::memmem;
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::checks::make_viewer;
use crate::shell::run_in;

/// A name that occurs nowhere else.
const NAME: &str = "zebulon-quixote";
/// How long a cluster may take to resume an erasure, in the root and then in another shard.
pub(crate) const RESUME_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns the files below a folder that contain the name.
fn having_the_name(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut having = Vec::new();
    let entries = match fs::read_dir(folder) {
        // RocksDB removes files at any time.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(having),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            having.extend(having_the_name(&path)?);
            continue;
        }
        match fs::read(&path) {
            Ok(bytes) if memmem::find(&bytes, NAME.as_bytes()).is_some() => having.push(path),
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        }
    }
    Ok(having)
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_removes_a_name_from_every_disk_and_the_audit_log_verifies() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let folder = tempfile::tempdir()?;
    let file = |name: &str| folder.path().join(name).display().to_string();
    let endpoint = cluster.node(1).client_address.clone();
    let run = async |args: &[&str]| run_in(&[("PORTCULLIS_ENDPOINT", &endpoint)], args).await;
    let subject = format!("user:{NAME}");

    let client = cluster.client(1);
    make_viewer(client).await?;
    let reason = |text: &str| Some(v1::WriteOptions { reason: text.to_owned(), ..Default::default() });
    let theirs = requests::grant("theirs", &subject, "viewer", "document:plan");
    client.create_grant(v1::CreateGrantRequest { options: reason("writes the plan"), ..theirs }).await?;
    client.create_grant(requests::grant("others", "user:alice", "viewer", "document:plan")).await?;
    let member = format!("group:eng#member@{subject}");
    run(&["relationship", "create", &member]).await?.done();

    // Erasure does not implicitly revoke access.
    run(&["audit", "erase", &subject]).await?.assert_refused(&[&subject, "cannot be erased while it is in use"]);
    run(&["relationship", "delete", &member]).await?.done();
    run(&["revoke", "theirs"]).await?.done();
    assert!(run(&["audit", "tail"]).await?.done().contains(NAME), "the audit log names the subject");
    for id in cluster.up() {
        assert!(!having_the_name(&cluster.node(id).data_dir)?.is_empty(), "node {id} never stored the name");
    }
    let (key, head) = (run(&["audit", "keys"]).await?.done(), run(&["audit", "head"]).await?.done());
    fs::write(file("head"), head)?;
    run(&["audit", "export", "--out", &file("before")]).await?.done();

    run(&["audit", "erase", &subject, "--reason", "asked for it"]).await?.done();
    wait::until_true("every file to be without the name", WAIT_TIMEOUT, async || {
        let nodes = cluster.up().into_iter().map(|id| having_the_name(&cluster.node(id).data_dir));
        Ok(nodes.collect::<anyhow::Result<Vec<_>>>()?.concat().is_empty())
    })
    .await?;

    let output = run(&["audit", "tail"]).await?.done();
    assert!(!output.contains(NAME) && output.contains("user:~") && output.contains("user:alice"), "{output}");
    run(&["audit", "export", "--out", &file("after")]).await?.done();
    for export in ["before", "after"] {
        let verify = ["audit", "verify", &file(export), "--key", key.trim(), "--previous-head", &file("head")];
        assert!(run(&verify).await?.done().starts_with("intact: "), "{export}");
    }
    assert!(fs::read_to_string(file("before"))?.contains(NAME) && !fs::read_to_string(file("after"))?.contains(NAME));

    cluster.agreed_hash().await?;
    cluster.kill(2)?;
    cluster.restart(2).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

/// Runs an erasure up to its first commit, and abandons it.
pub(crate) async fn begin_erasure(client: &Client, subject: &str) -> anyhow::Result<()> {
    let mut request =
        v1::EraseSubjectsRequest { subjects: vec![subject.to_owned()], forget_not_before: true, ..Default::default() };
    loop {
        let step = client.erase_subjects(request.clone()).await?;
        anyhow::ensure!(!step.next_cursor.is_empty(), "the erasure is complete");
        if step.position.is_some() {
            return Ok(());
        }
        request.cursor = step.next_cursor;
    }
}

async fn deactivate(client: &Client, subject: &str) -> anyhow::Result<()> {
    let request = v1::DeactivateSubjectRequest { subject: subject.to_owned(), ..Default::default() };
    Ok(client.deactivate_subject(request).await.map(drop)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_resumes_an_erasure_and_lifts_no_later_deactivation() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;
    let subject = format!("user:{NAME}");
    deactivate(cluster.client(leader), &subject).await?;
    begin_erasure(cluster.client(leader), &subject).await?;
    begin_erasure(cluster.client(leader), "user:returned").await?;
    deactivate(cluster.client(leader), "user:returned").await?;
    cluster.kill(leader)?;

    let other = 1 + leader % 3;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(other).client_address.as_str())];
    wait::until_true("the erasure to be complete", RESUME_TIMEOUT, async || {
        let log = run_in(&environment, &["audit", "tail"]).await?;
        Ok(log.status == Some(0) && !log.stdout.contains(NAME))
    })
    .await?;
    let deactivated = run_in(&environment, &["deactivation", "list"]).await?.done();
    assert!(deactivated.contains("user:returned") && !deactivated.contains(NAME), "{deactivated}");
    cluster.restart(leader).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_during_an_erasure_has_the_name() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let (client, subject) = (cluster.client(1), format!("user:{NAME}"));
    deactivate(client, &subject).await?;
    let mut events = client.watch(v1::WatchRequest::default());
    // The first event is a checkpoint.
    events.message().await?;
    let mut request = v1::EraseSubjectsRequest { subjects: vec![subject], ..Default::default() };
    let mut seen = String::new();
    for step in 0.. {
        request.cursor = client.erase_subjects(request.clone()).await?.next_cursor;
        // The watcher receives the events of each step before the next can rename their records.
        let marker = format!("marker-{step}");
        client.create_lock(requests::lock(&marker, "user:other")).await?;
        while !seen.contains(&marker) {
            write!(seen, "{:?}", events.message().await?)?;
        }
        if request.cursor.is_empty() {
            break;
        }
    }
    assert!(seen.contains("deactivation:user:~") && !seen.contains(NAME), "{seen}");
    drop(events);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn several_subjects_are_erased_together_or_not_at_all() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.node(1).client_address.clone();
    let run = async |args: &[&str]| run_in(&[("PORTCULLIS_ENDPOINT", &endpoint)], args).await;
    let [one, other] = ["one", "other"].map(|suffix| format!("user:{NAME}-{suffix}"));
    // One key has both names.
    let (both, kept) = (format!("{one}#parent@{other}"), format!("group:eng#member@{other}"));
    for (verb, relationship) in [("create", &both), ("delete", &both), ("create", &kept)] {
        run(&["relationship", verb, relationship]).await?.done();
    }
    deactivate(cluster.client(1), &one).await?;
    run(&["audit", "erase", &one, &other]).await?.assert_refused(&[&other, "in use"]);
    assert!(run(&["audit", "tail"]).await?.done().contains(&one));

    run(&["relationship", "delete", &kept]).await?.done();
    run(&["audit", "erase", &one, &other, "--reason", &other]).await?.assert_refused(&["leave the name out"]);
    run(&["audit", "erase", &one, &other, &one]).await?.done();
    wait::until_true("every file to be without the names", WAIT_TIMEOUT, async || {
        Ok(having_the_name(&cluster.node(1).data_dir)?.is_empty())
    })
    .await?;
    cluster.finish()
}
