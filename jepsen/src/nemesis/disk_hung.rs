//! `disk-hung`: writes to a disk block instead of completing or failing.

use std::sync::Arc;

use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct DiskHung;

#[derive(Clone, Copy, Debug)]
struct Hang(Target);

impl Kind for DiskHung {
    fn name(&self) -> &'static str {
        "disk-hung"
    }

    fn describe(&self) -> &'static str {
        "blocks writes to the disk of the leader, a lease holder or any node until the fault ends"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Disks, Facility::HungDisk]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (1_000, 8_000)
    }

    fn draw(&self, target: Target, _simple: bool, _dice: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Hang(target))
    }
}

impl Fault for Hang {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let victims = chooser.choose(self.0);
        ResolvedFault { what: format!("hang the disk of {}", nodes(&victims)), victims, act: Box::new(Hanging) }
    }
}

struct Hanging;

impl Injection for Hanging {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        victims.iter().try_for_each(|node| field.cluster.rig.disks()?.hang(*node))
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        // A disk is unfrozen early if its node is killed, because the process could not exit otherwise.
        victims.iter().try_for_each(|node| field.cluster.rig.disks()?.go_on(*node))?;
        Ok(if victims.is_empty() { Effect::Nothing("no target node was running".to_owned()) } else { Effect::Bit })
    }
}
