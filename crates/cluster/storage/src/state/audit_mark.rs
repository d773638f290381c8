//! Tells whether a state continues the history that another one had.
//!
//! The audit log has a leaf for every command, and neither pruning nor an erasure changes its hashes. Its root at any size thus
//! stands for the whole history up to there.

use portcullis_audit::{Hash, tree};
use serde::{Deserialize, Serialize};

use super::reader::Reader;
use super::reads::StoreError;

/// A point in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditMark {
    /// The number of leaves in the audit log.
    pub size: u64,
    pub root: Hash,
}

/// How a state's history relates to a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// The state has passed through the point.
    Continues,
    /// The state has fewer commands, so it may or may not lead to the point.
    Behind,
    /// The state has taken another course.
    Forked,
}

impl Reader {
    pub fn audit_mark(&self) -> Result<AuditMark, StoreError> {
        let rows = self.present()?;
        let size = rows.tree_size()?;
        Ok(AuditMark { size, root: tree::root(size, |position| rows.tree_hash(position))? })
    }

    pub fn continuity(&self, mark: &AuditMark) -> Result<Continuity, StoreError> {
        let rows = self.present()?;
        Ok(if rows.tree_size()? < mark.size {
            Continuity::Behind
        } else if tree::root(mark.size, |position| rows.tree_hash(position))? == mark.root {
            Continuity::Continues
        } else {
            Continuity::Forked
        })
    }
}
