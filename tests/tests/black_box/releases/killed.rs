//! Three replicas of a release that were killed under load, each at another position; see `record_killed.py`.
//!
//! Their memberships hold fixed addresses, so the cases of one recording run in turn.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_client::{Client, Options, v1};
use portcullis_tests::{schedule, wait};
use serde::Deserialize;
use tempfile::TempDir;

use super::data::unpack;
use super::server::{Server, TIMEOUT};
use crate::shell::run_in;

const NODES: [usize; 3] = [1, 2, 3];
/// The cluster versions of the previous release and of this one.
const MINIMUM: u32 = 13;
const NEWEST: u32 = 14;

#[derive(Deserialize)]
struct Recorded {
    hosts: Vec<String>,
    port: u16,
    shards: Vec<Shard>,
}

#[derive(Deserialize)]
struct Shard {
    name: String,
    tenant: String,
    audit_key: String,
    /// Whether each subject whose last write was acknowledged may view `document:plan`.
    decisions: BTreeMap<String, bool>,
}

struct Replicas {
    folder: PathBuf,
    recorded: Recorded,
    running: BTreeMap<usize, Server>,
    reservation: schedule::Reservation,
    _unpacked: TempDir,
    _addresses: File,
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_at_version_8_open_together_and_with_any_one_dead() -> anyhow::Result<()> {
    check_with_each_dead(8).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_with_a_shard_at_version_11_open_together_and_with_any_one_dead() -> anyhow::Result<()> {
    check_with_each_dead(11).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_with_a_shard_at_version_13_open_together_and_with_any_one_dead() -> anyhow::Result<()> {
    check_with_each_dead(13).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_below_the_minimum_answers_no_check_but_says_why() -> anyhow::Result<()> {
    let mut replicas = Replicas::unpack(8).await?;
    replicas.start(1, &[])?;
    replicas.node(1).until_succeeds(&["cluster", "status"]).await?;
    let check = ["--timeout", "2s", "check", "user:w0n0", "view", "document:plan", "--consistency", "minimize_latency"];
    replicas.node(1).run(&check).await?.assert_refused(&["upgrading", "start a majority"]);
    let ready = replicas.node(1).http("GET", "/readyz", "").await?;
    ensure!(ready.contains(" 503 ") && ready.contains("upgrading"), "{ready}");
    replicas.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_meets_too_old_a_release_says_what_to_do_and_raises_nothing() -> anyhow::Result<()> {
    let mut replicas = Replicas::unpack(8).await?;
    replicas.start(2, &[("PORTCULLIS_PLANTED_FAULT", "OldRelease")])?;
    if has_hooks().await? {
        replicas.node(2).until_succeeds(&["cluster", "status"]).await?;
        replicas.start(1, &[])?;
        let log = replicas.until_one_ends().await?;
        ensure!(log.contains("node 2 runs release") && log.contains("stop all nodes"), "{log}");
        ensure!(replicas.version(2).await? == 8);
    } else {
        ensure!(replicas.until_one_ends().await?.contains("PORTCULLIS_PLANTED_FAULT"));
    }
    replicas.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_during_the_raise_loses_nothing() -> anyhow::Result<()> {
    for point in ["write.before-propose", "write.before-answer"] {
        let mut replicas = Replicas::unpack(11).await?;
        for id in NODES {
            replicas.start(id, &[("PORTCULLIS_FAILPOINTS", &format!("{point}=exit"))])?;
        }
        // The raise is the first write. A binary without hooks ends too, because it refuses the failpoint.
        replicas.until_one_ends().await?;
        replicas.kill_all().await?;
        for id in NODES {
            replicas.start(id, &[])?;
        }
        replicas.check(NEWEST).await.context(point)?;
        replicas.stop().await?;
    }
    Ok(())
}

async fn check_with_each_dead(version: u32) -> anyhow::Result<()> {
    for dead in [None, Some(1), Some(2), Some(3)] {
        let mut replicas = Replicas::unpack(version).await?;
        for id in NODES.into_iter().filter(|id| Some(*id) != dead) {
            replicas.start(id, &[])?;
        }
        if let Some(dead) = dead {
            // The dead node may return with the previous release.
            replicas.check(MINIMUM).await.with_context(|| format!("without node {dead}"))?;
            replicas.start(dead, &[])?;
        }
        replicas.check(NEWEST).await.with_context(|| format!("with all nodes, of which {dead:?} came late"))?;
        replicas.stop().await?;
    }
    Ok(())
}

async fn has_hooks() -> anyhow::Result<bool> {
    Ok(run_in(&[], &["version"]).await?.done().contains("test build"))
}

impl Replicas {
    async fn unpack(version: u32) -> anyhow::Result<Self> {
        let addresses = File::create(std::env::temp_dir().join(format!("portcullis-killed-{version}.lock")))?;
        let addresses = tokio::task::spawn_blocking(|| addresses.lock().map(|()| addresses)).await??;
        let release = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases/98de3763");
        let unpacked = unpack(&release, "killed.tar.xz")?;
        let folder = unpacked.path().join(format!("version-{version}"));
        let recorded = serde_json::from_slice(&std::fs::read(folder.join("recorded.json"))?)?;
        let reservation = schedule::shared().await;
        Ok(Self { folder, recorded, running: BTreeMap::new(), reservation, _unpacked: unpacked, _addresses: addresses })
    }

    fn start(&mut self, id: usize, environment: &[(&str, &str)]) -> anyhow::Result<()> {
        let Recorded { hosts, port, .. } = &self.recorded;
        let addresses = [0, 1, 2].map(|offset| format!("{}:{}", hosts[id - 1], port + offset));
        let server = Server::spawn(&self.folder, id, addresses, self.reservation.clone(), |command| {
            command.args(["--data-dir", &id.to_string(), "--clock-sync", "ignore"]).envs(environment.iter().copied());
        })?;
        self.running.insert(id, server);
        Ok(())
    }

    fn node(&mut self, id: usize) -> &mut Server {
        self.running.get_mut(&id).expect("the node was started")
    }

    fn client(&self, id: usize) -> anyhow::Result<Client> {
        Ok(Client::new(Options { timeout: TIMEOUT, ..Options::new([&self.running[&id].endpoint]) })?)
    }

    async fn version(&self, id: usize) -> anyhow::Result<u32> {
        Ok(self.client(id)?.status(v1::StatusRequest::default()).await?.active_version)
    }

    /// Returns the log of the first node that ends.
    async fn until_one_ends(&mut self) -> anyhow::Result<String> {
        wait::until("a node to end", TIMEOUT, async || {
            for server in self.running.values_mut() {
                if server.has_ended()? {
                    return Ok(Some(server.log()?));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Checks every acknowledged write at every node, a new revocation, the audit logs and the state hashes.
    async fn check(&mut self, version: u32) -> anyhow::Result<()> {
        for server in self.running.values_mut() {
            for Shard { tenant, .. } in &self.recorded.shards {
                server.until_succeeds(&["--tenant", tenant, "role", "list"]).await?;
            }
        }
        for id in self.running.keys() {
            wait::until_true("the version", TIMEOUT, async || Ok(self.version(*id).await? == version)).await?;
        }
        let clients: Vec<Client> = self.running.keys().map(|id| self.client(*id)).collect::<Result<_, _>>()?;
        let first = self.running.values().next().context("no node runs")?;
        for Shard { name, tenant, audit_key, decisions } in &mut self.recorded.shards {
            let (subject, is_allowed) =
                decisions.iter_mut().find(|(_, is_allowed)| **is_allowed).context("no grant")?;
            clients[0].for_tenant(tenant.as_str()).revoke(subject.trim_start_matches("user:")).await?;
            *is_allowed = false;
            for client in clients.iter().map(|client| client.for_tenant(tenant.as_str())) {
                for (subject, is_allowed) in &*decisions {
                    let answer = client.is_allowed(subject, "view", "document:plan").await?;
                    ensure!(answer == *is_allowed, "{subject} in {tenant}: {answer}");
                }
            }
            let (export, head) = (format!("{name}-{version}.jsonl"), format!("{name}-head.txt"));
            first.run(&["audit", "export", "--shard", name, "--out", &export]).await?.done();
            first.run(&["audit", "verify", &export, "--key", audit_key, "--previous-head", &head]).await?.done();
            check_hashes(&clients, name).await?;
        }
        Ok(())
    }

    async fn kill_all(&mut self) -> anyhow::Result<()> {
        for server in std::mem::take(&mut self.running).into_values() {
            server.kill().await?;
        }
        Ok(())
    }

    /// Frees the addresses for the next case.
    async fn stop(mut self) -> anyhow::Result<()> {
        self.kill_all().await
    }
}

async fn check_hashes(clients: &[Client], shard: &str) -> anyhow::Result<()> {
    let v1::StateHashResponse { revision, hash, .. } =
        clients[0].for_shard(shard).state_hash(v1::StateHashRequest::default()).await?;
    for client in clients {
        let other = client.for_shard(shard).state_hash(v1::StateHashRequest { revision }).await?;
        ensure!(other.hash == hash, "the replicas of {shard} differ at revision {revision}");
    }
    Ok(())
}
