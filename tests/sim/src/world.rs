//! The shared state of a simulation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use portcullis_consensus::Timing;
use portcullis_lease::Faults;
use portcullis_model::{ClusterId, Region};

use crate::history::{Call, History, Key, Operation, Outcome, Window};
use crate::host::Host;
use crate::shards::Layout;
use crate::time::TrueTime;
use crate::watcher::Watchers;

/// More entries than any run writes.
pub const NEVER: u64 = 1_000_000;
/// The wall clock error bound. Drift alone never exceeds it within a run, and the nemesis leaves room for drift when it
/// sets a clock.
const CLOCK_ERROR_MS: u64 = 1_500;

/// The configuration of the simulated cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The number of voters. They have the lowest IDs.
    pub voters: u64,
    /// The number of learners.
    pub learners: u64,
    /// Heartbeat and election timing.
    pub timing: Timing,
    /// The number of clients on each node.
    pub clients: u64,
    /// The maximum message latency, in milliseconds.
    pub way_ms_max: u64,
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// The enabled mutant, if any.
    pub faults: Faults,
    /// The wall clock error bound, in milliseconds.
    pub clock_error_ms: u64,
    /// Whether the nodes serve the public API, for the generator of histories.
    pub serves_api: bool,
    /// The length of the reason that clients give for a write, which sets the size of its entry.
    pub reason_bytes: usize,
    /// How long the commands of another tenant may take, in milliseconds. With 0, there are none.
    pub stall_ms_max: u64,
    /// The shards other than the root, whose members are the voters and learners.
    pub shards: Layout,
}

impl Shape {
    /// Returns three nearby voters with no background clients and no snapshots.
    pub fn plain() -> Self {
        Self {
            voters: 3,
            learners: 0,
            timing: Timing::LAN,
            clients: 0,
            way_ms_max: 6,
            snapshot_every: NEVER,
            faults: Faults::default(),
            clock_error_ms: CLOCK_ERROR_MS,
            serves_api: false,
            reason_bytes: 0,
            stall_ms_max: 0,
            shards: Layout::default(),
        }
    }

    /// The ids of all nodes.
    pub fn nodes(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.voters + self.learners + self.shards.outside
    }

    /// Returns a node's region. With WAN timing each node has its own; otherwise there are two, so that some writes are
    /// acknowledged by their forwarders and some by the leader.
    pub fn region(&self, node: u64) -> Option<Region> {
        let region = if self.timing == Timing::WAN { node } else { node % 2 };
        format!("region-{region}").parse().ok()
    }
}

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The nodes are forming a cluster.
    Forming,
    /// Clients send requests continuously.
    Asking,
    /// No client sends requests.
    Quiet,
    /// A write must succeed through each node.
    Proving,
}

/// The shared state of a simulation.
pub struct World {
    /// The seed of all randomness.
    pub seed: u64,
    /// The cluster's configuration.
    pub shape: Shape,
    /// True time.
    pub truth: Arc<TrueTime>,
    /// The machines.
    pub hosts: BTreeMap<u64, Arc<Host>>,
    /// The watchers.
    pub watchers: Watchers,
    /// The number of shards whose tenant has the granted role.
    pub(crate) shards_with_role: AtomicUsize,
    /// The number of writes that a leader acknowledged everywhere before it had applied them.
    pub(crate) overtaking: AtomicU64,
    shared: Mutex<Shared>,
}

struct Shared {
    phase: Phase,
    cluster: Option<ClusterId>,
    history: History,
    grants: Grants,
    /// The revisions of the acknowledged writes.
    written: Vec<u64>,
    /// Writes with an unknown outcome that can be retried with their idempotency keys.
    unknown: Vec<(Key, Operation)>,
    /// The node that is being removed or has been removed.
    removed: Option<u64>,
    /// The nodes through which a write has succeeded since [`Phase::Proving`] began.
    proved: Vec<u64>,
}

/// The grants created so far.
#[derive(Default)]
struct Grants {
    next: u64,
    /// Grants that are known to exist and are not being revoked.
    live: Vec<Key>,
    /// Time-limited grants, each with the time until which it is checked: shortly after its end.
    timed: Vec<(Key, Duration)>,
    /// The most recently written grants, live or not. Clients check these.
    recent: Vec<Key>,
}

/// The number of recent grants that clients check.
const RECENT_MAX: usize = 12;
/// How long after its end a time-limited grant is still checked.
const ASKED_AFTER_END: Duration = Duration::from_secs(1);

impl World {
    /// Creates the initial state.
    pub fn new(seed: u64, shape: Shape, truth: Arc<TrueTime>, hosts: BTreeMap<u64, Arc<Host>>) -> Arc<Self> {
        let shared = Shared {
            phase: Phase::Forming,
            cluster: None,
            history: History::default(),
            grants: Grants::default(),
            written: Vec::new(),
            unknown: Vec::new(),
            removed: None,
            proved: Vec::new(),
        };
        Arc::new(Self {
            seed,
            shape,
            truth,
            hosts,
            watchers: Watchers::default(),
            shards_with_role: AtomicUsize::new(0),
            overtaking: AtomicU64::new(0),
            shared: Mutex::new(shared),
        })
    }

    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        self.shared().phase
    }

    /// Begins a phase.
    pub fn begin(&self, phase: Phase) {
        let mut shared = self.shared();
        shared.phase = phase;
        shared.proved.clear();
        let now = self.truth.now();
        shared.history.event(now, format!("{phase:?}"));
    }

    /// Returns the cluster's ID, once it is initialised.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.shared().cluster
    }

    /// Records the cluster's ID.
    pub fn formed_as(&self, cluster: ClusterId) {
        self.shared().cluster = Some(cluster);
    }

    /// Records an event.
    pub fn event(&self, text: impl Into<String>) {
        let now = self.truth.now();
        self.shared().history.event(now, text);
    }

    /// Returns the events after the first `seen`.
    pub(crate) fn events_after(&self, seen: usize) -> Vec<String> {
        self.shared().history.events[seen..].iter().map(|(_, event)| event.clone()).collect()
    }

    /// Records the start of a call.
    pub fn call(&self, node: u64, key: Key, asked: Operation) -> usize {
        let now = self.truth.now();
        self.shared().history.begin(node, key, asked, now)
    }

    /// Records a call's outcome.
    pub fn answered(&self, place: usize, outcome: Outcome) {
        let now = self.truth.now();
        self.shared().history.end(place, outcome, now);
    }

    /// Returns the number of calls so far.
    pub fn calls(&self) -> usize {
        self.shared().history.calls.len()
    }

    /// Returns the call at an index, once it has returned.
    pub fn answer(&self, place: usize) -> Option<Call> {
        self.shared().history.calls.get(place).filter(|call| call.returned.is_some()).copied()
    }

    /// Returns the latest call of this operation on a grant, once it has returned.
    pub fn answer_to(&self, key: Key, asked: Operation) -> Option<Call> {
        let shared = self.shared();
        let mut calls = shared.history.calls.iter().rev();
        calls.find(|call| call.key == key && call.asked == asked).filter(|call| call.returned.is_some()).copied()
    }

    /// Records the revision of an acknowledged write.
    pub fn wrote(&self, revision: u64) {
        self.shared().written.push(revision);
    }

    /// Returns the revisions of the acknowledged writes.
    pub fn written(&self) -> Vec<u64> {
        self.shared().written.clone()
    }

    /// Records a write that has an unknown outcome and can be retried.
    pub fn is_unknown(&self, key: Key, asked: Operation) {
        self.shared().unknown.push((key, asked));
    }

    /// Takes a write to retry, if there is one.
    pub fn take_unknown(&self) -> Option<(Key, Operation)> {
        self.shared().unknown.pop()
    }

    /// Records that a node is being removed.
    pub fn remove(&self, node: u64) {
        self.shared().removed = Some(node);
    }

    /// Returns the node that is being removed or has been removed.
    pub fn removed(&self) -> Option<u64> {
        self.shared().removed
    }

    /// Returns all nodes except a removed one.
    pub fn members(&self) -> Vec<u64> {
        let removed = self.removed();
        self.shape.nodes().filter(|node| Some(*node) != removed).collect()
    }

    /// Allocates the key for a new grant.
    pub fn new_grant(&self) -> Key {
        let mut shared = self.shared();
        shared.grants.next += 1;
        Key(shared.grants.next)
    }

    /// Records that a grant was created.
    pub fn granted(&self, key: Key) {
        let mut shared = self.shared();
        shared.grants.live.push(key);
        shared.grants.touch(key);
    }

    /// Records that a time-limited grant was created.
    pub fn granted_for_a_time(&self, key: Key, window: Window) {
        let until = Duration::from_millis(window.end_ms) + ASKED_AFTER_END;
        self.shared().grants.timed.push((key, until));
    }

    /// Picks a time-limited grant to check, using the random number `drawn`.
    pub fn timed_grant_to_check(&self, drawn: usize) -> Option<Key> {
        let now = self.truth.now();
        let mut shared = self.shared();
        let timed = &mut shared.grants.timed;
        timed.retain(|(_, until)| *until > now);
        timed.get(drawn % timed.len().max(1)).map(|(key, _)| *key)
    }

    /// Picks a live grant to revoke, using the random number `drawn`.
    pub fn grant_to_revoke(&self, drawn: usize) -> Option<Key> {
        let mut shared = self.shared();
        let count = shared.grants.live.len();
        let key = (count > 0).then(|| shared.grants.live.swap_remove(drawn % count))?;
        shared.grants.touch(key);
        Some(key)
    }

    /// Picks a recent grant to check, using the random number `drawn`.
    pub fn grant_to_check(&self, drawn: usize) -> Option<Key> {
        let shared = self.shared();
        let recent = &shared.grants.recent;
        recent.get(drawn % recent.len().max(1)).copied()
    }

    /// Records that a write has succeeded through a node.
    pub fn proved(&self, node: u64) {
        self.shared().proved.push(node);
    }

    /// Whether a write has succeeded through a node in this phase.
    pub fn has_proved(&self, node: u64) -> bool {
        self.shared().proved.contains(&node)
    }

    /// Returns the history so far.
    pub fn history(&self) -> History {
        self.shared().history.clone()
    }

    /// Returns the true time since the simulation began.
    pub fn now(&self) -> Duration {
        self.truth.now()
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("INVARIANT: nothing panics while holding the world")
    }
}

impl Grants {
    fn touch(&mut self, key: Key) {
        self.recent.retain(|recent| *recent != key);
        self.recent.push(key);
        if self.recent.len() > RECENT_MAX {
            self.recent.remove(0);
        }
    }
}
