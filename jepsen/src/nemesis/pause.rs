//! `pause` and `stall`: freeze processes and later resume them. A stall can be much shorter or much longer than a
//! pause.

use std::sync::Arc;

use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, kill, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Pause;

/// Freezes for anything from an undetectable moment to longer than every lease and timeout.
pub(super) struct Stall;

#[derive(Clone, Copy, Debug)]
struct Freeze(Target);

impl Kind for Pause {
    fn name(&self) -> &'static str {
        "pause"
    }

    fn describe(&self) -> &'static str {
        "SIGSTOP and SIGCONT of the leader, a lease holder, any node, a minority or all nodes at once"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (500, 10_000)
    }

    fn draw_target(&self, rng: &mut StdRng) -> Target {
        kill::draw_target(rng)
    }

    fn draw(&self, target: Target, _simple: bool, _dice: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Freeze(target))
    }
}

impl Kind for Stall {
    fn name(&self) -> &'static str {
        "stall"
    }

    fn describe(&self) -> &'static str {
        "the same as `pause`, for 0.1 to 20 seconds"
    }

    fn needs(&self) -> &'static [Facility] {
        &[]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (100, 20_000)
    }

    fn draw_target(&self, rng: &mut StdRng) -> Target {
        kill::draw_target(rng)
    }

    fn draw(&self, target: Target, _simple: bool, _dice: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Freeze(target))
    }
}

impl Fault for Freeze {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let victims = chooser.choose(self.0);
        ResolvedFault { what: format!("freeze {}", nodes(&victims)), victims, act: Box::new(Freezing) }
    }
}

struct Freezing;

impl Injection for Freezing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        victims.iter().try_for_each(|node| field.freeze(*node))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        victims.iter().try_for_each(|node| field.thaw(*node))?;
        Ok(Effect::Bit)
    }
}
