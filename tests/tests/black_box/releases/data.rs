//! Data folders that the binary of a release wrote, with its tokens, cursors, API keys, certificates and exports.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_client::{Client, Options, v1};
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::server::Server;
use crate::shell::run_in;

/// JSON fields that describe the call rather than its result.
const VARYING: [&str; 3] = ["evaluation", "position", "visited"];

/// The metadata that `record.py` stores with a data folder.
#[derive(Deserialize)]
struct Recorded {
    serve_flags: Vec<String>,
    client_flags: Vec<String>,
    /// The `--key` flags of `audit verify`.
    audit_keys: Vec<String>,
    commands: Vec<RecordedCommand>,
    calls: Vec<RecordedCall>,
}

#[derive(Deserialize)]
struct RecordedCommand {
    args: Vec<String>,
    status: i32,
    stdout: Value,
}

/// A gRPC call; both messages are in base64.
#[derive(Deserialize)]
struct RecordedCall {
    method: String,
    request: String,
    response: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_data_folder_gives_the_same_answers() -> anyhow::Result<()> {
    check_all("plain", &[false, true]).await?;
    // Its log was purged, so its state cannot be rebuilt.
    check_all("erased", &[false]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn released_certificates_and_api_keys_stay_valid() -> anyhow::Result<()> {
    check_all("tls", &[false, true]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_backup_and_change_archive_restore_to_the_same_answers() -> anyhow::Result<()> {
    for unpacked in releases_with("recovery")? {
        let folder = unpacked.path().join("recovery");
        let [backups, data] = ["backups", "data"].map(|name| folder.join(name).display().to_string());
        let restored =
            run_in(&[], &["backup", "restore", &backups, "--data-dir", &data, "--node-id", "1"]).await?.done();
        ensure!(restored.contains("the end of the archive"), "{restored}");
        check(&folder).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_tenant_export_imports_whole() -> anyhow::Result<()> {
    for unpacked in releases_with("recovery")? {
        let folder = unpacked.path().join("recovery");
        let mut server = Server::initialised(&folder).await?;
        for tenant in ["default", "docs"] {
            let (old, new) = (format!("{tenant}.jsonl"), format!("{tenant}-again.jsonl"));
            server.until_succeeds(&["tenant", "import", &old]).await?;
            server.run(&["tenant", "export", tenant, &new]).await?.done();
            let [old, new] = [old, new].map(|name| std::fs::read_to_string(folder.join(name)));
            let (old, new) = (old?, new?);
            // The first and the last line describe the file.
            let records: Vec<&str> = old.lines().skip(1).take(old.lines().count() - 2).collect();
            let lost: Vec<_> = records.iter().filter(|record| !new.contains(**record)).collect();
            ensure!(records.len() > 5 && lost.is_empty(), "{tenant} has lost {lost:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_an_approval_stopped_in_a_release_starts_and_counts_the_approval() -> anyhow::Result<()> {
    for unpacked in releases_with("stuck")? {
        let mut server = Server::start(&unpacked.path().join("stuck"), &[]).await?;
        server.until_succeeds(&["role", "create", "viewer", "--permission", "document#view"]).await?;
        let request = server.run(&["-o", "json", "request", "get", "outage"]).await?.done();
        ensure!(request.contains("user:leo") && request.contains("VERDICT_APPROVE"), "{request}");
    }
    Ok(())
}

#[test]
fn an_answer_may_gain_fields_and_nothing_else() {
    let old = json!([{"id": "a", "tags": ["x"], "position": 1}]);
    assert!(extends(&json!([{"id": "a", "tags": ["x"], "position": 2, "new": true}]), &old));
    assert!(!extends(&json!([{"id": "b", "tags": ["x"], "position": 1}]), &old));
    assert!(!extends(&json!([{"id": "a", "tags": ["x", "y"], "position": 1}]), &old));
    assert!(!extends(&json!([{"id": "a", "tags": ["x"]}]), &old));
}

/// Checks a node of every release, as stored or with its state rebuilt from the log.
async fn check_all(node: &str, rebuild: &[bool]) -> anyhow::Result<()> {
    for release in super::recorded()? {
        for &rebuilt in rebuild {
            let unpacked = unpack(&release)?;
            let folder = unpacked.path().join(node);
            if rebuilt {
                std::fs::remove_dir_all(folder.join("data/state"))?;
            }
            check(&folder)
                .await
                .with_context(|| format!("{}, state rebuilt from the log: {rebuilt}", release.display()))?;
        }
    }
    Ok(())
}

fn unpack(release: &Path) -> anyhow::Result<TempDir> {
    let unpacked = tempfile::tempdir()?;
    let mut tar = std::process::Command::new("tar");
    tar.args(["--no-same-owner", "-xJf"]).arg(release.join("nodes.tar.xz")).arg("-C").arg(unpacked.path());
    ensure!(tar.status().context("`tar` and `xz` are needed")?.success(), "{tar:?}");
    Ok(unpacked)
}

/// Unpacks the recordings that have a folder which earlier releases could not write.
fn releases_with(node: &str) -> anyhow::Result<Vec<TempDir>> {
    let mut releases = super::recorded()?.iter().map(|release| unpack(release)).collect::<Result<Vec<_>, _>>()?;
    releases.retain(|unpacked| unpacked.path().join(node).is_dir());
    ensure!(!releases.is_empty(), "no release has recorded `{node}`");
    Ok(releases)
}

async fn check(folder: &Path) -> anyhow::Result<()> {
    let recorded: Recorded = serde_json::from_slice(&std::fs::read(folder.join("recorded.json"))?)?;
    let args = |args: &[&str]| -> Vec<String> {
        recorded.client_flags.iter().cloned().chain(args.iter().map(|arg| (*arg).to_owned())).collect()
    };
    let mut server = Server::start(folder, &recorded.serve_flags).await?;
    // A node whose certificate has expired since the recording renews it first.
    server.until_succeeds(&args(&["check", "user:bob", "view", "document:plan"])).await?;

    ensure!(!recorded.commands.is_empty(), "no answers are recorded");
    for RecordedCommand { args, status, stdout } in &recorded.commands {
        let ran = server.run(args).await?;
        let row = |line: &str| if line.starts_with('{') { serde_json::from_str(line) } else { Ok(json!(line)) };
        let rows = Value::Array(ran.stdout.lines().map(row).collect::<Result<_, _>>()?);
        ensure!(ran.status == Some(*status) && extends(&rows, stdout), "{args:?} gave {status}, {stdout}; now {ran:?}");
    }
    for call in &recorded.calls {
        repeat(&Client::new(Options::new([&server.endpoint]))?, call).await.context(call.method.clone())?;
    }

    // The node accepts writes, and its audit log extends the head that the release signed.
    let verify = args(&["audit", "verify", "now.jsonl", "--previous-head", "head.txt"]);
    let verify = [verify, recorded.audit_keys.clone()].concat();
    for command in [args(&["revoke", "bob"]), args(&["audit", "export", "--out", "now.jsonl"]), verify] {
        let ran = server.run(&command).await?;
        ensure!(ran.status == Some(0), "{command:?}: {ran:?}");
    }
    let ran = server.run(&args(&["check", "user:bob", "view", "document:plan"])).await?;
    ensure!(ran.status == Some(1), "the revoked grant still allows: {ran:?}");
    let ran = server.run(&["audit", "decisions", "verify", "data"]).await?;
    ensure!(ran.status == Some(0), "the decision log does not verify: {ran:?}");
    Ok(())
}

async fn repeat(client: &Client, call: &RecordedCall) -> anyhow::Result<()> {
    fn decode<M: Message + Default>(text: &str) -> anyhow::Result<M> {
        Ok(M::decode(BASE64_STANDARD.decode(text)?.as_slice())?)
    }
    let RecordedCall { method, request, response } = call;
    let (new, old) = match method.as_str() {
        "Cluster/StateHash" => {
            let old: v1::StateHashResponse = decode(response)?;
            (vec![client.state_hash(decode(request)?).await?.hash], vec![old.hash])
        }
        "Grants/ListGrants" => {
            let ids = |page: v1::ListGrantsResponse| page.grants.into_iter().map(|grant| grant.id).collect();
            (ids(client.list_grants(decode(request)?).await?), ids(decode(response)?))
        }
        "Relationships/ReadRelationships" => {
            let old: v1::ReadRelationshipsResponse = decode(response)?;
            (client.read_relationships(decode(request)?).await?.relationships, old.relationships)
        }
        _ => bail!("the recorder makes a call that this test does not know"),
    };
    ensure!(!old.is_empty() && new == old, "it gave {old:?}; now {new:?}");
    Ok(())
}

/// The rights that were added since. `whoami` lists them for the role `admin`, whose wildcard includes every right.
const LATER_RIGHTS: [&str; 4] = ["provision", "signal", "contextualize", "mirror"];

/// Returns whether a response has every field of the recorded one, with the same value.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => old
            .iter()
            .all(|(key, old)| new.get(key).is_some_and(|new| VARYING.contains(&key.as_str()) || extends(new, old))),
        (Value::Array(new), Value::Array(old)) => {
            let is_later = |item: &&Value| LATER_RIGHTS.iter().any(|right| *item == right) && !old.contains(item);
            let new: Vec<_> = new.iter().filter(|item| !is_later(item)).collect();
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}
