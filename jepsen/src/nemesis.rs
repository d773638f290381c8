//! The nemeses, which inject faults. Each is a file in this directory and an entry in each of the three lists below.
//!
//! A nemesis defines four things: its name and description; the facilities that it needs ([`Kind::needs`]); how its
//! faults are drawn at random ([`Kind::draw`], which makes the schedule a function of the seed); and how a fault maps
//! from roles to nodes ([`Fault::blow`]) and is injected and healed ([`Injection`]). `cpu.rs` is a short example. A new
//! capability of the host needs a `Facility` with a probe, and cleanup in `leftovers.rs`.
//!
//! INVARIANT: each nemesis has its own random number generator, seeded from the run's seed and its index in
//! [`Nemesis`]. New nemeses are appended, so that existing schedules do not change.
//!
//! INVARIANT: a fault that had no effect reports it ([`Effect::Nothing`]) and is not counted.

mod aimed;
mod bandwidth;
mod clock;
mod clock_rate;
mod clock_wild;
mod corrupt;
mod cpu;
mod disk_full;
mod disk_hung;
mod disk_slow;
mod election;
mod fsync;
mod kill;
mod leases;
mod links;
mod long_command;
mod loss;
mod membership;
mod moves;
mod ocean;
mod operator;
mod outage;
mod partition;
mod pause;
mod power;
mod region;
mod restart;
mod slow;
mod snapshot;
mod wan;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::Serialize;

use crate::cluster::facility::Facility;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// A source of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Nemesis {
    /// Partitions the network.
    Partition,
    /// Kills nodes, simulating a crash, and restarts them.
    Kill,
    /// Freezes nodes.
    Pause,
    /// Shuts nodes down gracefully and restarts them.
    Restart,
    /// Drops packets between nodes.
    Loss,
    /// Throttles nodes' CPU.
    Cpu,
    /// Simulates power loss.
    Power,
    /// Throttles disks.
    DiskSlow,
    /// Freezes disks.
    DiskHung,
    /// Fills disks.
    DiskFull,
    /// Shifts wall clocks within the error bound.
    Clock,
    /// Shifts wall clocks beyond the error bound.
    ClockFar,
    /// Makes clocks drift within the drift bound.
    ClockRate,
    /// Makes `fsync` fail, skip the sync or run slowly.
    Fsync,
    /// Transfers leadership, and adds and removes nodes.
    Membership,
    /// Changes the lease configuration.
    Leases,
    /// Forces snapshot transfers.
    Snapshot,
    /// Corrupts files.
    Corrupt,
    /// Takes down newly elected leaders.
    Election,
    /// Limits the bandwidth between nodes.
    Bandwidth,
    /// Delays packets.
    Slow,
    /// Freezes nodes for very short or very long periods.
    Stall,
    /// Takes down nodes in the middle of a lease protocol step.
    Aimed,
    /// Takes down a whole region.
    Region,
    /// Makes clocks drift beyond the bound that leases assume.
    ClockWild,
    /// Gives all links wide-area delay and bandwidth.
    Wan,
    /// Simulates operator mistakes.
    Operator,
    /// Drops large packets on the leader's links.
    Mtu,
    /// Lets the leader reach only a minority.
    Minority,
    /// Takes a lease holder's links down and up.
    Flap,
    /// Delays a lease holder's packets.
    Lag,
    /// Cuts the root off from a shard.
    Ocean,
    /// Moves the tenant between shards.
    Move,
    /// Holds another tenant's command inside `apply`.
    LongCommand,
}

impl Nemesis {
    /// All nemeses.
    pub const ALL: [Self; 34] = [
        Self::Partition,
        Self::Kill,
        Self::Pause,
        Self::Restart,
        Self::Loss,
        Self::Cpu,
        Self::Power,
        Self::DiskSlow,
        Self::DiskHung,
        Self::DiskFull,
        Self::Clock,
        Self::ClockFar,
        Self::ClockRate,
        Self::Fsync,
        Self::Membership,
        Self::Leases,
        Self::Snapshot,
        Self::Corrupt,
        Self::Election,
        Self::Bandwidth,
        Self::Slow,
        Self::Stall,
        Self::Aimed,
        Self::Region,
        Self::ClockWild,
        Self::Wan,
        Self::Operator,
        Self::Mtu,
        Self::Minority,
        Self::Flap,
        Self::Lag,
        Self::Ocean,
        Self::Move,
        Self::LongCommand,
    ];

    /// Returns the nemesis's implementation.
    pub fn kind(self) -> &'static dyn Kind {
        match self {
            Self::Partition => &partition::Partition,
            Self::Kill => &kill::Killer,
            Self::Pause => &pause::Pause,
            Self::Restart => &restart::Restarter,
            Self::Loss => &loss::Loss,
            Self::Cpu => &cpu::Cpu,
            Self::Power => &power::Power,
            Self::DiskSlow => &disk_slow::DiskSlow,
            Self::DiskHung => &disk_hung::DiskHung,
            Self::DiskFull => &disk_full::DiskFull,
            Self::Clock => &clock::Near,
            Self::ClockFar => &clock::Far,
            Self::ClockRate => &clock_rate::ClockRate,
            Self::Fsync => &fsync::Fsync,
            Self::Membership => &membership::Membership,
            Self::Leases => &leases::Leases,
            Self::Snapshot => &snapshot::Snapshot,
            Self::Corrupt => &corrupt::Corrupt,
            Self::Election => &election::Election,
            Self::Bandwidth => &bandwidth::Bandwidth,
            Self::Slow => &slow::Slow,
            Self::Stall => &pause::Stall,
            Self::Aimed => &aimed::Aimed,
            Self::Region => &region::Region,
            Self::ClockWild => &clock_wild::ClockWild,
            Self::Wan => &wan::Wan,
            Self::Operator => &operator::Operator,
            Self::Mtu => &links::Defect::Mtu,
            Self::Minority => &links::Defect::Minority,
            Self::Flap => &links::Defect::Flap,
            Self::Lag => &links::Defect::Lag,
            Self::Ocean => &ocean::Ocean,
            Self::Move => &moves::Mover,
            Self::LongCommand => &long_command::LongCommand,
        }
    }

    /// Returns its name.
    pub fn name(self) -> &'static str {
        self.kind().name()
    }

    /// Returns its description.
    pub fn describe(self) -> &'static str {
        self.kind().describe()
    }

    /// Returns the facilities that it needs.
    pub fn needs(self) -> &'static [Facility] {
        self.kind().needs()
    }

    /// Returns the nemesis with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|nemesis| nemesis.name() == name)
    }
}

/// The implementation of a nemesis.
pub trait Kind: Sync {
    /// Returns its name.
    fn name(&self) -> &'static str;

    /// Returns its description.
    fn describe(&self) -> &'static str;

    /// Returns the facilities that it needs. If one is missing, the nemesis is skipped and the reason is reported.
    fn needs(&self) -> &'static [Facility];

    /// Returns the minimum and maximum duration of its faults, in milliseconds.
    fn lasts_ms(&self) -> (u64, u64);

    /// Draws a fault's target. Not called for the first two faults of a schedule, which target the leader and a lease
    /// holder.
    fn draw_target(&self, rng: &mut StdRng) -> Target {
        alone(rng)
    }

    /// Draws a fault. `simple` is set for the first two of a schedule, which fully affect a single node.
    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault>;
}

/// A scheduled fault, which targets roles instead of specific nodes.
pub trait Fault: fmt::Debug + Send + Sync {
    /// Resolves the fault to specific nodes. The result depends only on the chooser's situation and seed.
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault;
}

/// A fault resolved to specific nodes.
pub struct ResolvedFault {
    /// The target nodes.
    pub victims: Vec<u64>,
    /// A description of the fault.
    pub what: String,
    /// The action that injects and heals it.
    pub act: Box<dyn Injection>,
}

/// Injects a fault and heals it.
pub trait Injection: Send {
    /// Injects the fault, and removes from `victims` the nodes that it cannot affect, such as stopped ones.
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()>;

    /// Heals the fault and returns whether it had any effect.
    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect>;

    /// Advances the fault and returns its progress. Called repeatedly while it is active.
    fn go_on(&mut self, _field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        Ok(Progress::ForItsTime)
    }

    /// Returns whether another fault of the same nemesis may start before this one has finished. If not, that fault is
    /// skipped.
    fn allows_overlap(&self) -> bool {
        false
    }

    /// Stops injecting further steps, because the fault phase is over.
    fn finish(&mut self) {}

    /// Returns whether starting the fault counts as injecting it. If not, each [`Progress::Struck`] counts instead.
    fn strikes_at_once(&self) -> bool {
        true
    }
}

/// Whether a fault had any effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It did, as far as the harness can tell.
    Bit,
    /// It did not, with the evidence.
    Nothing(String),
}

/// The progress of an active fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It lasts for its scheduled duration.
    ForItsTime,
    /// It determines its own end, regardless of the schedule, and is still running.
    UnderWay,
    /// It has finished.
    Over,
    /// It has just hit a node. It determines its own end.
    Struck {
        /// The affected node.
        node: u64,
        /// A description of the fault.
        what: String,
    },
}

/// Draws a single target, favoring the leader.
fn alone(rng: &mut StdRng) -> Target {
    let alone = [Target::Leader, Target::Leader, Target::Holder, Target::Anybody];
    *alone.choose(rng).expect("INVARIANT: there is a choice")
}

/// Directed links between distinct nodes, as (sender, receiver).
type DirectedLinks = BTreeSet<(u64, u64)>;

fn ways(ways: impl IntoIterator<Item = (u64, u64)>) -> DirectedLinks {
    ways.into_iter().filter(|(from, to)| from != to).collect()
}

fn to_each(from: u64, all: &[u64]) -> Vec<(u64, u64)> {
    all.iter().map(|to| (from, *to)).collect()
}

fn from_each(all: &[u64], to: u64) -> Vec<(u64, u64)> {
    all.iter().map(|from| (*from, to)).collect()
}

fn between(ones: &[u64], others: &[u64]) -> Vec<(u64, u64)> {
    ones.iter().flat_map(|one| others.iter().flat_map(move |other| [(*one, *other), (*other, *one)])).collect()
}

fn nodes(nodes: &[u64]) -> String {
    let text: Vec<String> = nodes.iter().map(u64::to_string).collect();
    match nodes.len() {
        1 => format!("node {}", text[0]),
        _ => format!("nodes {}", text.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_nemesis_has_a_unique_name_and_a_description() {
        let names: BTreeSet<&str> = Nemesis::ALL.iter().map(|nemesis| nemesis.name()).collect();
        assert_eq!(names.len(), Nemesis::ALL.len());
        for nemesis in Nemesis::ALL {
            assert_eq!(Nemesis::named(nemesis.name()), Some(nemesis));
            assert!(nemesis.describe().len() > 20 && nemesis.kind().lasts_ms().0 <= nemesis.kind().lasts_ms().1);
        }
        assert_eq!(Nemesis::named("weather"), None);
    }

    #[test]
    fn each_index_in_all_matches_the_discriminant_used_for_seeding() {
        for (place, nemesis) in Nemesis::ALL.into_iter().enumerate() {
            assert_eq!(nemesis as usize, place, "{nemesis:?}");
        }
    }
}
