//! The node's part in a cluster that forms itself: the first API key, assigned ids, promotion and replacement.
//!
//! Every step is an ordinary command or membership change, so the quorum checks and lease rules of those apply.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use portcullis_consensus::{NodeRole, Peer};
use portcullis_machine::Refusal;
use portcullis_machine::command::{AdmitByToken, CreateJoinToken};
use portcullis_model::{IdempotencyKey, JoinTokenId, NodeId};
use tokio::time::Instant;

use crate::admin::administer::{AdministerError, Newcomer, not_written};
use crate::admin::recovery::Recovery;
use crate::facets::Admin;
use crate::internal::{Answer, Change};
use crate::write::propose::{InForce, WriteError};

/// How long an applicant may repeat its request with the same [`Applicant::attempt`].
pub const ATTEMPT_LIFETIME: Duration = Duration::from_mins(5);

/// An empty node that has proven that it may join, and has no id yet.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// A random value. Requests with the same one get the same id, so it must not outlive the applicant's process.
    pub attempt: [u8; 32],
    /// SHA-256 of its public key.
    pub key: [u8; 32],
    /// Its addresses and region.
    pub peer: Peer,
    /// The newest command version that it supports.
    pub command_version: u32,
}

/// A member other than the learner that asks for promotion.
#[derive(Clone, Copy, Debug)]
struct Other {
    id: NodeId,
    votes: bool,
    is_retired: bool,
    /// Whether it is registered at the peer address at which the learner answers.
    is_displaced: bool,
    silent_for: Option<Duration>,
}

#[derive(Debug, PartialEq, Eq)]
enum MembershipAction {
    Remove(NodeId),
    Promote,
    Wait,
}

impl<'n> Admin<'n> {
    /// Registers the first administrator's API key. Repeating the call changes nothing.
    pub fn register_first_key(self, first: &Recovery, deadline: Instant) -> BoxFuture<'n, Result<(), AdministerError>> {
        let write_request = self.node.writes().internal_write_request(first.key_grant());
        async move {
            match self.node.writes().write_until(write_request, InForce::Here, deadline).await {
                Ok(_) | Err(WriteError::Refused { refusal: Refusal::GrantExists(_), .. }) => Ok(()),
                Err(error) => Err(not_written(error)),
            }
        }
        .boxed()
    }

    /// Adds an applicant as a learner under an id that was never used, and returns the id. If two nodes choose the same id, the state
    /// machine refuses one applicant, which asks again.
    pub fn admit_applicant(
        self,
        applicant: Applicant,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<NodeId, AdministerError>> {
        async move {
            let Applicant { attempt, key, peer: Peer { peer, client, region }, command_version } = applicant;
            let digits = attempt[..8].iter().fold(0, |digits: u64, byte| digits << 8 | u64::from(*byte));
            let token = JoinTokenId::new(&format!("{digits:016x}")).expect("INVARIANT: digits are an id");
            let trust = self.trust(deadline).await.map_err(|error| AdministerError::Unknown(error.to_string()))?;
            let known = trust.join_tokens.get(&token);
            if known.is_none() {
                // Nobody knows a secret that has this hash, so the token is of no use to `Cluster.Join`.
                let expires = self.node.wall().reading.plus_ms(2_000 * ATTEMPT_LIFETIME.as_secs());
                let create = CreateJoinToken { id: token.clone(), proof: attempt, expires };
                self.node.writes().write_internal(create, deadline).await.map_err(not_written)?;
            }
            let id = match known.and_then(|token| token.used_by) {
                Some(id) => id,
                None => self.unused_id().await.map_err(|error| AdministerError::Unknown(error.to_string()))?,
            };
            let newcomer = Newcomer {
                hosts_root: true,
                id,
                addresses: (peer, client),
                region,
                command_version,
                key: IdempotencyKey::new(&format!("bootstrap-{token}-{id}")).ok(),
                admission: Some(AdmitByToken { node: id, token, proof: attempt, applicant: key }),
            };
            self.join(newcomer, deadline).await.map(|_| id)
        }
        .boxed()
    }

    /// Asks the leader to make this learner one of `voters` voters, in place of a lost one if necessary. A voter counts as lost
    /// after `replace_after` of silence.
    pub fn request_promotion(
        self,
        voters: u32,
        replace_after: Duration,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<(), AdministerError>> {
        let change = Change::AutoPromote { id: self.node.id(), voters, replace_after };
        async move { self.administer(change, deadline).await.map(drop) }.boxed()
    }

    async fn unused_id(self) -> portcullis_machine::Read<NodeId> {
        let members = self.members().await;
        let mut id = NodeId(1);
        while members.contains_key(&id) || self.node.reader.is_admitted(id)? || self.node.reader.is_retired(id)? {
            id.0 += 1;
        }
        Ok(id)
    }

    pub(crate) async fn auto_promote_as_leader(self, id: NodeId, voters: u32, replace_after: Duration) -> Answer {
        // Two learners must not both take the last place.
        let _exclusive = self.node.promotion.lock().await;
        loop {
            if !self.node.group.status().leads {
                return Answer::NotLeader;
            }
            // No member is removed before its replacement is ready to vote.
            if let Err(why) = self.check_promotable(id).await {
                return Answer::Failed(why.to_string());
            }
            let step = match self.others(id).await {
                Some(others) => next_step(&others, voters as usize, replace_after),
                None => MembershipAction::Promote,
            };
            match step {
                MembershipAction::Remove(lost) => {
                    tracing::warn!(node = lost.0, replacement = id.0, "removing a lost member");
                    let removed = self.remove_as_leader(lost).await;
                    if !matches!(removed, Answer::Administered(_)) {
                        return removed;
                    }
                }
                MembershipAction::Promote => return self.promote_as_leader(id).await,
                MembershipAction::Wait => {
                    return Answer::Failed(format!(
                        "the cluster has its {voters} voters, so node {id} stays a learner until one of them has been silent \
                         for {} s",
                        replace_after.as_secs()
                    ));
                }
            }
        }
    }

    /// Probes the members other than a learner. Returns `None` if the node is not a learner.
    async fn others(self, id: NodeId) -> Option<Vec<Other>> {
        let nodes = self.node.group.status().nodes;
        let learner = nodes.iter().find(|member| member.id == id && member.role == NodeRole::Learner)?;
        let mut probes = Vec::new();
        for member in nodes.iter().filter(|member| member.id != id) {
            probes.push(async move {
                let answers = member.id == self.node.id() || self.node.fetch_status(member).await.is_some();
                let silent_for = self.node.silences.observe(member.id, answers);
                Other {
                    id: member.id,
                    votes: member.role != NodeRole::Learner,
                    is_retired: self.node.reader.is_retired(member.id).is_ok_and(|is_retired| is_retired),
                    is_displaced: !answers && member.peer.peer == learner.peer.peer,
                    silent_for: (!answers).then_some(silent_for),
                }
            });
        }
        Some(join_all(probes).await)
    }
}

fn next_step(others: &[Other], expected: usize, replace_after: Duration) -> MembershipAction {
    let voters = || others.iter().filter(|other| other.votes);
    // Among several silent voters, an equal address proves little: it may have been reassigned while its node moves.
    let is_clear = voters().filter(|voter| voter.silent_for.is_some()).count() == 1;
    let is_gone = |other: &&Other| other.is_retired || other.is_displaced && (is_clear || !other.votes);
    if let Some(gone) = others.iter().find(is_gone) {
        return MembershipAction::Remove(gone.id);
    }
    if voters().count() < expected {
        return MembershipAction::Promote;
    }
    let lost = voters().filter(|voter| voter.silent_for.is_some_and(|silent_for| silent_for >= replace_after));
    lost.max_by_key(|voter| (voter.is_displaced, voter.silent_for))
        .map_or(MembershipAction::Wait, |voter| MembershipAction::Remove(voter.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a member: `v` votes, `r` is retired, `d` is displaced, `s` is silent, and `l` has been silent for long.
    #[test]
    fn only_a_lost_member_gives_way() {
        for (members, expected, step) in [
            ("v", 3, MembershipAction::Promote),
            ("v v v", 3, MembershipAction::Wait),
            ("v v vs", 3, MembershipAction::Wait),
            ("v v vsl", 3, MembershipAction::Remove(NodeId(2))),
            ("v v vsl", 5, MembershipAction::Promote),
            ("v v vsd", 3, MembershipAction::Remove(NodeId(2))),
            ("v vr v", 3, MembershipAction::Remove(NodeId(1))),
            ("v sd", 3, MembershipAction::Remove(NodeId(1))),
            ("v v v sl", 3, MembershipAction::Wait),
            ("v v v vsd vs", 5, MembershipAction::Wait),
            ("v v v vsdl vsl", 5, MembershipAction::Remove(NodeId(3))),
        ] {
            let other = |(word, id): (&str, u64)| Other {
                id: NodeId(id),
                votes: word.contains('v'),
                is_retired: word.contains('r'),
                is_displaced: word.contains('d'),
                silent_for: word.contains('s').then(|| Duration::from_secs(u64::from(word.contains('l')))),
            };
            let others: Vec<Other> = members.split(' ').zip(0..).map(other).collect();
            assert_eq!(next_step(&others, expected, Duration::from_secs(1)), step, "{members}");
        }
    }
}
