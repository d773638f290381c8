//! The cluster that a process belongs to. Each of its logs records it.

use std::sync::{Mutex, OnceLock};

use portcullis_model::ClusterId;
use portcullis_storage::log::{ClusterBinder, Log};

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error("this node belongs to cluster {own} and cannot join cluster {other}")]
    OtherCluster { own: ClusterId, other: ClusterId },
    #[error(transparent)]
    Log(#[from] std::io::Error),
}

#[derive(Default)]
pub(crate) struct Identity {
    cluster: OnceLock<ClusterId>,
    /// Locked while the cluster is set, so that two clusters cannot both be written. Empty from then on.
    logs: Mutex<Vec<ClusterBinder>>,
}

impl Identity {
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    /// Adds the log of a replica. Fails if it belongs to another cluster than the earlier ones.
    pub(crate) fn attach(&self, log: &Log) -> Result<(), AdoptError> {
        if let Some(cluster) = log.cluster() {
            return self.adopt(ClusterId(cluster)).map(drop);
        }
        let mut logs = self.logs.lock().expect("INVARIANT: nothing panics while holding the logs");
        match self.cluster() {
            Some(cluster) => log.adopter().adopt(cluster.0)?,
            None => logs.push(log.adopter()),
        }
        Ok(())
    }

    /// Sets the cluster, on disk first.
    pub(crate) fn adopt(&self, cluster: ClusterId) -> Result<ClusterId, AdoptError> {
        let mut logs = self.logs.lock().expect("INVARIANT: nothing panics while holding the logs");
        if let Some(own) = self.cluster().filter(|own| *own != cluster) {
            return Err(AdoptError::OtherCluster { own, other: cluster });
        }
        logs.iter().try_for_each(|log| log.adopt(cluster.0))?;
        logs.clear();
        Ok(*self.cluster.get_or_init(|| cluster))
    }
}
