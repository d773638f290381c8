//! `region`: takes down all nodes of one region at once.
//!
//! These runs spread nodes over three regions, so a node that receives a write outside the leader's region responds
//! directly, based on messages from voters and holders. No other run exercises that path. Combine with `slow` to add
//! latency between regions.

use std::sync::Arc;

use rand::rngs::StdRng;

use super::outage::Outage;
use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::cluster::rig::region_of;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Region;

/// Takes down the target's region with this kind of outage.
#[derive(Clone, Copy, Debug)]
struct Lost(Target, Outage);

impl Kind for Region {
    fn name(&self) -> &'static str {
        "region"
    }

    fn describe(&self) -> &'static str {
        "spreads nodes over three regions, and kills, freezes or isolates the whole region of the leader, a \
         lease holder or any node"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Regions, Facility::WideArea]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        // Longer than a wide-area election and lease, so that writes are acknowledged during the fault.
        (8_000, 15_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Lost(target, Outage::draw(rng)))
    }
}

impl Fault for Lost {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, outage) = *self;
        let region = region_of(chooser.one(target));
        let victims: Vec<u64> = chooser.all().into_iter().filter(|node| region_of(*node) == region).collect();
        let what = format!("{} the region `{region}`: {}", outage.verb(), nodes(&victims));
        ResolvedFault { victims, what, act: Box::new(*self) }
    }
}

impl Injection for Lost {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        self.1.begin(victims, field)
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        self.1.end(victims, field)?;
        Ok(if victims.is_empty() { Effect::Nothing("no target node was running".to_owned()) } else { Effect::Bit })
    }
}
