//! Destroying a cluster, and growing it again from a restored first node.

use std::fs;

use super::{Cluster, LOOK_TIMEOUT, membership};

impl Cluster {
    /// Returns the address of a node's client listener.
    pub fn client_address(&self, id: u64) -> String {
        self.node(id).client_address()
    }

    /// Kills all nodes and empties their data directories, which may be mount points.
    pub fn destroy(&mut self) -> anyhow::Result<()> {
        self.notice_ended()?;
        for id in self.ids() {
            self.kill(id)?;
            if !self.data_dir(id).exists() {
                continue;
            }
            for entry in fs::read_dir(self.data_dir(id))? {
                let path = entry?.path();
                if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
            }
        }
        Ok(())
    }

    /// Makes all other nodes join node 1 as voters, and records an alarm if their states differ.
    pub async fn regrow(&mut self) -> anyhow::Result<()> {
        for id in self.ids().skip(1) {
            self.restart(id)?;
            self.until_joined(id).await?;
            membership::promote(&self.client(1, LOOK_TIMEOUT)?, id).await?;
        }
        self.until_all_ready().await?;
        let hashes = self.state_hashes().await?;
        if hashes.len() < self.nodes.len() || hashes.iter().any(|other| other.hash != hashes[0].hash) {
            self.alarm(1, format!("the nodes that joined the restored cluster disagree: {hashes:?}"));
        }
        Ok(())
    }
}
