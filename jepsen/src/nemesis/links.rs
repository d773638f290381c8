//! `mtu`, `minority`, `flap` and `lag`: one node's links break without cutting it off completely.
//!
//! The other nodes stay a connected majority, so the liveness check applies, and each fault outlasts its bound.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;

use super::{DirectedLinks, Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault, between, nodes, ways};
use crate::cluster::switch::{Impairment, PACKET_BYTES_LIMITED};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// How long flapping links are down, and then up. It is longer than a default lease.
const FLAP_EVERY: Duration = Duration::from_millis(2_500);
/// The delay in each direction of a lagging node.
const LAG: Impairment = Impairment { delay_ms: 200, jitter_ms: 0, overtake_percent: 0, twice_percent: 0 };

/// A way in which links break.
#[derive(Clone, Copy, Debug)]
pub(super) enum Defect {
    Mtu,
    Minority,
    Flap,
    Lag,
}

#[derive(Clone, Copy, Debug)]
struct Break(Defect, Target);

struct Breaking {
    defect: Defect,
    links: DirectedLinks,
    /// When flapping links last changed, and whether they are down.
    changed: Instant,
    is_down: bool,
}

impl Kind for Defect {
    fn name(&self) -> &'static str {
        match self {
            Self::Mtu => "mtu",
            Self::Minority => "minority",
            Self::Flap => "flap",
            Self::Lag => "lag",
        }
    }

    fn describe(&self) -> &'static str {
        match self {
            Self::Mtu => {
                "drops packets over 1,400 bytes on the leader's links, so that heartbeats pass and the log does not"
            }
            Self::Minority => "lets the leader reach only a minority, whose other members reach all nodes",
            Self::Flap => "takes a lease holder's links down and up every 2.5 s",
            Self::Lag => "adds 400 ms to a lease holder's round trips",
        }
    }

    fn needs(&self) -> &'static [Facility] {
        match self {
            Self::Mtu | Self::Lag => &[Facility::Namespaces, Facility::Switch],
            Self::Minority | Self::Flap => &[Facility::Namespaces],
        }
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (10_000, 14_000)
    }

    fn draw_target(&self, _rng: &mut StdRng) -> Target {
        Target::Holder
    }

    fn draw(&self, target: Target, _simple: bool, _rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(match self {
            Self::Mtu | Self::Minority => Break(*self, Target::Leader),
            Self::Flap | Self::Lag => Break(*self, target),
        })
    }
}

impl Fault for Break {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(defect, target) = *self;
        let (node, mut others) = (chooser.one(target), chooser.all());
        let what = match defect {
            Defect::Mtu => format!("drop packets over {PACKET_BYTES_LIMITED} bytes to and from node {node}"),
            Defect::Minority => {
                let reached = chooser.minority_with(node);
                others.retain(|other| !reached.contains(other));
                format!("partition node {node} from {}", nodes(&others))
            }
            Defect::Flap => format!("take the links of node {node} down and up every {FLAP_EVERY:?}"),
            Defect::Lag => format!("delay packets by {} ms to and from node {node}", LAG.delay_ms),
        };
        let act = Breaking { defect, links: ways(between(&[node], &others)), changed: Instant::now(), is_down: true };
        ResolvedFault { victims: vec![node], what, act: Box::new(act) }
    }
}

impl Injection for Breaking {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        match self.defect {
            Defect::Mtu => field.cluster.network().limit_size(self.links.clone()).map(drop),
            Defect::Minority | Defect::Flap => field.cut(&self.links),
            Defect::Lag => field.cluster.network().slow(self.links.iter().map(|link| (*link, LAG)).collect(), 0),
        }
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        if matches!(self.defect, Defect::Flap) && self.changed.elapsed() >= FLAP_EVERY {
            self.changed = Instant::now();
            self.is_down = !self.is_down;
            if self.is_down { field.cut(&self.links) } else { field.join_again() }?;
        }
        Ok(Progress::ForItsTime)
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        match self.defect {
            Defect::Mtu => {
                if field.cluster.network().limit_size(DirectedLinks::new())? == 0 {
                    return Ok(Effect::Nothing("no packet was large enough to be dropped".to_owned()));
                }
            }
            Defect::Minority | Defect::Flap => field.join_again()?,
            Defect::Lag => field.cluster.network().slow(BTreeMap::new(), 0)?,
        }
        // Partitions and delays were verified before the nodes started.
        Ok(Effect::Bit)
    }
}
