//! Detects divergence between this replica and the others.
//!
//! Applying the log is deterministic, so all nodes have the same state, including the audit log, after the same entry.
//! Each node periodically compares state hashes. A node that differs from the majority of voters stops serving. If no
//! majority agrees, the correct state is unknown and all nodes stop.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_model::Revision;
use portcullis_storage::codec;
use portcullis_storage::state::Sum;

use crate::internal::{Answer, Message};
use crate::node::Node;

const COMPARE_EVERY: Duration = Duration::from_secs(10);

/// The result of comparing this replica with the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It matches the majority, or every voter that responded.
    Right,
    /// The majority has a different hash.
    Wrong,
    /// No hash can have a majority.
    Split,
    /// Hashes differ, and too few voters responded.
    Open,
}

/// Compares periodically until the node is dropped or has diverged.
pub(crate) async fn keep_comparing(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(COMPARE_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        if let Some(why) = compare(&node).await {
            node.fail_permanently(why);
            return;
        }
    }
}

/// Returns the reason why this node must stop, if any.
async fn compare(node: &Arc<Node>) -> Option<String> {
    let revision = node.visible();
    let own = node.state_hash(revision)?;
    let members = node.group_status().nodes;
    let voters = members.iter().filter(|member| member.role != NodeRole::Learner);
    let reported = join_all(voters.map(async |voter| (voter, hash_of(node, voter, revision).await))).await;
    let hashes: Vec<Option<Sum>> = reported.iter().map(|(_, hash)| *hash).collect();
    let verdict = evaluate_on(own, &hashes);
    if verdict == Verdict::Right {
        return None;
    }
    let (other, _) = reported.iter().find(|(_, hash)| hash.is_some_and(|hash| hash != own))?;
    let since = first_difference(node, other, revision).await;
    let differs = format!("its state differs from that of node {} since revision {since}", other.id);
    match verdict {
        Verdict::Right | Verdict::Open => {
            tracing::error!("{differs}, and too few voters have reported their state hash");
            None
        }
        Verdict::Wrong => Some(format!(
            "{differs}, and this node disagrees with the majority of voters: move the node's data folder aside and \
             let it join again as a learner under a new node id"
        )),
        Verdict::Split => Some(format!(
            "{differs}, and no majority of the voters agrees: the correct state is unknown, so restore the \
             cluster from a known good copy"
        )),
    }
}

/// Fetches a member's state hash at a revision; `None` if it is unavailable.
async fn hash_of(node: &Arc<Node>, member: &NodeStatus, revision: Revision) -> Option<Sum> {
    if member.id == node.id() {
        return node.state_hash(revision);
    }
    let message = codec::encode(&Message::StateHash(revision));
    let answer =
        node.group.call(member.id, &member.peer, message, node.process.config.timing.query_timeout()).await.ok()?;
    if let Answer::StateHash(hash) = codec::decode(&answer).ok()? { hash.map(Sum::from_bytes) } else { None }
}

/// Bisects for the first revision at which two states differ, within the history that both nodes keep. Diverged states
/// never converge.
async fn first_difference(node: &Arc<Node>, member: &NodeStatus, upto: Revision) -> Revision {
    let mut same = 0;
    let mut differs = upto.0;
    while same + 1 < differs {
        let middle = same.midpoint(differs);
        let hashes = (node.state_hash(Revision(middle)), hash_of(node, member, Revision(middle)).await);
        if matches!(hashes, (Some(own), Some(other)) if own != other) {
            differs = middle;
        } else {
            same = middle;
        }
    }
    Revision(differs)
}

/// Compares `own` with the hashes of all voters, including this node if it votes. `None` marks a voter that reported no
/// hash.
fn evaluate_on(own: Sum, voters: &[Option<Sum>]) -> Verdict {
    let majority = voters.len() / 2 + 1;
    let count = |hash: Option<Sum>| voters.iter().filter(|voter| **voter == hash).count();
    let max = voters.iter().flatten().max_by_key(|hash| count(Some(**hash))).copied();
    match max {
        _ if voters.iter().flatten().all(|hash| *hash == own) => Verdict::Right,
        Some(max) if count(Some(max)) >= majority => {
            if max == own {
                Verdict::Right
            } else {
                Verdict::Wrong
            }
        }
        _ if count(max) + count(None) >= majority => Verdict::Open,
        _ => Verdict::Split,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Maps each letter to a hash, and a dash to `None`.
    fn hash(letter: char) -> Option<Sum> {
        (letter != '-').then(|| Sum::of_row(letter.to_string().as_bytes(), b""))
    }

    #[test]
    fn the_majority_of_voters_decides_divergence() {
        for (own, voters, expected) in [
            ('a', "aaa", Verdict::Right),
            ('a', "a--", Verdict::Right),
            ('a', "aab", Verdict::Right),
            ('b', "aab", Verdict::Wrong),
            // A learner.
            ('c', "aa-", Verdict::Wrong),
            ('a', "ab-", Verdict::Open),
            ('a', "abc", Verdict::Split),
            ('a', "ab", Verdict::Split),
            ('a', "aabb", Verdict::Split),
            ('a', "aabb-", Verdict::Open),
            ('a', "aabbc", Verdict::Split),
            ('c', "aaabc", Verdict::Wrong),
        ] {
            let hashes: Vec<_> = voters.chars().map(hash).collect();
            assert_eq!(evaluate_on(hash(own).unwrap(), &hashes), expected, "{own} of {voters}");
        }
    }
}
