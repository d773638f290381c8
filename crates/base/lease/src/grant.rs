//! The messages between a holder and the leader.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::log::{Epoch, Position};

/// A holder's request for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request {
    pub node: u64,
    /// The incarnation of its process.
    pub incarnation: u64,
    /// The request's sequence number within this incarnation.
    pub number: u64,
    /// The last entry that the holder has registered.
    pub registered: Position,
    /// The index of the state from which the holder serves reads.
    pub base: u64,
}

/// A lease granted by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The leader's epoch.
    pub epoch: Epoch,
    /// The incarnation in the request.
    pub incarnation: u64,
    /// The request's number.
    pub number: u64,
    /// The lease's duration, measured from when the holder sent its request.
    pub length: Duration,
    /// The last entry in the leader's log. The lease is unusable until the holder's log contains it.
    pub barrier: Position,
    /// The highest index declared visible.
    pub visible: u64,
}

/// The reason why the leader refused a lease. The holder retries at its next renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// No majority has confirmed the leader within the last lease length.
    #[error("the leader has not been confirmed by a majority within the lease length")]
    Unconfirmed,
    #[error("node {node} is not on the lease roster")]
    NotRostered {
        /// The requesting node.
        node: u64,
    },
    /// The node's reads would wait for too many entries.
    #[error("node {node} is {behind} entries behind")]
    BaseBehind {
        /// The requesting node.
        node: u64,
        /// The number of entries between its base and the commit index.
        behind: u64,
    },
    /// The node is not acknowledging entries, so it would block writes if it held a lease.
    #[error("node {node} has left an entry unacknowledged for {since:?}")]
    NoProgress {
        /// The requesting node.
        node: u64,
        /// How long ago the entry was appended.
        since: Duration,
    },
    /// The node's session expired while it was blocking writes, or it acknowledged slowly.
    #[error("node {node} has held up writes and gets no lease until it has been healthy for another {left:?}")]
    Quarantined {
        /// The requesting node.
        node: u64,
        /// How much longer it must be healthy.
        left: Duration,
    },
    /// The request is no newer than one already granted, or a release has voided it.
    #[error("request {number} of node {node} is no newer than one that was answered")]
    Stale { node: u64, number: u64 },
}

/// A holder's release of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Release {
    pub node: u64,
    /// The incarnation of its process.
    pub incarnation: u64,
    /// The holder has voided the grants for all requests up to this number.
    pub up_to: u64,
}
