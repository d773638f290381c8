//! What nodes ask of each other above consensus.

use portcullis_consensus::{Proposed, Ticket};
use portcullis_machine::command::AdmitByToken;
use portcullis_model::{ClusterId, IdempotencyKey, NodeId, Region, Revision, TenantId};
use serde::{Deserialize, Serialize};

use crate::draft::Draft;
use crate::health::{Alarm, LowDisk};
use crate::node::Lease;
use crate::proofs::Proofs;
use crate::quota::OverQuota;
use crate::replication::ReplicationReport;

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Propose a write, if you lead. With a ticket, the node that sends it may answer it directly.
    Write(Box<Draft>, Option<Ticket>),
    /// Change the cluster, if you lead.
    Administer(Change),
    /// How are you?
    About,
    /// May you lead now?
    MayLead,
    /// What do you and your callers prove yourselves with?
    Proofs,
    /// What is the hash of your state at a revision?
    StateHash(Revision),
    /// Asks the leader for the progress of replication.
    Replication,
    /// Asks the receiver to call the sender over its own connection.
    CallBack,
}

/// A change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    Join {
        id: NodeId,
        peer: String,
        client: String,
        region: Option<Region>,
        command_version: u32,
    },
    AddNode {
        id: NodeId,
        peer: String,
        client: String,
        region: Option<Region>,
    },
    Promote {
        id: NodeId,
    },
    Remove {
        id: NodeId,
    },
    TransferLeader {
        to: Option<NodeId>,
    },
    /// A join that may be asked for again.
    JoinUnder {
        id: NodeId,
        peer: String,
        client: String,
        region: Option<Region>,
        command_version: u32,
        key: IdempotencyKey,
    },
    /// A join by a token, which may be asked for again under a key.
    JoinByToken {
        id: NodeId,
        peer: String,
        client: String,
        region: Option<Region>,
        command_version: u32,
        key: Option<IdempotencyKey>,
        admission: AdmitByToken,
    },
}

/// An answer to a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The write was carried out or refused.
    Wrote(Proposed),
    /// The cluster was changed; the node named leads.
    Administered(NodeId),
    /// This node.
    About(About),
    /// Nothing was done: the disk of a member is nearly full, and the write would add.
    LowDisk(LowDisk),
    /// Nothing was done: so many entries wait to become visible.
    TooManyPending(u64),
    /// Nothing was done: the leader's clock is wrong by so many milliseconds.
    ClockDeviates(i64),
    /// Nothing was done: this node does not lead.
    NotLeader,
    /// Whether it was done is unknown.
    Unknown,
    /// Nothing was done.
    Failed(String),
    /// Whether this node takes part in elections.
    MayLead(bool),
    /// What this node and its callers prove themselves with.
    Proofs(Proofs),
    /// Nothing was done: the tenant has used up a quota, and the write would add.
    OverQuota(OverQuota),
    /// Nothing was done: so many writes of the tenant are under way.
    Crowded(TenantId),
    /// The hash of this node's state, if it is still or already known.
    StateHash(Option<[u8; 32]>),
    /// The progress of replication, if this node leads.
    Replication(Option<ReplicationReport>),
    /// Whether the call that was asked for reached its target.
    Reaches(bool),
}

/// What a node says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) last_log: Option<u64>,
    pub(crate) applied: Option<u64>,
    pub(crate) visible: u64,
    pub(crate) version: String,
    /// The newest version of commands that it carries out.
    pub(crate) command_version: u32,
    pub(crate) wall_ms: i64,
    pub(crate) disk_free_bytes: Option<u64>,
    pub(crate) disk_reserve_bytes: u64,
    pub(crate) alarms: Vec<Alarm>,
    pub(crate) lease: Lease,
}
