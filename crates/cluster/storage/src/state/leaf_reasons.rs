//! Decides which reasons of audit leaves an erasure deletes: those of every record that names the subject.
//!
//! A leaf shows only some of its record's names, so the record decides: a leaf loses its reason if its record does, or has
//! lost it. That also completes the erasures of earlier cluster versions. A pruned record leaves digests of its names behind.

use memchr::memmem;
use portcullis_audit::{Leaf, Salt, commit};
use portcullis_machine::erasure::{Erasure, names};
use portcullis_machine::{Change, Command, since};
use portcullis_model::{Object, Revision};
use serde::{Deserialize, Serialize};

use super::audit_record::Previous;
use super::erasure::{ErasureAction, Row};
use super::keys::{Key, suffix};
use super::reads::{Reads, StoreError, decode};
use super::review_reasons::may_have_decisions;
use super::source::Source;
use super::table::Global;
use super::tables::audit::{LEAF, LEAF_REASON, PREVIOUS, PRUNED_NAMES};
use super::tables::cluster::CHANGE;

/// How a leaf begins its commitment to a reason.
const REASON: &[u8] = br#""reason":"~"#;
/// What a point read costs, in bytes of a scan.
const READ_COST_BYTES: usize = 2_048;

/// The names of a pruned record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PrunedNames {
    pub(super) salt: Salt,
    pub(super) digests: Vec<[u8; 8]>,
}

impl PrunedNames {
    /// Returns what to keep of a record that is pruned, if its leaf has a reason. It is also about the `reviewed` names.
    pub(super) fn of(change: Change, previous: Option<Previous>, reviewed: Vec<Object>) -> Option<Self> {
        change.reason.as_ref()?;
        let salt = change.salt;
        let mut names = names((change, previous));
        names.extend(reviewed);
        Some(Self { salt, digests: names.iter().map(|name| digest(&salt, name)).collect() })
    }

    fn has(&self, name: &Object) -> bool {
        self.digests.contains(&digest(&self.salt, name))
    }
}

fn digest(salt: &Salt, name: &Object) -> [u8; 8] {
    // A prefix keeps it apart from the commitments in leaves.
    *commit(salt, &format!("pruned {name}")).first_chunk().expect("INVARIANT: a commitment has 20 bytes")
}

impl Reads {
    /// Returns the rows that an erasure deletes because of a leaf, in order, and the cost of finding them.
    pub(super) fn reason_rows(
        &self,
        erasure: &Erasure,
        key: &[u8],
        value: &[u8],
    ) -> Result<(Vec<Key>, usize), StoreError> {
        if memmem::find(value, REASON).is_none() {
            return Ok((Vec::new(), 0));
        }
        let mut rows = Vec::new();
        let leaf = decode::<Vec<u8>>(key, value)?;
        let reason = LEAF_REASON.prefix(self.keys, Global).bytes(suffix(key));
        let mut cost_bytes = READ_COST_BYTES;
        let (is_named, pruned) = self.names_in_leaf(erasure, key, &leaf, &mut cost_bytes)?;
        if is_named && self.raw(&reason)?.is_some() {
            rows.push(reason);
        }
        rows.extend(pruned);
        Ok((rows, cost_bytes))
    }

    /// Returns whether a leaf or its record named the subject, and the key of its pruned names if the subject is among them.
    /// Adds the size of what it reads to `cost_bytes`: a record can be far larger than its leaf.
    fn names_in_leaf(
        &self,
        erasure: &Erasure,
        key: &[u8],
        leaf: &[u8],
        cost_bytes: &mut usize,
    ) -> Result<(bool, Option<Key>), StoreError> {
        let is_shown = memmem::find(leaf, erasure.stand_in().to_string().as_bytes()).is_some();
        if erasure.version() < since::DECLARED_ERASURE {
            return Ok((is_shown, None));
        }
        let revision = Revision(Leaf::from_bytes(leaf).map_err(|_| StoreError::malformed(key))?.revision);
        let record = CHANGE.key(self.keys, Global, revision);
        let Some(stored) = self.raw(&record)? else {
            let pruned = self.get(&PRUNED_NAMES, Global, revision)?;
            *cost_bytes += pruned.as_ref().map_or(0, |names| size_of_val(names.digests.as_slice()));
            let pruned = pruned.filter(|names| names.has(erasure.subject()));
            return Ok((is_shown || pruned.is_some(), pruned.map(|_| PRUNED_NAMES.key(self.keys, Global, revision))));
        };
        let name = erasure.subject().key.as_str().as_bytes();
        let replaced = PREVIOUS.key(self.keys, Global, revision);
        let previous = self.raw(&replaced)?;
        *cost_bytes += stored.len() + previous.as_ref().map_or(0, |previous| previous.len());
        if let Some(previous) = previous.filter(|previous| memmem::find(previous, name).is_some())
            && erasure.of(&decode::<Previous>(replaced.as_bytes(), &previous)?).is_some()
        {
            return Ok((true, None));
        }
        // Few records have the name or a cleared salt, and the others need not be decoded.
        let has = |bytes: &[u8]| memmem::find(&stored, bytes).is_some();
        if is_shown || !(has(&Salt::default()) || has(name) || may_have_decisions(leaf)) {
            return Ok((is_shown, None));
        }
        let change: Change = decode(record.as_bytes(), &stored)?;
        let change = self.erased_change(erasure, &change)?.unwrap_or(change);
        // The record of an erasure never has its reason, which its leaf keeps.
        Ok((change.reason.is_none() && !matches!(change.command, Command::EraseSubject(_)), None))
    }
}

/// Deletes a reason if it contains the name, or belongs to a record that named the subject.
pub(super) fn erase_reason(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let (_, reason): (Salt, String) = decode(row.key, row.value)?;
    let key = LEAF.prefix(row.reads.keys, Global).bytes(suffix(row.key));
    let is_declared = row.erasure.version() >= since::DECLARED_ERASURE;
    let goes = row.erasure.in_text(&reason).is_some()
        || (is_declared && row.erasure.is_mentioned(&reason))
        || match row.reads.read::<Vec<u8>>(&key)? {
            Some(leaf) => row.reads.names_in_leaf(row.erasure, key.as_bytes(), &leaf, &mut 0)?.0,
            None => false,
        };
    Ok(if goes { ErasureAction::Goes } else { ErasureAction::Stays })
}

pub(super) fn erase_pruned_names(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let is_named = decode::<PrunedNames>(row.key, row.value)?.has(row.erasure.subject());
    Ok(if is_named { ErasureAction::Goes } else { ErasureAction::Stays })
}
