//! Reads of the audit log: leaves, heads and proofs from one snapshot.

use std::collections::BTreeSet;

use portcullis_audit::{Hash, Head, Leaf, Opening, commitments, tree};
use portcullis_machine::erasure::Erasure;
use portcullis_model::{Object, Revision, SigningKeys, Timestamp, WitnessedHead};
use portcullis_storage::state::{AuditFloor, LatestReader, StoreError};

use crate::facets::History;
use crate::read::view::ViewError;
use crate::type_erased::TypeErased;

/// A snapshot of the audit log. Its methods block on a few disk reads.
#[derive(Clone, Debug)]
pub struct AuditLog {
    pub(super) rows: TypeErased<LatestReader>,
    floor: AuditFloor,
    size: u64,
    signing_keys: SigningKeys,
}

/// The position from which leaves are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// From the leaf with this index.
    Index(u64),
    /// From the leaf of the change at this revision, or of the next one.
    Revision(Revision),
    /// From the first leaf that is not older than this.
    Time(Timestamp),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditLogError {
    #[error("there is no leaf {index}: the tree has {size}, numbered from 0")]
    LeafMissing { index: u64, size: u64 },
    #[error(
        "the whole records before leaf {first} have been pruned, and only their leaves remain: start at leaf {first} \
         (`audit tail --since`, `audit export --from`), and raise the setting `change-retention-s` to keep more in future"
    )]
    Pruned {
        /// The first leaf from which all records remain.
        first: u64,
    },
    #[error(
        "the leaves before leaf {first} have been pruned, and only their export has them: start at leaf {first} or later"
    )]
    LeavesPruned { first: u64 },
    #[error("the tree has {size} leaves, fewer than the requested {requested}: request a smaller size")]
    TreeSmaller { requested: u64, size: u64 },
    #[error("a tree of {from} leaves is not a prefix of one of {to}: swap the two sizes")]
    Backwards { from: u64, to: u64 },
    #[error(transparent)]
    View(#[from] ViewError),
}

impl From<StoreError> for AuditLogError {
    fn from(error: StoreError) -> Self {
        Self::View(ViewError::failed(&error))
    }
}

impl History<'_> {
    /// Returns a snapshot of the local audit log. The caller must wait for the freshness that it needs first.
    pub fn evidence(self) -> Result<AuditLog, AuditLogError> {
        let rows = self.node.reader.present()?;
        Ok(AuditLog {
            floor: rows.audit_floor()?,
            size: rows.tree_size()?,
            signing_keys: rows.signing_keys()?,
            rows: rows.into(),
        })
    }

    /// Returns the latest witnessed heads of other audit logs. The caller must wait for the freshness that it needs
    /// first.
    pub fn witnessed_heads(self) -> Result<Vec<WitnessedHead>, AuditLogError> {
        Ok(self.node.reader.present()?.witnessed_heads()?)
    }
}

impl AuditLog {
    /// Returns the keys that sign heads.
    pub fn signing_keys(&self) -> &SigningKeys {
        &self.signing_keys
    }

    /// Returns where the log begins.
    pub fn floor(&self) -> &AuditFloor {
        &self.floor
    }

    fn require_kept(&self, index: u64) -> Result<(), AuditLogError> {
        if index < self.floor.index { Err(AuditLogError::LeavesPruned { first: self.floor.index }) } else { Ok(()) }
    }

    /// Returns the requested size, or the current tree size by default.
    pub fn size_of(&self, requested: Option<u64>) -> Result<u64, AuditLogError> {
        match requested {
            Some(requested) if requested > self.size => Err(AuditLogError::TreeSmaller { requested, size: self.size }),
            Some(requested) => Ok(requested),
            None => Ok(self.size),
        }
    }

    pub fn head(&self, size: u64) -> Result<Head, AuditLogError> {
        if size > 0 {
            self.require_kept(size)?;
        }
        Ok(Head { size, root: tree::root(size, |position| self.rows.tree_hash(position))? })
    }

    /// Returns the hashed bytes of `count` leaves, starting at `from`.
    pub fn leaves(&self, from: u64, count: usize) -> Result<Vec<Vec<u8>>, AuditLogError> {
        self.require_kept(from)?;
        let leaves = self.rows.leaves(from, count)?;
        if leaves.len() < count {
            return Err(AuditLogError::LeafMissing { index: from + leaves.len() as u64, size: self.size });
        }
        Ok(leaves)
    }

    /// Returns the hashed bytes of a leaf.
    pub fn leaf(&self, index: u64) -> Result<Vec<u8>, AuditLogError> {
        Ok(self.leaves(index, 1)?.remove(0))
    }

    /// Returns the distinct openings of the leaves' commitments, except erased ones.
    pub fn openings(&self, from: u64, leaves: &[String]) -> Result<Vec<Opening<'static>>, AuditLogError> {
        let mut seen = BTreeSet::new();
        let mut openings = Vec::new();
        for (leaf, text) in (from..).zip(leaves) {
            for (_, stands) in commitments(text) {
                if seen.insert(stands) {
                    openings.extend(self.rows.opening(leaf, stands)?);
                }
            }
        }
        Ok(openings)
    }

    /// Returns the indexes of the leaves that contain a subject's name in clear text, among `count` from `from`.
    pub fn leaves_with_name(&self, subject: &Object, from: u64, count: usize) -> Result<Vec<u64>, AuditLogError> {
        let erasure = Erasure::masking(subject.clone());
        let name = subject.to_string();
        let has_name = |leaf: &[u8]| {
            let Some(leaf) = str::from_utf8(leaf).ok().filter(|text| text.contains(&name)).and_then(|_| read(leaf))
            else {
                return false;
            };
            let mut texts = [leaf.caller].into_iter().chain(leaf.on_behalf_of).chain(leaf.reason).chain(leaf.changes);
            texts.any(|text| erasure.in_text(&text).is_some())
        };
        Ok((from..).zip(self.leaves(from, count)?).filter(|(_, leaf)| has_name(leaf)).map(|(index, _)| index).collect())
    }

    pub fn time(&self, index: u64) -> Result<Option<Timestamp>, AuditLogError> {
        if index + 1 == self.floor.index {
            return Ok(self.floor.time.parse().ok());
        }
        Ok(read(&self.leaf(index)?).and_then(|leaf| leaf.time.parse().ok()))
    }

    /// Returns the index of the first leaf at or after `since`, which is the tree size if there is none yet.
    pub fn first(&self, since: Since) -> Result<u64, AuditLogError> {
        let is_before = |index, revision, time: &str| match since {
            Since::Index(first) => index < first,
            Since::Revision(first) => revision < first.0,
            Since::Time(first) => time.parse().is_ok_and(|at: Timestamp| at < first),
        };
        let AuditFloor { index: first, revision, ref time, .. } = self.floor;
        if first > 0 && !is_before(first - 1, revision.0, time) {
            return Err(AuditLogError::LeavesPruned { first });
        }
        if let Since::Index(index) = since
            && index > self.size
        {
            return Err(AuditLogError::LeafMissing { index, size: self.size });
        }
        // Index, revision and time are all monotonic across leaves.
        let mut first = first;
        let mut end = self.size;
        while first < end {
            let middle = first.midpoint(end);
            if read(&self.leaf(middle)?).is_some_and(|leaf| is_before(leaf.index, leaf.revision, &leaf.time)) {
                first = middle + 1;
            } else {
                end = middle;
            }
        }
        Ok(first)
    }

    /// Returns the hashes of the largest complete subtrees before a leaf.
    pub fn before(&self, index: u64) -> Result<Vec<Hash>, AuditLogError> {
        self.require_kept(index)?;
        tree::largest(index).map(|position| Ok(self.rows.tree_hash(position)?)).collect()
    }

    /// The proof that a leaf is in the tree of the first `size` leaves.
    pub fn inclusion(&self, index: u64, size: u64) -> Result<Vec<Hash>, AuditLogError> {
        if index >= size {
            return Err(AuditLogError::LeafMissing { index, size });
        }
        self.require_kept(index)?;
        Ok(tree::prove_inclusion(index, size, |position| self.rows.tree_hash(position))?)
    }

    pub fn consistency(&self, from: u64, to: u64) -> Result<Vec<Hash>, AuditLogError> {
        if self.size_of(Some(from))? > to {
            return Err(AuditLogError::Backwards { from, to });
        }
        if from > 0 {
            self.require_kept(from)?;
        }
        Ok(tree::prove_consistency(from, to, |position| self.rows.tree_hash(position))?)
    }
}

fn read(leaf: &[u8]) -> Option<Leaf> {
    Leaf::from_bytes(leaf).ok()
}
