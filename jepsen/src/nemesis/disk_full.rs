//! `disk-full`: fills a disk completely, or into the space reserved for revocations.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, Progress, ResolvedFault, nodes};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The free space on a nearly full disk, which is below the half GiB that nodes reserve for revocations.
const RESERVE_BYTES: u64 = 256 << 20;

/// The alarm that a node raises when free space falls below the reserve.
const ALARM: &str = "DISK_RESERVE";

pub(super) struct DiskFull;

/// How much space is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    /// Revocations are accepted and grants are rejected.
    Reserve,
    /// Nothing can be written.
    Nothing,
    /// Nothing can be written, and the node is killed and restarted on the full disk.
    NothingToStartWith,
}

#[derive(Clone, Copy, Debug)]
struct Fill(Target, Left);

impl Kind for DiskFull {
    fn name(&self) -> &'static str {
        "disk-full"
    }

    fn describe(&self) -> &'static str {
        "fills the disk of the leader, a lease holder or any node, completely or into the space reserved for \
         revocations"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Disks]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (2_000, 8_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Fill(
            target,
            match rng.random_range(0..3) {
                0 => Left::Reserve,
                1 => Left::Nothing,
                _ => Left::NothingToStartWith,
            },
        ))
    }
}

impl Fault for Fill {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, left) = *self;
        let victims = chooser.choose(target);
        let what = match left {
            Left::Reserve => format!("fill the disk of {} into the space reserved for revocations", nodes(&victims)),
            Left::Nothing => format!("fill the disk of {}", nodes(&victims)),
            Left::NothingToStartWith => format!("fill the disk of {}, and kill and restart it", nodes(&victims)),
        };
        ResolvedFault { victims, what, act: Box::new(Filling { left, noticed: false }) }
    }
}

struct Filling {
    left: Left,
    /// Whether a node has reported that it is out of space.
    noticed: bool,
}

impl Injection for Filling {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        for node in &*victims {
            if self.left == Left::Reserve {
                field.cluster.rig.disks()?.fill(*node, RESERVE_BYTES)?;
                continue;
            }
            // A node that cannot write may exit, but must log why.
            field.excuse(*node)?;
            if self.left == Left::NothingToStartWith {
                field.cluster.kill(*node)?;
                field.observer.forget(*node);
            }
            field.cluster.rig.disks()?.fill(*node, 0)?;
            if self.left == Left::NothingToStartWith {
                field.cluster.restart(*node)?;
            }
        }
        Ok(())
    }

    fn go_on(&mut self, field: &mut FaultContext<'_>) -> anyhow::Result<Progress> {
        self.noticed |= field.cluster.ids().any(|node| field.observer.raises(node, ALARM));
        Ok(Progress::ForItsTime)
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        for node in victims {
            field.cluster.rig.disks()?.empty(*node)?;
            if self.left != Left::Reserve {
                self.noticed |= !field.cluster.excused(*node)?.is_empty();
                field.stop_expecting_errors(*node)?;
            }
            field.revive(*node)?;
        }
        if self.noticed {
            Ok(Effect::Bit)
        } else {
            Ok(Effect::Nothing("no node reported being out of space".to_owned()))
        }
    }
}
