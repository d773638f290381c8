//! Tells whether a state continues the history that another one had.
//!
//! The audit log has a leaf for every command, and neither pruning nor an erasure changes its hashes. Its root at any size thus
//! stands for the whole history up to there.

use portcullis_audit::{Hash, Leaf, tree};
use portcullis_machine::shard::{CopiedHistory, HistoryHash};
use portcullis_model::Revision;
use serde::{Deserialize, Serialize};

use super::latest::LatestReader;
use super::reader::Reader;
use super::reads::StoreError;
use super::source::Source;
use super::table::Global;
use super::tables::audit::LEAF;
use super::tables::shards::{PROGRESS, ROOT_HISTORY};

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

impl LatestReader {
    /// Returns the hash of the leaves up to a revision.
    pub fn history_hash(&self, position: Revision) -> Result<HistoryHash, StoreError> {
        let mut size = 0;
        let mut end = self.tree_size()?;
        while size < end {
            let middle = u64::midpoint(size, end);
            let malformed = |_| StoreError::malformed(LEAF.key(self.rows.keys(), Global, middle).as_bytes());
            let leaf = Leaf::from_bytes(&self.rows.require(&LEAF, Global, middle)?).map_err(malformed)?;
            if leaf.revision <= position.0 {
                size = middle + 1;
            } else {
                end = middle;
            }
        }
        Ok(HistoryHash { position, hash: tree::root(size, |stored| self.tree_hash(stored))? })
    }

    /// Returns `None` in the root, and in a shard whose last batch had no hash.
    pub fn copied_history(&self) -> Result<Option<CopiedHistory>, StoreError> {
        let Some(progress) = self.rows.get(&PROGRESS, Global, ())? else { return Ok(None) };
        let last = self.rows.get(&ROOT_HISTORY, Global, ())?.filter(|last| last.position == progress.position);
        Ok(last.map(|last| CopiedHistory { last, is_serving: progress.is_serving }))
    }
}
