//! The wire format of messages between nodes, and the on-disk format of entries.
//!
//! These are our own types because the layout of openraft's changes with every release.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use portcullis_storage::state::{Chunk, Header};

use crate::octets;
use crate::types::Peer;

/// A message to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Entries from the leader.
    Append(Append),
    Vote(Ballot),
    /// A node asks whether it would get a vote.
    PreVote(Ballot),
    /// The leader asks the receiver to become leader.
    TransferLeader(Transfer),
    /// The leader asks a voter to confirm its leadership.
    Confirm(Confirm),
    ReadIndex,
    /// The leader sends a part of a snapshot.
    Snapshot(Box<SnapshotPart>),
    Application(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Like `PreVote`, with bytes that only make the message large; see [`crate::candidacy`].
    PaddedPreVote(Ballot, #[serde(with = "serde_bytes")] Vec<u8>),
    /// Like `Snapshot`, with rows that are a Zstandard frame. It may be sent before the previous part is answered.
    CompressedSnapshot(Box<SnapshotPart>),
}

/// The reply to a [`Request`] of the same kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    Append(AppendAnswer),
    Vote(BallotAnswer),
    TransferLeader(TransferAnswer),
    Confirm(ConfirmAnswer),
    ReadIndex(ReadIndexAnswer),
    Snapshot(SnapshotAnswer),
    Application(#[serde(with = "serde_bytes")] Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// A vote for a leader. It is committed once a majority has granted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireVote {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) vote: WireVote,
    pub(crate) previous: Option<Position>,
    pub(crate) entries: Vec<WireEntry>,
    pub(crate) committed: Option<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireEntry {
    pub(crate) position: Position,
    /// An encoded [`Payload`], the same bytes that the log holds.
    #[serde(with = "serde_bytes")]
    pub(crate) payload: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Payload {
    Blank,
    Command(#[serde(with = "octets")] Bytes),
    Membership(WireMembership),
}

/// A membership: one voter set, or two during a change, and the addresses of all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireMembership {
    pub(crate) voters: Vec<BTreeSet<u64>>,
    pub(crate) nodes: BTreeMap<u64, Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    Success,
    Partial(Option<Position>),
    Conflict,
    HigherVote(WireVote),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) vote: WireVote,
    pub(crate) last: Option<Position>,
    pub(crate) transfer: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BallotAnswer {
    pub(crate) vote: WireVote,
    pub(crate) granted: bool,
    pub(crate) last: Option<Position>,
    /// The time since the voter last supported a leader, in nanoseconds, by the slowest clock.
    pub(crate) silent_ns: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) from: WireVote,
    pub(crate) to: u64,
    pub(crate) last: Option<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferAnswer {
    Accepted,
    VoteChanged { expected: WireVote, actual: WireVote },
    NotFlushed { expected: Option<Position>, actual: Option<Position> },
}

/// Round `round` of the leader whose committed vote is `vote`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Confirm {
    pub(crate) vote: WireVote,
    pub(crate) round: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfirmAnswer {
    pub(crate) round: u64,
    /// Whether the voter's vote matches the one in the request.
    pub(crate) confirmed: bool,
    /// The voter's wall clock, in milliseconds since 1970-01-01 UTC.
    pub(crate) wall_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndexAnswer {
    /// All writes acknowledged before the request are at or below this index.
    Index(u64),
    /// The receiver is not the leader, or cannot prove that it is.
    Unproven(String),
}

/// A part of the snapshot that `header` describes, from the leader whose committed vote is `vote`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    pub(crate) vote: WireVote,
    pub(crate) header: Header,
    /// A chunk of rows; `None` asks for the receiver's progress.
    pub(crate) piece: Option<Chunk>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotAnswer {
    /// The receiver needs the rows after this key next.
    Continue { after: Option<Vec<u8>> },
    /// The receiver has this vote and needs no more chunks: the snapshot is installed, or the sender is no longer the
    /// leader.
    Done { vote: WireVote },
}
