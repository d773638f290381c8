//! The audit log export format and its verification.
//!
//! An export has one line per leaf, `{"leaf":…,"hash":"…"}`, and one line per name or reason that an earlier or later
//! leaf commits to, `{"stands":…,"salt":"…","for":…}`. It ends with the signed head of the tree that ends at its last
//! leaf. Each leaf is stored with its hash so that a modified leaf can be identified; the signed root authenticates the
//! hashes. An export that does not start at the first leaf includes the hashes of the largest subtrees before it.

use std::collections::HashMap;
use std::io::{self, BufRead};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::head::{Head, PublicKey};
use crate::record::{self, Counts, Describe};
use crate::tree::{self, Hash, Span};
use crate::{Opening, commitments};

pub use crate::verify_error::VerifyError;

/// The prefix of a leaf line. `HASH` separates the leaf from its hash, and `END` closes the line.
const LEAF: &[u8] = br#"{"leaf":"#;
const HASH: &[u8] = br#","hash":""#;
const END: &[u8] = br#""}"#;
/// The prefix of a line that opens a commitment.
const OPENING: &[u8] = br#"{"stands":"#;
/// The prefix of a leaf.
const INDEX: &[u8] = br#"{"index":"#;
/// The length of a hash in base64.
const HASH_DIGITS: usize = 44;
/// The maximum line length in bytes, which exceeds the size of any record.
const LINE_BYTES_MAX: u64 = 4 * 1_024 * 1_024 * 1_024;

/// The last line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Last {
    head: String,
    before: Vec<String>,
}

/// The result of a successful verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The index of the first leaf.
    pub from: u64,
    /// The tree head. Its size is the index of the last leaf plus one.
    pub head: Head,
    /// The ID of the key that signed the head.
    pub key: u32,
}

/// What an export has besides its leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contents {
    pub records: Option<Counts>,
    /// The number of distinct names that its leaves commit to and that it does not reveal.
    pub omitted_names: usize,
    /// The same for reasons.
    pub omitted_reasons: usize,
}

impl Contents {
    /// Adds those of another export.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let records = self.records.into_iter().chain(other.records).reduce(|one, other| Counts {
            verified: one.verified + other.verified,
            erased: one.erased + other.erased,
            secret: one.secret + other.secret,
        });
        Self {
            records,
            omitted_names: self.omitted_names + other.omitted_names,
            omitted_reasons: self.omitted_reasons + other.omitted_reasons,
        }
    }
}

/// The commitments seen so far. An opening may come before or after its leaves.
#[derive(Default)]
struct Commitments(HashMap<Box<str>, bool>);

impl Commitments {
    fn see(&mut self, leaf: &[u8]) {
        for (_, commitment) in commitments(str::from_utf8(leaf).unwrap_or_default()) {
            if !self.0.contains_key(commitment) {
                self.0.insert(commitment.into(), false);
            }
        }
    }

    fn contents(&self, records: Option<Counts>) -> Contents {
        let omitted = || self.0.iter().filter(|(_, is_open)| !**is_open);
        let omitted_reasons = omitted().filter(|(commitment, _)| commitment.starts_with('~')).count();
        Contents { records, omitted_names: omitted().count() - omitted_reasons, omitted_reasons }
    }
}

/// Returns the export line for a leaf, without the newline.
pub fn leaf_line(leaf: &[u8]) -> Vec<u8> {
    [LEAF, leaf, HASH, STANDARD.encode(tree::leaf_hash(leaf)).as_bytes(), END].concat()
}

/// Returns the export line that opens a commitment, without the newline.
pub fn opening_line(opening: &Opening<'_>) -> Vec<u8> {
    serde_json::to_vec(opening).expect("INVARIANT: texts have a form in JSON")
}

/// Returns the last line, without the newline. `before` holds the hashes of the [`largest`](tree::largest) subtrees
/// before the first leaf.
pub fn last_line(signed_head: &str, before: &[Hash]) -> Vec<u8> {
    let before = before.iter().map(|hash| STANDARD.encode(hash)).collect();
    let last = Last { head: signed_head.to_owned(), before };
    serde_json::to_vec(&last).expect("INVARIANT: texts have a form in JSON")
}

/// Returns the signed head in the last line, unverified.
pub fn checkpoint(last_line: &[u8]) -> Option<String> {
    serde_json::from_slice::<Last>(last_line).ok().map(|last| last.head)
}

/// Returns the commitment that a line opens, if it does.
pub fn opened(line: &[u8]) -> Option<Box<str>> {
    line.starts_with(OPENING).then(|| check_opening(0, line).ok())?
}

/// Verifies that the leaves match a head signed by one of `keys` and, if an earlier head is given, that the tree is an
/// append-only extension of it.
pub fn verify(export: impl BufRead, keys: &[PublicKey], earlier: Option<Head>) -> Result<Verified, VerifyError> {
    verify_with_records(export, keys, earlier, &|_, _| None).map(|(verified, _)| verified)
}

/// Like [`verify`], for an export that may also contain [records](record). Also counts what it omits.
pub fn verify_with_records(
    mut export: impl BufRead,
    keys: &[PublicKey],
    earlier: Option<Head>,
    describe: Describe<'_>,
) -> Result<(Verified, Contents), VerifyError> {
    let mut records = record::Verifier::default();
    let mut commitments = Commitments::default();
    let mut read = Read { span: None, from: None, earlier: earlier.map(|head| (head, None)) };
    let mut number = 0;
    let mut line = Vec::new();
    loop {
        line.clear();
        number += 1;
        let bytes = io::Read::take(&mut export, LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if bytes == 0 {
            return Err(VerifyError::CutOff { last: read.span.map_or(0, |span| span.size().saturating_sub(1)) });
        }
        let text = line.strip_suffix(b"\n").ok_or(VerifyError::Malformed(number))?;
        if let Some((leaf, hash)) = split(text) {
            records.leaf(read.leaf(number, leaf, hash)?, leaf);
            commitments.see(leaf);
            continue;
        }
        if records.line(number, text, keys, describe)? {
            continue;
        }
        if text.starts_with(OPENING) {
            commitments.0.insert(check_opening(number, text)?, true);
            continue;
        }
        let last: Last = serde_json::from_slice(text).map_err(|_| VerifyError::Malformed(number))?;
        let before: Option<Vec<Hash>> = last.before.iter().map(|hash| parse(hash.as_bytes())).collect();
        let verified = match read.last(keys, &last.head, &before.ok_or(VerifyError::Malformed(number))?) {
            Err(flaw) if flaw.shows_change() => return Err(flaw),
            // A change that the remaining checks find is the more definite result.
            verified => verified,
        };
        // Data after the head is not covered by the signature.
        if !export.fill_buf()?.is_empty() {
            return Err(VerifyError::Malformed(number + 1));
        }
        let unchecked = records.unchecked.take();
        let contents = commitments.contents(records.finish()?);
        return unchecked.map_or(verified, Err).map(|verified| (verified, contents));
    }
}

/// Returns the commitment that a line opens.
fn check_opening(line: u64, text: &[u8]) -> Result<Box<str>, VerifyError> {
    let opening: Opening<'_> = serde_json::from_slice(text).map_err(|_| VerifyError::Malformed(line))?;
    if opening.is_true() {
        return Ok(opening.stands.into());
    }
    Err(VerifyError::Forged { stands: opening.stands.into_owned(), value: opening.value.into_owned(), line })
}

/// The verifier's state for the lines read so far.
struct Read {
    span: Option<Span>,
    from: Option<u64>,
    /// The earlier head, and a copy of the span taken when it reached that head's size.
    earlier: Option<(Head, Option<Span>)>,
}

impl Read {
    /// Verifies a leaf, and returns its index.
    fn leaf(&mut self, line: u64, leaf: &[u8], hash: &[u8]) -> Result<u64, VerifyError> {
        let index = index(leaf).ok_or(VerifyError::Malformed(line))?;
        let expected = self.span.as_ref().map_or(index, Span::size);
        let found = tree::leaf_hash(leaf);
        if parse(hash) != Some(found) {
            return Err(VerifyError::Changed { index: expected, line });
        }
        if index != expected {
            return Err(VerifyError::Missing { expected, found: index, line });
        }
        let span = self.span.get_or_insert_with(|| {
            self.from = Some(index);
            Span::behind(index)
        });
        self.earlier.iter_mut().for_each(|earlier| note(earlier, span));
        span.push(found);
        Ok(index)
    }

    fn last(self, keys: &[PublicKey], signed: &str, before: &[Hash]) -> Result<Verified, VerifyError> {
        let (head, key) = PublicKey::open_by(keys, signed)?;
        let span = self.span.unwrap_or_else(|| Span::behind(head.size));
        let from = self.from.unwrap_or(head.size);
        let to = span.size();
        if to != head.size {
            return Err(VerifyError::WrongSize { size: head.size, read: to });
        }
        if span.root(before) != Some(head.root) {
            return Err(VerifyError::WrongRoot { from, to: to.saturating_sub(1) });
        }
        if let Some(mut earlier) = self.earlier {
            note(&mut earlier, &span);
            let (Head { size, root }, then) = earlier;
            let then = then.ok_or(VerifyError::Elsewhere { size, from, to })?;
            // The signed root also covers the subtrees before the export.
            if then.root(before) != Some(root) {
                return Err(VerifyError::Forked { size });
            }
        }
        Ok(Verified { from, head, key: key.id() })
    }
}

/// Saves a copy of the span when it reaches the size of the earlier head.
fn note((head, then): &mut (Head, Option<Span>), span: &Span) {
    if span.size() == head.size {
        *then = Some(span.clone());
    }
}

/// Splits a leaf line into the leaf and its hash. Returns `None` for any other line.
fn split(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let line = line.strip_prefix(LEAF)?.strip_suffix(END)?;
    let (leaf, hash) = line.split_at_checked(line.len().checked_sub(HASH_DIGITS)?)?;
    Some((leaf.strip_suffix(HASH)?, hash))
}

fn index(leaf: &[u8]) -> Option<u64> {
    let rest = leaf.strip_prefix(INDEX)?;
    let digits = rest.iter().position(|byte| !byte.is_ascii_digit())?;
    std::str::from_utf8(&rest[..digits]).ok()?.parse().ok()
}

fn parse(hash: &[u8]) -> Option<Hash> {
    STANDARD.decode(hash).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::{Leaf, Signer};

    fn signer() -> Signer {
        Signer::new("log.example", &[1; 32])
    }

    fn leaf(index: u64, reason: &str) -> Vec<u8> {
        let text = |text: &str| text.to_owned();
        let leaf = Leaf {
            index,
            revision: index + 3,
            time: text("2026-12-01T09:00:00Z"),
            tenant: text("default"),
            caller: text("user:alice"),
            on_behalf_of: None,
            verified: text("assumed"),
            command: text("CreateRole"),
            reason: Some(text(reason)),
            refused: false,
            repeats: None,
            changes: Vec::new(),
            changed: 0,
            record: text("00"),
        };
        leaf.to_bytes()
    }

    struct Log {
        leaves: Vec<Vec<u8>>,
        kept: Vec<Hash>,
    }

    impl Log {
        fn new(leaves: impl IntoIterator<Item = Vec<u8>>) -> Self {
            let mut log = Self { leaves: Vec::new(), kept: Vec::new() };
            for leaf in leaves {
                let size = log.leaves.len() as u64;
                let new = tree::append(size, tree::leaf_hash(&leaf), |position| log.read(position)).unwrap();
                log.kept.extend(new.into_iter().map(|(_, hash)| hash));
                log.leaves.push(leaf);
            }
            log
        }

        #[expect(clippy::unnecessary_wraps, reason = "matches the signature of a hash reader")]
        fn read(&self, position: u64) -> Result<Hash, Infallible> {
            Ok(self.kept[usize::try_from(position).unwrap()])
        }

        fn head(&self, size: u64) -> Head {
            Head { size, root: tree::root(size, |position| self.read(position)).unwrap() }
        }

        fn export(&self, from: u64, to: u64) -> Vec<u8> {
            let range = usize::try_from(from).unwrap()..usize::try_from(to).unwrap();
            let mut lines: Vec<Vec<u8>> = self.leaves[range].iter().map(|leaf| leaf_line(leaf)).collect();
            let before: Vec<Hash> = tree::largest(from).map(|position| self.read(position).unwrap()).collect();
            lines.push(last_line(&signer().sign(self.head(to)).checkpoint, &before));
            lines.into_iter().flat_map(|line| [line, b"\n".to_vec()].concat()).collect()
        }
    }

    fn log(size: u64) -> Log {
        Log::new((0..size).map(|index| leaf(index, "why")))
    }

    fn check(export: &[u8], earlier: Option<Head>) -> Result<Verified, VerifyError> {
        verify(export, std::slice::from_ref(signer().public_key()), earlier)
    }

    #[test]
    fn every_part_of_a_log_can_be_checked_alone() {
        let log = log(20);
        for to in 0..=20 {
            for from in 0..=to {
                let verified = check(&log.export(from, to), None).unwrap();
                assert_eq!((verified.head, verified.from), (log.head(to), from), "{from} to {to}");
                for size in 0..=21 {
                    let earlier = if size > 20 { Head { size, root: [0; 32] } } else { log.head(size) };
                    let found = check(&log.export(from, to), Some(earlier));
                    if (from..=to).contains(&size) {
                        assert_eq!(found.unwrap(), verified);
                    } else {
                        assert!(
                            matches!(found, Err(VerifyError::Elsewhere { .. })),
                            "{size} of {from} to {to}: {found:?}"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn a_flipped_bit_is_detected_and_its_line_is_reported() {
        let log = log(5);
        let export = log.export(1, 5);
        let mut line = 1;
        for at in 0..export.len() {
            for bit in 0..8 {
                let mut changed = export.clone();
                changed[at] ^= 1 << bit;
                let flaw = check(&changed, None).unwrap_err();
                let named = match flaw {
                    VerifyError::Malformed(line)
                    | VerifyError::Changed { line, .. }
                    | VerifyError::Missing { line, .. } => line,
                    VerifyError::Head(_) | VerifyError::WrongRoot { .. } => 5,
                    flaw => panic!("bit {bit} of byte {at}: {flaw}"),
                };
                assert_eq!(named, line, "bit {bit} of byte {at}");
            }
            line += u64::from(export[at] == b'\n');
        }
    }

    #[test]
    fn a_modified_opening_is_detected_and_openings_are_optional() {
        let opening = Opening::new(&[7; 16], "user:alice".to_owned(), 5);
        let name = [opening_line(&opening), b"\n".to_vec()].concat();
        let log = log(3);
        assert!(check(&[name.clone(), log.export(0, 3)].concat(), None).is_ok());
        for at in 0..name.len() {
            for bit in 0..8 {
                let mut changed = name.clone();
                changed[at] ^= 1 << bit;
                let flaw = check(&[changed, log.export(0, 3)].concat(), None).unwrap_err();
                assert!(
                    matches!(flaw, VerifyError::Malformed(1) | VerifyError::Forged { line: 1, .. }),
                    "bit {bit} of byte {at}: {flaw}"
                );
            }
        }
    }

    #[test]
    fn truncated_missing_repeated_or_reordered_leaves_are_detected() {
        let log = log(6);
        let export = log.export(0, 6);
        let lines: Vec<&[u8]> = export.split_inclusive(|byte| *byte == b'\n').collect();
        let with = |order: &[usize]| check(&order.iter().map(|index| lines[*index]).collect::<Vec<_>>().concat(), None);
        assert!(with(&[0, 1, 2, 3, 4, 5, 6]).is_ok());
        assert!(matches!(with(&[0, 1, 2]), Err(VerifyError::CutOff { last: 2 })));
        assert!(matches!(with(&[]), Err(VerifyError::CutOff { last: 0 })));
        assert!(matches!(with(&[0, 1, 3, 4, 5, 6]), Err(VerifyError::Missing { expected: 2, found: 3, line: 3 })));
        assert!(matches!(
            with(&[0, 1, 1, 2, 3, 4, 5, 6]),
            Err(VerifyError::Missing { expected: 2, found: 1, line: 3 })
        ));
        assert!(matches!(with(&[0, 2, 1, 3, 4, 5, 6]), Err(VerifyError::Missing { expected: 1, found: 2, line: 2 })));
        assert!(matches!(with(&[0, 1, 2, 3, 4, 6]), Err(VerifyError::WrongSize { size: 6, read: 5 })));
        assert!(matches!(with(&[1, 2, 3, 4, 5, 6]), Err(VerifyError::WrongRoot { .. })));
        assert!(matches!(with(&[0, 1, 2, 3, 4, 5, 6, 5]), Err(VerifyError::Malformed(8))));
    }

    #[test]
    fn a_rewritten_log_is_detected() {
        let (true_log, size) = (log(6), 9);
        let forged = Log::new((0..size).map(|index| leaf(index, if index == 4 { "another" } else { "why" })));
        // The forged head is validly signed, because the attacker may also have the key.
        assert!(check(&forged.export(0, size), Some(forged.head(6))).is_ok());
        assert!(matches!(check(&forged.export(0, size), Some(true_log.head(6))), Err(VerifyError::Forked { size: 6 })));
        assert!(check(&forged.export(0, size), Some(true_log.head(4))).is_ok(), "the first four are the same");
        // Replace a leaf together with its hash.
        let spliced = [forged.export(0, 5), true_log.export(0, 6)]
            .map(|export| export.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect::<Vec<_>>());
        let [forged, mut export] = spliced;
        export[4].clone_from(&forged[4]);
        assert!(matches!(check(&export.concat(), None), Err(VerifyError::WrongRoot { from: 0, to: 5 })));
    }
}
