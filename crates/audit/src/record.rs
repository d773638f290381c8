//! Whole records in an export, and their verification.
//!
//! Each leaf is followed by `{"record":…,"evidence":"…"}`: the record as JSON, and in base64 the bytes whose hash is in
//! the leaf. A record without evidence is not exported, because nothing could show that it is true. `{"omitted":"…"}`
//! takes its place, and the verifier checks that the reason is possible.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::export::VerifyError;
use crate::{Hash, Leaf, PublicKey, tree};

const RECORD: &[u8] = br#"{"record":"#;
const EVIDENCE: &[u8] = br#","evidence":""#;
const END: &[u8] = br#""}"#;
const ERASURE: &[u8] = br#"{"erasure":"#;

/// The line for a record that an erasure has modified.
pub const ERASED_LINE: &[u8] = br#"{"omitted":"erased"}"#;
/// The line for a record of cluster version 8 or earlier that contains a secret.
pub const SECRET_LINE: &[u8] = br#"{"omitted":"secret"}"#;
/// The command that erases a subject.
pub const ERASE_COMMAND: &str = "EraseSubject";

/// The commands whose records may contain a secret before cluster version 9.
const SECRET_COMMANDS: [&str; 9] = [
    "AdmitByToken",
    "CreateJoinToken",
    "CreateWebhook",
    "DropAuthority",
    ERASE_COMMAND,
    "InstallAuthority",
    "RedeliverEvents",
    "RevokeJoinToken",
    "RotateSigningKey",
];

/// Returns the JSON of the record with a leaf index and evidence, or `None` if the evidence is malformed.
pub type Describe<'a> = &'a dyn Fn(u64, &[u8]) -> Option<String>;

/// The records of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number that match their leaves.
    pub verified: u64,
    /// The number omitted because an erasure has modified them.
    pub erased: u64,
    /// The number omitted because they contain a secret.
    pub secret: u64,
}

/// The proof of an erasure that came after the last exported leaf.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LaterErasure {
    erasure: String,
    path: Vec<Hash>,
    head: String,
}

/// Returns the export line for a record, without the newline.
pub fn record_line(json: &str, evidence: &[u8]) -> Vec<u8> {
    [RECORD, json.as_bytes(), EVIDENCE, STANDARD.encode(evidence).as_bytes(), END].concat()
}

/// Returns the line that proves that an erasure's leaf is in the log, without the newline.
pub fn erasure_line(leaf: &str, path: &[Hash], signed_head: &str) -> Vec<u8> {
    let proof = LaterErasure { erasure: leaf.to_owned(), path: path.to_vec(), head: signed_head.to_owned() };
    serde_json::to_vec(&proof).expect("INVARIANT: texts have a form in JSON")
}

/// Returns whether a leaf records a successful erasure.
pub fn is_erasure(leaf: &Leaf) -> bool {
    leaf.command == ERASE_COMMAND && !leaf.refused
}

/// The state of verifying the records of an export.
#[derive(Default)]
pub(crate) struct Verifier {
    counts: Option<Counts>,
    /// The last leaf, and its index while it has no record.
    leaf: Vec<u8>,
    pending: Option<u64>,
    /// The first leaf without a record.
    missing: Option<u64>,
    /// The last record that is omitted as erased, until an erasure follows it.
    unexplained: Option<u64>,
}

impl Verifier {
    pub(crate) fn leaf(&mut self, index: u64, leaf: &[u8]) {
        self.missing = self.missing.or(self.pending.replace(index));
        leaf.clone_into(&mut self.leaf);
    }

    /// Verifies a line, and returns `false` if it is not about records.
    pub(crate) fn line(
        &mut self,
        line: u64,
        text: &[u8],
        keys: &[PublicKey],
        describe: Describe<'_>,
    ) -> Result<bool, VerifyError> {
        if text.starts_with(ERASURE) {
            let index = proven_erasure(text, keys).ok_or(VerifyError::Malformed(line))?;
            self.unexplained = self.unexplained.filter(|erased| *erased >= index);
            return Ok(true);
        }
        if !text.starts_with(RECORD) && text != ERASED_LINE && text != SECRET_LINE {
            return Ok(false);
        }
        let index = self.pending.take().ok_or(VerifyError::Malformed(line))?;
        let leaf = Leaf::from_bytes(&self.leaf).map_err(|_| VerifyError::Malformed(line))?;
        if is_erasure(&leaf) {
            self.unexplained = None;
        }
        let counts = self.counts.get_or_insert_default();
        if text == ERASED_LINE {
            counts.erased += 1;
            self.unexplained = Some(index);
        } else if text == SECRET_LINE && SECRET_COMMANDS.contains(&leaf.command.as_str()) {
            counts.secret += 1;
        } else if matches_leaf(text, &leaf, describe) {
            counts.verified += 1;
        } else {
            return Err(VerifyError::RecordChanged { index, line });
        }
        Ok(true)
    }

    /// Returns the counts, or `None` for an export without records.
    pub(crate) fn finish(self) -> Result<Option<Counts>, VerifyError> {
        match (self.counts, self.missing.or(self.pending).or(self.unexplained)) {
            (Some(_), Some(index)) => Err(VerifyError::RecordMissing { index }),
            (counts, _) => Ok(counts),
        }
    }
}

fn matches_leaf(text: &[u8], leaf: &Leaf, describe: Describe<'_>) -> bool {
    split(text).is_some_and(|(json, evidence)| {
        tree::hex(&Sha256::digest(&evidence)) == leaf.record
            && describe(leaf.index, &evidence).is_some_and(|expected| expected.as_bytes() == json)
    })
}

/// Splits a record line into the JSON and the evidence.
fn split(text: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let text = text.strip_prefix(RECORD)?.strip_suffix(END)?;
    let (json, evidence) = text.split_at(text.iter().rposition(|byte| *byte == b'"')? + 1);
    Some((json.strip_suffix(EVIDENCE)?, STANDARD.decode(evidence).ok()?))
}

/// Returns the index of the erasure that a line proves.
fn proven_erasure(text: &[u8], keys: &[PublicKey]) -> Option<u64> {
    let LaterErasure { erasure, path, head } = serde_json::from_slice(text).ok()?;
    let (head, _) = PublicKey::open_by(keys, &head).ok()?;
    let leaf = Leaf::from_bytes(erasure.as_bytes()).ok().filter(is_erasure)?;
    let hash = tree::leaf_hash(erasure.as_bytes());
    tree::is_included(&path, (head.size, head.root), (leaf.index, hash)).then_some(leaf.index)
}
