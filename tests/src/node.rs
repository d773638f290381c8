//! A node's process, data and log.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use portcullis_client::{Certificate, Client, Credential, Options, TrustBundle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{binary, ports};

/// The timeout of a client call, long enough for a busy machine. A test that expects a timeout uses [`Node::client_within`].
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of log lines printed when a test fails.
const TAIL_LINES: usize = 60;

/// A node, running or not.
pub struct Node {
    /// The node's id.
    pub id: u64,
    /// The address of the client listener.
    pub client_address: String,
    /// The data folder.
    pub data_dir: PathBuf,
    /// The address of the HTTP listener.
    pub http_address: String,
    /// The address of the peer listener.
    pub peer_address: String,
    log_path: PathBuf,
    /// The address of the node to join through.
    join: Option<String>,
    flags: Vec<String>,
    client: Client,
    /// The trust bundle of the node's clients, if they use TLS.
    trust: Option<TrustBundle>,
    credential: Option<Credential>,
    process: Option<Child>,
    paused: bool,
}

impl Node {
    /// Creates a stopped node with its data and log in `folder`. Its addresses do not change across restarts.
    pub(crate) fn new(id: u64, folder: &Path, join: Option<String>, flags: &[String]) -> anyhow::Result<Self> {
        let address = || anyhow::Ok(format!("127.0.0.1:{}", ports::free()?));
        let client_address = address()?;
        Ok(Self {
            id,
            client: Client::new(Options { timeout: CALL_TIMEOUT, ..Options::new([&client_address]) })?
                .with_removal_timeout(CALL_TIMEOUT),
            client_address,
            peer_address: address()?,
            http_address: address()?,
            data_dir: folder.join(format!("node-{id}")),
            log_path: folder.join(format!("node-{id}.log")),
            join,
            flags: flags.to_vec(),
            trust: None,
            credential: None,
            process: None,
            paused: false,
        })
    }

    /// Returns a client that uses only this node.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a client of this node with the given call timeout.
    pub fn client_within(&self, timeout: Duration) -> anyhow::Result<Client> {
        self.client_with(timeout, self.credential.clone(), None)
    }

    /// Returns a client of this node that authenticates with `credential`.
    pub fn client_of(&self, credential: &str) -> anyhow::Result<Client> {
        self.client_with(CALL_TIMEOUT, Some(Credential::new(credential)), None)
    }

    /// Returns a client of this node that authenticates with a certificate.
    pub fn client_with_certificate(&self, certificate: Certificate) -> anyhow::Result<Client> {
        self.client_with(CALL_TIMEOUT, None, Some(certificate))
    }

    /// Returns an unauthenticated client of this node.
    pub fn unauthenticated_client(&self) -> anyhow::Result<Client> {
        self.client_with(CALL_TIMEOUT, None, None)
    }

    fn client_with(
        &self,
        timeout: Duration,
        credential: Option<Credential>,
        certificate: Option<Certificate>,
    ) -> anyhow::Result<Client> {
        let trust = self.trust.clone();
        let options = Options::new([&self.client_address]);
        Ok(Client::new(Options { timeout, trust, credential, certificate, ..options })?.with_removal_timeout(timeout))
    }

    /// Sets the credential of the node's clients.
    pub(crate) fn set_credential(&mut self, credential: Option<Credential>) -> anyhow::Result<()> {
        self.credential = credential;
        self.client = self.client_within(CALL_TIMEOUT)?;
        Ok(())
    }

    /// Returns the credential of the node's clients.
    pub(crate) fn credential(&self) -> Option<Credential> {
        self.credential.clone()
    }

    /// Makes the node's clients connect over TLS.
    pub(crate) fn set_trust(&mut self, trust: TrustBundle) -> anyhow::Result<()> {
        self.trust = Some(trust);
        self.client = self.client_within(CALL_TIMEOUT)?;
        Ok(())
    }

    /// Returns the trust bundle of the node's clients.
    pub(crate) fn trust(&self) -> Option<TrustBundle> {
        self.trust.clone()
    }

    /// Returns whether the process was started and is neither killed nor paused.
    pub fn is_up(&self) -> bool {
        self.process.is_some() && !self.paused
    }

    /// Returns the process id.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Sends a GET request to the HTTP listener and returns the status and body.
    pub async fn http(&self, path: &str) -> anyhow::Result<(u16, String)> {
        let mut stream = TcpStream::connect(&self.http_address).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        let (head, body) = answer.split_once("\r\n\r\n").context("the answer has no body")?;
        let status = head.split(' ').nth(1).context("the answer has no status")?;
        Ok((status.parse()?, body.to_owned()))
    }

    /// Reads a gauge from the node's metrics.
    pub async fn gauge(&self, name: &str) -> anyhow::Result<u64> {
        let (_, metrics) = self.http("/metrics").await?;
        let line = metrics.lines().find(|line| line.starts_with(name)).with_context(|| format!("no {name}"))?;
        Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
    }

    /// Replaces the flags, effective at the next start.
    pub(crate) fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Returns the node's standard error output since its first start.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log_path).unwrap_or_default()
    }

    /// Starts the process without waiting for it to serve requests.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        self.start_adjusted(|_| {})
    }

    /// Starts the process after `adjust` has changed the command.
    pub(crate) fn start_adjusted(&mut self, adjust: impl FnOnce(&mut Command)) -> anyhow::Result<()> {
        ensure!(self.process.is_none(), "node {} is running already", self.id);
        let log = File::options().create(true).append(true).open(&self.log_path)?;
        let mut command = Command::new(binary::portcullis()?);
        command.arg("serve").args(["--node-id", &self.id.to_string()]).arg("--data-dir").arg(&self.data_dir);
        command.args(["--listen", &self.client_address, "--peer-listen", &self.peer_address]);
        command.args(["--http-listen", &self.http_address]).args(&self.flags);
        // All nodes of a test share one clock, and tests must not depend on whether it is synchronized.
        if !self.flags.iter().any(|flag| flag == "--clock-sync") {
            command.args(["--clock-sync", "ignore"]);
        }
        if let Some(join) = &self.join {
            command.args(["--join", join]);
        }
        // The node stays in this process group, so that Ctrl-C also stops it.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        adjust(&mut command);
        self.process = Some(command.spawn().context("a node cannot be started")?);
        self.paused = false;
        Ok(())
    }

    /// Sends the process a signal.
    pub(crate) fn signal(&mut self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.pid().with_context(|| format!("node {} is not running", self.id))?;
        let pid = Pid::from_raw(i32::try_from(pid)?);
        kill(pid, signal)?;
        match signal {
            Signal::SIGSTOP => {
                // The other threads keep running until one has been scheduled to take the signal.
                waitid(Id::Pid(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)?;
                self.paused = true;
            }
            Signal::SIGCONT => self.paused = false,
            _ => {}
        }
        Ok(())
    }

    /// Returns the exit status, if the process has exited.
    pub(crate) fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let process = self.process.as_mut().with_context(|| format!("node {} is not running", self.id))?;
        let status = process.try_wait()?;
        if status.is_some() {
            self.process = None;
        }
        Ok(status)
    }

    /// Kills the process, if there is one, and waits for it to exit.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill()?;
            process.wait()?;
        }
        self.paused = false;
        Ok(())
    }

    /// Returns the end of the log without openraft's warnings, which repeat ten times a second while a node is down.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let is_noise = |line: &str| line.contains("\"level\":\"WARN\"") && line.contains("\"target\":\"openraft");
        let lines: Vec<&str> = log.lines().filter(|line| !is_noise(line)).collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}
