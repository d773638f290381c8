//! Multi-region measurements: how long a revocation takes until no node allows the access, and how long checks take
//! meanwhile.

use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_consensus::Timing;
use portcullis_machine::command::ConfigureLeases;

use crate::fault::Fault;
use crate::history::{Call, Key, Operation, Outcome};
use crate::host::{Order, name};
use crate::nemesis::leader;
use crate::run::Run;
use crate::world::Shape;

/// The time allowed for a cluster to stabilise after the latencies change.
const SETTLING_MAX: Duration = Duration::from_secs(30);

/// An idle period that lets all writes reach every node.
const QUIET: Duration = Duration::from_secs(1);
/// The interval between checks on each node after the leader has crashed.
const ASK_EVERY: Duration = Duration::from_millis(20);

/// Regions and the one-way latencies between them.
pub struct Map {
    /// The region names.
    pub names: &'static [&'static str],
    /// The latency from each region to each other, in milliseconds.
    pub one_way_ms: &'static [&'static [u64]],
}

/// Three regions.
pub const THREE: Map =
    Map { names: &["us-east", "eu-west", "ap-southeast"], one_way_ms: &[&[0, 36, 108], &[36, 0, 88], &[108, 88, 0]] };

/// Five regions.
pub const FIVE: Map = Map {
    names: &["us-east", "us-west", "eu-west", "ap-southeast", "ap-northeast"],
    one_way_ms: &[
        &[0, 33, 36, 108, 75],
        &[33, 0, 64, 82, 49],
        &[36, 64, 0, 88, 104],
        &[108, 82, 88, 0, 35],
        &[75, 49, 104, 35, 0],
    ],
};

/// The latencies that callers in one region observe.
#[derive(Clone, Debug)]
pub struct Row {
    /// The callers' region.
    pub caller: &'static str,
    /// The lower bound when holders acknowledge to the leader, and the leader to the caller.
    pub by_leader: Duration,
    /// The lower bound for any protocol: the longest path from the caller through the leader and a holder back to the
    /// caller.
    pub direct: Duration,
    /// Revocation latencies in an otherwise idle cluster, from call to reply, in ascending order.
    pub alone: Vec<Duration>,
    /// The same for revocations immediately after another write.
    pub behind: Vec<Duration>,
    /// Checks of another grant on this node, made immediately after a revocation.
    pub others: Vec<Call>,
    /// Checks of the revoked grant, made at the same time.
    pub same: Vec<Call>,
}

impl Map {
    fn delay(&self, from: usize, to: usize) -> Duration {
        Duration::from_millis(self.one_way_ms[from][to])
    }

    /// Returns the lower bound on a revocation's latency.
    pub fn direct(&self, caller: usize, leader: usize) -> Duration {
        let holders = 0..self.names.len();
        let way = |holder| self.delay(caller, leader) + self.delay(leader, holder) + self.delay(holder, caller);
        holders.map(way).max().unwrap_or_default()
    }

    /// Returns the lower bound when each holder acknowledges to the leader.
    pub fn by_leader(&self, caller: usize, leader: usize) -> Duration {
        let holders = 0..self.names.len();
        let farthest = holders.map(|holder| self.delay(leader, holder) + self.delay(holder, leader)).max();
        self.delay(caller, leader) + farthest.unwrap_or_default() + self.delay(leader, caller)
    }
}

/// Starts a cluster with one node in each region, all holding leases of the given length. The first `voters` nodes
/// vote, and the node in region `leading` is the leader.
pub fn spread(seed: u64, map: &Map, voters: usize, leading: usize, length: Duration) -> Result<Run> {
    let (voters, learners) = (voters as u64, (map.names.len() - voters) as u64);
    let mut run = Run::new(seed, Shape { voters, learners, timing: Timing::WAN, ..Shape::plain() })?;
    // Unsynchronised wall clocks would drift far apart during such a long run.
    run.world.hosts.values().for_each(|host| host.clocks.run_at(0));
    run.form()?;
    let change = ConfigureLeases { length: Some(length), renewal: Some(length / 20), ..ConfigureLeases::default() };
    run.world.hosts[&1].order(Order::Configure(change));
    run.pass(QUIET)?;
    for from in 0..map.names.len() {
        for to in from + 1..map.names.len() {
            run.sim.set_link_latency(name(id(from)), name(id(to)), map.delay(from, to));
        }
    }
    let wanted = id(leading);
    run.pass(Duration::from_secs(1))?;
    while leader(&run.world) != Some(wanted) {
        ensure!(run.sim.elapsed() < SETTLING_MAX, "node {wanted} did not become the leader");
        run.world.hosts[&wanted].order(Order::Transfer(Some(wanted)));
        run.pass(Duration::from_secs(3))?;
    }
    run.until("everyone to hold a lease", SETTLING_MAX, |world| {
        world.hosts.values().all(|host| host.node().is_some_and(|node| node.lease().epoch.is_some()))
    })?;
    Ok(run)
}

/// Revokes `rounds` grants from each region, one at a time, and checks on every node after each acknowledgement.
pub fn measure(run: &mut Run, map: &Map, leading: usize, rounds: u64) -> Result<Vec<Row>> {
    let mut rows: Vec<Row> = (0..map.names.len())
        .map(|caller| Row {
            caller: map.names[caller],
            by_leader: map.by_leader(caller, leading),
            direct: map.direct(caller, leading),
            alone: Vec::new(),
            behind: Vec::new(),
            others: Vec::new(),
            same: Vec::new(),
        })
        .collect();
    let standing = run.world.new_grant();
    done(run.ask(1, standing, Operation::Grant)?)?;
    for round in 0..rounds {
        for caller in 0..map.names.len() {
            let keys = [run.world.new_grant(), run.world.new_grant()];
            for key in keys {
                done(run.ask(id(caller), key, Operation::Grant)?)?;
            }
            run.pass(QUIET + Duration::from_millis(round * 7))?;
            ensure!(leader(&run.world) == Some(id(leading)), "the leader changed");
            let [alone, behind] = keys;
            rows[caller].alone.push(done(run.ask(id(caller), alone, Operation::Revoke)?)?);
            check_all(run, (standing, alone), &mut rows)?;
            rows[caller].behind.push(done(run.ask(id(caller), behind, Operation::Revoke)?)?);
        }
    }
    for row in &mut rows {
        row.alone.sort();
        row.behind.sort();
    }
    Ok(rows)
}

/// The impact of a leader crash.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// The time until a write was acknowledged again.
    pub writes_pause: Duration,
    /// The longest time for which any node served no checks.
    pub checks_pause: Duration,
}

/// Kills the leader.
pub fn lose_leader(run: &mut Run, leading: usize) -> Result<Loss> {
    let survivors: Vec<u64> = run.world.shape.nodes().filter(|node| *node != id(leading)).collect();
    let standing = run.world.new_grant();
    done(run.ask(survivors[0], standing, Operation::Grant)?)?;
    run.pass(QUIET)?;
    run.begin(Fault::Crash(id(leading)));
    let died = run.sim.elapsed();
    // Use a grant with an idempotency key, so that the write is retried until it is known to be applied.
    let key = std::iter::repeat_with(|| run.world.new_grant()).find(|key| key.0.is_multiple_of(2));
    let key = key.expect("INVARIANT: every other number is even");
    run.world.hosts[&survivors[0]].order(Order::Ask(key, Operation::Grant));
    let written = loop {
        for node in &survivors {
            run.world.hosts[node].order(Order::Ask(standing, Operation::Check));
        }
        run.pass(ASK_EVERY)?;
        match run.world.answer_to(key, Operation::Grant) {
            Some(answer) => break done(answer)?,
            None => ensure!(run.sim.elapsed() < died + SETTLING_MAX, "writes did not resume"),
        }
    };
    run.pass(SETTLING_MAX)?;
    let checks = run.world.history().calls;
    let late = |call: &&Call| call.asked == Operation::Check && call.invoked >= died && call.took() > Some(ASK_EVERY);
    let pause = |node: &u64| {
        let at = || checks.iter().filter(late).filter(|call| call.node == *node).map(|call| call.invoked);
        at().max().zip(at().min()).map_or(Duration::ZERO, |(last, first)| last.abs_diff(first) + ASK_EVERY)
    };
    Ok(Loss { writes_pause: written, checks_pause: survivors.iter().map(pause).max().unwrap_or_default() })
}

/// Checks a valid grant and a just revoked one on every node.
fn check_all(run: &mut Run, (standing, revoked): (Key, Key), rows: &mut [Row]) -> Result<()> {
    for (node, row) in rows.iter_mut().enumerate() {
        let other = run.ask(id(node), standing, Operation::Check)?;
        ensure!(matches!(other.outcome, Outcome::Allow(_)), "unexpected outcome: {other}");
        row.others.push(other);
        let same = run.ask(id(node), revoked, Operation::Check)?;
        ensure!(matches!(same.outcome, Outcome::Deny(_)), "unexpected outcome: {same}");
        row.same.push(same);
    }
    Ok(())
}

/// Returns the duration of a write, which must have been applied.
fn done(call: Call) -> Result<Duration> {
    ensure!(call.outcome == Outcome::Done, "unexpected outcome: {call}");
    Ok(call.took().unwrap_or_default())
}

/// Returns the ID of a region's node.
fn id(region: usize) -> u64 {
    region as u64 + 1
}
