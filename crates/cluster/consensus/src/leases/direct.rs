//! Direct acknowledgement (R5b). The forwarder, which is the node that received a write, acknowledges it as soon as every
//! lease holder has registered the entry and a majority has it on disk, without routing those acknowledgements through
//! the leader. This saves one network leg when the leader, holders and voters are in different regions.
//!
//! After appending the entry, the leader sends the forwarder the entry's outcome, the sessions that must register it, and
//! the voters. Holders and voters report their registered and durable positions to the forwarders that watch them. The
//! safety argument is in `portcullis_lease`'s `direct_ack.rs`. If any of these messages is lost, the write is acknowledged
//! when the entry becomes visible.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_fault::Point;
use portcullis_lease::{DirectAck, Faults, Position, Reading, Registered, Stored};
use portcullis_model::NodeId;
use tokio::sync::oneshot;

use super::message::{Direct, LeaseMessage, Ticket};
use super::{Core, Leases};
use crate::types::{Acked, Proposed, Reply};

/// How long after a watch request a node keeps reporting its registered and durable positions.
const WATCHED_FOR: Duration = Duration::from_secs(10);
/// How often a forwarder renews its watch request.
const WATCH_AGAIN: Duration = Duration::from_secs(3);

/// The leader's information about a write that it has appended.
pub(crate) struct Listing {
    pub(crate) entry: Position,
    /// The voter sets, read after the append.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// The live sessions as read before the append. Set only by the mutant that breaks this rule.
    pub(crate) sessions: Option<BTreeSet<(u64, u64)>>,
    /// The write's outcome if it commits.
    pub(crate) reply: Reply,
}

/// The forwarder's state for the writes that it has forwarded to the leader.
#[derive(Debug, Default)]
pub(super) struct ForwardedWrites {
    writes: BTreeMap<Ticket, Write>,
    /// The latest registration from each holder incarnation. Cleared when no write is waiting.
    reported: BTreeMap<(u64, u64), Position>,
    /// The latest durable position from each node. Cleared when no write is waiting.
    stored: BTreeMap<u64, Position>,
    /// When the last watch request was sent.
    watch_sent_at: Option<Reading>,
    faults: Faults,
}

#[derive(Debug)]
struct Write {
    answer: oneshot::Sender<Proposed>,
    /// Set once the leader's listing has arrived.
    listed: Option<ListedWrite>,
}

#[derive(Debug)]
struct ListedWrite {
    direct_ack: DirectAck,
    reply: Reply,
}

impl ForwardedWrites {
    pub(super) fn new(faults: Faults) -> Self {
        Self { faults, ..Self::default() }
    }

    /// Records a holder's registration and acknowledges the writes that are ready.
    pub(super) fn registered(&mut self, registered: Registered) {
        if self.writes.is_empty() {
            return;
        }
        let Registered { node, incarnation, entry } = registered;
        // Keyed by incarnation, because a report from one run of a node says nothing about the reads of another.
        let reported = self.reported.entry((node, incarnation)).or_default();
        *reported = (*reported).max(entry);
        self.direct_acks().for_each(|direct_ack| direct_ack.registered(registered));
        self.answer();
    }

    /// Records a node's durable position and acknowledges the writes that are ready.
    pub(super) fn stored(&mut self, stored: Stored) {
        if self.writes.is_empty() {
            return;
        }
        let Stored { node, entry } = stored;
        let reported = self.stored.entry(node).or_default();
        *reported = (*reported).max(entry);
        self.direct_acks().for_each(|direct_ack| direct_ack.stored(stored));
        self.answer();
    }

    /// Records the leader's listing for a write that it has appended.
    pub(super) fn listed(&mut self, direct: Direct) {
        let Direct { ticket, listed, reply } = direct;
        let Some(write) = self.writes.get_mut(&ticket) else { return };
        let mut direct_ack = DirectAck::new(listed).with_mutants(self.faults);
        // Reports come directly from other nodes and can overtake the listing. Without replaying them, the write would
        // wait for later reports or for the leader's reply.
        for ((node, incarnation), entry) in &self.reported {
            direct_ack.registered(Registered { node: *node, incarnation: *incarnation, entry: *entry });
        }
        for (node, entry) in &self.stored {
            direct_ack.stored(Stored { node: *node, entry: *entry });
        }
        write.listed = Some(ListedWrite { direct_ack, reply });
        self.answer();
    }

    /// Records that the leader has reported a write as committed.
    pub(super) fn committed(&mut self, ticket: Ticket) {
        if let Some(listed) = self.writes.get_mut(&ticket).and_then(|write| write.listed.as_mut()) {
            listed.direct_ack.committed(listed.direct_ack.entry());
            self.answer();
        }
    }

    fn direct_acks(&mut self) -> impl Iterator<Item = &mut DirectAck> {
        self.writes.values_mut().filter_map(|write| write.listed.as_mut()).map(|listed| &mut listed.direct_ack)
    }

    fn answer(&mut self) {
        let may_answer =
            |_: &Ticket, write: &mut Write| write.listed.as_ref().is_some_and(|listed| listed.direct_ack.may_answer());
        for (_, write) in self.writes.extract_if(.., may_answer) {
            let Some(ListedWrite { reply, .. }) = write.listed else { continue };
            let acked = Acked::Everywhere { after_commit: None };
            // The receiver may have had the leader's reply in the meantime, or given up.
            let _ = write.answer.send(Proposed { reply, acked });
        }
        self.forget();
    }

    fn forget(&mut self) {
        if self.writes.is_empty() {
            self.reported.clear();
            self.stored.clear();
        }
    }
}

/// A write that may be acknowledged directly. Dropping this value stops tracking the write.
pub struct Awaited {
    ticket: Ticket,
    leases: Weak<Leases>,
    answer: oneshot::Receiver<Proposed>,
}

impl Awaited {
    /// Waits until the write may be acknowledged. Never returns if this node cannot establish that.
    pub async fn answered(&mut self) -> Proposed {
        match (&mut self.answer).await {
            Ok(proposed) => proposed,
            // This is not a failure of the write: the leader's reply still decides it.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        if let Some(leases) = self.leases.upgrade() {
            let mut core = leases.core();
            core.forwarded.writes.remove(&self.ticket);
            core.forwarded.forget();
        }
    }
}

impl Leases {
    /// Starts tracking a write that is about to be sent to the leader.
    pub(crate) fn await_direct(self: &Arc<Self>, ticket: Ticket) -> Awaited {
        let (answer, answered) = oneshot::channel();
        let mut core = self.core();
        let now = self.clock.read();
        core.forwarded.writes.insert(ticket, Write { answer, listed: None });
        // This node sends no messages to itself, and its positions were not recorded while no write was waiting.
        let own = core.holder.registration();
        core.forwarded.registered(own);
        if let Some(stored) = core.stored {
            core.forwarded.stored(stored);
        }
        // Renewed well within `WATCHED_FOR`, so that one lost request does not interrupt the reports.
        if core.forwarded.watch_sent_at.is_none_or(|watch_sent_at| now.lazy_since(&watch_sent_at) >= WATCH_AGAIN) {
            core.forwarded.watch_sent_at = Some(now);
            self.broadcast(&LeaseMessage::Watch { node: self.me });
        }
        Awaited { ticket, leases: Arc::downgrade(self), answer: answered }
    }

    /// Sends the forwarder the listing for an appended write: its position, the voters as read after the append, and its
    /// outcome. Returns whether it was sent. A fenced leader sends none, because it does not know the leases of older
    /// epochs.
    pub(crate) fn send_listing(&self, to: NodeId, ticket: Ticket, listing: Listing) -> bool {
        let Listing { entry, voters, sessions, reply } = listing;
        let mut core = self.core();
        let now = self.clock.read();
        let listed = core.leader.as_mut().and_then(|leader| leader.listed(&now, entry, voters));
        let Some(mut listed) = listed else { return false };
        listed.sessions = sessions.unwrap_or(listed.sessions);
        // This node's own View already includes the entry.
        let own = core.holder.registration();
        listed.sessions.remove(&(own.node, own.incarnation));
        self.points.pass(Point::LeaseListingBeforeSend);
        self.notify(to.0, &LeaseMessage::Direct(Box::new(Direct { ticket, listed, reply })));
        true
    }

    /// Returns the sessions that this leader considers live.
    pub(crate) fn live(&self) -> BTreeSet<(u64, u64)> {
        let core = self.core();
        let now = self.clock.read();
        core.leader.as_ref().map_or_default(|leader| leader.live(&now))
    }

    /// Notifies the forwarder that its write is committed.
    pub(crate) fn send_committed(&self, to: NodeId, ticket: Ticket) {
        self.notify(to.0, &LeaseMessage::Committed(ticket));
    }

    /// Reports this node's registered and durable positions to another node, now and for `WATCHED_FOR`.
    pub(super) fn watch(&self, core: &mut Core, node: u64) {
        core.watchers.insert(node, self.clock.read());
        // The forwarder's entry may have arrived before its watch request, and no later append need follow.
        self.notify(node, &LeaseMessage::Registered(core.holder.registration()));
        if let Some(stored) = core.stored {
            self.notify(node, &LeaseMessage::Stored(stored));
        }
    }

    /// Sends a message to all watchers except the leader, which is notified separately.
    pub(super) fn send_to_watchers(&self, core: &mut Core, note: &LeaseMessage, leader: Option<u64>) {
        if core.watchers.is_empty() {
            return;
        }
        let now = self.clock.read();
        core.watchers.retain(|_, since| now.lazy_since(since) < WATCHED_FOR);
        for node in core.watchers.keys().filter(|node| Some(**node) != leader) {
            self.notify(*node, note);
        }
    }
}

#[cfg(test)]
mod tests {
    use portcullis_lease::Listed;
    use portcullis_machine::Outcome;
    use portcullis_model::Revision;

    use super::*;

    const TICKET: Ticket = [7; 16];

    fn registered(node: u64, incarnation: u64, index: u64) -> Registered {
        Registered { node, incarnation, entry: Position::new(2, index) }
    }

    /// A listing for entry 2.5, which incarnation 1 of nodes 1 and 3 must register.
    fn direct(ticket: Ticket) -> Direct {
        let voters = vec![[1, 2, 3].into()];
        let listed = Listed { entry: Position::new(2, 5), sessions: [(1, 1), (3, 1)].into(), voters };
        Direct { ticket, listed, reply: Reply { revision: Revision(5), result: Ok(Outcome::Done) } }
    }

    fn forwarded() -> (ForwardedWrites, oneshot::Receiver<Proposed>) {
        let (answer, answered) = oneshot::channel();
        let mut forwarded = ForwardedWrites::default();
        forwarded.writes.insert(TICKET, Write { answer, listed: None });
        (forwarded, answered)
    }

    fn stored(node: u64, index: u64) -> Stored {
        Stored { node, entry: Position::new(2, index) }
    }

    #[test]
    fn r5b_acknowledgements_apply_whether_they_arrive_before_or_after_the_listing() {
        let (mut forwarded, mut answered) = forwarded();
        forwarded.registered(registered(1, 1, 5));
        forwarded.stored(stored(1, 5));
        forwarded.listed(direct(TICKET));
        forwarded.stored(stored(2, 5));
        assert!(answered.try_recv().is_err(), "node 3 may not have it");
        forwarded.registered(registered(3, 1, 4));
        forwarded.registered(registered(3, 2, 9));
        assert!(answered.try_recv().is_err(), "the registration is from another incarnation of node 3");
        forwarded.registered(registered(3, 1, 6));
        assert_eq!(answered.try_recv().unwrap().reply.revision, Revision(5));
        assert!(forwarded.writes.is_empty() && forwarded.reported.is_empty() && forwarded.stored.is_empty());
    }

    #[test]
    fn r5b_a_write_is_committed_once_a_majority_or_the_leader_reports_it() {
        for by_leader in [false, true] {
            let (mut forwarded, mut answered) = forwarded();
            forwarded.registered(registered(1, 1, 5));
            forwarded.registered(registered(3, 1, 5));
            forwarded.stored(stored(3, 5));
            forwarded.listed(direct(TICKET));
            assert!(answered.try_recv().is_err(), "one of three has it on disk");
            if by_leader {
                forwarded.committed(TICKET);
            } else {
                forwarded.stored(stored(1, 5));
            }
            assert!(answered.try_recv().is_ok());
        }
    }

    #[test]
    fn r5b_a_listing_for_another_write_acknowledges_nothing() {
        let (mut forwarded, mut answered) = forwarded();
        for node in [1, 3] {
            forwarded.registered(registered(node, 1, 9));
            forwarded.stored(stored(node, 9));
        }
        forwarded.listed(direct([8; 16]));
        forwarded.committed(TICKET);
        assert!(answered.try_recv().is_err());
        forwarded.listed(direct(TICKET));
        assert!(answered.try_recv().is_ok());
    }
}
