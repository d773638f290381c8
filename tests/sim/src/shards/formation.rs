//! Creates the shards of a layout, with their tenants.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use portcullis_machine::Operation;
use portcullis_machine::shard::{ChangeShard, CreateShard, PlaceTenant, ShardChange};
use portcullis_model::{NodeId, Revision, TenantId};
use portcullis_node::{Node, WriteRequest};
use tokio::time::Instant;

use super::{Home, name};
use crate::client::{parsed, role, write_request};
use crate::time::pass;
use crate::world::World;

const STEP: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(10);

pub(super) fn deadline() -> Instant {
    Instant::now() + STEP
}

/// Runs at the root's leader, until every shard can take grants.
pub(crate) async fn create(world: &World, root: &Node) {
    let layout = &world.shape.shards;
    join_all((0..layout.voters.len()).map(|index| create_one(world, root, index))).await;
    while world.shards_with_role.load(Ordering::Relaxed) < layout.voters.len() {
        pass(LOOK_EVERY).await;
    }
}

async fn create_one(world: &World, root: &Node, index: usize) {
    let (layout, name, shards) = (&world.shape.shards, name(index), root.shards());
    let voters = layout.voters[index].iter().copied().map(NodeId).collect();
    write(root, CreateShard { name: name.clone(), regions: [].into(), voters }).await;
    shards.refresh(deadline()).await.expect("the root's leader reads the directory");
    let shard = root.process().directory().named(&name).cloned().expect("the shard is listed");
    shards.form(&shard, deadline()).await.expect("the shard forms");
    write(root, ChangeShard { id: shard.id, name: name.clone(), change: ShardChange::Formed }).await;
    for nth in 0..layout.idle_tenants {
        write(root, PlaceTenant { id: parsed(&format!("idle-{index}-{nth}")), shard: name.clone() }).await;
    }
    let placed = write(root, PlaceTenant { id: Home::Shard(index).tenant(), shard: name }).await;
    shards.await_copies(placed, Some(shard.id), deadline()).await.expect("the shard creates its tenant");
}

pub(super) async fn write(root: &Node, command: impl Operation) -> Revision {
    let request = WriteRequest { tenant: TenantId::system(), ..write_request(command) };
    root.writes().write(request, deadline()).await.expect("the root takes a write").revision
}

/// Creates the granted role in each shard whose first voter is this node, once the shard has its tenant.
pub(crate) async fn create_roles(world: Arc<World>, root: Arc<Node>) {
    let voters = world.shape.shards.voters.iter().enumerate();
    for (index, _) in voters.filter(|(_, voters)| voters[0] == root.id().0) {
        let (home, tenant) = (Home::Shard(index), Home::Shard(index).tenant());
        let replica = loop {
            match home.replica(&root, 0).filter(|replica| replica.reads().tenant_created(&tenant).is_some()) {
                Some(replica) => break replica,
                None => pass(LOOK_EVERY).await,
            }
        };
        let request = WriteRequest { tenant, ..write_request(role()) };
        replica.writes().write(request, deadline()).await.expect("the role is made");
        world.shards_with_role.fetch_add(1, Ordering::Relaxed);
    }
}
