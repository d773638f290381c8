//! Pruning of the audit log. Its rows are hashed, so they are deleted one by one, in small steps.
//!
//! The hashes of the largest subtrees before the first leaf remain, and all later heads and proofs need no others.
//!
//! A salt is written again when it is used [`SALT_PERIOD`] revisions after its last write. A salt from before the first leaf can
//! therefore be in use only by the leaves of the first period, and the sweep reads those.

use std::borrow::Cow;
use std::collections::BTreeSet;

use portcullis_audit::{Leaf, commitments, tree};
use portcullis_machine::old_rules;
use portcullis_model::{Object, Revision};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::batch::Batch;
use super::keys::{Key, suffix, texts};
use super::latest::LatestReader;
use super::reads::{RawRow, StoreError, decode};
use super::row;
use super::source::Source;
use super::table::{Global, TableInfo};
use super::tables::audit::{AUDIT_FLOOR, LEAF, LEAF_REASON, NAMED, PRUNED_NAMES, SALT, TREE_HASH};
use super::tables::cluster::{ERASING, ERASURES_BEGUN, VERSION};
use super::tables::shards::HEAD;

/// A shorter period rewrites more salts, and a longer one slows each step of a sweep.
pub(super) const SALT_PERIOD: u64 = 16_384;
/// The leaves that one command deletes.
const STEP_ROWS: usize = 1_000;
/// The pseudonyms that one command examines.
const SWEPT_ROWS: usize = 4_000;

/// Where the audit log begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditFloor {
    /// The index of the first leaf.
    pub index: u64,
    /// The revision and time of the leaf before it.
    pub revision: Revision,
    pub time: String,
    /// While unused pseudonyms may remain, the last one that has been examined.
    pub sweep: Option<String>,
}

impl LatestReader {
    pub fn audit_floor(&self) -> Result<AuditFloor, StoreError> {
        Ok(self.rows.get(&AUDIT_FLOOR, Global, ())?.unwrap_or_default())
    }
}

impl Batch<'_> {
    pub(super) fn prune_audit(&mut self, before: u64) -> Result<(), StoreError> {
        let mut floor = self.reads.get(&AUDIT_FLOOR, Global, ())?.unwrap_or_default();
        if let Some(last) = self.delete_leaves(floor.index, before)? {
            let index = last.index + 1;
            let kept: BTreeSet<u64> = tree::largest(index).collect();
            let positions = tree::largest(floor.index).chain(tree::stored(floor.index)..tree::stored(index));
            for position in positions.filter(|position| !kept.contains(position)) {
                self.write(TREE_HASH.key(self.keys, Global, position), None);
            }
            floor =
                AuditFloor { index, revision: Revision(last.revision), time: last.time, sweep: Some(String::new()) };
        } else if let Some(after) = floor.sweep.take() {
            floor.sweep = self.sweep_pseudonyms(&floor, &after)?;
        }
        self.set(&AUDIT_FLOOR, &floor)
    }

    /// Deletes leaves whose records are pruned, and returns the last.
    fn delete_leaves(&mut self, first: u64, before: u64) -> Result<Option<Leaf>, StoreError> {
        let pruned = self.reads.pruned()?;
        let mut leaves = Vec::new();
        for row in self.leaf_rows(first).take(STEP_ROWS) {
            let (key, value) = row?;
            let leaf = Leaf::from_bytes(&decode::<ByteBuf>(&key, &value)?).map_err(|_| StoreError::malformed(&key))?;
            if leaf.index >= before || leaf.revision > pruned.0 {
                break;
            }
            leaves.push((leaf, key, value));
        }
        // The shards are at this position, which may be from before the version that keeps the hashes of all.
        let last = leaves.last().map_or(0, |(leaf, ..)| leaf.revision);
        if let Some(head) = self.reads.get(&HEAD, Global, ())?.filter(|head| head.0 <= last)
            && let Some((leaf, ..)) = leaves.iter().rfind(|(leaf, ..)| leaf.revision <= head.0)
        {
            self.keep_history_hash(head, leaf.index + 1)?;
        }
        for (leaf, key, value) in &leaves {
            self.swap(None, &LEAF.info, Key::read(key), Some(value), None)?;
            if leaf.reason.is_some() {
                self.delete_row(&LEAF_REASON.info, LEAF_REASON.key(self.keys, Global, leaf.index))?;
            }
        }
        // A record that was spared for a webhook leaves its names behind only after its leaf has gone.
        let prefix = PRUNED_NAMES.prefix(self.keys, Global);
        let end = prefix.clone().number(last);
        let is_pruned = |row: &Result<RawRow, StoreError>| !row.as_ref().is_ok_and(|(key, _)| **key > *end.as_bytes());
        for row in self.reads.rows(&prefix).take_while(is_pruned).take(2 * STEP_ROWS).collect::<Vec<_>>() {
            let (key, value) = row?;
            self.swap(None, &PRUNED_NAMES.info, Key::read(&key), Some(&value), None)?;
        }
        Ok(leaves.pop().map(|(leaf, ..)| leaf))
    }

    /// Deletes the unused pseudonyms among the next ones, and returns the last of those unless it is the last of all.
    fn sweep_pseudonyms(&mut self, floor: &AuditFloor, after: &str) -> Result<Option<String>, StoreError> {
        // Earlier versions did not record the use of a salt.
        if self.written(&VERSION.key(self.keys, Global, ()))? > Some(floor.revision) {
            return Ok(None);
        }
        let after = [after.as_bytes(), &[0]].concat();
        let rows = self.reads.rows_after(&NAMED.prefix(self.keys, Global), Some(&after)).take(SWEPT_ROWS);
        let rows = rows.collect::<Result<Vec<_>, _>>()?;
        let pseudonym = |key: &[u8]| texts(suffix(key), 0).concat();
        let mut used = None;
        for (key, value) in &rows {
            let name: Object = decode::<String>(key, value)?.parse().map_err(|_| StoreError::malformed(key))?;
            let salt = SALT.key(self.keys, Global, &name);
            if self.written(&salt)? > Some(floor.revision) {
                continue;
            }
            if used.is_none() {
                used = Some(self.pseudonyms_in_use(floor)?);
            }
            if used.as_ref().is_some_and(|used| !used.contains(&pseudonym(key))) {
                self.delete_row(&SALT.info, salt)?;
                self.write(Key::read(key), None);
            }
        }
        Ok(rows.last().filter(|_| rows.len() == SWEPT_ROWS).map(|(key, _)| pseudonym(key)))
    }

    /// Returns the pseudonyms of unfinished erasures, and those in the leaves of the first period.
    fn pseudonyms_in_use(&self, floor: &AuditFloor) -> Result<BTreeSet<String>, StoreError> {
        let erasing = self.reads.get(&ERASING, Global, ())?.unwrap_or_default();
        let begun = self.reads.get(&ERASURES_BEGUN, Global, ())?.unwrap_or_default();
        let mut used: BTreeSet<String> = erasing.iter().chain(begun.keys()).map(ToString::to_string).collect();
        for (row, _) in self.leaf_rows(floor.index).zip(0..SALT_PERIOD) {
            let (key, value) = row?;
            let leaf = decode::<ByteBuf>(&key, &value)?;
            used.extend(commitments(&String::from_utf8_lossy(&leaf)).map(|(_, commitment)| commitment.to_owned()));
        }
        Ok(used)
    }

    /// Records the use of a stored salt, if its last write is a period ago.
    pub(super) fn note_salt_use(&mut self, key: Key, stored: &[u8]) -> Result<(), StoreError> {
        let written = row::revision(stored).map_err(|error| StoreError::damaged(&key, error))?;
        if written.0 + SALT_PERIOD <= self.revision.0 && self.may_prune_audit()? {
            let salt: portcullis_audit::Salt = decode(key.as_bytes(), stored)?;
            self.swap(None, &SALT.info, key, Some(stored), Some(row::encode(self.revision, &salt)))?;
        }
        Ok(())
    }

    pub(super) fn may_prune_audit(&self) -> Result<bool, StoreError> {
        Ok(self.reads.get(&VERSION, Global, ())? >= Some(old_rules::AUDIT_PRUNING))
    }

    fn leaf_rows(&self, first: u64) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'_> {
        let before = first.checked_sub(1).map(u64::to_be_bytes);
        self.reads.rows_after(&LEAF.prefix(self.keys, Global), before.as_ref().map(<[u8; 8]>::as_slice))
    }

    fn written(&self, key: &Key) -> Result<Option<Revision>, StoreError> {
        self.reads.raw(key)?.map(|row| row::revision(&row)).transpose().map_err(|error| StoreError::damaged(key, error))
    }

    fn delete_row(&mut self, table: &TableInfo, key: Key) -> Result<(), StoreError> {
        let old = self.reads.raw(&key)?.map(Cow::into_owned);
        old.map_or(Ok(()), |old| self.swap(None, table, key, Some(&old), None))
    }
}
