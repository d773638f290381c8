//! `ocean`: cuts the root off from the shard for longer than any lease. The shard must keep serving, also after its own restart.

use std::sync::Arc;

use rand::rngs::StdRng;

use super::outage::Outage;
use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::shard::ROOT_NODE;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Ocean;

#[derive(Clone, Copy, Debug)]
struct CutOff {
    /// Whether all nodes of the shard are killed and started again once the links are cut.
    restarts: bool,
}

impl Kind for Ocean {
    fn name(&self) -> &'static str {
        "ocean"
    }

    fn describe(&self) -> &'static str {
        "cuts the root off from the shard, and in some faults then kills and restarts all nodes of the shard"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (12_000, 15_000)
    }

    fn draw(&self, target: Target, _simple: bool, _rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(CutOff { restarts: target != Target::Leader })
    }
}

impl Fault for CutOff {
    fn blow(&self, _chooser: &mut Chooser<'_>) -> ResolvedFault {
        let what = if self.restarts { "isolate the root, and restart the shard" } else { "isolate the root" };
        ResolvedFault { victims: vec![ROOT_NODE], what: what.to_owned(), act: Box::new(*self) }
    }
}

impl Injection for CutOff {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        Outage::CutOff.begin(victims, field)?;
        let is_restarted = |node: &u64| self.restarts && *node != ROOT_NODE && field.cluster.runs(*node);
        let hosts: Vec<u64> = field.cluster.ids().filter(is_restarted).collect();
        Outage::Killed.begin(&hosts, field)?;
        Outage::Killed.end(&hosts, field)
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        Outage::CutOff.end(victims, field).map(|()| Effect::Bit)
    }
}
