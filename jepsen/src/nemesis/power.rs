//! `power`: nodes lose power, and with it all unsynced data.

use std::sync::Arc;

use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, kill, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Power;

#[derive(Clone, Copy, Debug)]
struct CutPower(Target);

impl Kind for Power {
    fn name(&self) -> &'static str {
        "power"
    }

    fn describe(&self) -> &'static str {
        "power loss of the leader, a lease holder, any node, a minority or all nodes: unsynced data is lost"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Disks, Facility::Power]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (100, 5_000)
    }

    fn draw_target(&self, rng: &mut StdRng) -> Target {
        kill::draw_target(rng)
    }

    fn draw(&self, target: Target, _simple: bool, _dice: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(CutPower(target))
    }
}

impl Fault for CutPower {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let victims = chooser.choose(self.0);
        ResolvedFault { what: format!("cut the power of {}", nodes(&victims)), victims, act: Box::new(PowerLoss) }
    }
}

struct PowerLoss;

impl Injection for PowerLoss {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        // A node whose `fsync` lies is exempt from power loss: see `fsync`.
        victims.retain(|node| field.cluster.runs(*node) && !field.cluster.rig.lies(*node));
        for node in &*victims {
            // The process and the disk should stop at the same moment. Freezing the process first keeps it from sending
            // anything, but a write in progress may still see an error.
            field.excuse(*node)?;
            field.cluster.freeze(*node)?;
            field.cluster.rig.disks()?.power_off(*node)?;
            field.kill(*node)?;
            field.cluster.rig.disks()?.unmount(*node)?;
            field.stop_expecting_errors(*node)?;
        }
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        for node in victims {
            field.cluster.rig.disks()?.power_on(*node)?;
            field.revive(*node)?;
        }
        // The loss of unsynced data was verified before the nodes started.
        Ok(if victims.is_empty() { Effect::Nothing("no target node could lose power".to_owned()) } else { Effect::Bit })
    }
}
