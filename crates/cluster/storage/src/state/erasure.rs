//! Finds the rows that mention a subject, and decides what erasure does to each.
//!
//! Names occur in too many rows to index, so the node that proposes an erasure scans all rows in bounded batches. Each
//! command lists the rows that were found, and every node decides independently, by the rule of each table, how to
//! change them. Live data is never touched: anything that the subject still holds must end first.
//!
//! History is kept, with a pseudonym in place of the name. A read at an earlier revision therefore returns the same
//! results for other subjects, and the erased subject's data belongs to a pseudonym that cannot be traced back.

use std::io;
use std::path::Path;

use aho_corasick::AhoCorasick;
use memchr::memmem;
use portcullis_machine::erasure::{Erasure, Personal};
use portcullis_model::{Object, ObjectKey, Relationship, Revision, Subject, TenantId, limit};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::keys::{self, Key, lifetime, suffix, tenant_text, texts};
use super::reader::Reader;
use super::reads::{Reads, StoreError, decode};
use super::source::Source;
use super::table::{Erase, Global};
use super::tables::audit::{AUDIT_FLOOR, LEAF, SALT};
use super::tables::cluster::{CHANGE, ERASED, HISTORY_FLOOR, PURGED};
use super::tables::{self, InUse};
use super::{review_reasons, row};
use crate::sst;

/// The approximate number of row bytes scanned in one batch.
const SCANNED_BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// Rows that mention a subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectRows {
    /// Their keys, at most [`limit::ERASED_ROWS_MAX`].
    pub rows: Vec<Vec<u8>>,
    /// The live references that block the erasure.
    pub in_use: Vec<InUse>,
    pub deactivated_in: Vec<TenantId>,
    /// The relationships that its offboarding kept.
    pub kept: Vec<(TenantId, Relationship)>,
    /// The key after which the scan continues, or `None` at the end.
    pub next: Option<Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ErasureAction {
    Stays,
    Goes,
    Becomes(Key, Vec<u8>),
    InUse(InUse),
    /// The row is the subject's deactivation in a tenant. Removing it changes decisions, so the proposer lifts it with a
    /// command whose write set says so.
    Reactivate(TenantId),
    /// The row is a relationship that an offboarding kept, which the proposer deletes in the same way.
    Unkeep(TenantId, Box<Relationship>),
}

impl SubjectRows {
    fn add(&mut self, row: &Row<'_>) -> Result<(), StoreError> {
        let Row { reads, erasure, key, value } = *row;
        match reads.erasure_action(erasure, key, value)? {
            ErasureAction::Goes | ErasureAction::Becomes(..) => self.rows.push(key.to_vec()),
            ErasureAction::InUse(what) => self.in_use.push(what),
            ErasureAction::Reactivate(tenant) => self.deactivated_in.push(tenant),
            ErasureAction::Unkeep(tenant, relationship) => self.kept.push((tenant, *relationship)),
            ErasureAction::Stays => {}
        }
        Ok(())
    }

    /// Adds the rows that are found through a leaf, and returns the bytes that it has read.
    fn add_leaf(&mut self, leaf: &Row<'_>) -> Result<usize, StoreError> {
        let Row { reads, erasure, key, value } = *leaf;
        let (rows, read) = reads.reason_rows(erasure, key, value)?;
        let (record, record_bytes) = reads.decision_record(erasure, key, value)?;
        let record = record.filter(|record| self.rows.iter().all(|row| row != record.as_bytes()));
        self.rows.extend(rows.iter().chain(&record).map(|row| row.as_bytes().to_vec()));
        Ok(read + record_bytes)
    }
}

impl Reader {
    /// Like [`Self::named_in_each`], for one subject.
    pub fn named_in(&self, subject: &Object, after: Option<&[u8]>) -> Result<SubjectRows, StoreError> {
        Ok(self.named_in_each(std::slice::from_ref(subject), after)?.pop().unwrap_or_default())
    }

    /// Scans one batch of rows after the key `after`, and returns the mentions of each subject. Blocks on disk I/O.
    pub fn named_in_each(&self, subjects: &[Object], after: Option<&[u8]>) -> Result<Vec<SubjectRows>, StoreError> {
        let reads = self.reads();
        let erasures = subjects.iter().map(|subject| reads.erasure(subject)).collect::<Result<Vec<_>, _>>()?;
        let names = AhoCorasick::new(subjects.iter().map(|subject| subject.key.as_str()));
        let names = names.expect("INVARIANT: a few short names fit into an automaton");
        // A record that was spared for a webhook may have outlived its leaf, by which its decisions are found.
        let floor = reads.get(&AUDIT_FLOOR, Global, ())?.unwrap_or_default();
        let last_leafless = CHANGE.key(reads.keys, Global, floor.revision);
        let group = Key::group(reads.keys.group);
        let after = after.map(|after| after.get(group.as_bytes().len()..).unwrap_or_default());
        let mut all = vec![SubjectRows::default(); subjects.len()];
        let mut bytes = 0;
        for row in reads.rows_after(&group, after) {
            let (key, value) = row?;
            bytes += key.len() + value.len();
            let tag = keys::tag(&key);
            let is_indirect = review_reasons::is_decision(&key)
                || (tag == Some(CHANGE.info.tag) && *key <= *last_leafless.as_bytes());
            if tag == Some(LEAF.info.tag) {
                for (erasure, found) in erasures.iter().zip(&mut all) {
                    bytes += found.add_leaf(&Row { reads: &reads, erasure, key: &key, value: &value })?;
                }
            } else if is_indirect || names.is_match(&*key) || names.is_match(&*value) {
                for (erasure, found) in erasures.iter().zip(&mut all) {
                    let is_in = |bytes| memmem::find(bytes, erasure.subject().key.as_str().as_bytes()).is_some();
                    if is_indirect || is_in(&key) || is_in(&value) {
                        found.add(&Row { reads: &reads, erasure, key: &key, value: &value })?;
                    }
                }
            }
            // A leaf may add three rows.
            let rows: usize = all.iter().map(|found| found.rows.len() + found.kept.len()).sum();
            if rows + 3 > limit::ERASED_ROWS_MAX || bytes > SCANNED_BYTES_MAX {
                for found in &mut all {
                    found.next = Some(key.to_vec());
                }
                break;
            }
        }
        Ok(all)
    }

    /// Returns the revision of the last completed erasure, unless this replica's files have been rewritten since.
    /// Returns `None` while a dump is open, because rewriting would keep the rows that it can see.
    pub fn unpurged_erasure(&self) -> Result<Option<Revision>, StoreError> {
        let reads = self.reads();
        let erased = reads.get(&ERASED, Global, ())?;
        let done = reads.get(&PURGED, Global, ())?;
        if reads.db.open_dumps.load(std::sync::atomic::Ordering::SeqCst) > 0 {
            return Ok(None);
        }
        let unpurged = erased.filter(|erased| done.is_none_or(|done| done < *erased));
        // The originals that the archive still needs contain the name.
        Ok(if unpurged.is_some() && self.keeps_originals()? { None } else { unpurged })
    }

    /// Compacts every SST file to drop overwritten and deleted data. Blocks until done. The state remains readable and
    /// writable meanwhile. `free_bytes` measures the disk of a folder.
    pub fn rewrite_tables(&self, free_bytes: fn(&Path) -> Option<u64>) -> io::Result<()> {
        let reads = self.reads();
        if reads.db.has_snapshot_before_erasure().map_err(io::Error::other)? {
            return Err(io::Error::other("a read that began before the erasure is still running"));
        }
        let rocks = &reads.db.rocks;
        rocks.flush().map_err(io::Error::other)?;
        // A compaction that fills the disk would also make revocations fail, at each attempt.
        if let Some((needed, free)) = reads.db.stats().sst_bytes.zip(free_bytes(rocks.path()))
            && free < needed
        {
            return Err(io::Error::other(format!(
                "rewriting the state needs {needed} free bytes, and the disk has {free}: free some space"
            )));
        }
        sst::rewrite(rocks)
    }

    /// Records that this replica's files contain no data erased up to a revision. This is the only row that is written
    /// by anything but the store's owner, and only its writer reads it.
    pub fn mark_erasure_purged(&self, erased: Revision) -> Result<(), StoreError> {
        let reads = self.reads();
        Ok(reads.db.put(PURGED.key(reads.keys, Global, ()), row::encode(erased, &erased))?)
    }
}

impl Reads {
    /// Builds an erasure that uses the subject's audit log pseudonym everywhere, or an all-zero pseudonym if the
    /// subject never appeared in the audit log.
    fn erasure(&self, subject: &Object) -> Result<Erasure, StoreError> {
        let salt = self.get(&SALT, Global, subject)?;
        let commitment = salt.map(|salt| portcullis_audit::commit(&salt, &subject.to_string()));
        let key = ObjectKey::pseudonym(&commitment.unwrap_or_default());
        self.erasure_with(subject, Object { object_type: subject.object_type.clone(), key })
    }

    /// Builds an erasure by the rules of the active cluster version.
    pub(super) fn erasure_with(&self, subject: &Object, pseudonym: Object) -> Result<Erasure, StoreError> {
        let version = self.get(&super::tables::cluster::VERSION, Global, ())?;
        Ok(Erasure::new(subject.clone(), pseudonym, version.unwrap_or(1)))
    }

    pub(super) fn erasure_action(
        &self,
        erasure: &Erasure,
        key: &[u8],
        value: &[u8],
    ) -> Result<ErasureAction, StoreError> {
        match tables::of(key).filter(|table| table.erased_since <= erasure.version()).map(|table| table.erase) {
            Some(Erase::With(erase)) => erase(&Row { reads: self, erasure, key, value }),
            Some(Erase::Skip) | None => Ok(ErasureAction::Stays),
        }
    }
}

/// A row that may mention the subject.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) reads: &'a Reads,
    pub(super) erasure: &'a Erasure,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

impl Row<'_> {
    /// Returns the row with the name replaced in its value, unless `in_use` reports a live reference.
    pub(super) fn renamed<T: Personal + Clone + Serialize + DeserializeOwned>(
        &self,
        in_use: impl FnOnce(&T) -> Option<InUse>,
    ) -> Result<ErasureAction, StoreError> {
        let value: T = decode(self.key, self.value)?;
        let Some(renamed) = self.erasure.of(&value) else { return Ok(ErasureAction::Stays) };
        if let Some(reference) = in_use(&value) {
            return Ok(ErasureAction::InUse(reference));
        }
        self.becomes(Key::read(self.key), &renamed)
    }

    /// Returns the row with another key and value, and the revision at which it was written.
    pub(super) fn becomes(&self, key: Key, value: &impl Serialize) -> Result<ErasureAction, StoreError> {
        let written = row::revision(self.value).map_err(|source| StoreError::damaged(&key, source))?;
        Ok(ErasureAction::Becomes(key, row::encode(written, value)))
    }

    /// Whether `subject` is the erased subject or one of its usersets.
    pub(super) fn is(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Object(object) | Subject::Userset { object, .. } => object == self.erasure.subject(),
            Subject::Wildcard(_) => false,
        }
    }

    /// Parses the first string of the key's suffix.
    pub(super) fn first_text<T: std::str::FromStr>(&self) -> Option<T> {
        texts(suffix(self.key), 0).first()?.parse().ok()
    }

    pub(super) fn tenant(&self) -> TenantId {
        let tenant = std::str::from_utf8(tenant_text(self.key)).ok().and_then(|tenant| tenant.parse().ok());
        tenant.expect("INVARIANT: the row belongs to a tenant")
    }
}

/// Replaces the name in a value that never blocks an erasure. An empty value contains no name.
pub(super) fn rename_value<V: Personal + Clone + Serialize + DeserializeOwned>(
    row: &Row<'_>,
) -> Result<ErasureAction, StoreError> {
    if matches!(row::is_empty(row.value), Ok(true)) { Ok(ErasureAction::Stays) } else { row.renamed(|_: &V| None) }
}

/// Replaces the name in a key that consists of one object.
#[expect(clippy::unnecessary_wraps, reason = "tables store it as a function pointer")]
pub(super) fn rename_object_key(row: &Row<'_>) -> Result<Option<Key>, StoreError> {
    let table = &row.key[..row.key.len() - suffix(row.key).len()];
    let renamed = row.first_text::<Object>().and_then(|object| row.erasure.of(&object));
    Ok(renamed.map(|object| Key::read(table).object(&object)))
}

/// Decides what an erasure does to a history row, by the rules of the table that it came from.
pub(super) fn erase_version(version: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let malformed = || StoreError::malformed(version.key);
    let (created, deleted) = lifetime(version.key).ok_or_else(malformed)?;
    if deleted <= version.reads.get(&HISTORY_FLOOR, Global, ())?.unwrap_or_default() {
        return Ok(ErasureAction::Goes);
    }
    let original = Key::of_version(version.key).ok_or_else(malformed)?;
    let row = Row { key: original.as_bytes(), ..*version };
    let table = tables::of(row.key).filter(|table| table.keeps_history() && matches!(table.erase, Erase::With(_)));
    let table = table.filter(|table| table.erased_since <= row.erasure.version());
    let Some(table) = table else { return Ok(ErasureAction::Stays) };
    let key = table.rename_key.map_or(Ok(None), |rename| rename(&row))?;
    let value = match (table.rename_value)(&row)? {
        ErasureAction::Becomes(_, value) => Some(value),
        ErasureAction::Stays
        | ErasureAction::Goes
        | ErasureAction::InUse(_)
        | ErasureAction::Reactivate(_)
        | ErasureAction::Unkeep(..) => None,
    };
    if key.is_none() && value.is_none() {
        return Ok(ErasureAction::Stays);
    }
    let key = key.as_ref().unwrap_or(&original).version(created, deleted);
    Ok(ErasureAction::Becomes(key, value.unwrap_or_else(|| version.value.to_vec())))
}
