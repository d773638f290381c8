//! The context in which faults act: the cluster, and the effects of all active faults.
//!
//! INVARIANT: if several faults keep a node down, it restarts when the last of them ends. The same applies to frozen
//! nodes, expected errors and blocked links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;

use crate::cluster::Cluster;
use crate::observer::Observer;

/// Background tasks started by faults.
pub(super) type Later = FuturesUnordered<LocalBoxFuture<'static, (u64, anyhow::Result<()>)>>;

/// The context in which a fault acts.
pub struct FaultContext<'a> {
    /// The nodes.
    pub cluster: &'a mut Cluster,
    /// The observer of the nodes' status.
    pub observer: &'a Arc<Observer>,
    pub(super) holds: &'a mut ActiveEffects,
    pub(super) later: &'a mut Later,
    /// The number of the current schedule step.
    pub(super) step: u32,
}

/// The effects of active faults, by step number.
#[derive(Debug, Default)]
pub(super) struct ActiveEffects {
    down: BTreeMap<u32, BTreeSet<u64>>,
    frozen: BTreeMap<u32, BTreeSet<u64>>,
    excused: BTreeMap<u32, BTreeSet<u64>>,
    cuts: BTreeMap<u32, BTreeSet<(u64, u64)>>,
}

impl FaultContext<'_> {
    /// Kills a node, simulating a crash, and keeps it down.
    pub fn kill(&mut self, node: u64) -> anyhow::Result<()> {
        self.holds.down.entry(self.step).or_default().insert(node);
        self.observer.forget(node);
        self.cluster.kill(node)
    }

    /// Releases a killed node. It restarts unless another fault keeps it down.
    pub fn revive(&mut self, node: u64) -> anyhow::Result<()> {
        release(&mut self.holds.down, self.step, node);
        if self.is_down(node) || self.cluster.runs(node) || self.cluster.is_retired(node) {
            return Ok(());
        }
        self.cluster.restart(node)
    }

    /// Freezes a node.
    pub fn freeze(&mut self, node: u64) -> anyhow::Result<()> {
        self.holds.frozen.entry(self.step).or_default().insert(node);
        self.cluster.freeze(node)
    }

    /// Resumes a node, unless another fault keeps it frozen or it is not running.
    pub fn thaw(&mut self, node: u64) -> anyhow::Result<()> {
        release(&mut self.holds.frozen, self.step, node);
        if self.is_frozen(node) || !self.cluster.runs(node) {
            return Ok(());
        }
        self.cluster.thaw(node)
    }

    /// Starts expecting errors from a node: see [`Cluster::excuse`].
    pub fn excuse(&mut self, node: u64) -> anyhow::Result<()> {
        self.holds.excused.entry(self.step).or_default().insert(node);
        self.cluster.excuse(node)
    }

    /// Stops expecting errors from a node, unless another fault still expects them.
    pub fn stop_expecting_errors(&mut self, node: u64) -> anyhow::Result<()> {
        release(&mut self.holds.excused, self.step, node);
        if self.holds.excused.values().any(|nodes| nodes.contains(&node)) {
            return Ok(());
        }
        self.cluster.stop_expecting_errors(node)
    }

    /// Blocks these links, given as (sender, receiver), in addition to those that other faults block.
    pub fn cut(&mut self, cuts: &BTreeSet<(u64, u64)>) -> anyhow::Result<()> {
        self.holds.cuts.insert(self.step, cuts.clone());
        self.cut_all()
    }

    /// Heals the links that only this fault blocks.
    pub fn join_again(&mut self) -> anyhow::Result<()> {
        self.holds.cuts.remove(&self.step);
        self.cut_all()
    }

    /// Starts a background task that is awaited at the end of the fault phase. If it fails, an alarm is recorded for
    /// `node`.
    pub fn later(&mut self, node: u64, task: impl Future<Output = anyhow::Result<()>> + 'static) {
        self.later.push(task.map(move |ended| (node, ended)).boxed_local());
    }

    /// Returns whether a fault keeps a node down.
    pub fn is_down(&self, node: u64) -> bool {
        self.holds.down.values().any(|nodes| nodes.contains(&node))
    }

    /// Returns whether a fault keeps a node frozen.
    pub fn is_frozen(&self, node: u64) -> bool {
        self.holds.frozen.values().any(|nodes| nodes.contains(&node))
    }

    fn cut_all(&mut self) -> anyhow::Result<()> {
        self.cluster.cut(&self.holds.cuts.values().flatten().copied().collect())
    }
}

fn release(held: &mut BTreeMap<u32, BTreeSet<u64>>, step: u32, node: u64) {
    if let Some(nodes) = held.get_mut(&step) {
        nodes.remove(&node);
    }
}
