//! Errors of reads and of calls between members.

use std::time::Duration;

use crate::convert;
use crate::transport::TransportError;

pub(crate) const WAITING_MAX: usize = 65_536;

/// An error from obtaining a read index. Retrying is safe and may help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("no leader is known: the cluster has lost its majority or an election is in progress")]
    NoLeader,
    /// This node has neither been initialised nor joined a cluster.
    #[error(
        "it belongs to no cluster yet: check that its data folder is the right one, start it with `--join`, or run `cluster \
         init` to create a cluster"
    )]
    NoCluster,
    #[error("the contacted node is not the leader")]
    NotLeader,
    #[error("the leader has just been elected and has not committed yet")]
    LeaderTooNew,
    #[error("the leader reached only {reached} voters, itself included")]
    NoQuorum {
        /// The number of voters that confirmed.
        reached: usize,
    },
    #[error("the leader has not reached a majority of the voters, and is giving way to another")]
    GivingWay,
    #[error("the leader did not confirm the read: {0}")]
    Unproven(String),
    /// The entry is not yet visible on this node, or does not exist.
    #[error("entry {index} was not visible here by the deadline; this node is at entry {shown}")]
    NotReached { index: u64, shown: u64 },
    /// This node has been out of contact for longer than a lease.
    #[error("it has not reached a leader with a majority for {silent_ms} ms: try another node")]
    CutOff {
        /// The time since the last contact.
        silent_ms: u128,
    },
    #[error("{WAITING_MAX} reads are already waiting on this node")]
    Overloaded,
    #[error("the node is stopping")]
    Stopped,
    #[error("the deadline expired before a leader could be confirmed; last error: {0}")]
    DeadlineExceeded(Box<ReadError>),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No reply arrived.
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("invalid reply: {0}")]
    Confused(String),
}

/// An error from handling another member's message.
#[derive(Debug, thiserror::Error)]
pub enum AnswerError {
    #[error("the message is malformed")]
    Malformed(#[from] convert::ConvertError),
    /// This node is in its election hold-off after a restart.
    #[error("this node was restarted and will take part in elections in {remaining:?}")]
    GateClosed { remaining: Duration },
    /// A snapshot part was rejected. Resending it may help.
    #[error("a snapshot part was rejected: {0}")]
    Snapshot(String),
    #[error("the node is stopping")]
    Stopped,
}
