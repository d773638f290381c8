//! Runs commands that read files.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;
use portcullis_tests::{Cluster, binary};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::shell::CommandOutput;

/// Runs commands in a temporary folder.
pub(crate) struct Folder {
    pub(crate) folder: TempDir,
    pub(crate) endpoint: String,
}

impl Folder {
    pub(crate) fn new(cluster: Option<&Cluster>) -> anyhow::Result<Self> {
        let endpoint = cluster.map_or("127.0.0.1:1".to_owned(), |cluster| cluster.node(1).client_address.clone());
        Ok(Self { folder: tempfile::tempdir()?, endpoint })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().context("the file has a folder")?)?;
        Ok(std::fs::write(path, content)?)
    }

    pub(crate) async fn run(&self, line: &str) -> anyhow::Result<CommandOutput> {
        self.pipe(line, b"").await
    }

    /// Runs a command with this standard input. `~` stands for a space within an argument.
    pub(crate) async fn pipe(&self, line: &str, input: &[u8]) -> anyhow::Result<CommandOutput> {
        let mut command = Command::new(binary::portcullis()?);
        command.args(line.split(' ').map(|word| word.replace('~', " "))).current_dir(self.folder.path());
        command.env_clear().env("PORTCULLIS_ENDPOINT", &self.endpoint).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        child.stdin.take().context("standard input is a pipe")?.write_all(input).await?;
        let output = child.wait_with_output().await?;
        let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        Ok(CommandOutput { status: output.status.code(), stdout, stderr })
    }

    /// Runs a command that must succeed, and returns one field of each line of its JSON output.
    pub(crate) async fn field(&self, line: &str, name: &str) -> anyhow::Result<Vec<String>> {
        let ran = self.run(&format!("{line} -o json")).await?;
        assert_eq!(ran.status, Some(0), "{ran:?}");
        let field = |line: &str| -> anyhow::Result<String> {
            Ok(serde_json::from_str::<Value>(line)?[name].as_str().unwrap_or("-").to_owned())
        };
        ran.stdout.lines().map(field).collect()
    }
}
