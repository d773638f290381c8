//! Whole records in an export, and their verification.
//!
//! Each leaf is followed by `{"record":…,"evidence":"…"}`: the record as JSON, and in base64 the bytes whose hash is in
//! the leaf. A record without evidence is not exported, because nothing could show that it is true. `{"omitted":"…"}`
//! takes its place, and the verifier checks that the reason is possible.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::head::{Head, HeadError};
use crate::verify_error::VerifyError;
use crate::{Hash, Leaf, PublicKey, tree};

const RECORD: &[u8] = br#"{"record":"#;
const EVIDENCE: &[u8] = br#","evidence":""#;
const END: &[u8] = br#""}"#;
const ERASURE: &[u8] = br#"{"erasure":"#;

/// The line for a record that an erasure has modified.
pub const ERASED_LINE: &[u8] = br#"{"omitted":"erased"}"#;
/// The line for a record of cluster version 8 or earlier that contains a secret.
pub const SECRET_LINE: &[u8] = br#"{"omitted":"secret"}"#;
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

/// Parses the JSON of a record that a node has sent. Metadata and contexts may be nested as deeply as a whole document usually may.
pub fn parse(json: &str) -> serde_json::Result<serde_json::Value> {
    let mut parser = serde_json::Deserializer::from_str(json);
    parser.disable_recursion_limit();
    serde_json::Value::deserialize(&mut parser)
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
    /// The first line that cannot be checked. It counts only if no other line shows a change.
    pub(crate) unchecked: Option<VerifyError>,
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
            let LaterErasure { erasure, path, head } =
                serde_json::from_slice(text).or(Err(VerifyError::Malformed(line)))?;
            let index = match PublicKey::open_by(keys, &head) {
                Err(unknown @ HeadError::OtherKey(_)) => {
                    self.unchecked.get_or_insert(unknown.into());
                    u64::MAX
                }
                head => head
                    .ok()
                    .and_then(|(head, _)| proven_erasure(&erasure, &path, head))
                    .ok_or(VerifyError::Malformed(line))?,
            };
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
        } else {
            let proven = split(text).filter(|(_, evidence)| tree::hex(&Sha256::digest(evidence)) == leaf.record);
            let (json, evidence) = proven.ok_or(VerifyError::RecordChanged { index, line })?;
            match describe(index, &evidence) {
                Some(expected) if expected.as_bytes() == json => counts.verified += 1,
                Some(_) => return Err(VerifyError::RecordChanged { index, line }),
                None => _ = self.unchecked.get_or_insert(VerifyError::Unsupported { index, line }),
            }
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

/// Splits a record line into the JSON and the evidence.
fn split(text: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let text = text.strip_prefix(RECORD)?.strip_suffix(END)?;
    let (json, evidence) = text.split_at(text.iter().rposition(|byte| *byte == b'"')? + 1);
    Some((json.strip_suffix(EVIDENCE)?, STANDARD.decode(evidence).ok()?))
}

/// Returns the index of an erasure's leaf, if the path proves it.
fn proven_erasure(erasure: &str, path: &[Hash], head: Head) -> Option<u64> {
    let leaf = Leaf::from_bytes(erasure.as_bytes()).ok().filter(is_erasure)?;
    let hash = tree::leaf_hash(erasure.as_bytes());
    tree::is_included(path, (head.size, head.root), leaf.index, hash).then_some(leaf.index)
}
