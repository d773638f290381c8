//! Group membership changes.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use portcullis_model::NodeId;

use crate::group::Group;
use crate::state_machine::Raft;
use crate::types::{Peer, Types};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This node is not the leader; retry on the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<(NodeId, Peer)>,
    },
    #[error("the group already has members")]
    Initialised,
    #[error("node {0} is not a member: see `cluster status`")]
    NotMember(NodeId),
    #[error("node {0} is a member already")]
    Member(NodeId),
    #[error("node {0} is the only voter: promote another node first")]
    OnlyVoter(NodeId),
    #[error("another membership change is in progress: try again when it is done")]
    InProgress,
    #[error("the leader changed during the operation: see `cluster status` for the outcome")]
    Unknown,
    #[error("the node is stopping")]
    Stopped,
}

impl Group {
    /// Initialises a group with this node as its only member.
    pub fn initialise(&self, peer: Peer) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { initialise(&self.raft, self.me, peer).await }.boxed()
    }

    /// Adds a node as a learner. Leader only.
    pub fn add_learner(&self, node: NodeId, peer: Peer) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { add_learner(&self.raft, node, peer).await }.boxed()
    }

    /// Promotes a learner to voter. Leader only.
    pub fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { promote(&self.raft, node).await }.boxed()
    }

    /// Removes a member. Leader only.
    pub fn remove(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { remove(&self.raft, node).await }.boxed()
    }

    /// Starts a leadership transfer to a voter. Returns before the transfer completes.
    pub fn transfer_leader(&self, to: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { self.raft.trigger().transfer_leader(to.0).await.map_err(|_| MembershipError::Stopped) }.boxed()
    }
}

/// Initialises a group with a single voter.
pub(crate) async fn initialise(raft: &Raft, me: u64, peer: Peer) -> Result<(), MembershipError> {
    match raft.initialize(BTreeMap::from([(me, peer)])).await {
        Ok(()) => Ok(()),
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Err(MembershipError::Initialised),
        Err(RaftError::APIError(InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_))) => {
            Err(MembershipError::NotMember(NodeId(me)))
        }
        Err(RaftError::Fatal(_)) => Err(MembershipError::Stopped),
    }
}

/// Adds a node as a learner: it receives the log and does not vote.
pub(crate) async fn add_learner(raft: &Raft, node: NodeId, peer: Peer) -> Result<(), MembershipError> {
    if is_member(raft, node).await? {
        return Err(MembershipError::Member(node));
    }
    changed(raft.add_learner(node.0, peer, false).await)
}

pub(crate) async fn promote(raft: &Raft, node: NodeId) -> Result<(), MembershipError> {
    if !is_member(raft, node).await? {
        return Err(MembershipError::NotMember(node));
    }
    changed(raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([node.0])), true).await)
}

/// Removes a node, voter or learner.
pub(crate) async fn remove(raft: &Raft, node: NodeId) -> Result<(), MembershipError> {
    if !is_member(raft, node).await? {
        return Err(MembershipError::NotMember(node));
    }
    let voters: BTreeSet<u64> = raft.voter_ids().collect();
    let gone = BTreeSet::from([node.0]);
    if voters == gone {
        return Err(MembershipError::OnlyVoter(node));
    }
    if voters.contains(&node.0) {
        return changed(raft.change_membership(ChangeMembers::RemoveVoters(gone), false).await);
    }
    changed(raft.change_membership(ChangeMembers::RemoveNodes(gone), false).await)
}

/// Replaces a member's addresses and region.
pub(crate) async fn update(raft: &Raft, node: NodeId, peer: Peer) -> Result<(), MembershipError> {
    if !is_member(raft, node).await? {
        return Err(MembershipError::NotMember(node));
    }
    changed(raft.change_membership(ChangeMembers::SetNodes(BTreeMap::from([(node.0, peer)])), true).await)
}

/// Asks Raft itself, because its metrics may not show a change that has just returned.
async fn is_member(raft: &Raft, node: NodeId) -> Result<bool, MembershipError> {
    let found =
        raft.with_raft_state(move |state| state.membership_state.effective().membership().get_node(&node.0).is_some());
    found.await.map_err(|_| MembershipError::Stopped)
}

fn changed<T>(result: Result<T, RaftError<Types, ClientWriteError<Types>>>) -> Result<(), MembershipError> {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            let leader = forward.leader_id.map(NodeId).zip(forward.leader_node);
            Err(MembershipError::NotLeader { leader })
        }
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => Err(refused(&error)),
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_) | ClientWriteError::PreconditionFailed(_))) => {
            Err(MembershipError::Unknown)
        }
        Err(RaftError::Fatal(_)) => Err(MembershipError::Stopped),
    }
}

fn refused(error: &openraft::alias::ChangeMembershipErrorOf<Types>) -> MembershipError {
    use openraft::errors::ChangeMembershipError;
    if let ChangeMembershipError::LearnerNotFound(learner) = error {
        MembershipError::NotMember(NodeId(learner.node_id))
    } else {
        MembershipError::InProgress
    }
}
