//! A second process with a node's ID, on the same host but with different ports.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::Context;

use super::mark::{Mark, VARIABLE};
use super::{Cluster, node, shell};

/// The process. It is killed when this is dropped.
pub struct Duplicate(Child);

impl Cluster {
    /// Copies the data directory of a stopped node, replacing any earlier copy.
    pub fn copy_data(&self, id: u64) -> anyhow::Result<PathBuf> {
        let copy = self.folder.join("copied-data");
        if copy.exists() {
            std::fs::remove_dir_all(&copy)?;
        }
        shell::run_words(&["cp", "-a", &self.data_dir(id).display().to_string(), &copy.display().to_string()])?;
        Ok(copy)
    }

    /// Starts a duplicate of a node on a data directory. It logs to `duplicate-ID.log`.
    pub fn start_duplicate(&self, id: u64, data_dir: &Path) -> anyhow::Result<Duplicate> {
        let log = File::options().create(true).append(true).open(self.folder.join(format!("duplicate-{id}.log")))?;
        let address = format!("{}:0", self.network.host(id));
        let mut command = node::program(self.network.command(id), &self.node(id).binary);
        command.args(["serve", "--node-id", &id.to_string(), "--data-dir"]).arg(data_dir);
        command.args(["--listen", &address, "--peer-listen", &address, "--http-listen", &address]);
        command.args(self.identity_arguments(id)).env(VARIABLE, Mark::own()?.to_string());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        Ok(Duplicate(command.spawn().with_context(|| format!("a duplicate of node {id} cannot be started"))?))
    }
}

impl Duplicate {
    /// Returns the exit code once the process has exited, or -1 if a signal killed it.
    pub fn exit_code(&mut self) -> anyhow::Result<Option<i32>> {
        Ok(self.0.try_wait()?.map(|status| status.code().unwrap_or(-1)))
    }
}

impl Drop for Duplicate {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("a duplicate cannot be killed: {error}");
        }
    }
}
