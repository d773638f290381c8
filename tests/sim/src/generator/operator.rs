//! What the operator of a cluster does with its shards while the clients call, and what must work once the faults have ended.

use rand::RngExt;
use serde_json::json;

use super::api::Method;
use super::callers::ROOT;
use super::features::{OTHER_SHARD, SHARD, TENANT, pick};
use super::model::SYSTEM;
use super::workload::Workload;

/// How often a call is repeated in a healed cluster, and the pause before that.
const ATTEMPTS_MAX: usize = 20;
const RETRY_MS: u64 = 500;

impl Workload<'_> {
    /// Names the administrator of the cluster.
    pub(super) async fn initialise(self) {
        let (request, shape) = (json!({"admin": ROOT}), self.session.borrow().world.shape.clone());
        if shape.shards.outside == 0 {
            self.by_root("Init", request).await;
            return;
        }
        let call = self.session.borrow().by_root("Init", request);
        let refusal = self.call_at(*shape.nodes().end(), call.clone(), None).await.reply().to_string();
        if !refusal.contains("outside its root") {
            self.session.borrow_mut().found("a node outside the root says so", "Cluster/Init", refusal);
        }
        self.call_at(1, call, None).await;
    }

    /// Creates the shard of the tenants, unless it exists. In a cluster, node 1 forwards their calls at first.
    pub(super) async fn create_shard(self) {
        let nodes: &[u64] = if self.session.borrow().world.hosts.len() > 1 { &[2, 3, 4] } else { &[1] };
        self.by_root("CreateShard", json!({"name": SHARD, "nodes": nodes})).await;
    }

    /// Runs a random command about shards. Most come with the one that undoes them.
    pub(super) async fn operate_shards(self) {
        let nodes = self.session.borrow().world.shape.nodes();
        let [node, other] = [(); 2].map(|()| self.roll(|rng| rng.random_range(nodes.clone())));
        let move_to = |shard| ("MoveTenant", json!({"id": TENANT, "shard": shard}));
        let shard = self.roll(|rng| pick(rng, &[SHARD, "root"]));
        let caller = self.draw(Method::named("BlockCaller")).0.request["caller"].clone();
        let commands = match self.roll(|rng| rng.random_range(0..5)) {
            0 => vec![move_to(shard)],
            1 => vec![move_to(shard), ("CancelTenantMove", json!({"id": TENANT}))],
            2 => vec![
                ("AddShardNode", json!({"name": SHARD, "node": node})),
                ("RemoveShardNode", json!({"name": SHARD, "node": other})),
            ],
            3 => ["BlockCaller", "UnblockCaller"].map(|it| (it, json!({"name": SHARD, "caller": caller}))).to_vec(),
            _ => vec![
                ("CreateShard", json!({"name": OTHER_SHARD, "nodes": [node]})),
                move_to(self.roll(|rng| pick(rng, &[OTHER_SHARD, SHARD]))),
                ("DeleteShard", json!({"name": OTHER_SHARD})),
            ],
        };
        for (method, request) in commands {
            // A node that has left a shard refuses its calls until a repetition of the command has updated the directory.
            for _ in 0..ATTEMPTS_MAX {
                if !self.by_root(method, request.clone()).await.reply().is_unavailable() || method != "RemoveShardNode"
                {
                    break;
                }
                self.pause(RETRY_MS).await;
            }
            self.pause(self.roll(|rng| rng.random_range(0..400))).await;
        }
    }

    /// Checks that every node gets a verdict on a write to the tenant, and on one to `system`, which waits for all shards.
    pub(super) async fn write_through_every_node(self) {
        let nodes = self.session.borrow().world.shape.nodes();
        for node in nodes {
            for tenant in [TENANT, SYSTEM] {
                let request = json!({"tenant": tenant, "id": format!("healed-{node}"), "target": "user:nobody"});
                let call = self.session.borrow().by_root("CreateLock", request);
                for attempt in 1.. {
                    let flight = self.call_at(node, call.clone(), None).await;
                    if !flight.reply().is_unavailable() {
                        break;
                    }
                    if attempt == ATTEMPTS_MAX {
                        let detail = format!("node {node} answers {call} with {}", flight.reply());
                        return self.session.borrow_mut().found("a healed cluster serves every call", tenant, detail);
                    }
                    self.pause(RETRY_MS).await;
                }
            }
        }
    }
}
