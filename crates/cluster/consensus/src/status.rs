//! The group's status as seen by this node.

use std::collections::BTreeSet;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use portcullis_model::NodeId;
use tokio::sync::watch;

use crate::convert::position;
use crate::state_machine::Raft;
use crate::types::Peer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRole {
    Leader,
    /// A voter that is not the leader.
    Follower,
    /// A member that receives the log but does not vote.
    Learner,
}

/// The group as this node sees it. Not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub me: NodeId,
    /// Whether this node believes that it is the leader.
    pub leads: bool,
    /// Whether this node has applied an entry of the current term, and hence everything that earlier leaders committed.
    pub has_applied_term: bool,
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    pub last_log: Option<u64>,
    pub applied: Option<u64>,
    pub purged: Option<u64>,
    pub nodes: Vec<NodeStatus>,
    /// The voters: one set, or the old and the new one during a change.
    pub voters: Vec<BTreeSet<NodeId>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub id: NodeId,
    pub peer: Peer,
    pub role: NodeRole,
    /// On the leader: the last entry that the member is known to have.
    pub matched: Option<u64>,
}

/// Whether the committed membership excludes a node. A membership that is only in the log may still be truncated.
pub(crate) fn has_left(raft: &Raft, node: NodeId) -> bool {
    let metrics = raft.metrics().borrow_watched().clone();
    let decided = metrics.membership_config.log_id().as_ref().map(|id| id.index);
    decided <= metrics.last_applied.map(|id| id.index) && metrics.membership_config.nodes().all(|(id, _)| *id != node.0)
}

pub(crate) fn status(raft: &Raft, published: &watch::Receiver<u64>) -> Status {
    let metrics = raft.metrics().borrow_watched().clone();
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    let node = |(id, peer): (&u64, &Peer)| NodeStatus {
        id: NodeId(*id),
        peer: peer.clone(),
        role: match (metrics.current_leader == Some(*id), voters.contains(id)) {
            (true, _) => NodeRole::Leader,
            (false, true) => NodeRole::Follower,
            (false, false) => NodeRole::Learner,
        },
        matched: metrics
            .replication
            .as_ref()
            .and_then(|replication| replication.get(id))
            .and_then(|matched| matched.as_ref().map(|id| id.index)),
    };
    let sets = metrics.membership_config.membership().get_joint_config();
    Status {
        me: NodeId(metrics.id),
        leads: metrics.state == ServerState::Leader,
        has_applied_term: metrics.last_applied.is_some_and(|id| position(&id).term == metrics.current_term),
        term: metrics.current_term,
        leader: metrics.current_leader.map(NodeId),
        last_log: metrics.last_log_index,
        // openraft's applied index includes entries that the state machine has deferred.
        applied: metrics.last_applied.map(|id| id.index.min(*published.borrow())),
        purged: metrics.purged.map(|id| id.index),
        nodes: metrics.membership_config.nodes().map(node).collect(),
        voters: sets.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect(),
    }
}
