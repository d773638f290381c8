//! A single node that runs in a given folder, and commands that run in the same folder.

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

/// Node 1 on the data folder `data`. It is killed when this is dropped.
pub(super) struct Server {
    pub(super) endpoint: String,
    http: String,
    folder: PathBuf,
    process: Child,
    _reservation: schedule::Reservation,
}

impl Server {
    /// Starts the node without waiting for it to serve requests.
    pub(super) async fn start(folder: &Path, flags: &[String]) -> anyhow::Result<Self> {
        let reservation = schedule::shared().await;
        let address = || anyhow::Ok(format!("127.0.0.1:{}", ports::free()?));
        let (endpoint, http) = (address()?, address()?);
        let mut command = portcullis(folder)?;
        command.args(["serve", "--node-id", "1", "--data-dir", "data", "--listen", &endpoint]);
        command.args(["--peer-listen", &address()?, "--http-listen", &http]).args(flags);
        let process = command.stdout(Stdio::null()).stderr(std::fs::File::create(folder.join("node.log"))?).spawn()?;
        Ok(Self { endpoint, http, folder: folder.to_owned(), process, _reservation: reservation })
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
            ensure!(self.process.try_wait()?.is_none(), "the node has stopped");
            let ran = self.run(args).await?;
            last = ran.stderr;
            Ok(ran.status == Some(0))
        });
        let succeeded = succeeded.await;
        let log = std::fs::read_to_string(self.folder.join("node.log"))?;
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
