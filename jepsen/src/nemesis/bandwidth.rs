//! `bandwidth`: limits the bandwidth to and from a node.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of the limit, in kilobits per second.
const KILOBITS: (u32, u32) = (100, 2_000);

pub(super) struct Bandwidth;

/// Limits a node's links to this many kilobits per second.
#[derive(Clone, Copy, Debug)]
struct Narrow(Target, u32);

impl Kind for Bandwidth {
    fn name(&self) -> &'static str {
        "bandwidth"
    }

    fn describe(&self) -> &'static str {
        "limits the links of the leader, a lease holder, any node or all nodes to between 100 and 2,000 \
         kbit/s"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Bandwidth]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (3_000, 10_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let everybody = !simple && rng.random_range(0..6) == 0;
        Arc::new(Narrow(if everybody { Target::Everybody } else { target }, rng.random_range(KILOBITS.0..=KILOBITS.1)))
    }
}

impl Fault for Narrow {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, kilobits) = *self;
        let victims = chooser.choose(target);
        let what = format!("limit the links of {} to {kilobits} kbit/s", nodes(&victims));
        ResolvedFault { victims, what, act: Box::new(Narrowing(kilobits)) }
    }
}

struct Narrowing(u32);

impl Injection for Narrowing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.iter().try_for_each(|node| field.cluster.network().limit(*node, Some(self.0)))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        victims.iter().try_for_each(|node| field.cluster.network().limit(*node, None))?;
        // The limit was verified before the nodes started.
        Ok(Effect::Bit)
    }
}
