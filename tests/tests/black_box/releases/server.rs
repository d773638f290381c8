//! A node that runs in a given folder, and commands that run in the same folder.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_tests::{binary, ports, schedule, wait};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::shell::CommandOutput;

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// A node that is killed when this is dropped.
pub(super) struct Server {
    pub(super) endpoint: String,
    http: String,
    folder: PathBuf,
    log: PathBuf,
    process: Child,
    _reservation: schedule::Reservation,
}

impl Server {
    /// Starts node 1 on the data folder `data`, without waiting for it to serve requests.
    pub(super) async fn start(folder: &Path, flags: &[String]) -> anyhow::Result<Self> {
        let reservation = schedule::shared().await;
        let address = || anyhow::Ok(format!("127.0.0.1:{}", ports::free()?));
        Self::spawn(folder, 1, [address()?, address()?, address()?], reservation, |command| {
            command.args(["--data-dir", "data"]).args(flags);
        })
    }

    /// Starts a node at its client, peer and HTTP addresses.
    pub(super) fn spawn(
        folder: &Path,
        id: usize,
        addresses: [String; 3],
        reservation: schedule::Reservation,
        adjust: impl FnOnce(&mut Command),
    ) -> anyhow::Result<Self> {
        let [endpoint, peer, http] = addresses;
        let log = folder.join(format!("node-{id}.log"));
        let mut command = portcullis(folder)?;
        command.args(["serve", "--node-id", &id.to_string(), "--listen", &endpoint]);
        adjust(command.args(["--peer-listen", &peer, "--http-listen", &http]));
        let process = command.stdout(Stdio::null()).stderr(std::fs::File::create(&log)?).spawn()?;
        Ok(Self { endpoint, http, folder: folder.to_owned(), log, process, _reservation: reservation })
    }

    pub(super) fn has_ended(&mut self) -> anyhow::Result<bool> {
        Ok(self.process.try_wait()?.is_some())
    }

    /// Returns once the node's ports and data folder are free.
    pub(super) async fn kill(mut self) -> anyhow::Result<()> {
        if !self.has_ended()? {
            self.process.kill().await?;
        }
        Ok(())
    }

    pub(super) fn log(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(&self.log)?)
    }

    /// Starts a new cluster.
    pub(super) async fn initialised(folder: &Path) -> anyhow::Result<Self> {
        let mut server = Self::start(folder, &[]).await?;
        server.until_succeeds(&["cluster", "init"]).await?;
        Ok(server)
    }

    pub(super) async fn run(&self, args: &[impl AsRef<str>]) -> anyhow::Result<CommandOutput> {
        let mut command = portcullis(&self.folder)?;
        command.args(["--endpoint", &self.endpoint]).args(args.iter().map(AsRef::as_ref));
        let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
        let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        Ok(CommandOutput { status: output.status.code(), stdout, stderr })
    }

    pub(super) async fn until_succeeds(&mut self, args: &[impl AsRef<str>]) -> anyhow::Result<()> {
        let mut last = String::new();
        let succeeded = wait::until_true("the node to answer", TIMEOUT, async || {
            ensure!(!self.has_ended()?, "the node has stopped");
            let ran = self.run(args).await?;
            last = ran.stderr;
            Ok(ran.status == Some(0))
        });
        let succeeded = succeeded.await;
        let log = self.log()?;
        succeeded.with_context(|| format!("{last}\n{log}"))
    }

    /// Returns the response to an HTTP request, with its head.
    pub(super) async fn http(&self, method: &str, path: &str, json: &str) -> anyhow::Result<String> {
        let mut stream = TcpStream::connect(&self.http).await?;
        let headers =
            format!("host: {}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n", self.http, json.len());
        stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n{json}").as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}

fn portcullis(folder: &Path) -> anyhow::Result<Command> {
    let mut command = Command::new(std::path::absolute(binary::portcullis()?)?);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("PORTCULLIS_")) {
        command.env_remove(name);
    }
    command.current_dir(folder).stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}
