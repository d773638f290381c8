//! Verifies that the heads reported by nodes all belong to one append-only log.
//!
//! An attacker who controls a cluster can rewrite its log and sign it. A head stored elsewhere exposes this, because
//! the new log has no consistency proof from that head. A [`Witness`] remembers the last head, determines which proof a
//! node must supply, and verifies the proof. The caller queries the nodes and persists the heads.
//!
//! INVARIANT: a node is queried for its head only after the previous head was accepted, and its response covers
//! everything reported up to then. A smaller head therefore has no benign explanation.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::head::{Head, HeadError, PublicKey};
use crate::tree::{self, Hash};

/// A head reported by a node, with a verified signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedHead {
    pub node: String,
    /// The signed checkpoint.
    pub checkpoint: String,
    pub head: Head,
}

/// Remembers the last head of a log.
#[derive(Clone, Debug)]
pub struct Witness {
    keys: Vec<PublicKey>,
    last: Option<ReportedHead>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    #[error("there is no key: give the line that `audit keys` prints")]
    None,
    #[error("`{one}` and `{other}` are different logs: give the keys of one log, and run a separate witness for each")]
    OtherLog { one: String, other: String },
}

/// Evidence that the log was tampered with.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Alarm {
    #[error("{node} reports a head without a valid signature: {why}")]
    Unsigned { node: String, why: HeadError },
    /// The log has shrunk.
    #[error("{node} reports {size} leaves but {before} reported {kept} earlier: the log was rolled back")]
    RolledBack {
        node: String,
        /// The tree size that the node reports.
        size: u64,
        /// The node that reported the stored head.
        before: String,
        kept: u64,
    },
    /// The log is inconsistent with the stored head.
    #[error(
        "{node} reports {size} leaves that do not extend the {kept} that {before} reported earlier: the log \
         was rewritten or forked"
    )]
    Forked {
        node: String,
        /// The tree size that the node reports.
        size: u64,
        before: String,
        kept: u64,
    },
}

impl Witness {
    /// Creates a witness, with no head yet, for the log that these keys sign.
    pub fn new(keys: Vec<PublicKey>) -> Result<Self, KeysError> {
        let first = keys.first().ok_or(KeysError::None)?.name();
        if let Some(other) = keys.iter().map(PublicKey::name).find(|name| *name != first) {
            return Err(KeysError::OtherLog { one: first.to_owned(), other: other.to_owned() });
        }
        Ok(Self { keys, last: None })
    }

    /// Returns the last accepted head.
    pub fn last(&self) -> Option<&ReportedHead> {
        self.last.as_ref()
    }

    /// Parses a node's checkpoint and verifies that one of the keys signed it.
    pub fn open(&self, node: &str, checkpoint: &str) -> Result<ReportedHead, Alarm> {
        match PublicKey::open_by(&self.keys, checkpoint) {
            Ok((head, _)) => Ok(ReportedHead { node: node.to_owned(), checkpoint: checkpoint.to_owned(), head }),
            Err(why) => Err(Alarm::Unsigned { node: node.to_owned(), why }),
        }
    }

    /// Returns the tree size from which the node must prove consistency, or `None` if no proof is needed.
    pub fn to_prove(&self, head: &ReportedHead) -> Option<u64> {
        self.last.as_ref().map(|last| last.head.size).filter(|size| (1..head.head.size).contains(size))
    }

    /// Accepts a head with its consistency proof. Returns whether the head is newer than the last one and should be
    /// persisted. Heads that were requested concurrently must be passed in ascending order of size.
    pub fn take(&mut self, head: ReportedHead, proof: &[Hash]) -> Result<bool, Alarm> {
        let Some(last) = &self.last else {
            self.last = Some(head);
            return Ok(true);
        };
        let size = head.head.size;
        let kept = last.head.size;
        let node = head.node.clone();
        let before = last.node.clone();
        if size < kept {
            return Err(Alarm::RolledBack { node, size, before, kept });
        }
        if !tree::is_consistent(proof, (size, head.head.root), (kept, last.head.root)) {
            return Err(Alarm::Forked { node, size, before, kept });
        }
        if size > kept {
            self.last = Some(head);
        }
        Ok(size > kept)
    }
}

/// Tracks which targets are unresponsive, and since when.
#[derive(Clone, Debug)]
pub struct LivenessTracker {
    limit: Duration,
    since: BTreeMap<String, Duration>,
}

/// A change in the availability of a polled target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The target stopped responding.
    Lost,
    /// The target is responding again.
    Back,
    /// The target has been unresponsive for too long.
    TooLong,
}

impl LivenessTracker {
    /// Creates a tracker. `limit` is how long a target may be unresponsive.
    pub fn new(limit: Duration) -> Self {
        Self { limit, since: BTreeMap::new() }
    }

    /// Records whether a target responded, and returns the resulting notice, if any. `now` is measured from an
    /// arbitrary fixed start.
    pub fn note(&mut self, name: &str, has_answered: bool, now: Duration) -> Option<Notice> {
        if has_answered {
            return self.since.remove(name).map(|_| Notice::Back);
        }
        let Some(since) = self.since.get(name) else {
            self.since.insert(name.to_owned(), now);
            return Some(Notice::Lost);
        };
        (now.saturating_sub(*since) >= self.limit).then_some(Notice::TooLong)
    }
}

#[cfg(test)]
mod tests;
