//! `loss`: drops packets between nodes at random.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{
    DirectedLinks, Effect, Facility, Fault, Injection, Kind, ResolvedFault, between, from_each, to_each, ways,
};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of the loss percentage.
const LOST_PERCENT: (u8, u8) = (5, 30);

pub(super) struct Loss;

/// The links that a fault affects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Links {
    /// All links.
    All,
    /// The links to and from one node.
    Of(Target),
    /// The links to one node.
    To(Target),
    /// The links from one node.
    From(Target),
}

/// Drops this percentage of packets.
#[derive(Clone, Copy, Debug)]
struct Lose(Links, u8);

impl Kind for Loss {
    fn name(&self) -> &'static str {
        "loss"
    }

    fn describe(&self) -> &'static str {
        "drops 5 to 30 % of packets on all links, to and from a node, or in one direction"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Loss]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        // Longer than an election and a lease, so that writes are acknowledged during the fault.
        (3_000, 10_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let percent = rng.random_range(LOST_PERCENT.0..=LOST_PERCENT.1);
        Arc::new(Lose(Links::draw(target, simple, rng), percent))
    }
}

impl Links {
    /// Draws a set of links. A simple fault affects both directions of one node.
    pub(super) fn draw(target: Target, simple: bool, rng: &mut StdRng) -> Self {
        match rng.random_range(0..6) {
            _ if simple => Self::Of(target),
            0 | 1 => Self::All,
            2 | 3 => Self::Of(target),
            4 => Self::To(target),
            _ => Self::From(target),
        }
    }

    /// Returns the affected nodes, the links and a description.
    pub(super) fn aim(self, chooser: &mut Chooser<'_>) -> (Vec<u64>, DirectedLinks, String) {
        let all = chooser.all();
        match self {
            Self::All => (all.clone(), ways(between(&all, &all)), "on all links".to_owned()),
            Self::Of(target) => {
                let node = chooser.one(target);
                (vec![node], ways(between(&[node], &all)), format!("to and from node {node}"))
            }
            Self::To(target) => {
                let node = chooser.one(target);
                (vec![node], ways(from_each(&all, node)), format!("to node {node}"))
            }
            Self::From(target) => {
                let node = chooser.one(target);
                (vec![node], ways(to_each(node, &all)), format!("from node {node}"))
            }
        }
    }
}

impl Fault for Lose {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(links, percent) = *self;
        let (victims, ways, description) = links.aim(chooser);
        let losses = ways.into_iter().map(|way| (way, percent)).collect();
        ResolvedFault {
            victims,
            what: format!("drop {percent} % of packets {description}"),
            act: Box::new(Losing(losses)),
        }
    }
}

/// The loss percentage of each link during the fault.
struct Losing(BTreeMap<(u64, u64), u8>);

impl Injection for Losing {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        field.cluster.lose(&self.0)
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        // Packet loss was verified before the nodes started.
        field.cluster.lose(&BTreeMap::new()).map(|()| Effect::Bit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::samples::five;

    #[test]
    fn loss_affects_all_links_one_node_or_one_direction() {
        let lossy = |links: Links| links.aim(&mut Chooser::new(&five(), 11));
        let ((everybody, all, _), (one, around, _)) = (lossy(Links::All), lossy(Links::Of(Target::Leader)));
        assert_eq!((all.len(), everybody.len()), (20, 5));
        assert_eq!((around.len(), one), (8, vec![3]));
        let ((_, to, _), (_, from, _)) = (lossy(Links::To(Target::Leader)), lossy(Links::From(Target::Leader)));
        assert!(to.len() == 4 && to.iter().all(|(_, listener)| *listener == 3));
        assert!(from.len() == 4 && from.iter().all(|(speaker, _)| *speaker == 3));
    }
}
