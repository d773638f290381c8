//! Checks liveness on drawn topologies: if a majority of the voters can exchange entries, revocations and their checks resume within two
//! lease lengths and an election, whatever the other links do.
//!
//! A run gives each direction of each link a random state, and each disk a random speed. It then repairs the links and disks of one
//! majority, keeps all other faults, and judges the rule from that moment on. Any voter may be the one that serves: a leader that still
//! commits over slow links stays in office, although its followers may be too far from it to hold leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_consensus::Timing;
use portcullis_lease::{Faults, Parameters};
use portcullis_machine::command::ConfigureLeases;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use crate::bulk::Import;
use crate::check::check;
use crate::history::{Key, Operation, Outcome};
use crate::host::{Order, name};
use crate::impairment::Impairment;
use crate::nemesis::leader;
use crate::run::Run;
use crate::world::{Shape, World};

/// How long the set-up of a healthy cluster may take.
const SET_UP_MAX: Duration = Duration::from_secs(20);

/// The faults of one run.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The cluster.
    pub shape: Shape,
    /// The faulty links, by sender and receiver.
    pub links: BTreeMap<(u64, u64), Impairment>,
    /// The slow disks, each with its longest sync in milliseconds.
    pub disks: BTreeMap<u64, u64>,
    /// The voters whose disks, and links to each other, are repaired.
    pub majority: BTreeSet<u64>,
    /// The time until then.
    pub repaired_after: Duration,
}

/// The longest times without a revocation and its check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outage {
    /// At every voter. The rule limits this.
    pub everywhere: Duration,
    /// At so many voters that the others were no majority.
    pub at_majority: Duration,
}

impl Topology {
    /// Draws a topology from a seed.
    pub fn draw(seed: u64, faults: Faults) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x11FE);
        let (voters, learners) = [(3, 0), (3, 1), (5, 0), (5, 0)][rng.random_range(0..4)];
        let (timing, way_ms_max) = if rng.random_bool(0.2) { (Timing::WAN, 120) } else { (Timing::LAN, 6) };
        let shape = Shape { voters, learners, timing, way_ms_max, faults, ..Shape::plain() };
        let lease = lease(&shape).length();
        // Independent draws would hardly ever give all links of a node the same fault, as one broken tunnel does.
        let (density, usual) = (rng.random_range(0.2..=1.0), draw_impairment(&mut rng, lease));
        let is_uniform = rng.random_bool(0.4);
        let mut links = BTreeMap::new();
        for link in shape.nodes().flat_map(|from| shape.nodes().map(move |to| (from, to))) {
            if link.0 != link.1 && rng.random_bool(density) {
                links.insert(link, if is_uniform { usual } else { draw_impairment(&mut rng, lease) });
            }
        }
        let slow_disk = |node| rng.random_bool(0.25).then(|| (node, 10 << rng.random_range(0..=9)));
        let disks = shape.nodes().filter_map(slow_disk).collect();
        // Node 1 leads, and most of the hard cases leave it outside.
        let candidates = if rng.random_bool(0.6) { 2..=voters } else { 1..=voters };
        let majority = candidates.sample(&mut rng, if voters == 3 { 2 } else { 3 }).into_iter().collect();
        let repaired_after =
            if rng.random_bool(0.5) { Duration::ZERO } else { lease.mul_f64(rng.random_range(0.0..2.0)) };
        Self { shape, links, disks, majority, repaired_after }
    }

    /// Runs the topology. Fails if that breaks the rule.
    pub fn run(&self, seed: u64) -> Result<Outage> {
        let mut run = formed(seed, self.shape.clone())?;
        let judged = limit(&self.shape) + lease(&self.shape).length();
        keep_revoking(&mut run, self.repaired_after + judged)?;
        for ((from, to), impairment) in &self.links {
            impair(&mut run, *from, *to, *impairment);
        }
        for (node, ms_max) in &self.disks {
            run.world.hosts[node].disk.slow_down(Some(*ms_max));
        }
        run.pass(self.repaired_after)?;
        for (from, to) in
            self.links.keys().filter(|(from, to)| self.majority.contains(from) && self.majority.contains(to))
        {
            impair(&mut run, *from, *to, Impairment::Fine);
        }
        self.majority.iter().for_each(|node| run.world.hosts[node].disk.slow_down(None));
        judge(&mut run, judged)
    }
}

fn draw_impairment(rng: &mut StdRng, lease: Duration) -> Impairment {
    // Short times are as likely as long ones: from a fortieth of a lease to three leases.
    let mut time = || lease.mul_f64(rng.random_range(-5.3..1.6_f64).exp2());
    let (first, second) = (time(), time());
    match rng.random_range(0..5) {
        0 => Impairment::Cut,
        1 => Impairment::Slow(first),
        2 => Impairment::Lossy(rng.random_range(1..=50)),
        3 => Impairment::SizeLimited,
        _ => Impairment::Flapping { down: first, up: second },
    }
}

/// Returns the default lease settings of a cluster.
pub fn lease(shape: &Shape) -> Parameters {
    if shape.timing == Timing::WAN { Parameters::wide() } else { Parameters::local() }
}

/// Returns the time that the rule allows: two lease lengths and an election.
pub fn limit(shape: &Shape) -> Duration {
    lease(shape).length() * 2 + shape.timing.election()
}

/// Forms a cluster that node 1 leads, with the default lease settings.
pub fn formed(seed: u64, shape: Shape) -> Result<Run> {
    let (lease, mut run) = (lease(&shape), Run::new(seed, shape)?);
    run.form()?;
    if lease != Parameters::local() {
        let (length, renewal) = (Some(lease.length()), Some(lease.renewal()));
        run.world.hosts[&1].order(Order::Configure(ConfigureLeases { length, renewal, ..ConfigureLeases::default() }));
        run.until("longer leases", SET_UP_MAX, |world| {
            world.hosts.values().all(|host| host.node().is_some_and(|node| node.lease().left > lease.length() / 2))
        })?;
    }
    Ok(run)
}

/// Sets the state of the link from one node to another.
pub fn impair(run: &mut Run, from: u64, to: u64, impairment: Impairment) {
    run.world.hosts[&to].impairments.set(run.sim.lookup(name(from)), impairment, run.sim.elapsed());
}

/// Starts a client at each voter, which revokes a grant twice in each lease length for at least `time`.
pub fn keep_revoking(run: &mut Run, time: Duration) -> Result<()> {
    let (world, pause) = (std::sync::Arc::clone(&run.world), lease(&run.world.shape).length() / 2);
    let count = usize::try_from(time.as_millis() / pause.as_millis())? + 2;
    let mut keys = std::iter::repeat_with(|| world.new_grant()).filter(|key| crate::client::has_key(*key));
    let keys: Vec<Vec<Key>> = (0..world.shape.voters).map(|_| keys.by_ref().take(count).collect()).collect();
    keys.iter().flatten().for_each(|key| world.hosts[&1].order(Order::Ask(*key, Operation::Grant)));
    let is_granted =
        |key: &Key| world.answer_to(*key, Operation::Grant).is_some_and(|call| call.outcome == Outcome::Done);
    run.until("the grants", SET_UP_MAX, |_| keys.iter().flatten().rev().all(is_granted))?;
    for (node, keys) in (1..).zip(keys) {
        world.hosts[&node].order(Order::KeepRevoking(keys, pause));
    }
    Ok(())
}

/// Judges the rule for `time`, while the leader is given an entry of several packets in each lease length.
pub fn judge(run: &mut Run, time: Duration) -> Result<Outage> {
    let (start, limit, lease) = (run.sim.elapsed(), limit(&run.world.shape), lease(&run.world.shape).length());
    let (mut longest, mut imports) = (Outage::default(), 0);
    while run.sim.elapsed() < start + time {
        if run.sim.elapsed() >= start + lease * imports {
            imports += 1;
            let import = Import { number: imports.into(), writes: 1, relationships: 2 };
            run.world.hosts[&leader(&run.world).unwrap_or(1)].order(Order::Import(import));
        }
        run.step()?;
        let waits = waits(&run.world, start);
        longest.everywhere = longest.everywhere.max(waits[0]);
        longest.at_majority = longest.at_majority.max(waits[waits.len() / 2]);
        ensure!(
            longest.everywhere <= limit,
            "no voter revoked and checked for {limit:?}, until {:?}",
            run.sim.elapsed()
        );
    }
    let (violations, _) = check(&run.world.history());
    ensure!(violations.is_empty(), "{violations:?}");
    Ok(longest)
}

/// Returns how long each voter's client has been waiting since `start`, in ascending order.
fn waits(world: &World, start: Duration) -> Vec<Duration> {
    let wait = |node| {
        world.hosts[&node].waiting_since().map_or(Duration::ZERO, |since| world.now().saturating_sub(since.max(start)))
    };
    let mut waits: Vec<Duration> = (1..=world.shape.voters).map(wait).collect();
    waits.sort();
    waits
}
