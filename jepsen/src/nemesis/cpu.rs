//! `cpu`: starves a node of CPU, as on an overloaded machine.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of the quota, in percent of one CPU.
const LEFT_PERCENT: (u8, u8) = (2, 15);

pub(super) struct Cpu;

/// Limits the target to this percentage of one CPU.
#[derive(Clone, Copy, Debug)]
struct Starve(Target, u8);

impl Kind for Cpu {
    fn name(&self) -> &'static str {
        "cpu"
    }

    fn describe(&self) -> &'static str {
        "limits the leader, a lease holder, any node or all nodes to between 2 and 15 % of one CPU"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Cpu]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (2_000, 10_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        let percent = rng.random_range(LEFT_PERCENT.0..=LEFT_PERCENT.1);
        let everybody = rng.random_range(0..8) == 0;
        Arc::new(Starve(if everybody && !simple { Target::Everybody } else { target }, percent))
    }
}

impl Fault for Starve {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, percent) = *self;
        let victims = chooser.choose(target);
        let what = format!("limit {} to {percent} % of a CPU", nodes(&victims));
        ResolvedFault { victims, what, act: Box::new(Starving { percent, throttled: 0 }) }
    }
}

struct Starving {
    percent: u8,
    /// The victims' throttle count before the fault.
    throttled: u64,
}

impl Injection for Starving {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let groups = field.cluster.rig.cpu()?;
        self.throttled = throttled(victims, field)?;
        victims.iter().try_for_each(|node| groups.limit_cpu(*node, Some(self.percent)))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        let groups = field.cluster.rig.cpu()?;
        victims.iter().try_for_each(|node| groups.limit_cpu(*node, None))?;
        if throttled(victims, field)? > self.throttled {
            return Ok(Effect::Bit);
        }
        Ok(Effect::Nothing(format!("{} stayed within the CPU quota", nodes(victims))))
    }
}

fn throttled(victims: &[u64], field: &FaultContext<'_>) -> anyhow::Result<u64> {
    let groups = field.cluster.rig.cpu()?;
    victims.iter().map(|node| groups.throttled(*node)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::samples::five;

    #[test]
    fn one_node_or_all_are_starved() {
        let victims = |target| Starve(target, 5).blow(&mut Chooser::new(&five(), 11)).victims;
        assert_eq!((victims(Target::Leader), victims(Target::Everybody).len()), (vec![3], 5));
    }
}
