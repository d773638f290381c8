//! One-way lease messages between nodes. They need no reply, may be lost, and may arrive in any order.

use portcullis_lease::{Epoch, Grant, Listed, Refusal, Registered, Release, Request, Stored};
use serde::{Deserialize, Serialize};

use crate::types::Reply;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaseMessage {
    /// To the leader: requests a lease.
    Request(Request),
    /// To a holder: the lease is granted.
    Granted(Grant),
    /// To a holder: the lease is refused.
    Refused {
        epoch: Epoch,
        refusal: Refusal,
        /// The highest index declared visible.
        visible: u64,
    },
    /// To the leader: the sender's reads take its log into account up to this entry.
    Registered(Registered),
    /// To all nodes: entries up to this index are visible.
    Visible {
        epoch: Epoch,
        /// The highest index declared visible.
        visible: u64,
    },
    /// To the leader: the sender has released its lease.
    Release(Release),
    /// To the leader: the sender holds no lease of an earlier epoch, and its persisted vote is at least this epoch.
    Dropped { epoch: Epoch, node: u64 },
    /// To all nodes: for a while, also report registrations to the sender.
    Watch { node: u64 },
    /// To the forwarder: its write is in the log.
    Direct(Box<Direct>),
    /// To the forwarder: the write with this ticket is committed.
    Committed(Ticket),
    /// To watchers: the sender's durable log position.
    Stored(Stored),
}

/// A write's ID. The forwarder picks it at random so that no other incarnation reuses it.
pub type Ticket = [u8; 16];

/// Notifies the forwarder that its write is in the leader's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Direct {
    pub(crate) ticket: Ticket,
    /// The sessions and voters whose acknowledgements are required.
    pub(crate) listed: Listed,
    /// The write's outcome if it commits.
    pub(crate) reply: Reply,
}

impl LeaseMessage {
    /// Returns the claimed sender of a message from a holder or voter.
    pub(crate) fn holder(&self) -> Option<u64> {
        match self {
            Self::Request(request) => Some(request.node),
            Self::Registered(registered) => Some(registered.node),
            Self::Release(release) => Some(release.node),
            Self::Dropped { node, .. } | Self::Watch { node } => Some(*node),
            Self::Stored(stored) => Some(stored.node),
            Self::Granted(_) | Self::Refused { .. } | Self::Visible { .. } | Self::Direct(_) | Self::Committed(_) => {
                None
            }
        }
    }
}
