//! Single nodes below the oldest cluster version that is served: new clusters, and folders that a release held at an old version.

use std::path::Path;

use anyhow::ensure;
use futures::future::try_join_all;
use portcullis_client::{Client, Options};
use portcullis_tests::{requests, wait};

use super::data::{Recorded, for_each, revision_of};
use super::server::{Server, TIMEOUT};
use crate::shell::run_in;

#[tokio::test(flavor = "multi_thread")]
async fn every_write_that_races_the_initialisation_gets_an_audit_leaf() -> anyhow::Result<()> {
    const WRITERS: usize = 32;
    let folder = tempfile::tempdir()?;
    let mut server = Server::start(folder.path(), &[]).await?;
    server.until_succeeds(&["cluster", "status"]).await?;
    let client = Client::new(Options { timeout: TIMEOUT, ..Options::new([&server.endpoint]) })?;
    let roles: Vec<String> = (0..WRITERS).map(|writer| format!("early{writer}x")).collect();
    let writes = try_join_all(roles.iter().map(|role| client.create_role(requests::role(role, ["document#view"]))));
    let (written, initialised) = tokio::join!(writes, server.run(&["cluster", "init"]));
    initialised?.done();
    written?;
    let leaves = server.run(&["audit", "tail", "-n", "100"]).await?.done();
    let unaudited: Vec<_> = roles.iter().filter(|role| !leaves.contains(*role)).collect();
    ensure!(unaudited.is_empty(), "{unaudited:?} are not in {leaves}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_be_held_below_the_minimum() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data").display().to_string();
    let started = run_in(&[], &["serve", "--node-id", "1", "--data-dir", &data, "--active-version-max", "12"]).await?;
    started.assert_refused(&["does not serve at version 12", "at least 13"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_from_before_the_audit_log_opens_and_begins_one() -> anyhow::Result<()> {
    for_each("version-6", &[false, true], async |folder| {
        let mut server = opened(folder).await?;
        server.run(&["revoke", "bob"]).await?.done();
        ensure!(server.run(&["audit", "tail"]).await?.done().contains("RevokeGrants"));
        let key = server.run(&["audit", "keys"]).await?.done();
        server.run(&["audit", "export", "--out", "now.jsonl"]).await?.done();
        server.run(&["audit", "verify", "now.jsonl", "--key", key.trim()]).await?.done();
        server.until_succeeds(&["--tenant", "system", "role", "get", "writer"]).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_keeps_an_existing_role_named_writer() -> anyhow::Result<()> {
    for_each("version-11", &[false], async |folder| {
        let role = opened(folder).await?.run(&["--tenant", "system", "role", "get", "writer"]).await?.done();
        ensure!(role.contains("tenant#write") && !role.contains("tenant#read"), "{role}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_lists_the_older_leaves_that_keep_the_name() -> anyhow::Result<()> {
    for_each("version-9", &[false], async |folder| {
        let erased = opened(folder).await?.run(&["audit", "erase", "employee:zebulon"]).await?;
        let is_listed = erased.stderr.contains("remains in 2 leaves, which cannot be changed");
        ensure!(erased.status == Some(0) && is_listed, "{erased:?}");
        Ok(())
    })
    .await
}

/// A restore builds the audit leaves again and compares the state hash, so it must know the version of the raise.
#[tokio::test(flavor = "multi_thread")]
async fn an_archive_restores_across_the_raise() -> anyhow::Result<()> {
    for_each("version-9", &[false], async |folder| {
        let server = opened(folder).await?;
        let revoked = server.run(&["-o", "json", "revoke", "bob"]).await?.done();
        let revoked = revision_of(&serde_json::from_str(&revoked)?)?;
        let is_archived = async || {
            let metrics = server.http("GET", "/metrics", "").await?;
            let gauge = metrics.lines().find(|line| line.starts_with("portcullis_archive_revision"));
            Ok(gauge.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok()) >= Some(revoked))
        };
        wait::until_true("the archive", TIMEOUT, is_archived).await?;
        server.kill().await?;

        // The second restore ends at version 9, and repeats the revocation there.
        let [backups, data] = ["backups", "data"].map(|name| folder.join(name).display().to_string());
        let old = Recorded::read(folder)?.revision()?.to_string();
        for point in [&[][..], &["--to", &old, "--reapply", "all"]] {
            std::fs::remove_dir_all(&data)?;
            let restore = [&["backup", "restore", &backups, "--data-dir", &data, "--node-id", "1"], point].concat();
            run_in(&[], &restore).await?.done();
            let mut server = Server::start(folder, &[]).await?;
            server.until_succeeds(&["check", "user:cy", "view", "document:plan"]).await?;
            let checked = server.run(&["check", "user:bob", "view", "document:plan"]).await?;
            ensure!(checked.status == Some(1), "{point:?}: {checked:?}");
            server.kill().await?;
        }
        Ok(())
    })
    .await
}

/// Starts a recorded node, and checks its answers.
async fn opened(folder: &Path) -> anyhow::Result<Server> {
    let recorded = Recorded::read(folder)?;
    let mut server = Server::start(folder, &recorded.serve_flags).await?;
    server.until_succeeds(&["role", "list"]).await?;
    recorded.check_answers(&mut server).await?;
    Ok(server)
}
