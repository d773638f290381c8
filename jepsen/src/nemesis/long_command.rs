//! `long-command`: holds another tenant's command inside `apply` at every node, so that the workload's calls must overtake it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_client::{Client, v1};
use portcullis_fault::{Point, SLOW_TENANT};
use portcullis_tests::requests;
use rand::rngs::StdRng;

use super::{Effect, Facility, Fault, Injection, Kind, ResolvedFault};
use crate::cluster::RETRY_PAUSE;
use crate::cluster::shard::PLACED;
use crate::cluster::tripwires::Tripwires;
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};
use crate::traffic::CHECK_TIMEOUT;

const POINT: Point = Point::StateSlowTenantCommand;
/// The tenant whose write shows that the command can be overtaken. The workload's checkers expect only their own writes.
const BYSTANDER: &str = "bystander";

#[derive(Clone, Copy, Debug)]
pub(super) struct LongCommand;

#[derive(Clone, Default)]
struct Holding {
    overtaken: Arc<AtomicBool>,
    ended: Arc<AtomicBool>,
}

impl Kind for LongCommand {
    fn name(&self) -> &'static str {
        "long-command"
    }

    fn describe(&self) -> &'static str {
        "holds another tenant's command inside apply at every node, so that writes are answered before they are applied"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Tripwires]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (2_000, 5_000)
    }

    fn draw(&self, _target: Target, _simple: bool, _rng: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(*self)
    }
}

impl Fault for LongCommand {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let what = "hold another tenant's command".to_owned();
        ResolvedFault { victims: chooser.all(), what, act: Box::new(Holding::default()) }
    }
}

impl Injection for Holding {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        let wires = field.cluster.rig.tripwires()?.clone();
        let has_shard = field.cluster.rig.has_shard;
        // Every node gets calls, because other faults may have cut off any of them.
        for node in victims.iter().copied() {
            wires.hold(node, POINT)?;
            let client = field.cluster.client(node, CHECK_TIMEOUT)?;
            field.later(node, self.clone().overtake(node, client, wires.clone(), has_shard));
        }
        Ok(())
    }

    fn end(&mut self, victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        self.ended.store(true, Ordering::SeqCst);
        for node in victims {
            field.cluster.rig.tripwires()?.disarm(*node, POINT)?;
        }
        if self.overtaken.load(Ordering::SeqCst) {
            return Ok(Effect::Bit);
        }
        Ok(Effect::Nothing("no write overtook the command".to_owned()))
    }
}

impl Holding {
    async fn overtake(self, node: u64, client: Client, wires: Tripwires, has_shard: bool) -> anyhow::Result<()> {
        while !self.ended.load(Ordering::SeqCst) && !self.overtaken.load(Ordering::SeqCst) {
            if wires.is_held(node, POINT) {
                let locked = client.for_tenant(BYSTANDER).create_lock(requests::lock("", "user:eve")).await;
                self.overtaken.fetch_or(locked.is_ok(), Ordering::SeqCst);
            } else {
                send_long_command(&client, has_shard).await;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }
}

/// The results say nothing: the tenants may exist already, and a held command times out.
async fn send_long_command(client: &Client, has_shard: bool) {
    for id in [BYSTANDER, SLOW_TENANT].map(str::to_owned) {
        if has_shard {
            drop(
                client.create_tenant(v1::CreateTenantRequest { id, shard: PLACED.to_owned(), ..<_>::default() }).await,
            );
        } else {
            drop(client.create_tenant(v1::CreateTenantRequest { id, ..<_>::default() }).await);
        }
    }
    drop(client.for_tenant(SLOW_TENANT).create_role(requests::role("viewer", ["document#view"])).await);
}
