//! Long commands. A failpoint holds those of the tenant `slow` inside `apply`, so that the calls of the other tenants overtake them.

pub mod rules;

use std::sync::Arc;
use std::time::Duration;

use portcullis_fault::{Point, SLOW_TENANT};
use portcullis_node::{Alarm, CallScope, Node, WriteRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::client::{parsed, role, write_request};
use crate::time::pass;
use crate::world::{Phase, World};

const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const ALARMS_EVERY: Duration = Duration::from_millis(100);

/// Sends long commands through each replica of a node, while the clients are calling.
pub(crate) async fn keep_stalling(world: Arc<World>, node: Arc<Node>, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x57A11);
    let ms_max = world.shape.stall_ms_max;
    // A cluster is stalled for about a quarter of the time. A single node answers so fast that most calls would miss such stalls.
    let pause_ms_max = if world.hosts.len() == 1 { ms_max / 4 } else { 4 * ms_max * world.hosts.len() as u64 };
    loop {
        pass(Duration::from_millis(rng.random_range(1..=pause_ms_max))).await;
        if world.phase() != Phase::Asking || world.hosts[&node.id().0].is_suspended() {
            continue;
        }
        for host in world.hosts.values() {
            let end = world.now() + Duration::from_millis(rng.random_range(0..=ms_max));
            host.trap.hold_until(Point::StateSlowTenantCommand, end);
        }
        let mut replicas = node.process().replicas();
        replicas.retain(|replica| replica.shards().may_serve(CallScope::Group).is_ok());
        futures::future::join_all(replicas.into_iter().map(send_long_command)).await;
    }
}

/// The tenant need not exist, because only `apply` refuses the command.
async fn send_long_command(replica: Arc<Node>) {
    let request = WriteRequest { tenant: parsed(SLOW_TENANT), ..write_request(role()) };
    drop(replica.writes().write(request, Instant::now() + WRITE_TIMEOUT).await);
}

/// Waits until a replica of a node reports a broken invariant, such as an early answer that `apply` has contradicted.
pub(crate) async fn until_invariant_broken(node: &Node) -> Alarm {
    loop {
        pass(ALARMS_EVERY).await;
        let mut alarms = node.process().replicas().into_iter().flat_map(|replica| replica.monitor().alarms());
        if let Some(alarm) = alarms.find(|alarm| matches!(alarm, Alarm::InvariantBroken { .. })) {
            return alarm;
        }
    }
}
