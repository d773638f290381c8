//! A local cluster and its datasets.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use portcullis_client::{Client, Credential, Options, TrustBundle, v1};
use serde::Deserialize;
use tempfile::TempDir;

use crate::drive::{Load, Sample};
use crate::process::{self, Observed, Process};

/// The client port of the first node. Each further node's is ten higher, and the HTTP port is two higher.
const BASE_PORT: u16 = 28_620;
/// Clusters take turns with this many ranges of 100 ports, so that they can run side by side.
const PORT_RANGES: u16 = 4;
/// A node is idle once it uses less than [`IDLE_CPU`] within this time, which exceeds the polling interval of detection.
const IDLE_WINDOW: Duration = Duration::from_millis(300);
const IDLE_CPU: Duration = Duration::from_millis(30);

static STARTED: AtomicU16 = AtomicU16::new(0);

/// A cluster that `portcullis dev` runs.
pub(crate) struct Cluster {
    binary: PathBuf,
    base_port: u16,
    is_secure: bool,
    process: Process,
    folder: TempDir,
}

/// The result of a turn that lasts until the nodes are idle.
pub(crate) struct Cost {
    pub(crate) sample: Sample,
    /// The sum over all nodes.
    pub(crate) cpu_per_call: Duration,
}

/// The output of `portcullis bench dataset`.
#[derive(Deserialize, PartialEq)]
pub(crate) struct Dataset {
    pub(crate) tenant: String,
    pub(crate) checks: Vec<Check>,
}

/// A check of the permission `view`, and its expected decision.
#[derive(Clone, Deserialize, PartialEq)]
pub(crate) struct Check {
    pub(crate) subject: String,
    pub(crate) resource: String,
    pub(crate) allowed: bool,
}

impl Cluster {
    /// Starts nodes, which take further settings from `environment`.
    pub(crate) async fn start(
        binary: &Path,
        nodes: u16,
        is_secure: bool,
        environment: &[(&str, &Path)],
    ) -> Result<Self> {
        Self::start_with(binary, &format!("--nodes {nodes}"), is_secure, environment).await
    }

    /// Like [`Self::start`], with flags of `dev` that give the nodes.
    pub(crate) async fn start_with(
        binary: &Path,
        flags: &str,
        is_secure: bool,
        environment: &[(&str, &Path)],
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (ready, log) = (folder.path().join("ready"), folder.path().join("log"));
        let base_port = BASE_PORT + STARTED.fetch_add(1, Ordering::Relaxed) % PORT_RANGES * 100;
        let mut dev = process::command(binary, &format!("dev {flags} --base-port {base_port}"));
        dev.arg("--data-dir").arg(folder.path().join("data")).arg("--ready-file").arg(&ready);
        dev.args(is_secure.then_some("--secure")).envs(environment.iter().copied());
        let process = Process::start(&mut dev, &log)?;
        let started = process::until("the cluster", async || Ok(ready.metadata()?)).await;
        started.with_context(|| std::fs::read_to_string(&log).unwrap_or_default())?;
        Ok(Self { binary: binary.to_owned(), base_port, is_secure, process, folder })
    }

    /// Returns the client address of a node. The first node leads.
    pub(crate) fn endpoint(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.base_port + 10 * (node - 1))
    }

    pub(crate) fn http_endpoint(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.base_port + 10 * (node - 1) + 2)
    }

    /// Returns a command of the CLI that calls the first node as its administrator.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = process::command(&self.binary, &format!("--endpoint {} {arguments}", self.endpoint(1)));
        if self.is_secure {
            command.env("PORTCULLIS_CA_FILE", self.ca_file()).env("PORTCULLIS_API_KEY_FILE", self.key_file());
        }
        command
    }

    pub(crate) fn run(&self, arguments: &str) -> Result<()> {
        process::output(&mut self.command(arguments)).map(drop)
    }

    pub(crate) fn data_dir(&self, node: u16) -> PathBuf {
        self.folder.path().join(format!("data/node-{node}"))
    }

    /// Returns the process of a node.
    pub(crate) fn node(&self, id: u16) -> Result<Observed> {
        self.process.child_with(&format!("node-{id}"))
    }

    /// Sends calls to the idle cluster, and counts the background work that they cause too.
    pub(crate) async fn cost(&self, load: &Load, callers: usize, calls: usize) -> Result<Cost> {
        let before: Duration = self.cpu_times()?.into_iter().sum();
        let sample = load.send(callers, calls).await?;
        let cpu = self.cpu_time_when_idle().await?.saturating_sub(before);
        Ok(Cost { sample, cpu_per_call: cpu / u32::try_from(calls)? })
    }

    /// Waits until every node is idle, and returns the sum of their CPU times.
    pub(crate) async fn cpu_time_when_idle(&self) -> Result<Duration> {
        let idle = async || {
            let before = self.cpu_times()?;
            tokio::time::sleep(IDLE_WINDOW).await;
            let after = self.cpu_times()?;
            let is_idle = before.iter().zip(&after).all(|(before, after)| after.saturating_sub(*before) < IDLE_CPU);
            anyhow::ensure!(is_idle, "a node is still busy");
            Ok(after.into_iter().sum::<Duration>())
        };
        process::until("the cluster", idle).await
    }

    pub(crate) fn load(&self, world: &str, size: u32) -> Result<Dataset> {
        let mut load = self.command(&format!("--timeout 60s -o json bench dataset --world {world} --size {size}"));
        Ok(serde_json::from_slice(&process::output(&mut load)?)?)
    }

    pub(crate) fn client(&self, node: u16, tenant: &str) -> Result<Client> {
        let mut options = Options::new([self.endpoint(node)]);
        (options.tenant, options.timeout) = (tenant.to_owned(), Duration::from_mins(1));
        if self.is_secure {
            options.trust = Some(TrustBundle::Authorities(std::fs::read_to_string(self.ca_file())?));
            options.credential = Some(Credential::new(std::fs::read_to_string(self.key_file())?.trim()));
        }
        Ok(Client::new(options)?)
    }

    fn cpu_times(&self) -> Result<Vec<Duration>> {
        self.process.children()?.into_iter().map(Observed::cpu_time).collect()
    }

    fn ca_file(&self) -> PathBuf {
        self.folder.path().join("data/node-1/tls/ca.crt")
    }

    fn key_file(&self) -> PathBuf {
        self.folder.path().join("data/admin.key")
    }
}

impl Dataset {
    pub(crate) fn nth(&self, nth: usize) -> &Check {
        &self.checks[nth % self.checks.len()]
    }
}

impl Check {
    pub(crate) fn item(&self) -> v1::CheckItem {
        let (subject, resource) = (self.subject.clone(), self.resource.clone());
        v1::CheckItem { subject, permission: "view".to_owned(), resource, context: String::new() }
    }

    pub(crate) fn request(&self) -> v1::CheckRequest {
        v1::CheckRequest { item: Some(self.item()), ..v1::CheckRequest::default() }
    }

    /// Fails if a decision is not the expected one.
    pub(crate) fn verify(&self, allowed: bool) -> Result<()> {
        anyhow::ensure!(allowed == self.allowed, "wrong decision for `{}` on `{}`", self.subject, self.resource);
        Ok(())
    }
}

/// Splits `type:id`.
pub(crate) fn parts(object: &str) -> (&str, &str) {
    object.split_once(':').expect("INVARIANT: the datasets name objects")
}

/// Creates or deletes relationships.
pub(crate) async fn write(
    client: &Client,
    operation: v1::relationship_update::Operation,
    relationships: Vec<String>,
) -> Result<()> {
    let update = |relationship| v1::RelationshipUpdate { operation: operation.into(), relationship };
    let updates = relationships.into_iter().map(update).collect();
    client.write_relationships(v1::WriteRelationshipsRequest { updates, ..<_>::default() }).await?;
    Ok(())
}
