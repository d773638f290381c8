//! A cluster that `portcullis dev` runs.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Deserialize;
use tempfile::TempDir;

use crate::cluster::WAIT_TIMEOUT;
use crate::schedule::{self, Reservation};
use crate::{binary, temporary, wait};

/// A running `portcullis dev` on free ports. It is stopped when dropped.
pub struct Dev {
    /// The nodes, in the order of their ids.
    pub nodes: Vec<DevNode>,
    process: Child,
    folder: TempDir,
    _reservation: Reservation,
}

/// A node, as the ready file describes it.
#[derive(Debug, Deserialize)]
pub struct DevNode {
    /// Its client address.
    pub client: String,
    /// Its HTTP address.
    pub http: String,
    /// Its process id.
    pub pid: u32,
}

#[derive(Deserialize)]
struct Ready {
    nodes: Vec<DevNode>,
}

impl Dev {
    /// Runs `portcullis dev` with these additional flags, and waits until it is ready.
    pub async fn start(flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_in(&[], flags).await
    }

    /// Like [`Dev::start`], with these environment variables.
    pub async fn start_in(environment: &[(&str, &str)], flags: &[&str]) -> anyhow::Result<Self> {
        let reservation = schedule::shared().await;
        let folder = temporary::folder()?;
        let (ready_file, log) = (folder.path().join("ready.json"), folder.path().join("dev.log"));
        let mut command = Command::new(binary::portcullis()?);
        command.args(["dev", "--base-port", "0", "--ready-file"]).arg(&ready_file).args(flags);
        command.env_clear().env("TMPDIR", folder.path()).envs(environment.iter().copied());
        command.stdin(Stdio::null()).stdout(File::create(folder.path().join("dev.out"))?).stderr(File::create(&log)?);
        let process = command.spawn().context("cannot start `portcullis dev`")?;
        let mut dev = Self { nodes: Vec::new(), process, folder, _reservation: reservation };
        let ready = wait::until("`portcullis dev` to be ready", 2 * WAIT_TIMEOUT, async || {
            if let Some(status) = dev.process.try_wait()? {
                bail!("`portcullis dev` ended with {status}: {}", std::fs::read_to_string(&log)?);
            }
            Ok(std::fs::read_to_string(&ready_file).ok())
        });
        let ready: Ready = serde_json::from_str(&ready.await?)?;
        dev.nodes = ready.nodes;
        Ok(dev)
    }

    /// Returns the process id of `portcullis dev`.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// A temporary folder that is removed with the cluster. Its files `dev.out` and `dev.log` have the standard output and error.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // SIGKILL would leave the nodes running.
        if let (Ok(None), Ok(pid)) = (self.process.try_wait(), i32::try_from(self.process.id()))
            && kill(Pid::from_raw(pid), Signal::SIGTERM).is_ok()
            && let Err(error) = self.process.wait()
        {
            eprintln!("cannot wait for `portcullis dev`: {error}");
        }
    }
}
