//! Leadership transfer, which spares writes the wait for an election and for a fence.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_model::NodeId;
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::admin::administer::{AdministerError, LEADER_PAUSE};
use crate::admin::quorum::is_quorum;
use crate::facets::Admin;
use crate::internal::{Answer, Change, Message};
use crate::tasks::placement::rank;

/// How long to wait for the target to take over before repeating the transfer.
const TRANSFER_PAUSE: Duration = Duration::from_millis(250);
/// How long a transfer waits for an electable voter.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping leader waits for its successor's fence to lift. It does not lift in time if another node is
/// down.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);

impl<'n> Admin<'n> {
    /// Releases the lease and, if this node leads, transfers leadership to another voter within `timeout`. Then waits
    /// up to one more second until the new leader can acknowledge writes.
    pub fn drain(self, timeout: Duration) -> BoxFuture<'n, ()> {
        async move {
            self.node.group.release_lease();
            if self.node.leader() != Some(self.node.id()) {
                return;
            }
            if let Err(error) = self.transfer_leader(None, Instant::now() + timeout).await {
                tracing::warn!(%error, "leadership transfer before shutdown failed");
                return;
            }
            // The new leader must learn that this node holds no lease, or it waits for a full lease length (R8).
            let deadline = Instant::now() + FENCE_TIMEOUT;
            while !self.node.group.status().has_applied_term && Instant::now() < deadline {
                tokio::time::sleep(LEADER_PAUSE).await;
            }
        }
        .boxed()
    }

    /// Transfers leadership to another voter and returns the new leader. Repeats the request until it takes effect,
    /// because a voter that has just restarted does not take part in elections yet and ignores it.
    pub async fn transfer_leader(self, to: Option<NodeId>, deadline: Instant) -> Result<NodeId, AdministerError> {
        let before = self.node.leader();
        let successor = self.administer(Change::TransferLeader { to }, deadline).await?;
        let mut ask_again = Instant::now() + TRANSFER_PAUSE;
        loop {
            let leader = self.node.leader();
            match leader {
                Some(leader) if leader == successor => return Ok(leader),
                // No target was specified, so any new leader is a success.
                Some(leader) if to.is_none() && before.is_some_and(|before| before != leader) => return Ok(leader),
                Some(_) | None => {}
            }
            if Instant::now() >= deadline {
                return Err(AdministerError::Unknown(format!("node {successor} has not become the leader yet")));
            }
            if leader.is_some() && Instant::now() >= ask_again {
                self.administer(Change::TransferLeader { to: Some(successor) }, deadline).await?;
                ask_again = Instant::now() + TRANSFER_PAUSE;
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    pub(crate) async fn transfer_as_leader(self, to: Option<NodeId>) -> Answer {
        if to == Some(self.node.id()) {
            return Answer::Administered(self.node.id());
        }
        let deadline = Instant::now() + CANDIDATE_TIMEOUT;
        loop {
            let mut followers = self.node.group.status().nodes;
            followers.retain(|node| node.role == NodeRole::Follower);
            if !followers.iter().any(|node| to.is_none_or(|to| to == node.id)) {
                return Answer::Failed(
                    "there is no such voter to transfer leadership to: see `cluster status`".to_owned(),
                );
            }
            match self.electable(followers, to).await {
                Some(to) => {
                    return match self.node.group.transfer_leader(to).await {
                        Ok(()) => Answer::Administered(to),
                        Err(error) => Answer::Failed(error.to_string()),
                    };
                }
                None if Instant::now() >= deadline => {
                    return Answer::Failed("no eligible voter can be elected now: see `cluster status`".to_owned());
                }
                None => tokio::time::sleep(LEADER_PAUSE).await,
            }
        }
    }

    /// Returns the requested follower, or else the most up-to-date one, provided that it and a majority take part in
    /// elections. Writes pause during a transfer, so none is started if the election would fail. A voter that is being
    /// removed may vote, but is never chosen.
    async fn electable(self, mut followers: Vec<NodeStatus>, requested: Option<NodeId>) -> Option<NodeId> {
        // The preference only breaks ties, so a handover does not depend on reading it.
        let preference = self.node.reader.leader_preference().unwrap_or_default();
        followers.sort_by_key(|node| {
            (
                std::cmp::Reverse((Some(node.id) == requested, node.matched)),
                rank(&preference, node.peer.region.as_ref()),
            )
        });
        let voters = self.node.group.status().voters;
        let is_retired = |id| self.node.reader.is_retired(id).unwrap_or(true);
        let mut able = Vec::new();
        for follower in &followers {
            if self.ask_voter(follower, &Message::MayLead).await {
                able.push(follower.id);
            }
            // The wanted follower is first in the list.
            if requested.is_some() && able.first().copied() != requested {
                return None;
            }
            if let Some(chosen) = successor(self.node.id(), &voters, &able, is_retired) {
                return Some(chosen).filter(|chosen| requested.is_none_or(|requested| requested == *chosen));
            }
        }
        None
    }

    /// Asks a voter whether it may or should lead.
    pub(crate) async fn ask_voter(self, voter: &NodeStatus, question: &Message) -> bool {
        let message = codec::encode(question);
        let answer = self
            .node
            .group
            .call(voter.id, &voter.peer, message, self.node.process.config.timing.query_timeout())
            .await
            .ok();
        answer.is_some_and(|answer| matches!(codec::decode(&answer), Ok(Answer::MayLead(true))))
    }
}

/// The first of the `able` followers that stays a voter, provided that they and the leader are a quorum.
fn successor(
    leader: NodeId,
    voters: &[BTreeSet<NodeId>],
    able: &[NodeId],
    is_retired: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let stays = |id: &NodeId| voters.last().is_some_and(|new| new.contains(id)) && !is_retired(*id);
    let electorate = able.iter().copied().chain([leader]).collect();
    if is_quorum(voters, &electorate) { able.iter().copied().find(stays) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> Vec<NodeId> {
        digits.bytes().map(|digit| NodeId((digit - b'0').into())).collect()
    }

    #[test]
    fn a_successor_stays_a_voter_and_has_a_majority_of_every_set() {
        for (sets, able, retired, expected) in [
            ("123", "32", "", Some(3)),
            ("12345", "2", "", None),
            ("123 1234", "2", "", None),
            ("123 1234", "24", "", Some(2)),
            ("123 12", "3", "", None),
            ("123 12", "32", "", Some(2)),
            ("123", "3", "3", None),
            ("123", "32", "3", Some(2)),
            ("12345", "32", "3", Some(2)),
        ] {
            let voters: Vec<BTreeSet<NodeId>> = sets.split(' ').map(|set| ids(set).into_iter().collect()).collect();
            let chosen = successor(NodeId(1), &voters, &ids(able), |id| ids(retired).contains(&id));
            assert_eq!(chosen, expected.map(NodeId), "voters {sets}, able {able}, retired {retired}");
        }
    }
}
