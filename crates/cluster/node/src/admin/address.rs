//! Moves a member to another address.
//!
//! Members call a node only at one address. Two processes under one id, on copies of a data folder, could each be part of another
//! majority. A member therefore follows a node to a new address in two steps. It agrees once the old address has been silent for
//! longer than a lease and the new one reaches the announcing process. It redirects its calls only when the node reports that enough
//! members have agreed. The leader then commits the address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures::future::{BoxFuture, join};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use portcullis_consensus::{MembershipError, Peer};
use portcullis_machine::shard::Shard;
use portcullis_model::NodeId;
use portcullis_storage::codec;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::administer::{AdministerError, LEADER_PAUSE};
use crate::admin::quorum::is_quorum;
use crate::facets::Admin;
use crate::internal::{Answer, Change, Message};

/// The age of a replica above which its node has probably lost contact with the leader.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(4);

/// The process that answers at an address under this node's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupant {
    ThisProcess,
    /// Another process, so one of the two runs on a copy of the data folder.
    OtherProcess,
    /// Nothing answers, or a different node does.
    Nobody,
}

/// A node's statement of where it runs. It is always about its authenticated sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) address: String,
    pub(crate) process: u64,
    /// Whether enough members have agreed to the move.
    pub(crate) is_agreed: bool,
}

/// A member's reply to an [`Announcement`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announced {
    pub(crate) verdict: Verdict,
    /// The leader, if the member is in contact with one.
    pub(crate) leader: Option<NodeId>,
    /// The addresses at which the member calls the others, and those that they have announced to it.
    pub(crate) routes: Vec<(NodeId, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    /// The member calls the node at the announced address.
    Known,
    /// The member calls the node at another address, which reaches the same process.
    Reaches,
    /// The member agrees to the move.
    Agrees,
    /// The old address has not been silent for long enough.
    Waits,
    /// The announced address does not reach the process.
    Unreachable,
    /// Another process answers as the node at this address.
    Occupied(String),
}

/// The latest address that each member has announced. Nodes that have all moved find each other through these.
/// Each announcement removes those of former members.
#[derive(Debug, Default)]
pub(crate) struct AnnouncedAddresses(Mutex<BTreeMap<NodeId, String>>);

/// The members' replies to one announcement of this node.
#[derive(Debug, Default)]
pub struct Replies {
    voters: Vec<BTreeSet<NodeId>>,
    replies: BTreeMap<NodeId, Announced>,
}

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("two processes answer as node {id}, at `{old}` and at `{new}`: stop the one on a copy of the data folder")]
    TwoProcesses { id: NodeId, old: String, new: String },
    #[error("node {id} is running, and does not answer at `{new}`: correct the address, or stop the node first")]
    Unreachable { id: NodeId, new: String },
    #[error("node {id} does not answer at `{old}` but may hold a lease: stop it first")]
    MayHoldLease { id: NodeId, old: String },
}

impl<'n> Admin<'n> {
    /// Returns the members according to this node's log. Unlike the status, it is accurate right after the start.
    pub async fn members(self) -> BTreeMap<NodeId, Peer> {
        self.node.group.members().await
    }

    /// Returns this node's addresses as the membership lists them.
    pub fn registered(self) -> Option<Peer> {
        if self.node.is_outside() {
            return self.node.process.directory().nodes.get(&self.node.id()).cloned();
        }
        self.node.group.status().nodes.into_iter().find(|member| member.id == self.node.id()).map(|member| member.peer)
    }

    /// Returns whether this node has recently proven its replica fresh, which takes messages in both directions.
    pub fn is_in_contact(self) -> bool {
        self.node.age() <= CONTACT_AGE_MAX
    }

    /// Calls this node's id at an address.
    pub async fn probe_own_address(self, address: &str) -> Occupant {
        match self.process_at(self.node.id(), address).await {
            Some(process) if process == self.node.process.instance => Occupant::ThisProcess,
            Some(_) => Occupant::OtherProcess,
            None => Occupant::Nobody,
        }
    }

    /// Tells the other members that this node runs at `address`. Each is also called at the addresses that `hints` has for it.
    /// Unless `waits_for_all`, returns as soon as a majority calls this node there.
    pub fn announce(
        self,
        address: &'n str,
        is_agreed: bool,
        hints: &'n [(NodeId, String)],
        waits_for_all: bool,
    ) -> BoxFuture<'n, Replies> {
        async move {
            let announcement =
                Announcement { address: address.to_owned(), process: self.node.process.instance, is_agreed };
            let message = codec::encode(&Message::Announce(announcement));
            let known = [self.peer_routes().await, self.node.process.announced.all()].concat();
            let targets: BTreeSet<_> = known.into_iter().chain(hints.iter().cloned()).collect();
            let mut calls = FuturesUnordered::new();
            for (id, address) in targets.into_iter().filter(|(id, _)| *id != self.node.id()) {
                let call = self.node.group.probe(
                    id,
                    &address,
                    message.clone(),
                    2 * self.node.process.config.timing.query_timeout(),
                );
                calls.push(async move { (id, call.await) });
            }
            let mut replies = Replies { voters: self.node.group.voters().await, replies: BTreeMap::new() };
            while waits_for_all || !replies.is_settled(self.node.id()) {
                let Some((id, answer)) = calls.next().await else { break };
                if let Ok(Ok(Answer::Announced(reply))) = answer.map(|answer| codec::decode(&answer)) {
                    replies.replies.insert(id, reply);
                }
            }
            replies
        }
        .boxed()
    }

    /// Replaces a member's addresses and region.
    pub fn update_node(self, id: NodeId, peer: Peer, deadline: Instant) -> BoxFuture<'n, Result<(), AdministerError>> {
        async move { self.administer(Change::UpdateNode { id, peer }, deadline).await.map(drop) }.boxed()
    }

    pub(crate) async fn answer_announcement(self, from: NodeId, announcement: Announcement) -> Answer {
        let routes = self.peer_routes().await;
        let Some((_, old)) = routes.iter().find(|(id, _)| *id == from) else {
            return Answer::Failed(MembershipError::NotMember(from).to_string());
        };
        let verdict = if *old == announcement.address {
            Verdict::Known
        } else {
            self.follow_move(from, old, &announcement).await
        };
        if self.node.is_root() {
            self.node.process.announced.lock().retain(|id, _| routes.iter().any(|(member, _)| member == id));
        }
        self.node.process.announced.lock().insert(from, announcement.address);
        let routes = [routes, self.node.process.announced.all()].concat();
        let leader = if self.is_in_contact() { self.node.leader() } else { None };
        Answer::Announced(Announced { verdict, leader, routes })
    }

    async fn follow_move(self, id: NodeId, old: &str, announcement: &Announcement) -> Verdict {
        let Announcement { address, process, is_agreed } = announcement;
        let (at_old, at_new) = join(self.process_at(id, old), self.process_at(id, address)).await;
        let silent_for = self.node.silences.observe(id, at_old.is_some());
        match at_old {
            Some(found) if found == *process => Verdict::Reaches,
            Some(_) => Verdict::Occupied(old.to_owned()),
            None if at_new != Some(*process) => Verdict::Unreachable,
            // The new process would release a lease that a process at the old address may still use.
            None if silent_for <= self.node.group.lease_length_max() => Verdict::Waits,
            None if !is_agreed && self.node.group.status().leads && self.node.group.may_hold_lease(id) => {
                Verdict::Waits
            }
            None if *is_agreed => {
                tracing::info!(node = id.0, from = old, to = address, "a member has moved");
                self.node.group.redirect(id, address);
                self.node.silences.observe(id, true);
                Verdict::Known
            }
            None => Verdict::Agrees,
        }
    }

    pub(crate) async fn update_as_leader(self, id: NodeId, peer: Peer) -> Answer {
        // A change that raced with a removal would add the node again.
        let _exclusive = self.node.removal.lock().await;
        if !self.node.group.status().leads {
            return Answer::NotLeader;
        }
        let directory = self.node.process.directory();
        let old = if self.node.is_root() { directory.nodes.get(&id) } else { None };
        let excludes = |shard: &&Shard| shard.members.contains_key(&id) && !shard.allows(peer.region.as_ref());
        if old.is_some_and(|old| old.region != peer.region)
            && let Some(Shard { name, .. }) = directory.shards().find(excludes)
        {
            return Answer::Failed(format!(
                "node {id} hosts shard `{name}`, whose regions do not include its new one: first run `shard remove-node \
                 {name} {id}`"
            ));
        }
        if let Some(old) = old
            && self.is_registered(id)
        {
            // Each of its shards also waits for the node's lease before it follows the move.
            return match self.check_move(id, &old.peer, &peer.peer).await {
                Ok(()) => self.register_as_leader(id, peer).await,
                Err(why) => Answer::Failed(why.to_string()),
            };
        }
        let Some(registered) = self.members().await.remove(&id) else {
            return Answer::Failed(MembershipError::NotMember(id).to_string());
        };
        let checked = self.check_move(id, &self.node.group.route(id, &registered), &peer.peer).await;
        match (checked, self.check_quorum(None).await) {
            (Ok(()), Ok(())) => self.administered(self.node.group.update(id, peer).await),
            (Err(why), _) => Answer::Failed(why.to_string()),
            (_, Err(why)) => Answer::Failed(why.to_string()),
        }
    }

    /// Refuses a peer address that would cut off a running node, or give its id to another process.
    async fn check_move(self, id: NodeId, old: &str, new: &str) -> Result<(), MoveError> {
        // A sole voter has no member that could confirm its move.
        let is_sole_voter = id == self.node.id() && is_quorum(&self.node.group.voters().await, &[id].into());
        if old == new || is_sole_voter && new == self.node.process.config.peer {
            return Ok(());
        }
        let deadline = Instant::now() + 2 * self.node.group.lease_length_max();
        loop {
            let (at_old, at_new) = join(self.process_at(id, old), self.process_at(id, new)).await;
            match (if id == self.node.id() { Some(self.node.process.instance) } else { at_old }, at_new) {
                (Some(old), Some(new)) if old == new => return Ok(()),
                (Some(_), Some(_)) => {
                    return Err(MoveError::TwoProcesses { id, old: old.to_owned(), new: new.to_owned() });
                }
                (Some(_), None) => {
                    return Err(MoveError::Unreachable { id, new: new.to_owned() });
                }
                (None, _) if !self.node.group.may_hold_lease(id) => return Ok(()),
                (None, _) if Instant::now() >= deadline => {
                    return Err(MoveError::MayHoldLease { id, old: old.to_owned() });
                }
                (None, _) => tokio::time::sleep(LEADER_PAUSE).await,
            }
        }
    }

    /// Identifies the process that answers as a node at an address.
    async fn process_at(self, id: NodeId, address: &str) -> Option<u64> {
        let message = codec::encode(&Message::Process);
        let timeout = self.node.process.config.timing.query_timeout();
        let answer = self.node.group.probe(id, address, message, timeout).await.ok()?;
        let Ok(Answer::Process(process)) = codec::decode(&answer) else { return None };
        Some(process)
    }

    async fn peer_routes(self) -> Vec<(NodeId, String)> {
        self.members().await.iter().map(|(id, peer)| (*id, self.node.group.route(*id, peer))).collect()
    }
}

impl AnnouncedAddresses {
    fn all(&self) -> Vec<(NodeId, String)> {
        self.lock().clone().into_iter().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the addresses")
    }
}

impl Replies {
    /// Returns the address at which a member has found another process under this node's id.
    pub fn occupied(&self) -> Option<&str> {
        self.replies.values().find_map(|reply| match &reply.verdict {
            Verdict::Occupied(address) => Some(address.as_str()),
            Verdict::Known | Verdict::Reaches | Verdict::Agrees | Verdict::Waits | Verdict::Unreachable => None,
        })
    }

    /// Returns whether a member reaches this process at another address than the announced one.
    pub fn is_reached(&self) -> bool {
        self.replies.values().any(|reply| reply.verdict == Verdict::Reaches)
    }

    /// Returns whether a member still calls this node at another, silent address.
    pub fn is_contested(&self) -> bool {
        self.replies.values().any(|reply| matches!(reply.verdict, Verdict::Agrees | Verdict::Waits))
    }

    /// Returns whether node `me` may move. A process at its old address must be unable to form a majority with the voters that
    /// have not agreed. If the operator has confirmed that there is no such process, any majority is enough.
    pub fn allow_move(&self, me: NodeId, is_confirmed: bool) -> bool {
        let agreeing = self.agreeing(me);
        if is_quorum(&self.voters, &[me].into()) {
            return true;
        }
        if is_confirmed {
            return is_quorum(&self.voters, &agreeing);
        }
        // A leader that has not agreed could still renew the lease of such a process.
        let has_leader = self.replies.values().filter_map(|reply| reply.leader).all(|id| agreeing.contains(&id));
        has_leader && !is_quorum(&self.voters, &self.undecided(me).into_iter().chain([me]).collect())
    }

    /// Returns the other voters that have not agreed.
    pub fn undecided(&self, me: NodeId) -> BTreeSet<NodeId> {
        let agreeing = self.agreeing(me);
        self.voters.iter().flatten().copied().filter(|id| !agreeing.contains(id)).collect()
    }

    /// Returns whether a member is only waiting for the old address to stay silent.
    pub fn is_waiting(&self) -> bool {
        self.replies.values().any(|reply| reply.verdict == Verdict::Waits)
    }

    /// Returns the addresses that the members know for each other.
    pub fn routes(&self) -> Vec<(NodeId, String)> {
        self.replies.values().flat_map(|reply| reply.routes.iter().cloned()).collect()
    }

    fn is_settled(&self, me: NodeId) -> bool {
        !self.voters.is_empty() && !self.is_contested() && is_quorum(&self.voters, &self.agreeing(me))
    }

    fn agreeing(&self, me: NodeId) -> BTreeSet<NodeId> {
        let agrees = |reply: &Announced| matches!(reply.verdict, Verdict::Known | Verdict::Reaches | Verdict::Agrees);
        self.replies.iter().filter(|(_, reply)| agrees(reply)).map(|(id, _)| *id).chain([me]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> BTreeSet<NodeId> {
        digits.bytes().map(|digit| NodeId((digit - b'0').into())).collect()
    }

    #[test]
    fn a_move_leaves_no_majority_to_a_process_at_the_old_address() {
        for (voters, agreeing, leader, is_confirmed, is_allowed) in [
            ("1", "", None, false, true),
            ("12", "", None, true, false),
            ("12", "2", None, false, true),
            ("123", "2", None, false, false),
            ("123", "2", None, true, true),
            ("123", "23", Some(2), false, true),
            ("12345", "23", None, false, false),
            ("12345", "234", Some(2), false, true),
            ("12345", "234", Some(5), false, false),
            ("234", "2", None, false, false),
            ("234", "23", Some(2), false, true),
        ] {
            let reply = Announced { verdict: Verdict::Agrees, leader: leader.map(NodeId), routes: Vec::new() };
            let replies = ids(agreeing).into_iter().map(|id| (id, reply.clone())).collect();
            let replies = Replies { voters: vec![ids(voters)], replies };
            assert_eq!(replies.allow_move(NodeId(1), is_confirmed), is_allowed, "{agreeing} of {voters}");
        }
    }
}
