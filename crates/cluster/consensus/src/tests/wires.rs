//! An in-process cluster whose links a test can cut and whose replies it can hold back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_lease::Faults;
use portcullis_machine::command::{AdmitNode, Initialise};
use portcullis_machine::{Command, Envelope, Stamp};
use portcullis_model::{Actor, ClusterId, NodeId, TenantId, Verified};
use portcullis_storage::codec;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::suite::open;
use crate::clock::SystemClock;
use crate::peer::Request;
use crate::{Ack, Application, Group, Options, Parts, Peer, Proposed, Timing, Traffic, Transport, TransportError};

/// The timeout for conditions that a test waits for.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The polling interval. Polling without a pause would starve the nodes.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Timing under which node 1 stays the leader, however busy the machine is.
const LASTING: Timing = Timing {
    heartbeat: Duration::from_millis(200),
    election_min: Duration::from_mins(2),
    election_max: Duration::from_mins(3),
};

/// Timing under which another node is elected soon after the leader is partitioned.
const ELECTING: Timing =
    Timing { election_min: Duration::from_millis(1_500), election_max: Duration::from_secs(3), ..LASTING };

/// The state of each link, keyed by sender and receiver.
#[derive(Clone, Debug, Default)]
struct LinkStates {
    /// Links that deliver nothing.
    cut: BTreeSet<(u64, u64)>,
    /// Links on which the receiver processes requests, but its replies to entries after this index are held back.
    stalled: BTreeMap<(u64, u64), u64>,
    /// Links on which a request was sent after entries whose reply is held back.
    followed: BTreeSet<(u64, u64)>,
    /// The number of heartbeats sent.
    heartbeats: BTreeMap<(u64, u64), u64>,
}

/// All links of a cluster.
pub(super) struct Wires {
    groups: Mutex<BTreeMap<u64, Weak<Group>>>,
    faults: watch::Sender<LinkStates>,
}

impl Wires {
    pub(super) fn cut(&self, from: u64, to: u64) {
        self.faults.send_modify(|faults| faults.cut.extend([(from, to)]));
    }

    /// Undoes a cut.
    pub(super) fn mend(&self, from: u64, to: u64) {
        self.faults.send_modify(|faults| {
            faults.cut.remove(&(from, to));
        });
    }

    /// Partitions two nodes from each other in both directions.
    pub(super) fn part(&self, one: u64, other: u64) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Holds back the replies to entries after an index.
    pub(super) fn stall(&self, from: u64, to: u64, after: u64) {
        self.faults.send_modify(|faults| faults.stalled.extend([((from, to), after)]));
    }

    /// Releases the held-back replies on one link. A cut link stays cut.
    pub(super) fn release(&self, from: u64, to: u64) {
        self.faults.send_modify(|faults| {
            faults.stalled.remove(&(from, to));
        });
    }

    /// Whether a request without entries was sent after those whose replies are held back.
    pub(super) fn is_followed(&self, from: u64, to: u64) -> bool {
        self.faults.borrow().followed.contains(&(from, to))
    }

    /// Returns the number of heartbeats sent, whether or not they were delivered.
    pub(super) fn heartbeats(&self, from: u64, to: u64) -> u64 {
        self.faults.borrow().heartbeats.get(&(from, to)).copied().unwrap_or_default()
    }

    fn note(&self, way: (u64, u64), message: &[u8]) {
        let Ok(Request::Append(append)) = codec::decode(message) else { return };
        if !append.entries.is_empty() {
            return;
        }
        let previous = append.previous.map_or(0, |previous| previous.index);
        self.faults.send_modify(|faults| {
            if faults.stalled.get(&way).is_some_and(|after| previous > *after) {
                faults.followed.insert(way);
            } else {
                *faults.heartbeats.entry(way).or_default() += 1;
            }
        });
    }
}

/// One node's transport.
struct End {
    me: u64,
    /// One-way messages are also sent from other threads.
    runtime: Handle,
    wires: Arc<Wires>,
}

impl Transport for End {
    fn call(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let (wires, me, address) = (Arc::clone(&self.wires), self.me, address.to_owned());
        let carried = async move {
            let unreachable =
                |why: &str| TransportError::Unreachable { to, address: address.clone(), why: why.to_owned() };
            wires.note((me, to.0), &message);
            if wires.faults.borrow().cut.contains(&(me, to.0)) {
                return Err(unreachable("the wire is cut"));
            }
            let group = wires.groups.lock().unwrap().get(&to.0).and_then(Weak::upgrade);
            let group = group.ok_or_else(|| unreachable("there is no such node"))?;
            let nothing: Application = Arc::new(|_, _| futures::future::ready(Vec::new()).boxed());
            let answer = group.answer(NodeId(me), &message, &nothing).await;
            let answer = answer.map_err(|error| TransportError::Refused { to, why: error.to_string() })?;
            // A reply that was in flight when the link was cut still arrives once it is released.
            if let Ok(Request::Append(append)) = codec::decode(&message)
                && let Some(last) = append.entries.last().map(|entry| entry.position.index)
            {
                let passes = |faults: &LinkStates| faults.stalled.get(&(me, to.0)).is_none_or(|after| last <= *after);
                let _ = wires.faults.subscribe().wait_for(passes).await;
            }
            Ok(answer)
        };
        async move {
            // Held-back replies outlive their timeout on purpose, so it is ignored.
            let _ = timeout;
            carried.await
        }
        .boxed()
    }

    fn enqueue(
        &self,
        to: NodeId,
        address: &str,
        _traffic: Traffic,
        message: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.call(to, address, message, Duration::MAX)
    }

    fn send(&self, to: NodeId, _address: &str, note: Vec<u8>) {
        if self.wires.faults.borrow().cut.contains(&(self.me, to.0)) {
            return;
        }
        let (wires, me) = (Arc::clone(&self.wires), self.me);
        // The receiver replies with a message of its own, so the sender's lock must not be held during delivery.
        self.runtime.spawn(async move {
            let group = wires.groups.lock().unwrap().get(&to.0).and_then(Weak::upgrade);
            if let Some(group) = group {
                group.receive(NodeId(me), &note).unwrap();
            }
        });
    }
}

/// A cluster of three voters in one process.
pub(super) struct Cluster {
    pub(super) wires: Arc<Wires>,
    pub(super) nodes: BTreeMap<u64, Arc<Group>>,
    _folders: Vec<TempDir>,
}

impl Cluster {
    /// Starts three voters. The first stays the leader throughout.
    pub(super) async fn start() -> Self {
        Self::start_with(LASTING, Faults::default()).await
    }

    /// Starts three voters with the given mutants. The first is the leader until it is partitioned, and does not give way.
    pub(super) async fn start_electing(broken: Faults) -> Self {
        Self::start_with(ELECTING, broken.without_gates()).await
    }

    async fn start_with(timing: Timing, broken: Faults) -> Self {
        let (faults, _) = watch::channel(LinkStates::default());
        let wires = Arc::new(Wires { groups: Mutex::new(BTreeMap::new()), faults });
        let (mut nodes, mut folders) = (BTreeMap::new(), Vec::new());
        for me in 1..=3 {
            let folder = tempfile::tempdir().unwrap();
            let (log, store) = open(folder.path(), me);
            let transport: Arc<dyn Transport> =
                Arc::new(End { me, runtime: Handle::current(), wires: Arc::clone(&wires) });
            let parts = Parts {
                log,
                locked_for: Duration::ZERO,
                store,
                transport,
                clock: Arc::new(SystemClock),
                seed: me,
                faults: broken,
                points: portcullis_fault::Points::default(),
            };
            let options = Options { me: NodeId(me), timing, snapshot_every: 1_000, log_retention: Duration::ZERO };
            let group = Group::start(options, parts).await.unwrap();
            wires.groups.lock().unwrap().insert(me, Arc::downgrade(&group));
            nodes.insert(me, group);
            folders.push(folder);
        }
        let cluster = Self { wires, nodes, _folders: folders };
        cluster.nodes[&1].initialise(peer(1)).await.unwrap();
        cluster.write(&[1], initialise()).await;
        for id in [2, 3] {
            cluster.nodes[&1].add_learner(NodeId(id), peer(id)).await.unwrap();
            cluster.nodes[&1].promote(NodeId(id)).await.unwrap();
        }
        cluster
    }

    /// Admits all nodes and waits until each holds a lease.
    pub(super) async fn until_everybody_holds_a_lease(&self) {
        for id in [2, 3] {
            self.write(&[1], Command::AdmitNode(AdmitNode { node: NodeId(id) })).await;
        }
        until("leases for all", || self.nodes.values().all(|node| node.lease_status().epoch.is_some())).await;
    }

    /// Writes on whichever of `nodes` is or becomes the leader, and returns the entry's index.
    pub(super) async fn write(&self, nodes: &[u64], command: Command) -> u64 {
        let until = Instant::now() + PATIENCE;
        for node in nodes.iter().cycle() {
            match self.nodes[node].propose(&envelope(command.clone()), Ack::Everywhere, None).await {
                Ok(Proposed { reply, .. }) => {
                    reply.result.unwrap();
                    return reply.revision.0;
                }
                Err(error) => assert!(Instant::now() < until, "none of nodes {nodes:?} accepts a write: {error}"),
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        unreachable!("the loop cycles through the nodes forever")
    }
}

fn peer(id: u64) -> Peer {
    Peer { peer: format!("node-{id}"), client: String::new(), region: format!("region-{id}").parse().ok() }
}

pub(super) fn initialise() -> Command {
    Command::Initialise(Initialise { cluster: ClusterId([7; 16]), node: NodeId(1) })
}

pub(crate) fn envelope(command: Command) -> Envelope {
    Envelope {
        version: 1,
        tenant: TenantId::system(),
        actor: Actor { caller: "user:test".parse().unwrap(), on_behalf_of: None, verified: Verified::Internal },
        reason: None,
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp { reading_ms: 1_000, error_ms: 0 },
        salt: [0; 16],
        metadata: None,
        command,
    }
}

/// Polls a condition until it holds, for at most `PATIENCE`.
pub(super) async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "waited {PATIENCE:?} until {what}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
