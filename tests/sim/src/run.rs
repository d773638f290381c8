//! One run: forms a cluster, keeps it under load while injecting faults, heals it, and checks the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::FutureExt;
use portcullis_consensus::Timing;
use portcullis_lease::Faults;
use portcullis_model::Revision;
use portcullis_node::Node;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use crate::bulk;
use crate::check::{Margin, Violation, check};
use crate::clocks::{Clocks, PPM_MAX, PauseKind};
use crate::coverage::Coverage;
use crate::failpoints::{FailpointAction, Fired};
use crate::fault::{Fault, remove_crashed};
use crate::history::{Call, History, Key, Operation};
use crate::host::{Host, Order, name};
use crate::links::Links;
use crate::nemesis::Nemesis;
use crate::passed::Passed;
use crate::time::{TICK, TrueTime};
use crate::watcher;
use crate::world::{NEVER, Phase, Shape, World};

/// The snapshot interval in entries, if snapshots are enabled. It is small so that a node that was down for seconds
/// needs a snapshot.
const SNAPSHOT_EVERY: u64 = 20;
/// Long enough for a change of leader during a long command.
const STALL_MS_MAX: u64 = 1_500;
/// How long a cluster may take to form.
const FORMING_MAX: Duration = Duration::from_secs(20);
/// How long a call may take.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// How long a healed cluster may take until a write has succeeded through every node and all states are equal.
const HEALING_MAX: Duration = Duration::from_secs(30);

/// The number of steps after which a removal is requested again.
const REMOVE_AGAIN_STEPS: u64 = 3_000;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed of all randomness.
    pub seed: u64,
    /// The cluster's configuration.
    pub shape: Shape,
    /// The calls and events.
    pub history: History,
    /// The violations found.
    pub violations: Vec<Violation>,
    /// How close the history came to a violation.
    pub margin: Margin,
    /// The coverage counters.
    pub coverage: Coverage,
    /// The failpoints that nodes passed.
    pub passed: Passed,
    /// The state hash that all nodes agree on, and its revision.
    pub agreed: (u64, String),
    /// The simulated duration.
    pub lasted: Duration,
}

/// A simulation in progress.
pub struct Run {
    /// The simulation itself.
    pub sim: turmoil::Sim<'static>,
    /// The shared state.
    pub world: Arc<World>,
    links: Links,
    lasting: Vec<Fault>,
    _folder: TempDir,
}

impl Shape {
    /// Draws a cluster configuration from a seed.
    pub fn draw(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x5AFE);
        let (voters, learners) = [(3, 0), (3, 0), (3, 1), (3, 2), (5, 0)][rng.random_range(0..5)];
        let (timing, way_ms_max) = if rng.random_bool(0.2) { (Timing::WAN, 120) } else { (Timing::LAN, 6) };
        let snapshot_every = if rng.random_bool(0.5) { SNAPSHOT_EVERY } else { NEVER };
        Self { voters, learners, timing, clients: 3, way_ms_max, snapshot_every, ..Self::plain() }
    }
}

impl Run {
    /// Sets up the machines, not yet started, and the network between them.
    pub fn new(seed: u64, shape: Shape) -> Result<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut builder = turmoil::Builder::new();
        // With a latency below one step, a message could arrive before it was sent.
        builder
            .tick_duration(TICK)
            .min_message_latency(TICK)
            .max_message_latency(Duration::from_millis(shape.way_ms_max));
        builder.rng_seed(rng.random()).epoch(std::time::UNIX_EPOCH + Duration::from_secs(1_700_000_000));
        builder.tcp_capacity(4_096).enable_random_order();
        let mut sim = builder.build();
        let folder = folder()?;
        let truth = Arc::new(TrueTime::default());
        let host = |id: u64, rng: &mut StdRng| {
            let (offset, ppm) =
                (Duration::from_secs(rng.random_range(20..100_000)), rng.random_range(-PPM_MAX..=PPM_MAX));
            let clocks = Clocks::new(Arc::clone(&truth), offset, ppm);
            Host::new(id, folder.path().join(name(id)), clocks, rng.random())
        };
        let hosts: BTreeMap<_, _> = shape.nodes().map(|id| (id, host(id, &mut rng))).collect();
        let world = World::new(seed, shape, truth, hosts);
        for host in world.hosts.values() {
            let (host, world) = (Arc::clone(host), Arc::clone(&world));
            let named = host.name();
            sim.host(named, move || Arc::clone(&host).run(Arc::clone(&world)));
        }
        Ok(Self { sim, world, links: Links::default(), lasting: Vec::new(), _folder: folder })
    }

    /// Advances the simulation by one step.
    pub fn step(&mut self) -> Result<()> {
        self.world.truth.begin_step(self.sim.elapsed());
        self.sim.step().map_err(|error| anyhow!("{error}"))?;
        self.world.truth.begin_step(self.sim.elapsed());
        self.see_to_points();
        Ok(())
    }

    /// Handles the failpoints that fired during a step.
    fn see_to_points(&mut self) {
        let world = Arc::clone(&self.world);
        for (node, host) in &world.hosts {
            let Some(Fired { point, deed }) = host.trap.take_sprung() else { continue };
            world.event(format!("node {node} at {point}: {deed:?}"));
            match deed {
                FailpointAction::Die => remove_crashed(&mut self.sim, &world, *node),
                FailpointAction::Hold(_) => self.begin(Fault::Suspend(*node, PauseKind::Process)),
                FailpointAction::Fail => {}
            }
        }
    }

    /// Advances the simulation until a condition holds. Fails if that takes longer than `max`.
    pub fn until(&mut self, what: &str, max: Duration, mut is_so: impl FnMut(&Arc<World>) -> bool) -> Result<()> {
        let deadline = self.sim.elapsed() + max;
        while !is_so(&self.world) {
            ensure!(self.sim.elapsed() < deadline, "waited {max:?} for {what}");
            self.step()?;
        }
        Ok(())
    }

    /// Advances the simulation by `time`.
    pub fn pass(&mut self, time: Duration) -> Result<()> {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step()?;
        }
        Ok(())
    }

    /// Begins a fault.
    pub fn begin(&mut self, fault: Fault) {
        self.world.event(format!("{fault:?}"));
        fault.begin(&mut self.sim, &self.world);
        self.lasting.push(fault);
        self.links.follow(&mut self.sim, self.world.shape.nodes(), &self.lasting);
    }

    /// Ends a fault.
    pub fn end(&mut self, fault: Fault) {
        let suspended = Fault::Suspend(fault.node(), PauseKind::Process);
        if matches!(fault, Fault::At(..)) && self.lasting.contains(&suspended) {
            // A failpoint has paused the node's process.
            self.end(suspended);
        }
        self.world.event(format!("end of {fault:?}"));
        fault.end(&mut self.sim, &self.world);
        self.lasting.retain(|lasting| *lasting != fault);
        self.links.follow(&mut self.sim, self.world.shape.nodes(), &self.lasting);
    }

    /// Calls a node and waits for the outcome.
    pub fn ask(&mut self, node: u64, key: Key, asked: Operation) -> Result<Call> {
        let place = self.world.calls();
        self.world.hosts[&node].order(Order::Ask(key, asked));
        let mut answered = None;
        self.until("an answer", ANSWER_MAX, |world| {
            answered = world.answer(place);
            answered.is_some()
        })?;
        answered.context("it was waited for")
    }

    /// Runs a task at a node, and waits for its result.
    pub(crate) fn at<T, F>(&mut self, node: u64, task: impl FnOnce(Arc<Node>) -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (sender, receiver) = std::sync::mpsc::channel();
        let task = move |node| task(node).map(move |result| drop(sender.send(result))).boxed();
        self.world.hosts[&node].tasks().push(Box::new(task));
        let mut result = None;
        self.until("a task", ANSWER_MAX, |_| {
            result = receiver.try_recv().ok();
            result.is_some()
        })?;
        result.context("it was waited for")
    }

    /// Waits until the cluster has formed, all nodes hold leases, and clients have started.
    pub fn form(&mut self) -> Result<()> {
        self.until("the cluster to form", FORMING_MAX, |world| world.phase() != Phase::Forming)
    }

    /// After all faults have ended, checks that a write succeeds through every node and that all nodes agree. Returns
    /// the agreed revision and state hash.
    pub fn converge(&mut self) -> Result<(u64, String)> {
        self.finish_removal()?;
        self.world.begin(Phase::Proving);
        let all = |world: &Arc<World>| world.members().iter().all(|node| world.has_proved(*node));
        self.until("a write to succeed through every node", HEALING_MAX, all)?;
        self.world.begin(Phase::Quiet);
        self.agree()
    }

    /// Completes a removal that may have been interrupted.
    fn finish_removal(&mut self) -> Result<()> {
        let Some(removed) = self.world.removed() else { return Ok(()) };
        let mut steps = 0_u64;
        self.until("a node to be removed", HEALING_MAX, |world| {
            let members = world.members();
            if steps.is_multiple_of(REMOVE_AGAIN_STEPS) {
                world.hosts[&members[0]].order(Order::Remove(removed));
            }
            steps += 1;
            let has = |node: &Arc<Node>| node.group_status().nodes.iter().any(|member| member.id.0 == removed);
            members.iter().all(|node| world.hosts[node].node().is_some_and(|node| !has(&node)))
        })
    }

    /// After clients have stopped, checks that all nodes reach the same state, with an audit leaf for every
    /// acknowledged write. Returns the revision and state hash.
    pub fn agree(&mut self) -> Result<(u64, String)> {
        let mut agreed = None;
        self.until("all nodes to reach the same revision", HEALING_MAX, |world| {
            // A write may be acknowledged just before any node has published it. Reads wait for it, and so does this
            // check.
            agreed = same_revision(world).filter(|visible| world.written().iter().all(|written| written <= visible));
            agreed.is_some()
        })?;
        let revision = agreed.context("it was waited for")?;
        let hash = |host: &Arc<Host>| host.node().and_then(|node| node.state_hash(Revision(revision)));
        let members = self.world.members();
        let hashes: BTreeMap<u64, _> = members.iter().map(|node| (*node, hash(&self.world.hosts[node]))).collect();
        let first = hashes.values().next().context("there is a node")?;
        ensure!(first.is_some(), "no state hash is kept for revision {revision}");
        if hashes.values().any(|hash| hash != first) {
            bail!("the states differ at revision {revision}: {hashes:?}");
        }
        let hash = first.map_or_default(|sum| format!("{sum:?}"));
        let node = self.world.hosts[&members[0]].node().context("it has just reported its hash")?;
        let leafless = leafless(&node, self.world.written())?;
        ensure!(leafless.is_empty(), "the audit log has no leaves for the writes at revisions {leafless:?}");
        Ok((revision, hash))
    }
}

/// Runs a seed: injects faults for `chaos`, then heals the cluster. `faults` may enable a mutant for the whole run.
pub fn run(seed: u64, chaos: Duration, faults: Faults) -> Result<Report> {
    let stall_ms_max = if bulk::is_drawn(seed) || seed.is_multiple_of(2) { 0 } else { STALL_MS_MAX };
    let mut run = Run::new(seed, Shape { faults, stall_ms_max, ..Shape::draw(seed) })?;
    run.form()?;
    let mut nemesis = Nemesis::new(seed);
    let end = run.sim.elapsed() + chaos;
    let live = if bulk::is_drawn(seed) { bulk::drive(&mut run, chaos) } else { Ok(()) };
    while !bulk::is_drawn(seed) && run.sim.elapsed() < end {
        nemesis.act(&mut run);
        run.step()?;
    }
    nemesis.heal(&mut run);
    let converged = live.and_then(|()| run.converge()).and_then(|agreed| {
        run.until("all watchers to catch up", HEALING_MAX, |world| world.watchers.have_reached(agreed.0))?;
        Ok(agreed)
    });
    let history = run.world.history();
    let (mut violations, margin) = check(&history);
    // An incorrect decision is worse than a stalled cluster, so a stall must not hide it.
    let agreed = converged.with_context(|| {
        let wrong: Vec<&str> = violations.iter().map(|violation| violation.what.as_str()).collect();
        format!("the cluster stalled or did not heal, and {} answers were wrong: {wrong:?}", wrong.len())
    })?;
    let wrong = watcher::check(&run.world.watchers.told(), &run.world.written());
    violations.extend(wrong.into_iter().map(|what| Violation { what, calls: Vec::new() }));
    let snapshots = run.world.hosts.values().map(|host| host.snapshots()).sum();
    let overtaking = run.world.overtaking.load(Ordering::Relaxed);
    let coverage = Coverage { overtaking, ..Coverage::of(&history, &nemesis, snapshots) };
    let mut passed = Passed::default();
    run.world.hosts.values().for_each(|host| passed += host.trap.counts());
    let (shape, lasted) = (run.world.shape.clone(), run.sim.elapsed());
    Ok(Report { seed, shape, history, violations, margin, coverage, passed, agreed, lasted })
}

/// Returns those of `revisions` that have no leaf in a node's audit log.
fn leafless(node: &Node, mut revisions: Vec<u64>) -> Result<Vec<u64>> {
    let evidence = node.history().evidence()?;
    let leaves = evidence.leaves(0, usize::try_from(evidence.size_of(None)?)?)?;
    let revision = |leaf: &Vec<u8>| serde_json::from_slice::<serde_json::Value>(leaf).ok()?["revision"].as_u64();
    let reported: BTreeSet<u64> = leaves.iter().filter_map(revision).collect();
    revisions.retain(|revision| !reported.contains(revision));
    Ok(revisions)
}

/// Returns the nodes' visible revision, if it is the same on all of them.
fn same_revision(world: &World) -> Option<u64> {
    let visible = |node: &u64| world.hosts[node].node().map(|node| node.visible().0);
    let visible_now: Option<Vec<u64>> = world.members().iter().map(visible).collect();
    let visible_now = visible_now?;
    let first = *visible_now.first()?;
    visible_now.iter().all(|revision| *revision == first).then_some(first)
}

/// Creates a directory for the machines' files, in memory if possible, since durability is simulated.
pub fn folder() -> Result<TempDir> {
    let memory = std::path::Path::new("/dev/shm");
    let made = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    made.context("cannot create a directory for the machines' files")
}
