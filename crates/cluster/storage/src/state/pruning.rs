//! Pruning of change records.
//!
//! A command deletes the records up to a revision, with the values that they replaced. Audit leaves and the Merkle tree stay, and
//! proofs depend only on those.
//!
//! INVARIANT: a read that may have missed a pruned record fails with [`StoreError::Pruned`].

use std::collections::BTreeSet;

use portcullis_machine::command::PruneChanges;
use portcullis_machine::{Change, old_rules};
use portcullis_model::Revision;

use super::batch::Batch;
use super::changes::ReadLimits;
use super::cursor::Seekable;
use super::keys::{Key, suffix};
use super::leaf_reasons::PrunedNames;
use super::reader::Reader;
use super::reads::{RawRow, Reads, StoreError, decode};
use super::source::Source;
use super::table::Global;
use super::tables::audit::{PREVIOUS, PRUNED_NAMES};
use super::tables::cluster::{CHANGE, PRUNED, VERSION};

impl Reader {
    /// Returns the revision up to which change records may have been pruned, or 0.
    pub fn pruned(&self) -> Result<Revision, StoreError> {
        self.reads().pruned()
    }

    /// Returns up to `max` records that pruning up to `pruned` has spared, other than those in `needed`.
    pub fn spared_changes(
        &self,
        pruned: Revision,
        needed: &BTreeSet<Revision>,
        max: ReadLimits,
    ) -> Result<Vec<Revision>, StoreError> {
        let reads = self.reads();
        let end = (pruned.0 + 1).to_be_bytes();
        let mut cursor = reads.cursor(&CHANGE.prefix(reads.keys, Global), Some(&end));
        let mut spared = Vec::new();
        let mut next = 0_u64;
        let mut bytes = 0;
        while spared.len() < max.records && bytes < max.bytes {
            let Some(found) = cursor.advance(&next.to_be_bytes())? else { break };
            let revision = Revision(u64::from_be_bytes(found.try_into().map_err(|_| StoreError::malformed(found))?));
            if !needed.contains(&revision) {
                spared.push(revision);
                bytes += cursor.value()?.map_or(0, <[u8]>::len);
            }
            next = revision.0 + 1;
        }
        Ok(spared)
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
    /// Deletes the change records up to `upto` except those in `kept`, and the earlier ones that `kept` releases.
    pub(super) fn prune_changes(&mut self, upto: Revision, kept: &[Revision]) -> Result<(), StoreError> {
        let after = self.reads.pruned()?;
        if upto <= after {
            return Ok(());
        }
        let version = self.reads.get(&VERSION, Global, ())?;
        let keeps_names = version >= Some(old_rules::DECLARED_ERASURE);
        let mut released: BTreeSet<Revision> = BTreeSet::new();
        if version >= Some(old_rules::SPARED_RECORDS) {
            let listed = kept.iter().copied().skip_while(|revision| *revision != PruneChanges::RELEASED).skip(1);
            released.extend(listed.filter(|revision| *revision <= after));
        }
        for (table, prefix) in
            [(&CHANGE.info, CHANGE.prefix(self.keys, Global)), (&PREVIOUS.info, PREVIOUS.prefix(self.keys, Global))]
        {
            let mut rows: Vec<RawRow> = Vec::new();
            for revision in &released {
                let key = prefix.clone().number(revision.0);
                if let Some(value) = self.reads.row(&key)? {
                    rows.push((key.into_bytes(), value.into()));
                }
            }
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
