//! A slice defines a cluster and bounds on the events in it.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_lease::{Configuration, Drift, Parameters, Reading, Roster};

use crate::node::EntryKind;

/// A cluster with bounds.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each says whether one thing may happen")]
pub(crate) struct Slice {
    pub(crate) name: &'static str,
    /// The number of voters. They have the lowest IDs.
    pub(crate) voters: usize,
    pub(crate) learners: usize,
    /// The nodes that request leases; `readers` are those that serve reads.
    pub(crate) holders: &'static [usize],
    pub(crate) readers: &'static [usize],
    pub(crate) epochs: u64,
    /// The nodes that may be elected after node 0.
    pub(crate) candidates: &'static [usize],
    pub(crate) writes: usize,
    /// The number of keys that are written and read.
    pub(crate) keys: u8,
    /// The number of rounds that one leader may begin.
    pub(crate) rounds: u64,
    /// The number of requests that one incarnation may send.
    pub(crate) requests: u64,
    pub(crate) restarts: u8,
    pub(crate) restarting: &'static [usize],
    pub(crate) releases: u8,
    pub(crate) reads: u8,
    pub(crate) promises: bool,
    pub(crate) drops: bool,
    pub(crate) snapshots: bool,
    pub(crate) purges: bool,
    /// Whether a result is revalidated before it is sent.
    pub(crate) emission: bool,
    /// Each node's clock rate, in percent. The last value applies to all remaining nodes.
    pub(crate) rates: &'static [u32],
    /// The uneven time steps that may also occur.
    pub(crate) paces: &'static [Pace],
    /// The initial lease length.
    pub(crate) lease: Duration,
    /// An earlier lease length, under which leases may remain.
    pub(crate) former: Option<Duration>,
    /// The changes that a leader may propose, in order.
    pub(crate) changes: &'static [EntryKind],
    /// Whether a leader adopts a committed configuration only in a separate step.
    pub(crate) late: bool,
    /// Whether a voter adopts no committed configuration until it becomes leader.
    pub(crate) behind: bool,
    /// Whether applied state may be lost in a restart.
    pub(crate) forgets: bool,
    /// Whether a forwarder may acknowledge a write directly.
    pub(crate) direct: bool,
    /// Whether the forwarder counts voters' disk reports, which reach the leader later.
    pub(crate) hears: bool,
    /// Whether appended entries reach the disk only in a separate step, and are lost in a crash before it.
    pub(crate) syncs: bool,
}

/// How one node's clocks measure a time step. The other nodes' clocks measure it normally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Pace {
    Even,
    /// The machine is suspended, so only the boot clock advances.
    Suspended(usize),
    /// A time daemon slews the monotonic clock so that it runs fast.
    Steered(usize),
}

/// One step of time by an exact clock.
pub(crate) const STEP: Duration = Duration::from_secs(1);
impl Slice {
    /// The slice from which all others derive: three voters, two leaders and one reader.
    pub(crate) const fn base(name: &'static str) -> Self {
        Self {
            name,
            voters: 3,
            learners: 0,
            holders: &[1],
            readers: &[1],
            epochs: 2,
            candidates: &[2],
            writes: 1,
            keys: 1,
            rounds: 1,
            requests: 1,
            restarts: 0,
            restarting: &[1],
            releases: 0,
            reads: 1,
            promises: false,
            drops: false,
            snapshots: false,
            purges: false,
            emission: false,
            rates: &[100],
            paces: &[],
            lease: STEP,
            former: None,
            changes: &[],
            late: false,
            behind: false,
            forgets: false,
            direct: false,
            hears: false,
            syncs: false,
        }
    }

    /// One voter, which is re-elected after a restart, and one learner, which holds the leases.
    pub(crate) const fn pair(name: &'static str) -> Self {
        Self { voters: 1, learners: 1, candidates: &[0], ..Self::base(name) }
    }

    pub(crate) fn nodes(&self) -> usize {
        self.voters + self.learners
    }

    pub(crate) fn voter_ids(&self) -> BTreeSet<u64> {
        (0..self.voters as u64).collect()
    }

    pub(crate) fn node_ids(&self) -> BTreeSet<u64> {
        (0..self.nodes() as u64).collect()
    }

    /// Returns the cluster's initial configuration.
    pub(crate) fn configuration(&self) -> Configuration {
        let roster = Roster::Only(self.holders.iter().map(|node| *node as u64).collect());
        let begun = |length| Configuration::default().changed(parameters(length), roster.clone(), 0).settled();
        let before = begun(self.former.unwrap_or(self.lease));
        before.changed(parameters(self.lease), roster.clone(), 0)
    }

    /// Returns the maximum length of any lease.
    pub(crate) fn length_max(&self) -> Duration {
        let changed = self
            .changes
            .iter()
            .filter_map(|what| if let EntryKind::Length(length) = what { Some(*length) } else { None });
        changed.fold(self.lease, Duration::max)
    }

    /// Returns how far the clocks of `node` advance in one time step.
    pub(crate) fn step_of(&self, node: usize, pace: Pace) -> Reading {
        let percent = self.rates.get(node).or(self.rates.last()).expect("not empty");
        let step = STEP * *percent / 100;
        let even = Reading { boot: step, raw: step, monotonic: step };
        match pace {
            Pace::Suspended(id) if id == node => Reading { raw: Duration::ZERO, monotonic: Duration::ZERO, ..even },
            Pace::Steered(id) if id == node => Reading { monotonic: step * 3, ..even },
            Pace::Even | Pace::Suspended(_) | Pace::Steered(_) => even,
        }
    }
}

/// Returns the parameters for leases of this length.
pub(crate) fn parameters(length: Duration) -> Parameters {
    Parameters::new(length, STEP / 4, Parameters::LENGTH_MAX, Drift::MAX).expect("in range")
}
