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
pub(super) struct Recorded {
    pub(super) serve_flags: Vec<String>,
    client_flags: Vec<String>,
    /// The `--key` flags of `audit verify`.
    audit_keys: Vec<String>,
    commands: Vec<RecordedCommand>,
    calls: Vec<RecordedCall>,
    #[serde(default)]
    requests: Vec<RecordedRequest>,
    /// The tenants outside the root shard. In each, the grant `bob` lets `user:bob` view `document:plan`.
    #[serde(default)]
    tenants: Vec<String>,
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
    shard: Option<String>,
    request: String,
    response: String,
}

/// An HTTP request that succeeded.
#[derive(Deserialize)]
struct RecordedRequest {
    method: String,
    path: String,
    body: String,
    response: Value,
}

impl Recorded {
    pub(super) fn read(folder: &Path) -> anyhow::Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(folder.join("recorded.json"))?)?)
    }

    /// Returns the revision of the last recorded answer.
    pub(super) fn revision(&self) -> anyhow::Result<u64> {
        revision_of(&self.commands.last().context("no answers are recorded")?.stdout[0])
    }

    /// Returns the arguments of a command, with the flags that authenticate its caller.
    pub(super) fn args(&self, args: &[&str]) -> Vec<String> {
        self.client_flags.iter().cloned().chain(args.iter().map(|arg| (*arg).to_owned())).collect()
    }

    /// Repeats the commands and the HTTP requests, once the shards serve their tenants.
    pub(super) async fn check_answers(&self, server: &mut Server) -> anyhow::Result<()> {
        for tenant in &self.tenants {
            server.until_succeeds(&self.args(&["--tenant", tenant, "role", "list"])).await?;
        }
        ensure!(!self.commands.is_empty(), "no answers are recorded");
        for RecordedCommand { args, status, stdout } in &self.commands {
            let ran = server.run(args).await?;
            let row = |line: &str| if line.starts_with('{') { serde_json::from_str(line) } else { Ok(json!(line)) };
            let rows = Value::Array(ran.stdout.lines().map(row).collect::<Result<_, _>>()?);
            ensure!(
                ran.status == Some(*status) && extends(&rows, stdout),
                "{args:?} gave {status}, {stdout}; now {ran:?}"
            );
        }
        for RecordedRequest { method, path, body, response } in &self.requests {
            let now = server.http(method, path, body).await?;
            let (head, json) = now.split_once("\r\n\r\n").context("the response has no body")?;
            let is_same = head.split(' ').nth(1) == Some("200") && extends(&serde_json::from_str(json)?, response);
            ensure!(is_same, "{method} {path} {body} gave {response}; now {now}");
        }
        Ok(())
    }

    /// Checks that a revocation takes effect in each tenant outside the root shard.
    pub(super) async fn check_revocations(&self, server: &Server) -> anyhow::Result<()> {
        for tenant in &self.tenants {
            server.run(&self.args(&["--tenant", tenant, "revoke", "bob"])).await?.done();
            let ran =
                server.run(&self.args(&["--tenant", tenant, "check", "user:bob", "view", "document:plan"])).await?;
            ensure!(ran.status == Some(1), "the revoked grant still allows in {tenant}: {ran:?}");
        }
        Ok(())
    }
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
async fn a_released_openfga_store_gives_the_same_answers() -> anyhow::Result<()> {
    check_all("openfga", &[false, true]).await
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
            check_export(&folder.join(old), &folder.join(new))?;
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

async fn check_all(node: &str, rebuild: &[bool]) -> anyhow::Result<()> {
    for_each(node, rebuild, async |folder| check(folder).await.map(drop)).await
}

/// Tests a node of every release that has recorded it, as stored or with its states rebuilt from the logs.
pub(super) async fn for_each(
    node: &str,
    rebuild: &[bool],
    test: impl AsyncFn(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for &rebuilt in rebuild {
        for unpacked in releases_with(node)? {
            let folder = unpacked.path().join(node);
            if rebuilt {
                std::fs::remove_dir_all(folder.join("data/state"))?;
                for shard in std::fs::read_dir(folder.join("data/shards")).into_iter().flatten() {
                    std::fs::remove_dir_all(shard?.path().join("state"))?;
                }
            }
            test(&folder)
                .await
                .with_context(|| format!("{}, state rebuilt from the log: {rebuilt}", folder.display()))?;
        }
    }
    Ok(())
}

pub(super) fn revision_of(answer: &Value) -> anyhow::Result<u64> {
    let position = &answer.get("evaluation").unwrap_or(answer)["position"];
    position["revision"].as_u64().with_context(|| format!("{answer} has no revision"))
}

/// Checks that a tenant export has every record of an older one.
pub(super) fn check_export(older: &Path, newer: &Path) -> anyhow::Result<()> {
    let (old, new) = (std::fs::read_to_string(older)?, std::fs::read_to_string(newer)?);
    // The first and the last line describe the file.
    let records: Vec<&str> = old.lines().skip(1).take(old.lines().count() - 2).collect();
    let lost: Vec<_> = records.iter().filter(|record| !new.contains(**record)).collect();
    ensure!(records.len() > 5 && lost.is_empty(), "{} has lost {lost:?}", newer.display());
    Ok(())
}

/// Unpacks into a folder whose name starts with the release's, so that errors name it.
pub(super) fn unpack(release: &Path, archive: &str) -> anyhow::Result<TempDir> {
    let unpacked = TempDir::with_prefix(release.file_name().context("the release has no name")?)?;
    let mut tar = std::process::Command::new("tar");
    tar.args(["--no-same-owner", "-xJf"]).arg(release.join(archive)).arg("-C").arg(unpacked.path());
    ensure!(tar.status().context("`tar` and `xz` are needed")?.success(), "{tar:?}");
    Ok(unpacked)
}

/// Unpacks the recordings that have a folder which earlier releases could not write.
fn releases_with(node: &str) -> anyhow::Result<Vec<TempDir>> {
    let mut releases =
        super::recorded()?.iter().map(|release| unpack(release, "nodes.tar.xz")).collect::<Result<Vec<_>, _>>()?;
    releases.retain(|unpacked| unpacked.path().join(node).is_dir());
    ensure!(!releases.is_empty(), "no release has recorded `{node}`");
    Ok(releases)
}

/// Starts a recorded node, checks it, and returns it.
pub(super) async fn check(folder: &Path) -> anyhow::Result<Server> {
    let recorded = Recorded::read(folder)?;
    let args = |args: &[&str]| recorded.args(args);
    let mut server = Server::start(folder, &recorded.serve_flags).await?;
    // A node whose certificate has expired since the recording renews it first.
    server.until_succeeds(&args(&["check", "user:bob", "view", "document:plan"])).await?;

    recorded.check_answers(&mut server).await?;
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
    recorded.check_revocations(&server).await?;
    Ok(server)
}

async fn repeat(client: &Client, call: &RecordedCall) -> anyhow::Result<()> {
    fn decode<M: Message + Default>(text: &str) -> anyhow::Result<M> {
        Ok(M::decode(BASE64_STANDARD.decode(text)?.as_slice())?)
    }
    let RecordedCall { method, shard, request, response } = call;
    let client = shard.as_ref().map_or_else(|| client.clone(), |shard| client.for_shard(shard));
    let (new, old) = match method.as_str() {
        "Cluster/StateHash" => {
            let old: v1::StateHashResponse = decode(response)?;
            (vec![client.state_hash(decode(request)?).await?.hash], vec![old.hash])
        }
        "Grants/ListGrants" => {
            let ids = |page: v1::ListGrantsResponse| page.grants.into_iter().map(|grant| grant.id).collect();
            let request: v1::ListGrantsRequest = decode(request)?;
            if is_bare(&request.page_token) {
                return refuses_token(client.list_grants(request).await.map(drop));
            }
            (ids(client.list_grants(request).await?), ids(decode(response)?))
        }
        "Relationships/ReadRelationships" => {
            let old: v1::ReadRelationshipsResponse = decode(response)?;
            let request: v1::ReadRelationshipsRequest = decode(request)?;
            if is_bare(&request.page_token) {
                return refuses_token(client.read_relationships(request).await.map(drop));
            }
            (client.read_relationships(request).await?.relationships, old.relationships)
        }
        _ => bail!("the recorder makes a call that this test does not know"),
    };
    ensure!(!old.is_empty() && new == old, "it gave {old:?}; now {new:?}");
    Ok(())
}

/// Returns whether a page token names no list, like those of 0.1.0.
fn is_bare(page_token: &str) -> bool {
    !page_token.is_empty() && !page_token.contains(':')
}

fn refuses_token(answer: Result<(), portcullis_client::Error>) -> anyhow::Result<()> {
    let error = answer.err().context("a bare token was accepted")?;
    ensure!(error.to_string().contains("unchanged"), "a bare token gave {error:?}");
    Ok(())
}

/// The rights that were added since. `whoami` lists them for the role `admin`, whose wildcard includes every right.
const LATER_RIGHTS: [&str; 5] = ["provision", "signal", "contextualize", "mirror", "define_roles"];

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
