//! `fsync`: makes a node's `fsync` fail, report success without syncing ("lie"), or run slowly.
//!
//! A node whose `fsync` fails may exit, but must log why. If `fsync` lies, the node acknowledges data that a power loss
//! could destroy, and no protocol can prevent that. Such a node is therefore exempt from power loss, and its data is
//! really synced before the fault ends. The guarantee must still hold, since written data survives a process crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault, nodes};
use crate::cluster::shim::Fsync as Does;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

/// The range of the added delay, in milliseconds.
const SLOW_MS: (u32, u32) = (50, 800);

pub(super) struct Fsync;

#[derive(Clone, Copy, Debug)]
struct Unsynced(Target, Does);

impl Kind for Fsync {
    fn name(&self) -> &'static str {
        "fsync"
    }

    fn describe(&self) -> &'static str {
        "makes fsync fail, lie or run slowly on the leader, a lease holder or any node; if it lies, the node \
         is also killed but never loses power"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Fsync]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (1_000, 8_000)
    }

    fn draw(&self, target: Target, _simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Unsynced(
            target,
            match rng.random_range(0..3) {
                0 => Does::Fails,
                1 => Does::Lies,
                _ => Does::Slow(rng.random_range(SLOW_MS.0..=SLOW_MS.1)),
            },
        ))
    }
}

impl Fault for Unsynced {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let Self(target, does) = *self;
        let victims = chooser.choose(target);
        let what = match does {
            Does::Honest => format!("restore fsync on {}", nodes(&victims)),
            Does::Fails => format!("make fsync fail on {}", nodes(&victims)),
            Does::Lies => format!("make fsync lie on {}, and then kill it", nodes(&victims)),
            Does::Slow(ms) => format!("delay fsync by {ms} ms on {}", nodes(&victims)),
        };
        ResolvedFault { victims, what, act: Box::new(Unsyncing { does, before: BTreeMap::new() }) }
    }
}

struct Unsyncing {
    does: Does,
    /// Each node's count of injected faults before this one.
    before: BTreeMap<u64, u64>,
}

impl Injection for Unsyncing {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        for node in &*victims {
            if self.does == Does::Fails {
                field.excuse(*node)?;
            }
            self.before.insert(*node, field.cluster.rig.shim()?.done(*node));
            field.cluster.rig.shim()?.tell(*node, self.does)?;
        }
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        let mut bit = false;
        for node in victims {
            if self.does == Does::Lies {
                // Written data survives the kill, even if it was not synced.
                field.cluster.kill(*node)?;
                field.observer.forget(*node);
                field.cluster.sync(*node)?;
            }
            let was_done = field.cluster.rig.shim()?.done(*node) > self.before.get(node).copied().unwrap_or_default();
            field.cluster.rig.shim()?.tell(*node, Does::Honest)?;
            if self.does == Does::Fails {
                if was_done {
                    // The node is about to exit, and might otherwise do so after errors have stopped being expected.
                    field.cluster.kill(*node)?;
                    field.observer.forget(*node);
                }
                field.stop_expecting_errors(*node)?;
            }
            bit |= was_done;
            field.revive(*node)?;
        }
        if bit { Ok(Effect::Bit) } else { Ok(Effect::Nothing("no fsync was called during the fault".to_owned())) }
    }
}
