//! A rolling upgrade: any node that restarts, for any reason, runs the newer binary.

use std::path::Path;

use portcullis_client::v1;
use portcullis_tests::wait;

use super::{Cluster, PATIENCE};

impl Cluster {
    /// Uses this binary for all future starts. Running nodes are not affected.
    pub fn begin_upgrade(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Restarts the nodes that still run the older binary, one at a time, each once all nodes are ready.
    pub async fn finish_upgrade(&mut self) -> anyhow::Result<()> {
        for id in self.ids() {
            if !self.runs(id) || self.node(id).binary == self.binary {
                continue;
            }
            self.until_all_ready().await?;
            eprintln!("upgrading node {id}, which no fault has restarted");
            self.terminate(id)?;
            let has_stopped = async || self.notice_ended().map(|()| !self.is_stopping(id));
            wait::until_true(&format!("node {id} to stop"), PATIENCE, has_stopped).await?;
            self.restart(id)?;
            self.until_ready(id).await?;
        }
        Ok(())
    }

    /// Returns the active cluster version.
    pub async fn active_version(&self) -> anyhow::Result<u32> {
        Ok(self.client_of_all(PATIENCE)?.status(v1::StatusRequest {}).await?.active_version)
    }
}
