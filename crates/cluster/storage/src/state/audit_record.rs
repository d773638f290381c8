//! Whole audit records: a change, the values that it replaced, and the bytes that its leaf commits to.
//!
//! A leaf holds the SHA-256 of its record's *evidence*. Before cluster version 9, the evidence is the row of the change
//! record. From version 9, it is that row with its secrets blanked, followed by the encoded previous values.
//!
//! INVARIANT: neither the evidence that is returned nor the JSON contains a secret.

mod describe;
mod read;

use std::borrow::Cow;

use portcullis_audit::{Leaf, tree};
use portcullis_machine::{Change, Command, Effect};
use portcullis_model::Revision;

use super::keys::Key;
use super::latest::LatestReader;
use super::reads::{StoreError, decode};
use super::row;
use super::source::Source;
use super::table::Global;
use super::tables::audit::PREVIOUS;
use super::tables::cluster::{CHANGE, PRUNED};
use crate::codec;
pub use read::described_command;

/// The values that a change replaced, ordered by the position of the replacing effect. Each is the effect that would
/// write the value.
pub(super) type Previous = Vec<(u64, Effect)>;

/// A change without its secrets, and the values that it replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditRecord {
    change: Change,
    /// `None` if previous values were not recorded.
    previous: Option<Previous>,
}

/// What proves that a record belongs to its leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The bytes whose hash is in the leaf.
    Bytes(Vec<u8>),
    /// An erasure has modified the record.
    Erased,
    /// The leaf predates cluster version 9, and commits to bytes that contain a secret.
    Secret,
}

impl AuditRecord {
    /// Decodes the evidence of a record. Returns `None` if it is malformed.
    pub fn from_evidence(evidence: &[u8]) -> Option<Self> {
        // The byte between the two values is the format version of the second.
        match row::decode::<(Change, u8, Previous)>(evidence) {
            Ok((change, _, previous)) => Some(Self { change, previous: Some(previous) }),
            Err(_) => Some(Self { change: row::decode(evidence).ok()?, previous: None }),
        }
    }
}

impl LatestReader {
    pub fn audit_record(&self, leaf: &Leaf) -> Result<(AuditRecord, Evidence), StoreError> {
        let revision = Revision(leaf.revision);
        let key = CHANGE.key(self.rows.keys(), Global, revision);
        let Some(stored) = self.rows.raw(&key)? else {
            let upto = self.rows.get(&PRUNED, Global, ())?.filter(|upto| revision <= *upto);
            return Err(upto.map_or_else(|| StoreError::malformed(key.as_bytes()), |upto| StoreError::Pruned { upto }));
        };
        let mut change: Change = decode(key.as_bytes(), &stored)?;
        let previous = self.rows.get(&PREVIOUS, Global, revision)?;
        let is_committed = |bytes: &[u8]| tree::hex(&tree::sha256(&[bytes])) == leaf.record;

        let mut bytes = blanked_row(&change, &key, &stored)?.into_owned();
        let has_secret = bytes != stored;
        bytes.extend(codec::encode(&previous.as_deref().unwrap_or_default()));
        change.blank_secrets();
        let (previous, evidence) = if is_committed(&bytes) {
            (Some(previous.unwrap_or_default()), Evidence::Bytes(bytes))
        } else if previous.is_none() && is_committed(&stored) {
            (None, if has_secret { Evidence::Secret } else { Evidence::Bytes(stored) })
        } else if change.is_altered() {
            (previous, Evidence::Erased)
        } else {
            return Err(StoreError::malformed(key.as_bytes()));
        };
        Ok((AuditRecord { change, previous }, evidence))
    }
}

/// Returns the hash of a record's evidence from cluster version 9 on. `stored` is the row of `change`, and `previous` the
/// encoding of its [`Previous`].
pub(super) fn digest(change: &Change, key: &Key, stored: &[u8], previous: &[u8]) -> Result<[u8; 32], StoreError> {
    let row = blanked_row(change, key, stored)?;
    Ok(tree::sha256(&[&row, previous]))
}

/// Describes a command as its audit record does, without its secrets.
pub fn describe_command(command: &Command) -> serde_json::Value {
    let mut command = command.clone();
    command.blank_secrets();
    describe::to_json(&command)
}

/// Returns an effect without its secrets.
pub(super) fn blanked(mut effect: Effect) -> Effect {
    effect.blank_secrets();
    effect
}

fn blanked_row<'a>(change: &Change, key: &Key, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, StoreError> {
    if !change.has_secrets() {
        return Ok(Cow::Borrowed(stored));
    }
    // The stored record of an erasure differs from the change that was applied.
    let mut change: Change = decode(key.as_bytes(), stored)?;
    change.blank_secrets();
    Ok(Cow::Owned(row::encode(change.revision, &change)))
}
