//! `wan`: gives all links high latency and low bandwidth, and runs the nodes with `--wide-area`. Unlike
//! `slow` and `bandwidth`, it does not exempt the cluster from the liveness check, and it outlasts that check's bound.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::loss::Links;
use super::{DirectedLinks, Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::switch::Impairment;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Wan;

#[derive(Clone, Copy, Debug)]
struct Link {
    one_way_ms: u32,
    mbit: u32,
}

impl Kind for Wan {
    fn name(&self) -> &'static str {
        "wan"
    }

    fn describe(&self) -> &'static str {
        "gives all nodes a round trip of 20 to 120 ms and 8 to 20 Mbit/s; revocations must keep succeeding"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Switch, Facility::Bandwidth, Facility::WideArea]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (12_000, 15_000)
    }

    fn draw(&self, _whom: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Link { one_way_ms: rng.random_range(10..=60), mbit: rng.random_range(8..=20) })
    }
}

impl Fault for Link {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let (victims, ways, _) = Links::All.aim(chooser);
        let what = format!("give all nodes a round trip of {} ms and {} Mbit/s", self.one_way_ms * 2, self.mbit);
        ResolvedFault { victims, what, act: Box::new(Shaping { link: *self, ways }) }
    }
}

struct Shaping {
    link: Link,
    ways: DirectedLinks,
}

impl Injection for Shaping {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let network = field.cluster.network();
        let slowness =
            Impairment { delay_ms: self.link.one_way_ms, jitter_ms: 0, overtake_percent: 0, twice_percent: 0 };
        network.slow(self.ways.iter().map(|way| (*way, slowness)).collect(), 0)?;
        victims.iter().try_for_each(|node| network.limit(*node, Some(self.link.mbit * 1_000)))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        let network = field.cluster.network();
        network.slow(BTreeMap::new(), 0)?;
        victims.iter().try_for_each(|node| network.limit(*node, None))?;
        // Both facilities were verified before the nodes started.
        Ok(Effect::Bit)
    }
}
