//! Both sides of the message exchange between lease holders and the leader (R3, R4, R8).

use portcullis_fault::Point;
use portcullis_lease::{Epoch, Fault, Refusal, Registered, Request};
use portcullis_model::NodeId;
use portcullis_storage::codec;

use super::message::LeaseMessage;
use super::{Core, Leases};

impl Leases {
    /// Requests a lease from the leader (R4). A node that wants no lease instead reports that it holds none from
    /// earlier leaders (R8).
    pub(super) fn ask(&self) {
        let mut core = self.core();
        let now = self.clock.read();
        if core.is_leaving || core.disagreement.is_some() {
            // Other nodes repeat this report on every reply to a request. A single report could be lost, or arrive
            // before the leader has started.
            let newest = core.holder.registration().entry.epoch;
            self.drop_older(&mut core, newest, self.members.load().leader);
            return;
        }
        // The lease is measured from before the request is sent, so a delay in transit can only shorten it (R4).
        let request = core.holder.request(now);
        self.points.pass(Point::LeaseRequestBeforeSend);
        if core.leader.is_some() {
            // The leader's own reads need a lease too, because it may have been deposed without knowing.
            let answer = self.grant(&mut core, request);
            self.take(&mut core, self.me, &answer);
        } else {
            drop(core);
            self.send_to_leader(self.members.load().leader, &LeaseMessage::Request(request));
        }
    }

    /// Releases the lease permanently and notifies the leader (R4, R9).
    pub(crate) fn release(&self) {
        let mut core = self.core();
        core.is_leaving = true;
        self.release_lease(&mut core);
    }

    fn release_lease(&self, core: &mut Core) {
        let release = core.holder.release();
        // Readers must lose the lease before the leader learns of it. The leader then stops waiting for this node, and
        // a read under the old expiry could miss an acknowledged write.
        self.show(core, false);
        self.points.pass(Point::LeaseReleaseBeforeSend);
        match &mut core.leader {
            Some(leader) => leader.released(release),
            None => self.send_to_leader(self.members.load().leader, &LeaseMessage::Release(release)),
        }
        self.declare(core);
    }

    /// Checks whether this node's clocks disagree, and releases the lease when they start to, because its expiry would
    /// depend on a clock that may be wrong.
    pub(super) fn check_clocks(&self) {
        let mut core = self.core();
        let drift = core.configuration.parameters().drift();
        let disagreement = core.agreement.observe(&self.clock.read(), drift).err();
        match (core.disagreement, disagreement) {
            (None, Some(disagreement)) => {
                tracing::error!(%disagreement, "this node is releasing its lease and will confirm reads with the leader");
                self.release_lease(&mut core);
            }
            (Some(_), None) => tracing::info!("the clocks of this node agree again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        core.disagreement = disagreement;
    }

    /// Handles a one-way message from another node.
    pub(crate) fn receive(&self, from: u64, note: LeaseMessage) {
        // A release or a registration in another node's name would end the wait for a holder that lacks the entry.
        if note.holder().is_some_and(|holder| holder != from) {
            tracing::warn!(from, ?note, "a lease message names a node other than its sender");
            return;
        }
        let mut core = self.core();
        match note {
            LeaseMessage::Request(request) if core.leader.is_some() => {
                self.points.pass(Point::LeaseRequestReceived);
                let answer = self.grant(&mut core, request);
                self.notify(from, &answer);
                self.points.pass(Point::LeaseGrantSent);
                self.declare(&mut core);
            }
            LeaseMessage::Registered(registered) => {
                self.points.pass(Point::LeaseRegistrationReceived);
                // Followers receive registrations too, for the writes that they acknowledge directly (R5b).
                core.forwarded.registered(registered);
                let Registered { node, incarnation, entry } = registered;
                if let Some(leader) = &mut core.leader {
                    leader.registered(node, incarnation, entry);
                    self.declare(&mut core);
                }
            }
            LeaseMessage::Release(release) => {
                self.points.pass(Point::LeaseReleaseReceived);
                if let Some(leader) = &mut core.leader {
                    leader.released(release);
                    self.declare(&mut core);
                }
            }
            LeaseMessage::Dropped { epoch, node } => {
                self.points.pass(Point::LeaseDropReceived);
                // A report for an earlier epoch does not cover the leases granted since, so it must not end the fence.
                if let Some(leader) = core.leader.as_mut().filter(|leader| leader.epoch() == epoch) {
                    leader.dropped_older(node);
                    self.declare(&mut core);
                }
            }
            LeaseMessage::Granted(_) | LeaseMessage::Refused { .. } | LeaseMessage::Visible { .. } => {
                self.take(&mut core, from, &note);
            }
            LeaseMessage::Watch { node } => self.watch(&mut core, node),
            LeaseMessage::Direct(direct) => {
                self.points.pass(Point::LeaseListingReceived);
                core.forwarded.listed(*direct);
            }
            LeaseMessage::Committed(ticket) => core.forwarded.committed(ticket),
            LeaseMessage::Stored(stored) => core.forwarded.stored(stored),
            // This node is not the leader. The holder will ask the current leader at its next renewal.
            LeaseMessage::Request(_) => {}
        }
    }

    pub(super) fn grant(&self, core: &mut Core, request: Request) -> LeaseMessage {
        let now = self.clock.read();
        let leader = core.leader.as_mut().expect("INVARIANT: only a leader is asked to grant");
        // A leader that is giving way grants nothing, because its successor would have to wait for those leases.
        let is_silent = self.verdict.is_silent(leader.epoch().0) && !self.faults.has(Fault::GrantWithoutProof);
        match if is_silent { Err(Refusal::Unconfirmed) } else { leader.request(&now, request) } {
            Ok(grant) => {
                self.counts.granted();
                self.points.pass(Point::LeaseGrantBuilt);
                LeaseMessage::Granted(grant)
            }
            Err(refusal) => {
                self.counts.refused(&refusal);
                LeaseMessage::Refused { epoch: leader.epoch(), refusal, visible: leader.visible() }
            }
        }
    }

    /// Handles a message from a leader to a holder.
    pub(super) fn take(&self, core: &mut Core, from: u64, note: &LeaseMessage) {
        match *note {
            LeaseMessage::Granted(grant) => {
                self.points.pass(Point::LeaseGrantReceived);
                let now = self.clock.read();
                let epoch = grant.epoch;
                match core.holder.granted(&now, grant) {
                    Ok(()) => {
                        core.refusal = None;
                        self.contact.record();
                        self.points.pass(Point::LeaseGrantTaken);
                    }
                    Err(refused) => tracing::debug!(%refused, "a lease grant was not accepted"),
                }
                self.drop_older(core, epoch, Some(from));
            }
            LeaseMessage::Refused { epoch, refusal, visible } => {
                tracing::debug!(%refusal, "the leader refused a lease request");
                core.refusal = Some(refusal);
                // A node without a lease still applies entries, and this repairs a lost `Visible` message.
                core.holder.declared(visible);
                self.drop_older(core, epoch, Some(from));
            }
            LeaseMessage::Visible { epoch, visible } => {
                self.points.pass(Point::LeaseVisibleReceived);
                core.holder.declared(visible);
                core.declaration = core.declaration.max((epoch, visible));
                self.infer_commit(core);
                // This message follows every declaration, so only the first report is sent from here. Replies to
                // renewals repeat it if it is lost.
                if epoch > core.dropped {
                    self.drop_older(core, epoch, Some(from));
                }
                // The new leader's fence waits for this node's older lease. Replacing it now instead of at the next
                // renewal lets writes resume sooner.
                if core.holder.epoch().is_none_or(|current| current < epoch) {
                    self.ask_now.notify_one();
                }
            }
            LeaseMessage::Request(_)
            | LeaseMessage::Registered(_)
            | LeaseMessage::Release(_)
            | LeaseMessage::Dropped { .. }
            | LeaseMessage::Watch { .. }
            | LeaseMessage::Direct(_)
            | LeaseMessage::Committed(_)
            | LeaseMessage::Stored(_) => {}
        }
        self.show(core, false);
        self.note_visible(core);
    }

    /// Notifies a new leader once this node holds no lease of an older epoch (R8). An older lease stays in use until
    /// the newer one can replace it.
    pub(super) fn drop_older(&self, core: &mut Core, epoch: Epoch, leader: Option<u64>) {
        let now = self.clock.read();
        // The report also needs a persisted vote in `epoch` or later. Without one, this node could accept a delayed
        // older grant after the leader has ended its fence.
        if core.holder.holds_before(&now, epoch) || !core.holder.drop_older(epoch) {
            return;
        }
        core.dropped = epoch;
        // Readers must lose the older lease before the leader learns of it. That lease may outlast the one that replaced
        // it, and the leader waits only for the latter.
        self.show(core, false);
        self.points.pass(Point::LeaseDropBeforeSend);
        match core.leader.as_mut() {
            Some(leader) if leader.epoch() == epoch => {
                leader.dropped_older(self.me);
                self.declare(core);
            }
            Some(_) => {}
            None => self.send_to_leader(leader, &LeaseMessage::Dropped { epoch, node: self.me }),
        }
    }

    pub(super) fn send_to_leader(&self, leader: Option<u64>, note: &LeaseMessage) {
        if let Some(leader) = leader.filter(|leader| *leader != self.me) {
            self.notify(leader, note);
        }
    }

    pub(super) fn broadcast(&self, note: &LeaseMessage) {
        let others: Vec<u64> = self.members.load().peers.keys().copied().filter(|peer| *peer != self.me).collect();
        for peer in others {
            self.notify(peer, note);
        }
    }

    pub(super) fn notify(&self, to: u64, note: &LeaseMessage) {
        if let Some(peer) = self.members.load().peers.get(&to) {
            self.points.pass(Point::TransportNoteBeforeSend);
            self.transport.send(NodeId(to), &peer.peer, codec::encode(note));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex, OnceLock, Weak};
    use std::time::Duration;

    use futures::future::BoxFuture;
    use portcullis_fault::Points;
    use portcullis_lease::{Faults, Grant, Position, Reading};
    use portcullis_model::Timestamp;

    use super::*;
    use crate::clock::Clock;
    use crate::group::origin;
    use crate::leases::Members;
    use crate::tests::suite::{Nowhere, open};
    use crate::{Peer, Traffic, Transport, TransportError};

    /// A holder's clock and network. The holder stalls for two seconds after it has sent `Dropped`.
    #[derive(Default)]
    struct Stalling {
        elapsed: Mutex<Duration>,
        leases: OnceLock<Weak<Leases>>,
        /// Whether a read could begin at the end of each stall.
        served: Mutex<Vec<bool>>,
    }

    impl Clock for Stalling {
        fn read(&self) -> Reading {
            let elapsed = *self.elapsed.lock().unwrap();
            Reading { boot: elapsed, raw: elapsed, monotonic: elapsed }
        }

        fn wall(&self) -> Timestamp {
            Timestamp(0)
        }
    }

    impl Transport for Stalling {
        fn call(
            &self,
            to: NodeId,
            address: &str,
            message: Vec<u8>,
            timeout: Duration,
        ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
            Nowhere.call(to, address, message, timeout)
        }

        fn enqueue(
            &self,
            to: NodeId,
            address: &str,
            traffic: Traffic,
            message: Vec<u8>,
        ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
            Nowhere.enqueue(to, address, traffic, message)
        }

        fn send(&self, _to: NodeId, _address: &str, note: Vec<u8>) {
            if let Ok(LeaseMessage::Dropped { .. }) = codec::decode(&note) {
                *self.elapsed.lock().unwrap() += Duration::from_secs(2);
                let leases = self.leases.get().and_then(Weak::upgrade).unwrap();
                self.served.lock().unwrap().push(leases.begin().is_ok());
            }
        }
    }

    /// Replaces a lease of a minute by one of a newer epoch. Returns whether a read can begin during the stall.
    fn serves_after_report(new_length: Duration) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let (log, store) = open(folder.path(), 1);
        let origin = origin(NodeId(1), &log, &store, u64::MAX, Faults::default()).unwrap();
        let incarnation = origin.incarnation;
        let stalling = Arc::new(Stalling::default());
        let leases = Leases::new(origin, stalling.clone(), stalling.clone(), Points::default());
        stalling.leases.set(Arc::downgrade(&leases)).unwrap();
        leases.met(Members { leader: Some(2), peers: [(2, Peer::default())].into() });
        for (term, length) in [(1, Duration::from_mins(1)), (2, new_length)] {
            let barrier = Position::new(term, term);
            leases.voted(term);
            leases.appended(&[(barrier, None)], None);
            leases.ask();
            stalling.served.lock().unwrap().clear();
            let grant = Grant { epoch: Epoch(term), incarnation, number: term, length, barrier, visible: 0 };
            leases.receive(2, LeaseMessage::Granted(grant));
        }
        let served = stalling.served.lock().unwrap();
        assert_eq!(served.len(), 1, "the holder reports once that it has dropped the older lease");
        served[0]
    }

    #[test]
    fn a_lease_that_was_reported_as_dropped_serves_no_read() {
        assert!(serves_after_report(Duration::from_secs(10)), "the newer lease is still valid");
        assert!(!serves_after_report(Duration::from_secs(1)), "only the older lease has not expired");
    }
}
