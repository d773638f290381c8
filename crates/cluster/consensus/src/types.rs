//! The types that openraft is instantiated with.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::impls::{TokioRuntime, leader_id_std};
use openraft::rt::deterministic_rng::DeterministicRng;
use portcullis_machine::{Outcome, Refusal};
use portcullis_model::{Region, Revision};
use serde::{Deserialize, Serialize};

use crate::lookahead::Proposing;

openraft::declare_raft_types!(
    /// There is one leader per term, so a term identifies its leader.
    pub(crate) Types:
        D = Proposal,
        R = Option<Proposed>,
        NodeId = u64,
        Node = Peer,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

/// Tokio with a seeded random number generator that each task passes on to the tasks it spawns. This makes openraft's
/// random choices, such as election timeouts, reproducible. It must be started within `Runtime::scope`.
pub(crate) type Runtime = DeterministicRng<TokioRuntime>;

pub(crate) type RaftMetrics = openraft::RaftMetrics<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, Peer>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// `host:port` of its peer listener.
    pub peer: String,
    /// `host:port` of its client listener.
    pub client: String,
    pub region: Option<Region>,
}

/// A stamped command. The leader encodes it once, and it stays opaque to consensus until it is applied.
#[derive(Clone)]
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    /// Set for a local proposer. Not part of the entry.
    pub(crate) proposing: Option<Arc<Proposing>>,
}

impl Proposal {
    /// Creates a proposal that no local proposer waits for.
    pub(crate) fn new(command: Bytes) -> Self {
        Self { command, proposing: None }
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.command == other.command
    }
}

impl Eq for Proposal {}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.command.len())
    }
}

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The revision at which the command was decided.
    pub revision: Revision,
    pub result: Result<Outcome, Refusal>,
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ack {
    /// Once no node can serve the state from before the write.
    #[default]
    Everywhere,
    /// Once a majority has the write, so that it cannot be lost. Nodes may briefly still deny what it allows, so this
    /// is only for writes that add access.
    Quorum,
}

/// The guarantee that a write had reached when it was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acked {
    /// No node can serve the state from before the write.
    Everywhere {
        /// The time from commit to visibility. `None` if the forwarder acknowledged the write, because it cannot measure
        /// this.
        after_commit: Option<Duration>,
    },
    /// A majority has the write.
    Quorum,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposed {
    pub reply: Reply,
    pub acked: Acked,
}
