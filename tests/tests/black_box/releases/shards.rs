//! Clusters with shards that the binary of a release wrote: their data folders, their backups and their unfinished moves.

use std::path::Path;

use anyhow::ensure;
use portcullis_tests::wait;

use super::data::{Recorded, check, check_export, for_each};
use super::server::{Server, TIMEOUT};
use crate::shell::run_in;

#[tokio::test(flavor = "multi_thread")]
async fn released_shards_give_the_same_answers() -> anyhow::Result<()> {
    for_each("shards", &[false, true], async |folder| {
        let server = check(folder).await?;
        let key = std::fs::read_to_string(folder.join("eu-key.txt"))?;
        server.run(&["audit", "export", "--shard", "eu", "--out", "eu.jsonl"]).await?.done();
        server.run(&["audit", "verify", "eu.jsonl", "--key", &key, "--previous-head", "eu-head.txt"]).await?.done();
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn released_backups_of_the_root_and_a_shard_restore_to_the_same_answers() -> anyhow::Result<()> {
    for_each("shards", &[false], async |folder| {
        let recorded = Recorded::read(folder)?;
        let [root, data] = ["root.backup", "data"].map(|name| folder.join(name).display().to_string());
        std::fs::remove_dir_all(&data)?;
        let restore = ["backup", "restore", &root, "--data-dir", &data, "--node-id", "1", "--lost-shards", "eu"];
        run_in(&[], &restore).await?.done();
        restore_shard(folder, &recorded).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_that_a_release_began_at_version_10_finishes() -> anyhow::Result<()> {
    for_each("recovering", &[false], async |folder| restore_shard(folder, &Recorded::read(folder)?).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_a_release_began_finishes_with_the_tenant_whole() -> anyhow::Result<()> {
    for_each("moving", &[false, true], async |folder| {
        let recorded = Recorded::read(folder)?;
        let mut server = Server::start(folder, &recorded.serve_flags).await?;
        recorded.check_answers(&mut server).await?;
        assert_eq!(shards_with_acme(&mut server, &recorded).await?, ["eu"]);

        // The move waits until the destination blocks the same callers as the source.
        server.run(&recorded.args(&["shard", "block", "us", "service:leaked"])).await?.done();
        let has_moved = async || Ok(shards_with_acme(&mut server, &recorded).await? == ["us"]);
        wait::until_true("the recorded move to hand the tenant over", TIMEOUT, has_moved).await?;
        // This waits for the source to delete its copy. Any earlier, it could start a new move in place of a lost one.
        server.until_succeeds(&recorded.args(&["tenant", "move", "acme", "--to", "us"])).await?;

        recorded.check_answers(&mut server).await?;
        server.run(&recorded.args(&["tenant", "export", "acme", "moved.jsonl"])).await?.done();
        check_export(&folder.join("acme.jsonl"), &folder.join("moved.jsonl"))?;
        recorded.check_revocations(&server).await
    })
    .await
}

async fn shards_with_acme(server: &mut Server, recorded: &Recorded) -> anyhow::Result<Vec<&'static str>> {
    let mut shards = Vec::new();
    for shard in ["eu", "us"] {
        let status = recorded.args(&["-o", "json", "shard", "status", shard]);
        server.until_succeeds(&status).await?;
        let status: serde_json::Value = serde_json::from_str(&server.run(&status).await?.done())?;
        ensure!(status["shard"]["name"] == shard, "{status}");
        if status["tenants"] == serde_json::json!(["acme"]) {
            shards.push(shard);
        }
    }
    Ok(shards)
}

/// Starts a restored root, and restores its lost shard.
async fn restore_shard(folder: &Path, recorded: &Recorded) -> anyhow::Result<()> {
    let mut server = Server::start(folder, &recorded.serve_flags).await?;
    server.until_succeeds(&["check", "user:bob", "view", "document:plan"]).await?;

    let restore = ["backup", "restore", "eu.backup", "--shard", "eu", "--data-dir", "data", "--confirm-others-stopped"];
    // The restore is refused until the node has stored its list of shards.
    server.until_succeeds(&restore).await?;
    recorded.check_answers(&mut server).await?;
    recorded.check_revocations(&server).await
}
