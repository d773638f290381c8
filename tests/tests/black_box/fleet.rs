//! Nodes that a test starts with its own command lines, on a loopback network of their own.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use portcullis_client::{Client, Credential, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::schedule::{self, Reservation};
use portcullis_tests::{binary, ports, temporary, wait};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::shell::{CommandOutput, run_in};

/// In command lines, `NET.` stands for the first three parts of the network's addresses, and `DIR` for a temporary folder.
pub(crate) struct Fleet {
    network: String,
    /// The processes by the name of their data folder.
    processes: BTreeMap<char, Child>,
    folder: TempDir,
    _reservation: Option<Reservation>,
}

impl Fleet {
    pub(crate) async fn new() -> anyhow::Result<Self> {
        Self::reserved(Some(schedule::shared().await))
    }

    /// For a test that already has a reservation.
    pub(crate) fn new_beside() -> anyhow::Result<Self> {
        Self::reserved(None)
    }

    fn reserved(reservation: Option<Reservation>) -> anyhow::Result<Self> {
        // A reserved port number makes the network unique.
        let [high, low] = ports::free()?.to_be_bytes();
        let (network, folder) = (format!("127.{high}.{low}."), temporary::folder()?);
        Ok(Self { network, processes: BTreeMap::new(), folder, _reservation: reservation })
    }

    pub(crate) fn expand(&self, text: &str) -> String {
        text.replace("NET.", &self.network).replace("DIR", &self.folder.path().display().to_string())
    }

    /// Starts, or kills and restarts, the node with the data folder `DIR/name` at the address `NET.host`.
    pub(crate) fn start(&mut self, name: char, host: u8, flags: &str) -> anyhow::Result<()> {
        self.start_adjusted(name, host, flags, |_| {})
    }

    /// Like [`Self::start`], but `adjust` first changes the command.
    pub(crate) fn start_adjusted(
        &mut self,
        name: char,
        host: u8,
        flags: &str,
        adjust: impl FnOnce(&mut Command),
    ) -> anyhow::Result<()> {
        self.kill(name)?;
        let line = format!(
            "serve --clock-sync ignore --data-dir DIR/{name} --listen NET.{host}:8620 --peer-listen NET.{host}:8621 \
             --http-listen NET.{host}:8622 {flags}"
        );
        let log = File::create(self.expand(&format!("DIR/{name}.log")))?;
        let mut command = Command::new(binary::portcullis()?);
        command.args(self.expand(&line).split_whitespace()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        adjust(&mut command);
        self.processes.insert(name, command.spawn()?);
        Ok(())
    }

    pub(crate) fn kill(&mut self, name: char) -> anyhow::Result<()> {
        if let Some(mut process) = self.processes.remove(&name) {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Asks a node to stop, and does not wait for it.
    pub(crate) fn terminate(&self, name: char) -> anyhow::Result<()> {
        let process = self.processes.get(&name).context("the node is not running")?;
        Ok(signal::kill(Pid::from_raw(process.id().try_into()?), Signal::SIGTERM)?)
    }

    /// Kills a node and deletes its data folder.
    pub(crate) fn wipe(&mut self, name: char) -> anyhow::Result<()> {
        self.kill(name)?;
        Ok(std::fs::remove_dir_all(self.expand(&format!("DIR/{name}")))?)
    }

    pub(crate) fn read(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.expand(path)).ok()
    }

    /// Runs a command against the node at `NET.host`, as the administrator if there are secrets.
    pub(crate) async fn run(&self, host: u8, line: &str) -> anyhow::Result<CommandOutput> {
        let endpoint = self.expand(&format!("NET.{host}:8620"));
        let (ca, key) = (self.expand("DIR/secrets/ca.crt"), self.expand("DIR/secrets/admin.key"));
        let mut environment = vec![("PORTCULLIS_ENDPOINT", endpoint.as_str())];
        if self.read("DIR/secrets/ca.crt").is_some() {
            environment.extend([("PORTCULLIS_CA_FILE", ca.as_str()), ("PORTCULLIS_API_KEY_FILE", key.as_str())]);
        }
        run_in(&environment, &self.expand(line).split_whitespace().collect::<Vec<_>>()).await
    }

    /// Returns the HTTP response to a readiness probe of a node without TLS.
    pub(crate) async fn readiness(&self, host: u8) -> anyhow::Result<String> {
        let mut stream = tokio::net::TcpStream::connect(self.expand(&format!("NET.{host}:8622"))).await?;
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }

    /// Repeats a command until it succeeds.
    pub(crate) async fn until_done(&self, host: u8, line: &str) -> anyhow::Result<()> {
        let done = wait::until_true(line, WAIT_TIMEOUT, async || Ok(self.run(host, line).await?.status == Some(0)));
        done.await.with_context(|| self.logs())
    }

    /// Repeats `cluster init` until it has taken effect. An attempt that timed out may have been applied.
    pub(crate) async fn until_initialised(&self, host: u8) -> anyhow::Result<()> {
        let initialised = wait::until_true("the cluster to be initialised", WAIT_TIMEOUT, async || {
            let ran = self.run(host, "cluster init").await?;
            Ok(ran.status == Some(0) || ran.stderr.contains("already initialised"))
        });
        initialised.await.with_context(|| self.logs())
    }

    /// Waits for a text in the log of a node's latest start.
    pub(crate) async fn until_logged(&self, name: char, text: &str) -> anyhow::Result<()> {
        let (path, text) = (format!("DIR/{name}.log"), self.expand(text));
        let logged =
            wait::until_true(&text, WAIT_TIMEOUT, async || Ok(self.read(&path).is_some_and(|log| log.contains(&text))));
        logged.await.with_context(|| self.logs())
    }

    /// Waits until the members are exactly the nodes at `hosts`, and each votes and holds a lease. Returns the status.
    pub(crate) async fn until_voters(&self, hosts: &[u8]) -> anyhow::Result<v1::StatusResponse> {
        let address = |host: u8, port: u16| self.expand(&format!("NET.{host}:{port}"));
        let client = Client::new(Options {
            timeout: Duration::from_secs(2),
            trust: self.read("DIR/secrets/ca.crt").map(TrustBundle::Authorities),
            credential: self.read("DIR/secrets/admin.key").map(|key| Credential::new(key.trim().to_owned())),
            ..Options::new([address(hosts[0], 8620)])
        })?;
        let is_voter = |node: &v1::Node, host: u8| {
            let is_there = node.peer == address(host, 8621) && node.client == address(host, 8620);
            is_there && node.role() != v1::NodeRole::Learner && node.lease.as_ref().is_some_and(|lease| lease.held)
        };
        let what = format!("voters at {hosts:?}");
        let formed = wait::until(&what, WAIT_TIMEOUT, async || {
            Ok(client.status(v1::StatusRequest {}).await.ok().filter(|status| {
                let has = |host: &u8| status.nodes.iter().any(|node| is_voter(node, *host));
                status.nodes.len() == hosts.len() && hosts.iter().all(has)
            }))
        });
        formed.await.with_context(|| self.logs())
    }

    /// Returns the last lines that each running node has logged.
    pub(crate) fn logs(&self) -> String {
        let mut lines = Vec::new();
        for name in self.processes.keys() {
            let log = self.read(&format!("DIR/{name}.log")).unwrap_or_default();
            let own: Vec<&str> = log.lines().filter(|line| !line.contains("\"target\":\"openraft")).collect();
            lines.extend(own[own.len().saturating_sub(15)..].iter().map(|line| format!("{name}: {line}")));
        }
        lines.join("\n")
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            // The process may have exited.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}
