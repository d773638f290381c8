//! Messages between nodes above the consensus layer.

use std::time::Duration;

use portcullis_consensus::{Peer, Proposed, Ticket};
use portcullis_machine::command::AdmitByToken;
use portcullis_model::{ClusterId, GroupId, IdempotencyKey, NodeId, Region, Revision, TenantId};
use serde::{Deserialize, Serialize};

use crate::admin::address::{Announced, Announcement};
use crate::auth::credential_status::CredentialStatus;
use crate::node::Lease;
use crate::quotas::quota::OverQuota;
use crate::shards;
use crate::tasks::health::{Alarm, LowDisk};
use crate::tasks::replication::ReplicationReport;
use crate::write::write_request::WriteRequest;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Asks the leader to propose a write. With a ticket, the sender may acknowledge the write directly.
    Write(Box<WriteRequest>, Option<Ticket>),
    /// Asks the leader to change the cluster.
    Administer(Change),
    /// Requests the receiver's status.
    About,
    /// Asks whether the receiver takes part in elections.
    MayLead,
    /// Requests the receiver's credential status.
    Proofs,
    /// Requests the receiver's state hash at a revision.
    StateHash(Revision),
    /// Asks the leader for the progress of replication.
    Replication,
    /// Asks the receiver to call the sender over its own connection.
    CallBack,
    /// Asks the receiver to compile a tenant's schema for a cluster version, because it is about to be proposed.
    CompileSchema(TenantId, u32, String),
    /// Like `Write`, as part of a trace. Carries the sender's span.
    TracedWrite(Box<WriteRequest>, Option<Ticket>, crate::span::Context),
    /// Asks which process the receiver is.
    Process,
    /// Says where the sender runs.
    Announce(Announcement),
    /// Like `MayLead`, and also whether the receiver has not recently stalled as the leader.
    ShouldLead,
    /// A request to a shard at the receiving node, and the time that it may take.
    Shard(GroupId, shards::Request, Duration),
    /// Asks what the receiver has yet to load.
    Loading,
    /// A request to the receiver's decision log.
    DecisionLog(String),
}

/// A membership or leadership change.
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
    /// A join with an idempotency key.
    JoinUnder {
        id: NodeId,
        peer: String,
        client: String,
        region: Option<Region>,
        command_version: u32,
        key: IdempotencyKey,
    },
    /// A join with a token and an optional idempotency key.
    JoinByToken {
        id: NodeId,
        peer: String,
        client: String,
        region: Option<Region>,
        command_version: u32,
        key: Option<IdempotencyKey>,
        admission: AdmitByToken,
    },
    UpdateNode {
        id: NodeId,
        peer: Peer,
    },
    /// A learner asks to become one of `voters` voters.
    AutoPromote {
        id: NodeId,
        voters: u32,
        replace_after: Duration,
    },
    /// A join of a node that does not become a member of the root.
    JoinOutside {
        id: NodeId,
        peer: Peer,
        command_version: u32,
        key: Option<IdempotencyKey>,
        admission: Option<AdmitByToken>,
    },
    /// Makes a node a member of a shard other than the root. It may be one already.
    AddToShard {
        id: NodeId,
        peer: Peer,
        is_voter: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The write was applied or refused.
    Wrote(Proposed),
    /// The change succeeded. Carries the leader's id.
    Administered(NodeId),
    About(About),
    /// Rejected: a member's disk is nearly full, and the write adds data.
    LowDisk(LowDisk),
    /// Rejected: too many entries are not yet visible. Carries their number.
    TooManyPending(u64),
    /// Rejected: the leader's clock is off by this many milliseconds.
    ClockDeviates(i64),
    /// Rejected: this node is not the leader.
    NotLeader,
    /// The outcome is unknown.
    Unknown,
    /// The request failed and had no effect.
    Failed(String),
    /// Whether this node takes part in elections.
    MayLead(bool),
    Proofs(CredentialStatus),
    /// Rejected: the tenant has exhausted a quota, and the write adds data.
    OverQuota(OverQuota),
    /// Rejected: the tenant has too many writes in flight.
    Crowded(TenantId),
    /// This node's state hash, if it has one for that revision.
    StateHash(Option<[u8; 32]>),
    /// The progress of replication, if this node leads.
    Replication(Option<ReplicationReport>),
    /// Whether the requested call-back reached its target.
    Reaches(bool),
    /// The request to compile a schema was handled.
    SchemaCompiled,
    /// The random number of this process.
    Process(u64),
    Announced(Announced),
    Shard(shards::Reply),
    Loading(portcullis_storage::state::LoadProgress),
    /// The guards of the write depend on entries that are not applied yet. Nothing was proposed.
    Undecided,
    DecisionLog(String),
}

/// A node's self-reported status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) last_log: Option<u64>,
    pub(crate) applied: Option<u64>,
    pub(crate) visible: u64,
    pub(crate) version: String,
    /// The newest command version that it supports.
    pub(crate) command_version: u32,
    pub(crate) wall_ms: i64,
    pub(crate) disk_free_bytes: Option<u64>,
    pub(crate) disk_reserve_bytes: u64,
    pub(crate) alarms: Vec<Alarm>,
    pub(crate) lease: Lease,
}
