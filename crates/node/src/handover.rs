//! Handing leadership to another voter, so that writes wait neither for an election nor for a fence.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_model::NodeId;
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::administer::{AdministerError, LEADER_PAUSE};
use crate::internal::{Answer, Change, Message};
use crate::node::Node;
use crate::placement::rank;
use crate::quorum::is_quorum;

/// How long a voter may take to lead before it is asked again.
const TRANSFER_PAUSE: Duration = Duration::from_millis(250);
/// How long leadership waits for a voter that may take it.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leader that stops stays for the next one's fence to fall. Where another node is down, it does not.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Gives up the lease, and hands leadership to another voter, if this node leads and there is one. After a handover, for which
    /// `timeout` is the time, it waits up to a second more until the next leader can acknowledge writes.
    pub fn drain(&self, timeout: Duration) -> BoxFuture<'_, ()> {
        async move {
            self.group.release_lease();
            if self.leader() != Some(self.id()) {
                return;
            }
            if let Err(error) = self.transfer_leader(None, Instant::now() + timeout).await {
                tracing::warn!(%error, "leadership was not handed over before stopping");
                return;
            }
            // The next leader has to hear that this node holds no lease, or it waits until one would have run out (R8).
            let deadline = Instant::now() + FENCE_TIMEOUT;
            while !self.group.status().has_applied_term && Instant::now() < deadline {
                tokio::time::sleep(LEADER_PAUSE).await;
            }
        }
        .boxed()
    }

    /// Hands leadership to another voter, and returns who leads then. Asks again while nothing happens: a voter that was
    /// restarted a moment ago takes no part in elections yet, and lets the request fall.
    pub async fn transfer_leader(&self, to: Option<NodeId>, deadline: Instant) -> Result<NodeId, AdministerError> {
        let before = self.leader();
        let asked = self.administer(Change::TransferLeader { to }, deadline).await?;
        let mut ask_again = Instant::now() + TRANSFER_PAUSE;
        loop {
            let leader = self.leader();
            match leader {
                Some(leader) if leader == asked => return Ok(leader),
                // Whoever it was handed to, the leader that is to go has gone.
                Some(leader) if to.is_none() && before.is_some_and(|before| before != leader) => return Ok(leader),
                Some(_) | None => {}
            }
            if Instant::now() >= deadline {
                return Err(AdministerError::Unknown(format!("node {asked} does not lead yet")));
            }
            if leader.is_some() && Instant::now() >= ask_again {
                self.administer(Change::TransferLeader { to: Some(asked) }, deadline).await?;
                ask_again = Instant::now() + TRANSFER_PAUSE;
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    pub(crate) async fn transfer_as_leader(&self, to: Option<NodeId>) -> Answer {
        if to == Some(self.id()) {
            return Answer::Administered(self.id());
        }
        let deadline = Instant::now() + CANDIDATE_TIMEOUT;
        loop {
            let mut followers = self.group.status().nodes;
            followers.retain(|node| node.role == NodeRole::Follower);
            if !followers.iter().any(|node| to.is_none_or(|to| to == node.id)) {
                return Answer::Failed("there is no such voter to lead: see `cluster status`".to_owned());
            }
            match self.electable(followers, to).await {
                Some(to) => {
                    return match self.group.transfer_leader(to).await {
                        Ok(()) => Answer::Administered(to),
                        Err(error) => Answer::Failed(error.to_string()),
                    };
                }
                None if Instant::now() >= deadline => {
                    return Answer::Failed(
                        "no voter that could lead can be elected now: see `cluster status`".to_owned(),
                    );
                }
                None => tokio::time::sleep(LEADER_PAUSE).await,
            }
        }
    }

    /// The follower that is wanted, or else the one that is furthest, if it and a majority with it take part in elections. Once
    /// leadership is on its way no write is taken, so it is not sent where the election would be lost. A voter that is
    /// being removed may vote, but is never chosen.
    async fn electable(&self, mut followers: Vec<NodeStatus>, wanted: Option<NodeId>) -> Option<NodeId> {
        // The preference only breaks ties, so a handover does not depend on reading it.
        let preference = self.reader.leader_preference().unwrap_or_default();
        followers.sort_by_key(|node| {
            (std::cmp::Reverse((Some(node.id) == wanted, node.matched)), rank(&preference, node.peer.region.as_ref()))
        });
        let voters = self.group.status().voters;
        let is_retired = |id| self.reader.is_retired(id).unwrap_or(true);
        let mut able = Vec::new();
        for follower in &followers {
            if self.may_lead(follower).await {
                able.push(follower.id);
            }
            // The wanted follower is first in the list.
            if wanted.is_some() && able.first().copied() != wanted {
                return None;
            }
            if let Some(chosen) = successor(self.id(), &voters, &able, is_retired) {
                return Some(chosen).filter(|chosen| wanted.is_none_or(|wanted| wanted == *chosen));
            }
        }
        None
    }

    /// Asks a voter whether it takes part in elections: one that was started a moment ago does not. A node that does not know the
    /// question is taken to.
    pub(crate) async fn may_lead(&self, voter: &NodeStatus) -> bool {
        let message = codec::encode(&Message::MayLead);
        let answer = self.group.call(voter.id, &voter.peer, message, self.config.timing.query_timeout()).await.ok();
        match answer.and_then(|answer| codec::decode(&answer).ok()) {
            Some(Answer::MayLead(may)) => may,
            Some(_) => true,
            None => false,
        }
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
    able.iter().copied().find(stays).filter(|_| is_quorum(voters, &electorate))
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
