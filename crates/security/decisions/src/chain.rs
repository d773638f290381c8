//! The hash chain: each entry is hashed together with the previous hash.
//!
//! A line is `{"entry":…,"hash":"…"}`, so it can be parsed on its own. The hash covers the entry's bytes exactly as
//! they appear in the line, never a re-serialized entry.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

use crate::entry::{Entry, Kind};

/// A SHA-256 hash.
pub(crate) type Hash = [u8; 32];

/// The prefix of a line. `HASH` separates the entry from its hash, and `END` closes the line.
const ENTRY: &[u8] = br#"{"entry":"#;
const HASH: &[u8] = br#","hash":""#;
const END: &[u8] = b"\"}";
/// The length of a hash in base64.
const HASH_DIGITS: usize = 44;

/// The head of the hash chain. The default is the start of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The number of the next entry.
    pub(crate) next: u64,
    /// The hash of the last entry.
    pub(crate) hash: Hash,
}

impl Chain {
    /// Appends the next entry to `lines`.
    pub(crate) fn append(&mut self, time: String, kind: Kind, lines: &mut Vec<u8>) {
        lines.extend_from_slice(ENTRY);
        let from = lines.len();
        let entry = Entry { number: self.next, time, kind };
        serde_json::to_writer(&mut *lines, &entry).expect("INVARIANT: texts and numbers have a form in JSON");
        *self = self.behind(&lines[from..]);
        lines.extend_from_slice(HASH);
        lines.extend_from_slice(self.describe().as_bytes());
        lines.extend_from_slice(END);
        lines.push(b'\n');
    }

    /// Returns the head of the chain after an entry.
    pub(crate) fn behind(&self, entry: &[u8]) -> Self {
        let hash = Sha256::new().chain_update(self.hash).chain_update(entry).finalize().into();
        Self { next: self.next + 1, hash }
    }

    /// Returns the hash in base64.
    pub(crate) fn describe(&self) -> String {
        STANDARD.encode(self.hash)
    }
}

/// Splits a line, without its newline, into the entry and its hash. Returns `None` if it is malformed.
pub(crate) fn split(line: &[u8]) -> Option<(&[u8], Hash)> {
    let line = line.strip_prefix(ENTRY)?.strip_suffix(END)?;
    let (entry, hash) = line.split_at_checked(line.len().checked_sub(HASH_DIGITS)?)?;
    Some((entry.strip_suffix(HASH)?, parse(hash)?))
}

/// Parses a base64 hash.
pub(crate) fn parse(hash: &[u8]) -> Option<Hash> {
    STANDARD.decode(hash).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Access, Answer, Recorded};

    #[test]
    fn the_bytes_never_change() {
        let time = || "2026-12-01T09:00:00.25Z".to_owned();
        let (mut chain, mut lines) = (Chain::default(), Vec::new());
        let recorded = Recorded {
            tenant: "default".to_owned(),
            subject: "user:alice".to_owned(),
            permission: "edit".to_owned(),
            resource: "document:plan".to_owned(),
            context: Some(serde_json::json!({"ip": "10.0.0.1"})),
            relationships: Vec::new(),
            model: None,
            decision: Answer::Allow,
            missing: vec!["day".into()],
            revision: 17,
            as_of: Some(time()),
            grant: Some("fix".to_owned()),
            grants: Vec::new(),
            purpose: None,
            access: Some(Access::Emergency),
            locked: true,
            in_doubt: false,
            caller: "service:web".to_owned(),
            on_behalf_of: Some("user:alice".to_owned()),
            verified: "certificate".to_owned(),
        };
        let (previous, missing_since) = (chain.describe(), Some(time()));
        for kind in [
            Kind::Begin { node: 1, previous, missing_since, setup: None },
            Kind::Decision(Box::new(recorded)),
            Kind::Dropped { count: 3, since: None },
            Kind::Seal {},
        ] {
            chain.append(time(), kind, &mut lines);
        }
        let expected = include_str!("chain/version_1.jsonl");
        assert_eq!(String::from_utf8(lines).unwrap(), expected);
        let mut read = Chain::default();
        for line in expected.lines() {
            let (entry, hash) = split(line.as_bytes()).unwrap();
            let parsed: Entry = serde_json::from_slice(entry).unwrap();
            assert_eq!((serde_json::to_vec(&parsed).unwrap(), parsed.number), (entry.to_vec(), read.next));
            read = read.behind(entry);
            assert_eq!(read.hash, hash);
        }
    }
}
