//! The reads of `portcullis.v1.Shards`.

use futures::future::join_all;
use portcullis_consensus::{NodeRole, Peer};
use portcullis_machine::shard::{Membership, Phase, ROOT_NAME, Shard};
use portcullis_model::{GroupId, NodeId, TenantId};
use portcullis_node::{Directory, Freshness, Node, ROOT_GROUP, ShardHealth};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext};
use crate::{Error, Request, Service, error};

/// The most tenants that one call locates.
const LOCATED_MAX: usize = 1_000;

impl Service {
    pub async fn list_shards(&self, request: Request<v1::ListShardsRequest>) -> Result<v1::ListShardsResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let nodes = call.nodes().await?.into_iter().map(|(id, Peer { peer, client, region })| v1::ShardHost {
            id: id.0,
            region: region.map_or_default(|region| region.to_string()),
            client,
            peer,
        });
        let directory = call.node.process().directory();
        let others = directory.shards().map(|shard| describe(&directory, shard));
        let mut shards: Vec<v1::Shard> = std::iter::once(describe_root(&call.node)).chain(others).collect();
        if message.with_health {
            join_all(shards.iter_mut().filter(|shard| !shard.forming).map(|shard| call.add_health(shard))).await;
        }
        Ok(v1::ListShardsResponse { shards, nodes: nodes.collect() })
    }

    pub async fn get_shard_status(
        &self,
        request: Request<v1::GetShardStatusRequest>,
    ) -> Result<v1::GetShardStatusResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        call.require_named(&message.name)?;
        let source = call.whole_source(Freshness::MinimizeLatency).await?;
        let copy = call.node.shards().copy_status(&source)?;
        let directory = call.node.process().directory();
        let shard = directory.named(&message.name).map(|shard| describe(&directory, shard));
        let placed = directory.tenants.iter().filter(|(_, shard)| **shard == call.node.group_id());
        let block = |lock: &portcullis_model::Lock| v1::Block {
            caller: lock.target.to_string(),
            lock: Some(wire::wire_lock(lock)),
        };
        Ok(v1::GetShardStatusResponse {
            shard: Some(shard.unwrap_or_else(|| describe_root(&call.node))),
            status: Some(crate::cluster::status(&call.node).await),
            system_revision: copy.position.0,
            blocks: copy.blocks.iter().map(block).collect(),
            tenants: placed.map(|(tenant, _)| tenant.to_string()).collect(),
        })
    }

    pub async fn locate_tenants(
        &self,
        request: Request<v1::LocateTenantsRequest>,
    ) -> Result<v1::LocateTenantsResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        if message.ids.len() > LOCATED_MAX {
            let problem = format!("there are {} ids: give at most {LOCATED_MAX} in one call", message.ids.len());
            return Err(error::invalid("ids", &problem));
        }
        let ids: Vec<TenantId> = wire::fields("ids", &message.ids)?;
        call.node.shards().refresh(call.deadline).await?;
        let directory = call.node.process().directory();
        let source = call.source(&TenantId::system(), None).await?;
        let locate = |id: TenantId| {
            let own = || call.node.reads().tenant(&source, &id).ok()?.found.map(|_| ROOT_GROUP);
            let shard = directory.tenants.get(&id).copied().or_else(own)?;
            Some(v1::TenantLocation { id: id.to_string(), shard: directory.name_of(shard).to_owned() })
        };
        Ok(v1::LocateTenantsResponse { tenants: ids.into_iter().filter_map(locate).collect() })
    }
}

impl CallContext {
    async fn add_health(&self, shard: &mut v1::Shard) {
        // The list must be sent in time, however many shards are down.
        let now = tokio::time::Instant::now();
        let deadline = now + self.deadline.saturating_duration_since(now) * 3 / 4;
        shard.health = Some(match self.node.shards().health(GroupId(shard.id), deadline).await {
            Some(ShardHealth { leader, unreachable, alarms }) => v1::ShardHealth {
                leader: leader.map_or(0, |id| id.0),
                unreachable: unreachable.iter().map(|id| id.0).collect(),
                alarms: alarms.iter().map(|(node, alarm)| format!("{alarm} (node {node})")).collect(),
            },
            None => v1::ShardHealth { unreachable: [&shard.voters[..], &shard.learners].concat(), ..<_>::default() },
        });
        let directory = self.node.process().directory();
        let (Some(listed), Some(health)) = (directory.named(&shard.name), &mut shard.health) else { return };
        let is_outside = |id: &&NodeId| directory.nodes.get(id).is_some_and(|it| !listed.allows(it.region.as_ref()));
        let alarm = |id| format!("the node is outside the shard's regions: run `shard remove-node` (node {id})");
        health.alarms.extend(listed.members.keys().filter(is_outside).map(alarm));
    }
}

pub(super) fn describe(directory: &Directory, shard: &Shard) -> v1::Shard {
    let with = |kind| shard.members.iter().filter(|(_, is)| **is == kind).map(|(id, _)| id.0).collect();
    v1::Shard {
        name: shard.name.clone(),
        id: shard.id.0,
        regions: shard.regions.iter().map(ToString::to_string).collect(),
        voters: with(Membership::Voter),
        learners: with(Membership::Learner),
        tenants: directory.tenants.values().filter(|id| **id == shard.id).count() as u64,
        forming: shard.state == Phase::Forming,
        recovering: shard.state == Phase::Recovering,
        health: None,
    }
}

fn describe_root(root: &Node) -> v1::Shard {
    let members = root.group_status().nodes;
    let with =
        |learns| members.iter().filter(|it| (it.role == NodeRole::Learner) == learns).map(|it| it.id.0).collect();
    v1::Shard {
        name: ROOT_NAME.to_owned(),
        id: ROOT_GROUP.0,
        voters: with(false),
        learners: with(true),
        tenants: root.shards().tenant_count() as u64,
        ..v1::Shard::default()
    }
}
