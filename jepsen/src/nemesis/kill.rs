//! `kill`: kills processes, simulating a crash, and restarts them.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, alone, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Killer;

#[derive(Clone, Copy, Debug)]
struct Kill(Target);

impl Kind for Killer {
    fn name(&self) -> &'static str {
        "kill"
    }

    fn describe(&self) -> &'static str {
        "kill -9 and restart of the leader, a lease holder, any node, a minority or all nodes at once"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (100, 5_000)
    }

    fn draw_target(&self, rng: &mut StdRng) -> Target {
        draw_target(rng)
    }

    fn draw(&self, target: Target, _simple: bool, _dice: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Kill(target))
    }
}

/// Draws a single node, or occasionally a minority or all nodes.
pub(super) fn draw_target(rng: &mut StdRng) -> Target {
    match rng.random_range(0..8) {
        0 => Target::Minority,
        1 => Target::Everybody,
        _ => alone(rng),
    }
}

impl Fault for Kill {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let victims = chooser.choose(self.0);
        ResolvedFault { what: format!("kill {}", nodes(&victims)), victims, act: Box::new(Killing) }
    }
}

struct Killing;

impl Injection for Killing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        // Skip nodes that are already down.
        victims.retain(|node| field.cluster.runs(*node));
        victims.iter().try_for_each(|node| field.kill(*node))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        victims.iter().try_for_each(|node| field.revive(*node))?;
        Ok(Effect::Bit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::samples::five;

    #[test]
    fn roles_are_resolved_to_nodes() {
        let victims = |target| Kill(target).blow(&mut Chooser::new(&five(), 11)).victims;
        assert_eq!((victims(Target::Leader), victims(Target::Holder)), (vec![3], vec![2]));
        assert_eq!((victims(Target::Everybody).len(), victims(Target::Minority).len()), (5, 2));
    }
}
