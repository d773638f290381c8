//! Replication progress as the leader sees it, for monitoring.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use portcullis_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::group::Group;

/// The leader's log and its followers at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    pub leader: NodeId,
    pub term: u64,
    pub last_log: u64,
    pub committed: u64,
    /// Every other member.
    pub peers: Vec<PeerProgress>,
}

/// One follower or learner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProgress {
    pub id: NodeId,
    pub votes: bool,
    /// The shortest recent round trip of a heartbeat; `None` before the first reply in this term.
    pub round_trip: Option<Duration>,
    /// The time since its last reply to a heartbeat; `None` before the first in this term.
    pub silent_for: Option<Duration>,
    /// The last index that it has acknowledged in this term; 0 if none.
    pub acknowledged: u64,
    /// The size of the entries after that index. Entries that were purged, or appended before the leader's process started, are
    /// not included.
    pub behind_bytes: u64,
    /// The number of snapshot chunks that it has accepted in this term.
    pub snapshot_pieces: u64,
    /// Whether it lacks entries that it has acknowledged.
    pub is_reverted: bool,
}

impl Group {
    /// Returns the progress of replication, or `None` if this node is not the leader.
    pub fn replication(&self) -> Option<Replication> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let matched = metrics.replication.as_ref()?;
        let peer = |(id, _): (&u64, _)| {
            let acknowledged = matched.get(id).copied().flatten().map(|id| id.index);
            let behind_bytes = self.leases.sizes.bytes_after(acknowledged);
            self.followers.with(metrics.current_term, *id, |follower| PeerProgress {
                id: NodeId(*id),
                votes: metrics.membership_config.voter_ids().any(|voter| voter == *id),
                round_trip: follower.round_trip(),
                silent_for: follower.replied_at.map(|at| at.elapsed()),
                acknowledged: acknowledged.unwrap_or(0),
                behind_bytes,
                snapshot_pieces: follower.snapshot_pieces,
                is_reverted: follower.is_reverted,
            })
        };
        Some(Replication {
            leader: NodeId(self.me),
            term: metrics.current_term,
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |id| id.index),
            peers: metrics.membership_config.nodes().filter(|(id, _)| **id != self.me).map(peer).collect(),
        })
    }
}
