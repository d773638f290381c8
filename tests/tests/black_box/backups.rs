//! Creating, verifying and scheduling backups.

use std::fs;
use std::path::Path;

use anyhow::Context;
use futures::StreamExt;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::Value;

use crate::callers::key_of;
use crate::checks::{make_viewer, may_view};
use crate::shell::{CommandOutput, run_by, run_in};

/// Runs `portcullis backup` with a command line that is split at whitespace.
async fn backup(endpoint: &str, line: &str) -> anyhow::Result<CommandOutput> {
    let args: Vec<&str> = ["backup"].into_iter().chain(line.split_whitespace()).collect();
    run_in(&[("PORTCULLIS_ENDPOINT", endpoint)], &args).await
}

/// Runs a command that needs no cluster.
async fn offline(line: &str) -> anyhow::Result<CommandOutput> {
    backup("127.0.0.1:1", line).await
}

fn names(folder: &Path) -> anyhow::Result<Vec<String>> {
    let entries = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = entries.collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followers_backup_has_every_acknowledged_write_and_damage_is_detected() -> anyhow::Result<()> {
    let (cluster, folder) = (Cluster::start(3).await?, tempfile::tempdir()?);
    let (leader, follower) = (cluster.client(cluster.leader().await?), cluster.node(cluster.followers().await?[0]));
    make_viewer(leader).await?;
    let options = Some(v1::WriteOptions { ack: v1::Ack::Quorum.into(), ..<_>::default() });
    let written = leader.create_grant(v1::CreateGrantRequest { options, ..may_view("alice", "plan") }).await?;
    let file = folder.path().join("file").display().to_string();
    let created = backup(&follower.client_address, &format!("create {file}")).await?;
    assert!(created.status == Some(0) && created.stderr.contains("not encrypted"), "{created:?}");

    let facts: Value = serde_json::from_str(&offline(&format!("verify {file} -o json")).await?.done())?;
    let revision = facts["revision"].as_u64().context("no revision")?;
    assert!(revision >= written.position.context("no position")?.revision);
    let hash = follower.client().state_hash(v1::StateHashRequest { revision }).await?.hash;
    assert_eq!(facts["stateHash"], hash);

    let bytes = fs::read(&file)?;
    backup(&follower.client_address, &format!("create {file}")).await?.assert_refused(&["already exists"]);
    assert_eq!(fs::read(&file)?, bytes);
    let changed = |at: usize| [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat();
    for (content, says) in [
        (bytes[..bytes.len() - 17].to_vec(), "truncated"),
        (changed(bytes.len() / 2), "damaged"),
        (changed(11), "use a newer"),
        (changed(0), "not a Portcullis backup"),
    ] {
        fs::write(&file, content)?;
        offline(&format!("verify {file}")).await?.assert_refused(&[&file, says]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_cluster_hands_out_only_encrypted_backups() -> anyhow::Result<()> {
    let (cluster, folder) = (Cluster::start_authenticated(1, &[]).await?, tempfile::tempdir()?);
    let [own, other, backups] = ["own", "other", "backups/"].map(|name| folder.path().join(name).display().to_string());
    let recipient = offline(&format!("keygen {own}")).await?.done().trim().to_owned();
    offline(&format!("keygen {other}")).await?.done();
    offline(&format!("keygen {own}")).await?.assert_refused(&["new file"]);
    let key = key_of(cluster.client(1), "user:root").await?.key;

    run_by(&cluster, &key, &["backup", "create", &backups]).await?.assert_refused(&["--recipient"]);
    assert_eq!(names(folder.path())?, ["other", "own"]);
    let secret = fs::read_to_string(&own)?.lines().last().context("no key")?.to_owned();
    let mistaken = run_by(&cluster, &key, &["backup", "create", &backups, "--recipient", &secret]).await?;
    assert!(mistaken.status == Some(2) && !mistaken.stderr.contains(&secret), "{mistaken:?}");
    run_by(&cluster, &key, &["backup", "create", &backups, "--recipient", &recipient]).await?.done();
    assert!(cluster.node(1).log().lines().any(|line| line.contains("backup was requested") && line.contains("root")));

    assert_eq!(offline(&format!("list {backups} -o json")).await?.done().lines().count(), 1);
    offline(&format!("verify {backups}")).await?.assert_refused(&["--identity-file"]);
    offline(&format!("verify {backups} --identity-file {other}"))
        .await?
        .assert_refused(&["wrong key", "header is damaged"]);
    let verified = offline(&format!("verify {backups} --identity-file {own} -o json")).await?.done();
    assert_eq!(serde_json::from_str::<Value>(&verified)?["secured"], true);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_backups_are_limited_and_end_without_completing_when_the_node_stops() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = cluster.client(1).clone();
    // Random names do not compress, so the file exceeds all buffers between the node and the client.
    for _ in 0..8 {
        let name = || (0..7).map(|_| format!("{:032x}", rand::random::<u128>())).collect::<Vec<_>>().concat();
        let update = |_| v1::RelationshipUpdate {
            operation: v1::relationship_update::Operation::Touch.into(),
            relationship: format!("group:{}#member@user:{}", name(), name()),
        };
        let updates = (0..1_000).map(update).collect();
        client.write_relationships(v1::WriteRelationshipsRequest { updates, ..<_>::default() }).await?;
    }
    let request = v1::CreateBackupRequest::default;
    let (first, second) = (client.with_new_connections(), client.with_new_connections());
    let (dropped, mut unread) = (first.create_backup(request()).await?, second.create_backup(request()).await?);
    let refused = client.create_backup(request()).await.err().context("a third backup was accepted")?;
    assert_eq!(refused.reason(), "TOO_MANY_BACKUPS");
    drop(dropped);
    wait::until_true("the dropped backup to end", WAIT_TIMEOUT, async || {
        Ok(client.create_backup(request()).await.is_ok())
    })
    .await?;
    client.create_role(requests::role("editor", ["document#edit"])).await?;

    assert!(!unread.next().await.context("the stream is empty")??.complete);
    assert!(cluster.terminate(1).await?.success());
    let rest: Vec<_> = unread.collect().await;
    assert!(rest.last().is_some_and(Result::is_err) && !rest.iter().flatten().any(|part| part.complete));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_schedule_survives_its_leader_expires_old_backups_and_reports_failure() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (store, moved) = (folder.path().join("store"), folder.path().join("moved"));
    fs::create_dir(&moved)?;
    fs::write(moved.join("notes"), "")?;
    std::os::unix::fs::symlink(&moved, &store)?;
    let location = store.display().to_string();
    let flags = ["--backup-to", &location, "--backup-every-s", "1", "--backup-keep", "2"];
    let mut cluster = Cluster::start_with(3, &flags).await?;
    cluster.kill(cluster.leader().await?)?;
    let node = cluster.node(cluster.followers().await?[0]);
    make_viewer(node.client()).await?;
    let granted = node.client().create_grant(may_view("alice", "plan")).await?.position.context("no position")?;
    let status = async || node.client().get_backup_status(v1::GetBackupStatusRequest {}).await;
    wait::until_true("two backups by the new leader, and no others", WAIT_TIMEOUT, async || {
        let listed = offline(&format!("list {location} -o csv")).await?.done();
        let revisions: Vec<u64> = listed.lines().filter_map(|line| line.split(',').nth(1)?.parse().ok()).collect();
        Ok(revisions.len() == 2 && revisions[0] >= granted.revision)
    })
    .await?;

    // The destination becomes a file.
    let link = |target: &Path| {
        std::os::unix::fs::symlink(target, folder.path().join("link"))?;
        fs::rename(folder.path().join("link"), &store)
    };
    link(&moved.join("notes"))?;
    wait::until_true("the leader's alarm", WAIT_TIMEOUT, async || {
        Ok(status().await?.problems.iter().any(|problem| problem.contains("BACKUP_FAILED")))
    })
    .await?;
    let failing = backup(&node.client_address, "status").await?;
    assert!(failing.status == Some(2) && failing.stderr.contains(&location), "{failing:?}");
    let kept = names(&moved)?;
    assert!(kept.iter().filter(|name| name.starts_with("backup-")).count() >= 2 && kept.contains(&"notes".to_owned()));
    link(&moved)?;
    wait::until_true("the alarm to end", WAIT_TIMEOUT, async || Ok(status().await?.problems.is_empty())).await?;
    let leader = cluster.node(cluster.leader().await?);
    assert!(leader.gauge("portcullis_backup_last_revision").await? >= granted.revision);
    cluster.finish()
}

#[tokio::test]
async fn backup_settings_that_cannot_work_are_refused() -> anyhow::Result<()> {
    for (flags, says) in [
        ("--backup-keep 3", "--backup-to"),
        ("--backup-to b --backup-every-s 0", "`0`"),
        ("--backup-to b --tls", "--backup-recipient"),
        ("--backup-to ftp://b", "`ftp://b`"),
        ("--backup-to d/b --data-dir d", "inside the data folder"),
        ("--backup-recipient age1x", "`age1x`"),
    ] {
        let ended = run_in(&[], &["config"].into_iter().chain(flags.split(' ')).collect::<Vec<_>>()).await?;
        assert!(ended.status == Some(2) && ended.stderr.contains(says), "{flags}: {ended:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_that_looks_like_a_bucket_gets_a_warning() -> anyhow::Result<()> {
    // No node answers, so nothing is written.
    for (location, warns) in [("s3:/backups/prod", true), ("arn:aws:s3:::backups", true), ("./s3", false)] {
        let ended = offline(&format!("create {location} --timeout 100ms")).await?;
        assert_eq!(ended.stderr.contains("is a path on this machine"), warns, "{ended:?}");
    }
    Ok(())
}
