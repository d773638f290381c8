//! Forms a cluster from the simulated nodes, as an operator would.

use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::NodeRole;
use portcullis_machine::VERSION_SUPPORTED;
use portcullis_model::NodeId;
use portcullis_node::{Newcomer, Node};
use tokio::time::Instant;

use crate::client::{role, write_request};
use crate::host::{Host, name};
use crate::network::PEER_PORT;
use crate::shards;
use crate::time::pass;
use crate::world::{Phase, World};

/// The timeout for one step before it is retried.
const STEP: Duration = Duration::from_secs(2);
/// The polling interval while waiting for a cluster to join.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Makes a node take part in forming the cluster, if it is not yet formed.
pub(crate) fn take_part(world: &Arc<World>, host: &Arc<Host>, node: &Arc<Node>) {
    if world.phase() != Phase::Forming {
        return;
    }
    let (world, node) = (Arc::clone(world), Arc::clone(node));
    if !world.shape.shards.voters.is_empty() {
        tokio::spawn(shards::formation::create_roles(Arc::clone(&world), Arc::clone(&node)));
    }
    if host.id == 1 {
        tokio::spawn(async move { lead(&world, &node).await });
    } else {
        tokio::spawn(async move {
            let cluster = loop {
                match world.cluster() {
                    Some(cluster) => break cluster,
                    None => pass(LOOK_EVERY).await,
                }
            };
            node.process().adopt(cluster).expect("INVARIANT: a new node belongs to no cluster");
        });
    }
}

async fn lead(world: &World, node: &Node) {
    let deadline = || Instant::now() + STEP;
    let cluster = node.admin().initialise(None, None, deadline()).await.expect("the first node makes a cluster");
    for id in world.shape.nodes().skip(1) {
        let addresses = (format!("{}:{PEER_PORT}", name(id)), format!("{}:{}", name(id), PEER_PORT + 1));
        let region = world.shape.region(id);
        let newcomer = Newcomer {
            hosts_root: id <= world.shape.voters + world.shape.learners,
            id: NodeId(id),
            addresses,
            region,
            command_version: VERSION_SUPPORTED,
            key: None,
            admission: None,
        };
        let joined = node.admin().join(newcomer, deadline()).await;
        joined.expect("a new node is let in");
        // The new node may reply from here on, and the next one can join only after it does.
        world.formed_as(cluster);
    }
    world.formed_as(cluster);
    for id in 2..=world.shape.voters {
        while !votes(node, id) {
            // Only one change can be in progress, and a node that has not caught up is refused.
            let _ = node.admin().promote(NodeId(id), deadline()).await;
            pass(LOOK_EVERY).await;
        }
    }
    let made = node.writes().write(write_request(role()), deadline()).await;
    made.expect("the role is made");
    shards::formation::create(world, node).await;
    while !holds_leases(world) {
        pass(LOOK_EVERY).await;
    }
    world.begin(Phase::Asking);
}

fn votes(node: &Node, id: u64) -> bool {
    node.group_status().nodes.iter().any(|member| member.id == NodeId(id) && member.role != NodeRole::Learner)
}

fn holds_leases(world: &World) -> bool {
    let all_hold = |node: Arc<Node>| node.process().replicas().iter().all(|replica| replica.lease().epoch.is_some());
    world.hosts.values().all(|host| host.node().is_some_and(all_hold))
}
