//! Whether the copy of this node is that of the others.
//!
//! All nodes decide the same from the same log, so after the same entry their states are equal, and so are the change logs that these
//! hold. Each node looks now and then whether that is so. One that differs from what most voters have answers no more. Where no majority
//! agrees nobody can tell who is right, and all stop.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_model::Revision;
use portcullis_storage::codec;
use portcullis_storage::state::Sum;

use crate::internal::{Answer, Message};
use crate::node::Node;

/// How often a node compares.
const COMPARE_EVERY: Duration = Duration::from_secs(10);

/// What the copies of the voters say of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It is theirs, as far as they have told.
    Right,
    /// Most of them have another.
    Wrong,
    /// No majority can have the same.
    Split,
    /// They differ, and too few have told.
    Open,
}

/// Compares now and then, until the node is dropped, or its copy found to be wrong.
pub(crate) async fn keep_comparing(node: Weak<Node>) {
    let mut looks = tokio::time::interval(COMPARE_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(node) = node.upgrade() else { return };
        if let Some(why) = compare(&node).await {
            node.give_up(why);
            return;
        }
    }
}

/// Why this node must not go on, if it must not.
async fn compare(node: &Arc<Node>) -> Option<String> {
    let revision = node.visible();
    let own = node.state_hash(revision)?;
    let members = node.group_status().nodes;
    let voters = members.iter().filter(|member| member.role != NodeRole::Learner);
    let told = join_all(voters.map(async |voter| (voter, hash_of(node, voter, revision).await))).await;
    let hashes: Vec<Option<Sum>> = told.iter().map(|(_, hash)| *hash).collect();
    let verdict = judge(own, &hashes);
    if verdict == Verdict::Right {
        return None;
    }
    let (other, _) = told.iter().find(|(_, hash)| hash.is_some_and(|hash| hash != own))?;
    let since = first_difference(node, other, revision).await;
    let differs = format!("its state differs from that of node {} since revision {since}", other.id);
    match verdict {
        Verdict::Right | Verdict::Open => {
            tracing::error!("{differs}, and too few voters have said what theirs is");
            None
        }
        Verdict::Wrong => Some(format!(
            "{differs}, and most voters have another than this node: wipe the node's data folder and let it join again as a learner under a new node id"
        )),
        Verdict::Split => Some(format!(
            "{differs}, and no majority of the voters agrees: nobody can tell who is right, so restore the cluster from a copy that is"
        )),
    }
}

/// The hash of a member's state at a revision; `None` if it does not say.
async fn hash_of(node: &Arc<Node>, member: &NodeStatus, revision: Revision) -> Option<Sum> {
    if member.id == node.id() {
        return node.state_hash(revision);
    }
    let message = codec::encode(&Message::StateHash(revision));
    let answer = node.group.call(member.id, &member.peer, message, node.config.timing.query_timeout()).await.ok()?;
    match codec::decode(&answer).ok()? {
        Answer::StateHash(hash) => hash.map(Sum::from_bytes),
        _ => None,
    }
}

/// The first revision at which two states differ, as far back as both nodes know. They never agree again once they have differed.
async fn first_difference(node: &Arc<Node>, member: &NodeStatus, upto: Revision) -> Revision {
    let (mut same, mut differs) = (0, upto.0);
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

/// What the hashes of all voters say of a copy, this node's among them if it votes. Whoever could not tell has none.
fn judge(own: Sum, voters: &[Option<Sum>]) -> Verdict {
    let majority = voters.len() / 2 + 1;
    let count = |hash: Option<Sum>| voters.iter().filter(|voter| **voter == hash).count();
    let most = voters.iter().flatten().max_by_key(|hash| count(Some(**hash))).copied();
    match most {
        _ if voters.iter().flatten().all(|hash| *hash == own) => Verdict::Right,
        Some(most) if count(Some(most)) >= majority => {
            if most == own {
                Verdict::Right
            } else {
                Verdict::Wrong
            }
        }
        _ if count(most) + count(None) >= majority => Verdict::Open,
        _ => Verdict::Split,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hash for each letter, and none for a dash.
    fn hash(letter: char) -> Option<Sum> {
        (letter != '-').then(|| Sum::of_row(letter.to_string().as_bytes(), b""))
    }

    #[test]
    fn a_copy_is_judged_by_most_voters() {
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
            assert_eq!(judge(hash(own).unwrap(), &hashes), expected, "{own} of {voters}");
        }
    }
}
