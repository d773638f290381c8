//! `slow`: delays, reorders and duplicates packets between nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::loss::Links;
use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::switch::Impairment;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of the base delay, in milliseconds.
const DELAY_MS: (u32, u32) = (10, 400);
/// The maximum percentage of reordered packets, and of duplicated ones.
const ODD_PERCENT_MAX: u8 = 30;

pub(super) struct Slow;

#[derive(Clone, Copy, Debug)]
struct Delay(Links, Impairment);

impl Kind for Slow {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn describe(&self) -> &'static str {
        "delays packets by 10 to 400 ms plus up to as much jitter, and reorders or duplicates them: on all \
         links, to and from a node, or in one direction"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Switch]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (3_000, 10_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let links = Links::draw(target, simple, rng);
        let delay_ms = rng.random_range(DELAY_MS.0..=DELAY_MS.1);
        let jitter_ms = rng.random_range(0..=delay_ms);
        let mut odd = || if rng.random_bool(0.5) { rng.random_range(1..=ODD_PERCENT_MAX) } else { 0 };
        let (overtake_percent, twice_percent) = (odd(), odd());
        Arc::new(Delay(links, Impairment { delay_ms, jitter_ms, overtake_percent, twice_percent }))
    }
}

impl Fault for Delay {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(links, slowness) = *self;
        let (victims, ways, description) = links.aim(chooser);
        let Impairment { delay_ms, jitter_ms, overtake_percent, twice_percent } = slowness;
        let most_ms = delay_ms + jitter_ms;
        let odd = format!("{overtake_percent} % reordered, {twice_percent} % duplicated");
        let what = format!("delay packets by {delay_ms} to {most_ms} ms {description}; {odd}");
        let ways = ways.into_iter().map(|way| (way, slowness)).collect();
        ResolvedFault { victims, what, act: Box::new(Delaying { ways, seed: chooser.rng.random() }) }
    }
}

struct Delaying {
    ways: BTreeMap<(u64, u64), Impairment>,
    seed: u64,
}

impl Injection for Delaying {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        field.cluster.network().slow(self.ways.clone(), self.seed)
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        // Packet delay was verified before the nodes started.
        field.cluster.network().slow(BTreeMap::new(), self.seed).map(|()| Effect::Bit)
    }
}
