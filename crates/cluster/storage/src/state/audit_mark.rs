//! Tells whether a state continues the history that another one had.
//!
//! The audit log has a leaf for every command, and neither pruning nor an erasure changes the hashes that remain. Its root at any size thus
//! stands for the whole history up to there.

use portcullis_audit::{Hash, Leaf, tree};
use portcullis_machine::shard::{CopiedHistory, HistoryHash};
use portcullis_model::Revision;
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::latest::LatestReader;
use super::reader::Reader;
use super::reads::StoreError;
use super::source::Source;
use super::table::Global;
use super::tables::audit::{HISTORY_HASH, LEAF, TREE_HASH};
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
    /// The state has passed through the point. That is assumed if the audit log is pruned beyond it, or backups could never resume.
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
        } else if mark.size < rows.audit_floor()?.index
            || tree::root(mark.size, |position| rows.tree_hash(position))? == mark.root
        {
            Continuity::Continues
        } else {
            Continuity::Forked
        })
    }
}

impl Batch<'_> {
    /// Keeps the hash of the first `size` leaves, which end at a revision.
    pub(super) fn keep_history_hash(&mut self, position: Revision, size: u64) -> Result<(), StoreError> {
        let hash = tree::root(size, |stored| self.reads.require(&TREE_HASH, Global, stored))?;
        self.put(&HISTORY_HASH, Global, position, &hash)
    }
}

impl LatestReader {
    /// Returns the hash of the leaves up to a revision. If they are pruned and it was not kept, the result matches no history.
    pub fn history_hash(&self, position: Revision) -> Result<HistoryHash, StoreError> {
        let floor = self.audit_floor()?;
        if position < floor.revision {
            return Ok(HistoryHash {
                position,
                hash: self.rows.get(&HISTORY_HASH, Global, position)?.unwrap_or_default(),
            });
        }
        let mut size = floor.index;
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
