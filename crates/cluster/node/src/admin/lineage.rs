//! What a restored cluster keeps from its predecessors, and which of their revisions it lacks.

use portcullis_machine::command::Succession;
use portcullis_model::{ClusterId, Revision};
use portcullis_storage::state::Lineage;

use crate::facets::History;
use crate::read::view::ViewError;

impl<'n> History<'n> {
    /// Returns the id under which the cluster was first initialised. Unlike [`Node::cluster`](crate::Node::cluster),
    /// it survives a restore, and
    /// so do the audit log's name and keys, and the secrets and event ids of webhooks. `None` until the node has a state.
    pub fn original_cluster(self) -> Option<ClusterId> {
        if !self.node.is_root() {
            return self.node.shards().progress().map(|progress| progress.origin);
        }
        self.lineage().ok()??.origin().or_else(|| self.node.cluster())
    }

    /// Returns the id in the names of this group's backups. `None` until the node has a state.
    pub fn series(self) -> Option<ClusterId> {
        self.node.reader.series().ok()?
    }

    /// Returns the ids of the clusters whose state this one took over, oldest first.
    pub fn predecessors(self) -> Vec<ClusterId> {
        self.lineage().ok().flatten().map_or_default(Lineage::predecessors)
    }

    /// Returns the first revision after this group's last restore, or 0 if there was none. `None` until the node has a state.
    pub fn first_since_restore(self) -> Result<Option<Revision>, ViewError> {
        Ok(self.lineage()?.map(|lineage| lineage.successions().last().map_or(Revision(0), |last| last.first)))
    }

    /// Fails if the write that was acknowledged at a published revision may be missing.
    pub(crate) fn check_not_lost(self, revision: Revision) -> Result<(), ViewError> {
        refuse(revision, self.lineage()?.and_then(|lineage| lineage.losing(revision)))
    }

    /// Fails if this cluster never had the state of a published revision.
    pub(crate) fn check_not_skipped(self, revision: Revision) -> Result<(), ViewError> {
        refuse(revision, self.lineage()?.and_then(|lineage| lineage.skipping(revision)))
    }

    /// The lineage changes only while the node is stopped, and arrives in the same snapshot as the cluster id.
    fn lineage(self) -> Result<Option<&'n Lineage>, ViewError> {
        if let Some(lineage) = self.node.lineage.get() {
            return Ok(Some(lineage));
        }
        if self.node.reader.cluster().map_err(|error| ViewError::failed(&error))?.is_none() {
            return Ok(None);
        }
        let lineage = self.node.reader.lineage().map_err(|error| ViewError::failed(&error))?;
        Ok(Some(self.node.lineage.get_or_init(|| lineage)))
    }
}

fn refuse(requested: Revision, succession: Option<&Succession>) -> Result<(), ViewError> {
    succession.map_or(Ok(()), |succession| Err(ViewError::Lost { requested, kept: succession.committed }))
}
