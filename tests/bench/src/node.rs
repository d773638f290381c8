//! One node that can be restarted.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use portcullis_client::{Client, Options};
use tempfile::TempDir;

use crate::cluster::Dataset;
use crate::process::{self, Process};

/// A node and its data, which outlives the process.
pub(crate) struct Node {
    binary: PathBuf,
    flags: String,
    pub(crate) endpoint: String,
    pub(crate) folder: TempDir,
}

impl Node {
    /// `flags` are those of `serve`, and include the node's id.
    pub(crate) fn new(binary: &Path, flags: &str) -> Result<Self> {
        let [endpoint, peer, http] = process::addresses();
        let flags =
            format!("serve {flags} --data-dir data --listen {endpoint} --peer-listen {peer} --http-listen {http}");
        Ok(Self { binary: binary.canonicalize()?, flags, endpoint, folder: tempfile::tempdir()? })
    }

    pub(crate) fn start(&self, environment: &[(&str, PathBuf)]) -> Result<Process> {
        let mut serve = process::command(&self.binary, &self.flags);
        serve.current_dir(self.folder.path()).envs(environment.iter().cloned());
        Process::start(&mut serve, &self.folder.path().join("log"))
    }

    /// Makes the running node a cluster.
    pub(crate) async fn init(&self) -> Result<()> {
        process::until("the node", async || process::output(&mut self.command(&self.binary, "cluster init")))
            .await
            .map(drop)
    }

    /// Loads the dataset `docs` with this binary, because an earlier one may lack the command.
    pub(crate) fn load(&self, cli: &Path, size: usize) -> Result<Dataset> {
        let mut load = self.command(cli, &format!("--timeout 60s -o json bench dataset --size {size}"));
        Ok(serde_json::from_slice(&process::output(&mut load)?)?)
    }

    /// Creates the role that [`crate::shards::revoke`] grants.
    pub(crate) fn create_role(&self, Dataset { tenant, .. }: &Dataset) -> Result<()> {
        self.run(&format!("--tenant {tenant} role create viewer --permission document#view"))
    }

    pub(crate) fn client(&self, dataset: &Dataset) -> Result<Client> {
        self.client_with(dataset, Duration::from_mins(1))
    }

    /// Fails unless the node answers a check at once. Each attempt has a new client, which has no backoff.
    pub(crate) async fn decides(&self, dataset: &Dataset) -> Result<()> {
        self.client_with(dataset, Duration::from_millis(50))?.check(dataset.nth(0).request()).await?;
        Ok(())
    }

    /// Starts the stopped node three times, and returns the median time until its first decision.
    pub(crate) async fn start_time(&self, dataset: &Dataset) -> Result<Duration> {
        let mut starts = Vec::new();
        for _ in 0..3 {
            let (started, _running) = (Instant::now(), self.start(&[])?);
            process::until("the restarted node", async || self.decides(dataset).await).await?;
            starts.push(started.elapsed());
        }
        Ok(crate::drive::percentile(&mut starts, 50))
    }

    /// Returns the generation of the state, which is one more than the number of installed snapshots.
    pub(crate) fn generation(&self) -> Result<u32> {
        Ok(std::fs::read_to_string(self.folder.path().join("data/state/GENERATION"))?.trim().parse()?)
    }

    /// Returns the size of the state's table files.
    pub(crate) fn state_bytes(&self) -> Result<u64> {
        let files = std::fs::read_dir(self.folder.path().join(format!("data/state/gen-{}", self.generation()?)))?;
        let tables = files.flatten().filter(|file| file.path().extension() == Some("sst".as_ref()));
        Ok(tables.flat_map(|file| file.metadata()).map(|table| table.len()).sum())
    }

    pub(crate) fn run(&self, arguments: &str) -> Result<()> {
        process::output(&mut self.command(&self.binary, arguments)).map(drop)
    }

    fn client_with(&self, dataset: &Dataset, timeout: Duration) -> Result<Client> {
        Ok(Client::new(Options { timeout, tenant: dataset.tenant.clone(), ..Options::new([&self.endpoint]) })?)
    }

    fn command(&self, cli: &Path, arguments: &str) -> Command {
        process::command(cli, &format!("--endpoint {} {arguments}", self.endpoint))
    }
}
