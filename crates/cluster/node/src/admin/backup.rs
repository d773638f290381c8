//! The node's part of a backup: a fresh dump of its state, and whether that state continues what was backed up.

use portcullis_model::Revision;
use portcullis_storage::state::{AuditMark, Continuity, Dump};
use tokio::time::Instant;

use crate::facets::History;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};

impl History<'_> {
    /// Opens a dump that includes every write acknowledged before the call.
    pub async fn dump(self, deadline: Instant) -> Result<Dump, ViewError> {
        self.node.reads().source(Freshness::Linearizable, deadline).await?;
        let reader = self.node.reader.clone();
        blocking(move || Ok(reader.dump()?)).await
    }

    /// Returns the point that this replica's history has reached.
    pub async fn audit_mark(self) -> Result<AuditMark, ViewError> {
        let reader = self.node.reader.clone();
        blocking(move || Ok(reader.audit_mark()?)).await
    }

    /// Returns whether the cluster has passed through a point that one of its nodes recorded before this call.
    pub async fn continues(
        self,
        revision: Revision,
        mark: Option<AuditMark>,
        deadline: Instant,
    ) -> Result<bool, ViewError> {
        let compare = async || {
            let reader = self.node.reader.clone();
            let is_reached = revision <= self.node.visible();
            let continuity = blocking(move || Ok(mark.map(|mark| reader.continuity(&mark)).transpose()?)).await?;
            Ok::<_, ViewError>(continuity.unwrap_or(if is_reached {
                Continuity::Continues
            } else {
                Continuity::Behind
            }))
        };
        if compare().await? == Continuity::Continues {
            return Ok(true);
        }
        self.node.reads().source(Freshness::Linearizable, deadline).await?;
        Ok(compare().await? == Continuity::Continues)
    }

    /// Returns whether the state has a certificate authority, which only the cluster key can use.
    pub fn has_authority(self) -> bool {
        self.node.reader.trust().is_ok_and(|trust| !trust.authorities.is_empty())
    }
}
