//! Clusters with shards. The clients of [`crate::client`] spread their grants over the root, the other shards and `system`, and
//! call whichever replica their node has.
//!
//! A grant in `system` is a caller's right. It is written and checked at any replica, so the checker sees a shard that accepts a
//! caller whose revocation has returned.

pub mod costs;
pub mod directory;
pub(crate) mod formation;
pub mod moves;
pub mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_lease::Faults;
use portcullis_model::{GroupId, Revision, TenantId};
use portcullis_node::{CallScope, Node, ROOT_GROUP};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::check::{Violation, check};
use crate::client::parsed;
use crate::clocks::PauseKind;
use crate::fault::Fault;
use crate::history::{History, Key, Operation, Outcome};
use crate::run::Run;
use crate::world::{Phase, Shape, World};

/// How long a healed cluster may take for each step of its recovery.
const HEALING_MAX: Duration = Duration::from_secs(30);
/// How long a long command may take, in every other run.
const STALL_MS_MAX: u64 = 800;
/// How long a cluster may take to form, for each of its nodes.
const FORMING_MAX: Duration = Duration::from_secs(5);

/// The shards of a cluster, other than the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The number of nodes that are no members of the root. They have the highest IDs.
    pub outside: u64,
    /// The voters of each shard, in ascending order.
    pub voters: Vec<Vec<u64>>,
    /// How many unused tenants each shard has, besides the one of its clients.
    pub idle_tenants: usize,
    /// Whether the tenants of the clients keep moving between all shards.
    pub has_moves: bool,
}

/// Where a grant is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// The tenant of the shard at this index.
    Shard(usize),
    /// The root's default tenant.
    Root,
    /// `system`, of which every shard has a copy.
    System,
}

impl Layout {
    /// Returns where a grant is stored.
    pub fn home(&self, key: Key) -> Home {
        let count = self.voters.len() as u64;
        // Odd and even keys differ in having an idempotency key, and each home needs both.
        match key.0 / 2 % (count + 2) {
            slot if count == 0 || slot == count => Home::Root,
            slot if slot > count => Home::System,
            slot => Home::Shard(usize::try_from(slot).expect("INVARIANT: it is an index")),
        }
    }
}

impl Home {
    pub(crate) fn tenant(self) -> TenantId {
        match self {
            Self::Shard(index) => parsed(&format!("tenant-{index}")),
            Self::Root => TenantId::default_tenant(),
            Self::System => TenantId::system(),
        }
    }

    /// Returns a node's replica that serves this home. `turn` chooses among several.
    pub(crate) fn replica(self, root: &Arc<Node>, turn: usize) -> Option<Arc<Node>> {
        let process = root.process();
        match self {
            Self::Shard(_) => {
                let (mut replicas, tenant) = (process.replicas(), self.tenant());
                replicas.retain(|replica| replica.shards().residence(&tenant).is_some());
                replicas.get(turn % replicas.len().max(1)).cloned()
            }
            Self::Root => process.replica(ROOT_GROUP),
            Self::System => {
                let mut replicas = process.replicas();
                replicas.retain(|replica| replica.shards().may_serve(CallScope::Group).is_ok());
                replicas.get(turn % replicas.len().max(1)).cloned()
            }
        }
    }

    /// Allocates the key for a new grant here.
    pub fn new_grant(self, world: &World) -> Key {
        let mut keys = std::iter::repeat_with(|| world.new_grant());
        keys.find(|key| world.shape.shards.home(*key) == self).expect("INVARIANT: the keys never end")
    }
}

fn name(index: usize) -> String {
    format!("shard-{index}")
}

/// Forms a cluster with its shards.
pub fn formed(seed: u64, shape: Shape) -> Result<Run> {
    let limit = FORMING_MAX * u32::try_from(*shape.nodes().end())?;
    let mut run = Run::new(seed, shape)?;
    run.until("the shards to form", limit, |world| world.phase() != Phase::Forming)?;
    Ok(run)
}

/// Returns the faults that cut every link between the root's nodes and the others.
pub fn ocean(shape: &Shape) -> Vec<Fault> {
    let root = shape.voters + shape.learners;
    (1..=root).flat_map(|near| (root + 1..=*shape.nodes().end()).map(move |far| Fault::Split(near, far))).collect()
}

/// Returns the violations in a history. Two shards may see a change of `system` at different times until it has returned.
pub fn violations(layout: &Layout, history: &History) -> Vec<Violation> {
    let is_allowed = |violation: &Violation| {
        violation.calls.len() > 1
            && violation.calls.iter().all(|call| !call.asked.is_write() && layout.home(call.key) == Home::System)
    };
    check(history).0.into_iter().filter(|violation| !is_allowed(violation)).collect()
}

/// Runs a seed: injects faults for `chaos`, heals the cluster, and checks it. Returns the history.
pub fn run(seed: u64, chaos: Duration, faults: Faults) -> Result<History> {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x54A2D);
    let (voters, outside, shards) = match rng.random_range(0..3) {
        0 => (3, 3, vec![vec![4, 5, 6]]),
        1 => (3, 2, vec![vec![1, 4, 5], vec![3, 4, 5]]),
        _ => (1, 3, vec![vec![2, 3, 4], vec![2]]),
    };
    let shards = Layout { outside, voters: shards, idle_tenants: 0, has_moves: !seed.is_multiple_of(7) };
    let snapshot_every = Shape::draw(seed).snapshot_every;
    let stall_ms_max = if seed.is_multiple_of(2) { STALL_MS_MAX } else { 0 };
    let mut run =
        formed(seed, Shape { voters, stall_ms_max, clients: 3, snapshot_every, faults, shards, ..Shape::plain() })?;
    let end = run.sim.elapsed() + chaos;
    while run.sim.elapsed() < end {
        let faults = draw_faults(&mut rng, &run.world.shape);
        for fault in &faults {
            run.begin(*fault);
        }
        run.pass(Duration::from_millis(rng.random_range(100..5_000)))?;
        for fault in faults {
            run.end(fault);
        }
        run.pass(Duration::from_millis(rng.random_range(0..2_500)))?;
    }
    let healed = converge(&mut run);
    run.world.event(format!("{} writes overtook a long command", run.world.overtaking.load(Ordering::Relaxed)));
    let history = run.world.history();
    let wrong = violations(&run.world.shape.shards, &history);
    ensure!(wrong.is_empty(), "{wrong:#?}");
    healed.map(|()| history)
}

/// Draws faults that begin and end together.
pub(crate) fn draw_faults(rng: &mut StdRng, shape: &Shape) -> Vec<Fault> {
    let mut faults = if rng.random_bool(0.3) { ocean(shape) } else { Vec::new() };
    for _ in 0..rng.random_range(1..=2) {
        let node = rng.random_range(shape.nodes());
        let fault = match rng.random_range(0..8) {
            0 => Fault::Isolate(node),
            1 => Fault::Deafen(node),
            2 => Fault::Mute(node),
            3 => Fault::Hold(node),
            4 => Fault::Suspend(node, PauseKind::Process),
            5 => Fault::SlowDisk(node, 300),
            _ => Fault::Crash(node),
        };
        if !faults.iter().any(|other| !matches!(other, Fault::Split(..)) && other.node() == node) {
            faults.push(fault);
        }
    }
    faults
}

/// Checks that every node writes again, that a right reaches every shard, and that the replicas of each shard agree.
fn converge(run: &mut Run) -> Result<()> {
    run.world.begin(Phase::Proving);
    run.until("a write through every node", HEALING_MAX, |world| world.shape.nodes().all(|id| world.has_proved(id)))?;
    run.world.begin(Phase::Quiet);
    run.until("every move to finish", 2 * HEALING_MAX, |world| moves::are_finished(world))?;
    let deadline = run.sim.elapsed() + HEALING_MAX;
    while run.ask(1, Home::System.new_grant(&run.world), Operation::Grant)?.outcome != Outcome::Done {
        ensure!(run.sim.elapsed() < deadline, "some shard no longer copies `system`");
    }
    let mut groups = BTreeMap::new();
    run.until("the replicas of each shard to reach one revision", HEALING_MAX, |world| {
        groups = states(world);
        groups.len() > world.shape.shards.voters.len()
            && groups.values().all(|states| states.iter().all(|(revision, _)| *revision == states[0].0))
    })?;
    let differs = groups.iter().find(|(_, states)| states.iter().any(|state| *state != states[0]));
    ensure!(differs.is_none(), "the replicas of a shard differ: {differs:?}");
    Ok(())
}

/// Returns the visible revision and its state hash at each replica.
fn states(world: &World) -> BTreeMap<GroupId, Vec<(Revision, String)>> {
    let mut groups: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
    for replica in world.hosts.values().filter_map(|host| host.node()).flat_map(|node| node.process().replicas()) {
        let revision = replica.visible();
        groups.entry(replica.group_id()).or_default().push((revision, format!("{:?}", replica.state_hash(revision))));
    }
    groups
}
