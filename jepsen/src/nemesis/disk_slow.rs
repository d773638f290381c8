//! `disk-slow`: limits a disk to a few writes per second.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of the limit, in writes per second.
const LEFT_WRITES: (u32, u32) = (10, 60);

pub(super) struct DiskSlow;

/// Limits a disk to this many writes per second.
#[derive(Clone, Copy, Debug)]
struct Slow(Target, u32);

impl Kind for DiskSlow {
    fn name(&self) -> &'static str {
        "disk-slow"
    }

    fn describe(&self) -> &'static str {
        "limits the disk of the leader, a lease holder or any node to between 10 and 60 writes per second"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Disks, Facility::SlowDisk]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (2_000, 10_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Slow(target, rng.random_range(LEFT_WRITES.0..=LEFT_WRITES.1)))
    }
}

impl Fault for Slow {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, writes) = *self;
        let victims = chooser.choose(target);
        let what = format!("limit the disk of {} to {writes} writes per second", nodes(&victims));
        ResolvedFault { victims, what, act: Box::new(Slowing { writes, devices: Vec::new() }) }
    }
}

struct Slowing {
    writes: u32,
    /// The throttled devices. After a power loss, a disk may be on a different, unthrottled device.
    devices: Vec<(u64, String)>,
}

impl Injection for Slowing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        for node in &*victims {
            let device = field.cluster.rig.disks()?.device(*node)?;
            field.cluster.rig.io()?.limit_writes(*node, &device, Some(self.writes))?;
            self.devices.push((*node, device));
        }
        Ok(())
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        for (node, device) in &self.devices {
            field.cluster.rig.io()?.limit_writes(*node, device, None)?;
        }
        // The limit was verified before the nodes started.
        Ok(if self.devices.is_empty() { Effect::Nothing("no target node was running".to_owned()) } else { Effect::Bit })
    }
}
