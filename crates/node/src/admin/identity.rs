//! Which cluster the node belongs to.

use std::sync::{Arc, RwLock};

use portcullis_model::ClusterId;

/// Writes the identity to the node's disk.
pub(crate) type Persist = Arc<dyn Fn(ClusterId) -> Result<(), String> + Send + Sync>;

/// The node's cluster id. It is initially unset, and never changes once set.
pub(crate) struct Identity {
    cluster: RwLock<Option<ClusterId>>,
    persist: Persist,
}

impl Identity {
    pub(crate) fn new(cluster: Option<ClusterId>, persist: Persist) -> Self {
        Self { cluster: RwLock::new(cluster), persist }
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.read().expect("INVARIANT: nothing panics while holding the identity")
    }

    /// Sets the cluster id, persisting it before it becomes visible.
    pub(crate) fn adopt(&self, cluster: ClusterId) -> Result<ClusterId, String> {
        let mut own = self.cluster.write().expect("INVARIANT: nothing panics while holding the identity");
        match *own {
            Some(own) if own == cluster => {}
            Some(own) => return Err(format!("this node belongs to cluster {own} and cannot join cluster {cluster}")),
            None => {
                (self.persist)(cluster)?;
                *own = Some(cluster);
            }
        }
        Ok(cluster)
    }
}
