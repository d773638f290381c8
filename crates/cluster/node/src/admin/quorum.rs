//! Refuses membership changes that could not commit, or after which nothing could.
//!
//! A new membership applies as soon as it is in the log. If its voters have no reachable majority, the cluster cannot even undo it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portcullis_consensus::{NodeRole, Status};
use portcullis_model::NodeId;
use tokio::time::Instant;

use crate::admin::administer::LEADER_PAUSE;
use crate::facets::Admin;

/// How long voters are probed before they are considered unavailable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

type Voters = BTreeSet<NodeId>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum QuorumError {
    #[error(
        "removing node {removed} would leave the voters without an available majority (unavailable: {}): start \
         node {first}, or remove it first with `cluster remove-node {first}`",
        names(.missing)
    )]
    LostByRemoval { removed: NodeId, first: NodeId, missing: Voters },
    #[error(
        "the voters have no available majority (unavailable: {}): restore one before changing members",
        names(.missing)
    )]
    Unavailable { missing: Voters },
}

/// Whether `nodes` are a majority of every set. A joint membership has two sets.
pub(crate) fn is_quorum(sets: &[Voters], nodes: &Voters) -> bool {
    sets.iter().all(|voters| voters.intersection(nodes).count() * 2 > voters.len())
}

impl Admin<'_> {
    /// Checks that a majority of the voters is available now, and still is without `removed`. Adding an available voter never
    /// costs a majority. A node that does not lead passes, and is refused by the membership change.
    pub(crate) async fn check_quorum(self, removed: Option<NodeId>) -> Result<(), QuorumError> {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        loop {
            let status = self.node.group.status();
            if !status.leads {
                return Ok(());
            }
            let needed = with_removal(&status.voters, removed);
            let available = self.available_voters(&status, &needed).await;
            if is_quorum(&needed, &available) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(refusal(&status.voters, &available, removed));
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    /// The voters that answer and can accept entries. Stops asking once they are a quorum of `needed`.
    async fn available_voters(self, status: &Status, needed: &[Voters]) -> Voters {
        let peers = self.node.group.replication().map_or_default(|replication| replication.peers);
        let mut probes = FuturesUnordered::new();
        for voter in &status.nodes {
            let is_reverted = peers.iter().any(|peer| peer.id == voter.id && peer.is_reverted);
            if voter.role != NodeRole::Learner && voter.id != self.node.id() && !is_reverted {
                probes.push(async move { self.node.fetch_status(voter).await.map(|_| voter.id) });
            }
        }
        let mut available = Voters::from([self.node.id()]);
        while !is_quorum(needed, &available)
            && let Some(answered) = probes.next().await
        {
            available.extend(answered);
        }
        available
    }
}

/// The current sets of voters, and the one that a removal leads to. Removing the only voter is refused elsewhere.
fn with_removal(current: &[Voters], removed: Option<NodeId>) -> Vec<Voters> {
    let remaining: Voters = current.last().into_iter().flatten().copied().filter(|id| Some(*id) != removed).collect();
    current.iter().cloned().chain((!remaining.is_empty()).then_some(remaining)).collect()
}

fn refusal(current: &[Voters], available: &Voters, removed: Option<NodeId>) -> QuorumError {
    let missing: Voters = current.iter().flatten().copied().filter(|id| !available.contains(id)).collect();
    match (removed, missing.first().copied()) {
        (Some(removed), Some(first)) if is_quorum(current, available) => {
            QuorumError::LostByRemoval { removed, first, missing }
        }
        _ => QuorumError::Unavailable { missing },
    }
}

fn names(voters: &Voters) -> String {
    voters.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(digits: &str) -> Voters {
        digits.bytes().map(|digit| NodeId((digit - b'0').into())).collect()
    }

    #[test]
    fn a_removal_needs_a_majority_of_every_set_before_and_after() {
        for (sets, available, removed, is_allowed) in [
            ("123", "12", 3, true),
            ("123", "12", 2, false),
            ("123", "12", 1, false),
            ("123", "12", 9, true),
            ("12", "1", 2, false),
            ("12", "12", 2, true),
            ("1234", "123", 2, true),
            ("12345", "123", 3, false),
            ("123 1234", "12", 3, false),
            ("123 12", "13", 3, false),
            ("123 12", "12", 3, true),
        ] {
            let current: Vec<Voters> = sets.split(' ').map(voters).collect();
            let needed = with_removal(&current, Some(NodeId(removed)));
            assert_eq!(is_quorum(&needed, &voters(available)), is_allowed, "{sets} without {removed}, {available} up");
        }
    }
}
