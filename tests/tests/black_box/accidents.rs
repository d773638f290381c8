//! Failures on a node's machine: a broken log pipe, a panic, lost or unreadable files.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};

use crate::checks::{assert_allowed, make_viewer, may_view, views};
use crate::shell::run_in;

/// The exit status after a fatal error.
const FAILED: i32 = 2;
const NOBODY: u32 = 65_534;

#[tokio::test(flavor = "multi_thread")]
async fn a_log_reader_that_is_gone_or_stuck_only_costs_log_lines() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.terminate(1).await?;
    for (document, is_stuck) in [("gone", false), ("stuck", true)] {
        let (reader, writer) = std::io::pipe()?;
        let _unread = is_stuck.then_some(reader);
        cluster.restart_adjusted(1, |command| {
            command.env("RUST_LOG", "trace").stderr(writer);
        })?;
        cluster.until_ready(1).await?;
        wait::until_true("log lines to be dropped", WAIT_TIMEOUT, async || {
            cluster.client(1).check(views("alice", document)).await?;
            Ok(cluster.node(1).gauge("portcullis_log_lines_dropped_total").await? > 0)
        })
        .await?;
        cluster.client(1).create_grant(may_view("alice", document)).await?;
        assert_allowed(&cluster, &views("alice", document)).await;
        assert_eq!(cluster.terminate(1).await?.code(), Some(0), "the reader is {document}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_core_task_ends_the_process() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let tripwires = tempfile::tempdir()?;
    fs::write(tripwires.path().join("lease.round.begun"), "panic")?;
    cluster.terminate(1).await?;
    cluster.restart_adjusted(1, |command| {
        command.env("PORTCULLIS_FAILPOINTS", tripwires.path());
    })?;
    assert_eq!(cluster.until_ended(1).await?.code(), Some(FAILED));
    // A binary without fault hooks cannot be made to panic, and rejects the failpoint.
    let has_hooks = run_in(&[], &["version"]).await?.done().contains("test build");
    let expected: &[&str] = if has_hooks { &["asks for a panic", "a task panicked"] } else { &["has no failpoints"] };
    let log = cluster.node(1).log();
    assert!(expected.iter().all(|part| log.contains(part)), "{log}");
    cluster.restart(1).await?;
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_when_its_data_folder_is_moved_or_emptied() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let data_dir = cluster.node(1).data_dir.clone();
    let moved = data_dir.with_extension("moved");
    fs::rename(&data_dir, &moved)?;
    assert_eq!(cluster.until_ended(1).await?.code(), Some(FAILED));
    fs::rename(&moved, &data_dir)?;
    cluster.restart(1).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;

    // The node may create a file while the folder is being removed.
    while let Err(error) = fs::remove_dir_all(data_dir.join("log")) {
        assert_eq!(error.kind(), std::io::ErrorKind::DirectoryNotEmpty, "{error}");
    }
    assert_eq!(cluster.until_ended(1).await?.code(), Some(FAILED));
    let log = cluster.node(1).log();
    assert_eq!(log.matches("was deleted or replaced while the node ran").count(), 2, "{log}");
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_log_does_not_start() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    cluster.terminate(1).await?;
    let data_dir = cluster.node(1).data_dir.clone();
    fs::remove_dir_all(data_dir.join("log"))?;
    // The first attempt leaves an empty log behind.
    for attempts in 1..=2 {
        cluster.restart_unready(1)?;
        assert_eq!(cluster.until_ended(1).await?.code(), Some(FAILED));
        let log = cluster.node(1).log();
        assert!(log.matches("the log was lost").count() >= attempts, "{log}");
    }
    let path = data_dir.display().to_string();
    let forced = run_in(&[], &["cluster", "force-new", "--data-dir", &path, "--confirm-others-stopped"]).await?;
    assert_eq!(forced.status, Some(0), "{forced:?}");
    cluster.restart(1).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_when_its_write_ahead_log_is_deleted() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    for entry in fs::read_dir(cluster.node(1).data_dir.join("log/entries"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            fs::remove_file(path)?;
        }
    }
    assert_eq!(cluster.until_ended(1).await?.code(), Some(FAILED));
    assert!(cluster.node(1).log().contains("*.log` was deleted"));
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_gives_its_file_to_the_owner_of_the_log() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (data_dir, other_file) = (folder.path().join("data"), folder.path().join("other"));
    fs::create_dir_all(data_dir.join("log"))?;
    fs::write(&other_file, "kept")?;
    std::os::unix::fs::symlink(&other_file, data_dir.join("recovery.json"))?;
    // Only root can give a file to another user. The root of a Kubernetes volume stays with root.
    if nix::unistd::geteuid().is_root() {
        chown(data_dir.join("log"), Some(NOBODY), Some(NOBODY))?;
    }
    let path = data_dir.display().to_string();
    let ran = run_in(&[], &["cluster", "recover", "--data-dir", &path, "--admin", "user:eve"]).await?;
    assert_eq!(ran.status, Some(0), "{ran:?}");
    assert_eq!(fs::metadata(data_dir.join("recovery.json"))?.uid(), fs::metadata(data_dir.join("log"))?.uid());
    assert_eq!(fs::read_to_string(&other_file)?, "kept", "the link was followed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_the_files_that_it_cannot_read() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.terminate(1).await?;
    let names = ["recovery.json", "key-uses"];
    for name in names {
        // Not even root can read a folder as a file.
        fs::create_dir(cluster.node(1).data_dir.join(name))?;
    }
    cluster.restart(1).await?;
    cluster.terminate(1).await?;
    let log = cluster.node(1).log();
    for name in names {
        assert!(log.lines().any(|line| line.contains(name) && line.contains("cannot read")), "{name}: {log}");
    }
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_data_folder_is_not_reported_as_corrupt() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let data_dir = cluster.node(1).data_dir.display().to_string();
    let listeners = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"];
    let ran = run_in(&[], &[&["serve", "--node-id", "1", "--data-dir", &data_dir], &listeners[..]].concat()).await?;
    ran.assert_refused(&[&data_dir, "stop that process"]);
    assert!(!ran.stderr.contains("aside"), "{ran:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn input_that_would_be_misread_is_refused_or_reported() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let run = async |args: &[&str]| run_in(&[("PORTCULLIS_ENDPOINT", &cluster.node(1).client_address)], args).await;
    let grant = ["grant", "user:kim", "viewer", "document:plan", "--for"];
    for ambiguous in ["30M", "1h 30M"] {
        run(&[&grant[..], &[ambiguous]].concat()).await?.assert_refused(&[ambiguous, "is ambiguous"]);
    }
    let granted = run(&[&grant[..], &["30m"]].concat()).await?;
    assert!(granted.stderr.starts_with("the grant ends at 2"), "{granted:?}");

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("schema.zed").display().to_string();
    let source = "use partial\ndefinition user {}\n// agreed\npartial unused {\n    relation keeper: user\n}\n";
    fs::write(&file, source)?;
    run(&["schema", "fmt", "--write", &file]).await?.assert_refused(&["uses partials"]);
    assert_eq!(fs::read_to_string(&file)?, source);
    fs::write(&file, "")?;
    let written = run(&["schema", "write", &file]).await?;
    assert!(written.stderr.contains("defines no type"), "{written:?}");

    let data_dir = folder.path().join("data").display().to_string();
    let serve = ["serve", "--node-id", "1", "--data-dir", &data_dir, "--log-level", "warning"];
    run_in(&[], &serve).await?.assert_refused(&["`log-level` is `warning`"]);
    cluster.finish()
}
