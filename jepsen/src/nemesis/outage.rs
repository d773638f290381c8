//! Kinds of temporary outage, shared by the nemeses that vary the target or the timing.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{between, ways};
use crate::injector::FaultContext;

/// How nodes are taken down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    Killed,
    Frozen,
    /// Partitioned from all other nodes, but not from each other.
    CutOff,
}

impl Outage {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        match rng.random_range(0..3) {
            0 => Self::Killed,
            1 => Self::Frozen,
            _ => Self::CutOff,
        }
    }

    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Killed => "kill",
            Self::Frozen => "freeze",
            Self::CutOff => "isolate",
        }
    }

    pub(super) fn begin(self, nodes: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        match self {
            Self::Killed => nodes.iter().try_for_each(|node| field.kill(*node)),
            Self::Frozen => nodes.iter().try_for_each(|node| field.freeze(*node)),
            Self::CutOff => {
                let others: Vec<u64> = field.cluster.ids().filter(|node| !nodes.contains(node)).collect();
                field.cut(&ways(between(nodes, &others)))
            }
        }
    }

    pub(super) fn end(self, nodes: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        match self {
            Self::Killed => nodes.iter().try_for_each(|node| field.revive(*node)),
            Self::Frozen => nodes.iter().try_for_each(|node| field.thaw(*node)),
            Self::CutOff => field.join_again(),
        }
    }
}
