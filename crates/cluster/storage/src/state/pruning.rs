//! Pruning of change records.
//!
//! A command deletes the records up to a revision, with the values that they replaced. Audit leaves and the Merkle tree stay, and
//! proofs depend only on those.
//!
//! INVARIANT: a read that may have missed a pruned record fails with [`StoreError::Pruned`].

use portcullis_machine::{Change, since};
use portcullis_model::Revision;

use super::batch::Batch;
use super::keys::{Key, suffix};
use super::leaf_reasons::PrunedNames;
use super::reader::Reader;
use super::reads::{Reads, StoreError, decode};
use super::source::Source;
use super::table::Global;
use super::tables::audit::{PREVIOUS, PRUNED_NAMES};
use super::tables::cluster::{CHANGE, PRUNED, VERSION};

impl Reader {
    /// Returns the revision up to which change records may have been pruned, or 0.
    pub fn pruned(&self) -> Result<Revision, StoreError> {
        self.reads().pruned()
    }
}

impl Reads {
    pub(super) fn pruned(&self) -> Result<Revision, StoreError> {
        Ok(self.get(&PRUNED, Global, ())?.unwrap_or_default())
    }

    /// Fails unless all records after a revision are stored. Called after reading them, because pruning runs concurrently.
    pub(super) fn check_not_pruned(&self, after: Revision) -> Result<(), StoreError> {
        let upto = self.pruned()?;
        if after < upto { Err(StoreError::Pruned { upto }) } else { Ok(()) }
    }
}

impl Batch<'_> {
    /// Deletes the change records up to `upto`, except those in `kept`.
    pub(super) fn prune_changes(&mut self, upto: Revision, kept: &[Revision]) -> Result<(), StoreError> {
        let after = self.reads.pruned()?;
        if upto <= after {
            return Ok(());
        }
        let keeps_names = self.reads.get(&VERSION, Global, ())? >= Some(since::DECLARED_ERASURE);
        for (table, prefix) in
            [(&CHANGE.info, CHANGE.prefix(self.keys, Global)), (&PREVIOUS.info, PREVIOUS.prefix(self.keys, Global))]
        {
            let mut rows = Vec::new();
            for row in self.reads.rows_after(&prefix, Some(&after.0.to_be_bytes())) {
                let (key, value) = row?;
                let revision = suffix(&key).try_into().map_err(|_| StoreError::malformed(&key))?;
                let revision = Revision(u64::from_be_bytes(revision));
                if revision > upto {
                    break;
                }
                if !kept.contains(&revision) {
                    rows.push((key, value));
                }
            }
            for (key, value) in rows {
                if keeps_names && table.tag == CHANGE.info.tag {
                    let change: Change = decode(&key, &value)?;
                    let revision = change.revision;
                    let reviewed = self.reads.reviewed_names(&change)?;
                    if let Some(names) = PrunedNames::of(change, self.reads.get(&PREVIOUS, Global, revision)?, reviewed)
                    {
                        self.put(&PRUNED_NAMES, Global, revision, &names)?;
                    }
                }
                self.swap(None, table, Key::read(&key), Some(&value), None)?;
            }
        }
        self.set(&PRUNED, &upto)
    }
}
