//! The node's part of the change archive: reading the records, and remembering how far they are archived.

use portcullis_model::{ClusterId, Revision, Timestamp};
use portcullis_storage::state::{ReadLimits, Segment};

use crate::facets::History;
use crate::read::past::blocking;
use crate::read::view::ViewError;

/// The limits of one segment, which bound the archive's memory.
const SEGMENT: ReadLimits = ReadLimits { records: 20_000, bytes: 4 * 1_024 * 1_024 };

impl History<'_> {
    /// Returns the revision up to which this cluster's archive was last known to be durable.
    pub fn archived(self) -> Option<Revision> {
        self.node.reader.archived().ok().flatten()
    }

    /// Returns the visible changes after a revision, up to the limits of a segment, or `None` if there are none.
    pub async fn archive_segment(self, cluster: ClusterId, after: Revision) -> Result<Option<Segment>, ViewError> {
        let reader = self.node.reader.clone();
        blocking(move || Ok(reader.segment(cluster, after.max(reader.pruned()?), SEGMENT)?)).await
    }

    /// Returns the time of the oldest change that the archive is not known to have.
    pub async fn oldest_unarchived(self) -> Result<Option<Timestamp>, ViewError> {
        self.first_change_after(self.archived().unwrap_or_default()).await
    }

    /// Returns the time of the first change after a revision. That includes a write that this node has not applied yet, because one
    /// behind another tenant's long command is acknowledged earlier.
    pub async fn first_change_after(self, revision: Revision) -> Result<Option<Timestamp>, ViewError> {
        // In this order, an entry that is applied meanwhile is not missed.
        let unapplied = self.node.group.oldest_unapplied().await;
        let visible = self.node.visible();
        let reader = self.node.reader.clone();
        blocking(move || {
            let first = reader.changes(revision.max(reader.pruned()?), visible, ReadLimits { records: 1, bytes: 0 })?;
            Ok(first.records.first().map(|record| record.change.at).or(unapplied))
        })
        .await
    }

    /// Records how far the archive is durable, or that there is no archive. Returns whether the node still keeps
    /// records that an erasure has rewritten, until the archive has them.
    pub async fn mark_archived(self, position: Option<(ClusterId, Revision)>) -> Result<bool, ViewError> {
        let reader = self.node.reader.clone();
        blocking(move || {
            if reader.archived()? != position.map(|(_, revision)| revision) || reader.keeps_originals()? {
                reader.mark_archived(position)?;
            }
            Ok(reader.keeps_originals()?)
        })
        .await
    }
}
