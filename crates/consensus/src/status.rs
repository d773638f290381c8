//! The group's status as seen by this node.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use portcullis_model::NodeId;
use tokio::sync::watch;

use crate::convert::position;
use crate::group::Group;
use crate::types::{Peer, Raft};

/// A node's role in the group.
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
    /// The last entry of this node's log.
    pub last_log: Option<u64>,
    /// The last entry that this node applied.
    pub applied: Option<u64>,
    /// The last entry that this node has purged from its log.
    pub purged: Option<u64>,
    /// The members.
    pub nodes: Vec<NodeStatus>,
    /// The voters: one set, or the old and the new one during a change.
    pub voters: Vec<BTreeSet<NodeId>>,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub id: NodeId,
    /// Its addresses and region.
    pub peer: Peer,
    pub role: NodeRole,
    /// On the leader: the last entry that the member is known to have.
    pub matched: Option<u64>,
}

impl Group {
    /// Returns the members according to the log, or none if the group has stopped. The status lags behind it at start-up.
    pub fn members(&self) -> BoxFuture<'_, BTreeMap<NodeId, Peer>> {
        let members = self.raft.with_raft_state(|state| {
            let nodes = state.membership_state.effective().membership().nodes();
            nodes.map(|(id, peer)| (NodeId(*id), peer.clone())).collect::<BTreeMap<_, _>>()
        });
        members.map(Result::unwrap_or_default).boxed()
    }

    /// Like [`Self::members`], for the voters: one set, or the old and the new one during a change.
    pub fn voters(&self) -> BoxFuture<'_, Vec<BTreeSet<NodeId>>> {
        let voters = self.raft.with_raft_state(|state| {
            let sets = state.membership_state.effective().membership().get_joint_config();
            sets.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect::<Vec<BTreeSet<_>>>()
        });
        voters.map(Result::unwrap_or_default).boxed()
    }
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
