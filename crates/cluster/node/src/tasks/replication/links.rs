//! Detects links on which connections work in one direction only, as behind a firewall rule.
//!
//! Raft needs only the leader's outgoing connections, so a leader that nobody can call stays in office. Lease requests and forwarded
//! writes use the followers' connections. The leader therefore asks members that have gone quiet to call it back, and hands over
//! when the voters that can are no majority. No lease rule depends on this module.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::{NodeStatus, Status};
use portcullis_model::NodeId;
use portcullis_storage::codec;
use tokio::time::Instant;

use super::ReplicationAlarm;
use crate::admin::quorum::is_quorum;
use crate::facets::Monitor;
use crate::internal::{Answer, Message};
use crate::node::Node;

/// How often the leader looks for quiet members.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// How many call-backs in a row must fail. A single failure may be a connection that is being reopened.
const FAILURES_MIN: u32 = 2;
/// How long a member must go on calling after it stopped answering. A node that died stops both at once.
const UNANSWERED_MIN: Duration = Duration::from_secs(2);
/// The longest pause between two calls of a live member without a leader: two wide-area election timeouts, and a margin.
const CALL_PAUSE_MAX: Duration = Duration::from_secs(4);
/// The shortest time between two attempts to hand over.
const HAND_OVER_EVERY: Duration = Duration::from_secs(3);

/// The state that the link monitor shares with the rest of the node.
#[derive(Debug, Default)]
pub(crate) struct Links(Mutex<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The nodes that called since the last round.
    callers: BTreeSet<NodeId>,
    last_call: Option<Instant>,
    alarms: Vec<ReplicationAlarm>,
}

impl Links {
    /// Records a call or a one-way message from another node.
    pub(crate) fn record_call(&self, from: NodeId) {
        let mut shared = self.lock();
        shared.callers.insert(from);
        shared.last_call = Some(Instant::now());
    }

    pub(super) fn alarms(&self) -> Vec<ReplicationAlarm> {
        self.lock().alarms.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the links")
    }
}

/// Monitors the links while this node leads. Ends when the node is dropped.
pub(crate) async fn monitor_links(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(PROBE_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut links = BTreeMap::<NodeId, Link>::new();
    let mut next_attempt = Instant::now();
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let status = node.group.status();
        let observed = node.monitor().probe_links(&status).await;
        let now = Instant::now();
        links.retain(|id, _| observed.iter().any(|(observed, ..)| observed == id));
        for (id, has_called, probe) in observed {
            links.entry(id).or_default().observe(now, has_called, probe);
        }
        node.replication_alarms.links.lock().alarms = alarms(&status, &links, now);
        if now >= next_attempt && should_hand_over(status.me, &status.voters, &links) {
            tracing::warn!(
                address = node.process.config.peer,
                "ONE_WAY_LINK: this leader reaches the other voters, but they cannot connect to its peer \
                 address; transferring leadership"
            );
            if let Answer::Failed(why) = node.admin().transfer_as_leader(None).await {
                tracing::warn!(why, "leadership transfer failed");
            }
            next_attempt = Instant::now() + HAND_OVER_EVERY;
        }
    }
}

impl Monitor<'_> {
    /// Whether this node leads, or has recently been called as a leader calls its followers. On an idle cluster, a node that only
    /// makes calls can prove itself fresh, but would miss the next write.
    pub fn is_reached(self) -> bool {
        let last_call = self.node.replication_alarms.links.lock().last_call;
        self.node.leader() == Some(self.node.id()) || last_call.is_some_and(|at| at.elapsed() <= CALL_PAUSE_MAX)
    }

    /// Whether a call from this node reaches another member.
    pub(crate) async fn reaches(self, id: NodeId) -> Answer {
        let Some(member) = self.node.group.status().nodes.into_iter().find(|member| member.id == id) else {
            return Answer::Failed(format!("node {id} is not known here yet"));
        };
        let message = codec::encode(&Message::MayLead);
        Answer::Reaches(
            self.node
                .group
                .call(id, &member.peer, message, self.node.process.config.timing.query_timeout())
                .await
                .is_ok(),
        )
    }

    /// Returns for each other member whether it has called, and the result of its probe. Empty unless this node leads.
    async fn probe_links(self, status: &Status) -> Vec<(NodeId, bool, Probe)> {
        let callers = std::mem::take(&mut self.node.replication_alarms.links.lock().callers);
        let peers = self.node.group.replication().map_or_default(|replication| replication.peers);
        let others = status.nodes.iter().filter(|member| status.leads && member.id != status.me);
        let probes =
            others.map(|member| {
                let has_called = callers.contains(&member.id);
                let silent_for = peers.iter().find(|peer| peer.id == member.id).and_then(|peer| peer.silent_for);
                let is_healthy = has_called && silent_for.is_some_and(|silent_for| silent_for < 2 * PROBE_EVERY);
                async move {
                    (member.id, has_called, if is_healthy { Probe::Passed } else { self.probe_link(member).await })
                }
            });
        join_all(probes).await
    }

    async fn probe_link(self, member: &NodeStatus) -> Probe {
        let message = codec::encode(&Message::CallBack);
        let timeout = 2 * self.node.process.config.timing.query_timeout();
        match self.node.group.call(member.id, &member.peer, message, timeout).await.map(|answer| codec::decode(&answer))
        {
            Ok(Ok(Answer::Reaches(false))) => Probe::CallBackFailed,
            Ok(Ok(Answer::Reaches(true))) => Probe::Passed,
            Ok(_) | Err(_) => Probe::Unanswered,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Probe {
    Passed,
    CallBackFailed,
    Unanswered,
}

/// The recent history of the link to one member.
#[derive(Debug, Default)]
struct Link {
    failed_call_backs: u32,
    unanswered_since: Option<Instant>,
    last_call: Option<Instant>,
}

impl Link {
    fn observe(&mut self, now: Instant, has_called: bool, probe: Probe) {
        if has_called {
            self.last_call = Some(now);
        }
        (self.failed_call_backs, self.unanswered_since) = match probe {
            Probe::CallBackFailed if !has_called => (self.failed_call_backs.saturating_add(1), None),
            Probe::CallBackFailed | Probe::Passed => (0, None),
            Probe::Unanswered => (0, self.unanswered_since.or(Some(now))),
        };
    }

    fn is_cut_inbound(&self) -> bool {
        self.failed_call_backs >= FAILURES_MIN
    }

    fn is_cut_outbound(&self, now: Instant) -> bool {
        let times = self.unanswered_since.zip(self.last_call);
        times.is_some_and(|(since, call)| call >= since + UNANSWERED_MIN && now - call <= CALL_PAUSE_MAX)
    }
}

/// Returns whether the voters that can call the leader are not a majority, and the others could elect a leader without
/// its vote.
fn should_hand_over(me: NodeId, voters: &[BTreeSet<NodeId>], links: &BTreeMap<NodeId, Link>) -> bool {
    let answering = || links.iter().filter(|(_, link)| link.unanswered_since.is_none());
    let connected = answering().filter(|(_, link)| !link.is_cut_inbound()).map(|(id, _)| *id).chain([me]).collect();
    !is_quorum(voters, &connected) && is_quorum(voters, &answering().map(|(id, _)| *id).collect())
}

fn alarms(status: &Status, links: &BTreeMap<NodeId, Link>, now: Instant) -> Vec<ReplicationAlarm> {
    let alarm = |(id, link): (&NodeId, &Link)| {
        let (from, to) = if link.is_cut_inbound() {
            (*id, status.me)
        } else {
            link.is_cut_outbound(now).then_some((status.me, *id))?
        };
        let address = &status.nodes.iter().find(|member| member.id == to)?.peer.peer;
        let description = format!(
            "node {from} cannot connect to node {to} at `{address}`, although the other direction works: open that port in the \
             firewall"
        );
        Some(ReplicationAlarm { node: *id, name: "ONE_WAY_LINK".to_owned(), description })
    };
    links.iter().filter_map(alarm).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes one round a second: `.` is healthy, `i` a failed call-back, `o` a call without an answer, and `x` silence.
    fn link(rounds: &str) -> (Link, Instant) {
        let (mut link, mut now) = (Link::default(), Instant::now());
        for round in rounds.chars() {
            now += Duration::from_secs(1);
            let probe = match round {
                '.' => Probe::Passed,
                'i' => Probe::CallBackFailed,
                _ => Probe::Unanswered,
            };
            link.observe(now, matches!(round, '.' | 'o'), probe);
        }
        (link, now)
    }

    #[test]
    fn only_a_lasting_cut_in_one_direction_is_reported() {
        for (rounds, inbound, outbound) in [
            (".ii", true, false),
            (".i.i", false, false),
            (".ii.", false, false),
            (".ooo", false, true),
            (".oxxox", false, true),
            (".oxxxx", false, false),
            (".oooxxxxx", false, false),
            (".ooo.", false, false),
        ] {
            let (link, now) = link(rounds);
            assert_eq!((link.is_cut_inbound(), link.is_cut_outbound(now)), (inbound, outbound), "{rounds}");
        }
    }

    #[test]
    fn the_leader_hands_over_only_if_that_helps() {
        for (followers, expected) in [
            ("ii ii", true),
            ("ii ..", false),
            ("ii xx", false),
            ("xx xx", false),
            ("ii", false),
            ("ii ii ii xx", true),
        ] {
            let links: BTreeMap<NodeId, Link> =
                (2..).zip(followers.split(' ')).map(|(id, rounds)| (NodeId(id), link(rounds).0)).collect();
            let voters = links.keys().copied().chain([NodeId(1)]).collect();
            assert_eq!(should_hand_over(NodeId(1), &[voters], &links), expected, "{followers}");
        }
    }
}
