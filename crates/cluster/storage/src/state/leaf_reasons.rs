//! Decides which reasons of audit leaves an erasure deletes: those of every record that names the subject.
//!
//! A leaf shows only some of its record's names. For example, a revocation by filter ends Alice's grant with the reason "fraud", and
//! its leaf shows only the filter. Erasing Alice must delete that reason too, so the change record decides. If the record has been
//! pruned, the digests of its names decide.
//!
//! A leaf also loses its reason if its record lost it before, which completes the erasures of earlier cluster versions.

use memchr::memmem;
use portcullis_audit::{Leaf, Salt, commit};
use portcullis_machine::erasure::{Erasure, names};
use portcullis_machine::{Change, Command, old_rules};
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

/// What says that a leaf is about the erased subject.
enum Named {
    No,
    ByLeafOrRecord,
    /// The key of the digests, which the erasure deletes too.
    ByPrunedNames(Key),
}

impl Named {
    fn from_match(is_match: bool) -> Self {
        if is_match { Self::ByLeafOrRecord } else { Self::No }
    }
}

impl Reads {
    /// Returns the rows that an erasure deletes because of a leaf, in order, and the cost of finding them.
    pub(super) fn reason_rows(
        &self,
        erasure: &Erasure,
        key: &[u8],
        value: &[u8],
    ) -> Result<(Vec<Key>, usize), StoreError> {
        if !contains(value, REASON) {
            return Ok((Vec::new(), 0));
        }
        let leaf = decode::<Vec<u8>>(key, value)?;
        let mut cost_bytes = READ_COST_BYTES;
        let pruned_names = match self.named(erasure, key, &leaf, &mut cost_bytes)? {
            Named::No => return Ok((Vec::new(), cost_bytes)),
            Named::ByLeafOrRecord => None,
            Named::ByPrunedNames(key) => Some(key),
        };
        let mut rows = Vec::new();
        let reason = LEAF_REASON.prefix(self.keys, Global).bytes(suffix(key));
        if self.raw(&reason)?.is_some() {
            rows.push(reason);
        }
        rows.extend(pruned_names);
        Ok((rows, cost_bytes))
    }

    /// Adds the size of what it reads to `cost_bytes`, because a record can be far larger than its leaf.
    fn named(&self, erasure: &Erasure, key: &[u8], leaf: &[u8], cost_bytes: &mut usize) -> Result<Named, StoreError> {
        let is_in_leaf = contains(leaf, erasure.stand_in().to_string().as_bytes());
        if erasure.version() < old_rules::DECLARED_ERASURE {
            return Ok(Named::from_match(is_in_leaf));
        }
        let revision = Revision(Leaf::from_bytes(leaf).map_err(|_| StoreError::malformed(key))?.revision);
        let record_key = CHANGE.key(self.keys, Global, revision);
        if let Some(record) = self.raw(&record_key)? {
            *cost_bytes += record.len();
            // The cost decides where a step of the erasure ends, so this read counts even if the leaf has the name.
            let is_in_previous = self.is_in_previous(erasure, revision, cost_bytes)?;
            let is_named = is_in_leaf || is_in_previous || self.loses_reason(erasure, leaf, &record_key, &record)?;
            return Ok(Named::from_match(is_named));
        }
        if let Some(names) = self.get(&PRUNED_NAMES, Global, revision)? {
            *cost_bytes += size_of_val(names.digests.as_slice());
            if names.has(erasure.subject()) {
                return Ok(Named::ByPrunedNames(PRUNED_NAMES.key(self.keys, Global, revision)));
            }
        }
        Ok(Named::from_match(is_in_leaf))
    }

    /// Returns whether the value that a change replaced names the subject.
    fn is_in_previous(
        &self,
        erasure: &Erasure,
        revision: Revision,
        cost_bytes: &mut usize,
    ) -> Result<bool, StoreError> {
        let key = PREVIOUS.key(self.keys, Global, revision);
        let Some(previous) = self.raw(&key)? else { return Ok(false) };
        *cost_bytes += previous.len();
        if !contains(&previous, erasure.subject().key.as_str().as_bytes()) {
            return Ok(false);
        }
        Ok(erasure.of(&decode::<Previous>(key.as_bytes(), &previous)?).is_some())
    }

    /// Returns whether a change record has no reason after this erasure.
    fn loses_reason(&self, erasure: &Erasure, leaf: &[u8], key: &Key, record: &[u8]) -> Result<bool, StoreError> {
        // Decoding is slow, and these tests rule out most records. An earlier erasure has cleared the salt.
        let may_be_erased = contains(record, &Salt::default());
        let may_name_subject = contains(record, erasure.subject().key.as_str().as_bytes()) || may_have_decisions(leaf);
        if !may_be_erased && !may_name_subject {
            return Ok(false);
        }
        let change: Change = decode(key.as_bytes(), record)?;
        let change = self.erased_change(erasure, &change)?.unwrap_or(change);
        // The record of an erasure never has its reason, which its leaf keeps.
        Ok(change.reason.is_none() && !matches!(change.command, Command::EraseSubject(_)))
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    memmem::find(bytes, part).is_some()
}

/// Deletes a reason if it contains the name, or belongs to a record that named the subject.
pub(super) fn erase_reason(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let Row { reads, erasure, .. } = row;
    let (_, reason): (Salt, String) = decode(row.key, row.value)?;
    if erasure.in_text(&reason).is_some() {
        return Ok(ErasureAction::Goes);
    }
    if erasure.version() >= old_rules::DECLARED_ERASURE && erasure.is_mentioned(&reason) {
        return Ok(ErasureAction::Goes);
    }
    let key = LEAF.prefix(reads.keys, Global).bytes(suffix(row.key));
    let Some(leaf) = reads.read::<Vec<u8>>(&key)? else { return Ok(ErasureAction::Stays) };
    Ok(match reads.named(erasure, key.as_bytes(), &leaf, &mut 0)? {
        Named::No => ErasureAction::Stays,
        Named::ByLeafOrRecord | Named::ByPrunedNames(_) => ErasureAction::Goes,
    })
}

pub(super) fn erase_pruned_names(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let is_named = decode::<PrunedNames>(row.key, row.value)?.has(row.erasure.subject());
    Ok(if is_named { ErasureAction::Goes } else { ErasureAction::Stays })
}
