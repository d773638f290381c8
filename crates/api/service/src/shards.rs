//! `portcullis.v1.Shards`.

mod choice;
mod listing;
mod moves;
pub(crate) mod routing;
mod starting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portcullis_consensus::Peer;
use portcullis_identity::api_key;
use portcullis_machine::shard::{
    BlockCaller, ChangeShard, CreateShard, Membership, Phase, PlaceTenant, ROOT_NAME, Refusal, Shard, ShardChange,
};
use portcullis_model::{GrantFilter, KeyId, NodeId, Object, Reason, Region, TenantId};
use portcullis_node::{ShardError, WriteError};
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use self::listing::describe;
use crate::call::{Call, CallContext, position};
use crate::cluster::node_id;
use crate::{Error, Request, Service, error, reason};

const VOTERS_DEFAULT: usize = 3;
/// How long a change waits for nodes that only have to hear of it. Those that are down hear of it later.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a deletion waits for the shard's last webhook events, or for a shard that does not answer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

impl Service {
    pub async fn create_shard(
        &self,
        request: Request<v1::CreateShardRequest>,
    ) -> Result<v1::CreateShardResponse, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        let regions = message.regions.iter().map(|region| wire::field("regions", region));
        let regions: BTreeSet<Region> = regions.collect::<Result<_, _>>()?;
        let voters = call.voters(&message, &regions).await?;
        let options = with_reason(message.reason)?;
        let create = CreateShard { name: message.name.clone(), regions, voters };
        call.write(TenantId::system(), Some(&options), create).await?;
        let shard = call.listed(&message.name).await?;
        let shards = call.node.shards();
        if shard.state == Phase::Forming {
            shards.form(&shard, call.deadline).await.map_err(|problem| still_forming(&shard, &problem))?;
        }
        let formed = ChangeShard { id: shard.id, name: shard.name.clone(), change: ShardChange::Formed };
        let written = call.write(TenantId::system(), Some(&options), formed).await?;
        shards.await_copies(written.revision, Some(shard.id), call.deadline).await?;
        call.notify_all().await;
        Ok(v1::CreateShardResponse { shard: Some(call.described(&shard.name).await?) })
    }

    pub async fn delete_shard(
        &self,
        request: Request<v1::DeleteShardRequest>,
    ) -> Result<v1::DeleteShardResponse, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        if call.node.shards().give_up(&message.name, call.deadline).await? {
            return Ok(v1::DeleteShardResponse {});
        }
        let shard = call.listed(&message.name).await?;
        if shard.state == Phase::Serving {
            // The root's refusals come first, such as that the shard has tenants.
            call.try_change(&shard, ShardChange::Delete, message.reason.clone()).await?;
            let now = Instant::now();
            let deadline = now + DRAIN_TIMEOUT.min(call.deadline.saturating_duration_since(now) / 2);
            if call.node.shards().has_other_history(shard.id, deadline).await? {
                return Err(reason::SHARD_NOT_EMPTY.error(format!(
                    "shard `{}` may have tenants that the root has forgotten, because the root runs on an older copy of its \
                     data: first recover the root, as the runbook says under ROOT_REVERTED",
                    shard.name
                )));
            }
            let draining = call.node.shards().await_drained(shard.id, deadline).await;
            if draining > 0 {
                return Err(reason::SHARD_NOT_EMPTY.error(format!(
                    "shard `{}` has yet to deliver the last events of its deleted tenants to {draining} of their webhooks: \
                     repeat the call once the endpoints are repaired, or once the deliveries have run out of attempts",
                    shard.name
                )));
            }
        }
        call.change(&shard, ShardChange::Delete, message.reason).await?;
        call.notify_all().await;
        Ok(v1::DeleteShardResponse {})
    }

    pub async fn add_shard_node(
        &self,
        request: Request<v1::AddShardNodeRequest>,
    ) -> Result<v1::AddShardNodeResponse, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        let node = node_id("node", message.node)?;
        let shard = call.listed(&message.name).await?;
        check_region("node", node, &call.nodes().await?, &shard.regions)?;
        let membership = if message.learner { Membership::Learner } else { Membership::Voter };
        if message.learner && shard.members.get(&node) == Some(&Membership::Voter) {
            return Err(error::invalid(
                "learner",
                &format!("node {node} votes in this shard and cannot be demoted: omit the field"),
            ));
        }
        // The node is listed first, so that it starts a replica, and as a voter only once it is one.
        call.change(&shard, ShardChange::AddNode(node, Membership::Learner), message.reason.clone()).await?;
        call.node.shards().add_member(shard.id, node, membership, call.deadline).await?;
        if membership == Membership::Voter {
            call.change(&shard, ShardChange::AddNode(node, membership), message.reason).await?;
        }
        call.notify_all().await;
        Ok(v1::AddShardNodeResponse { shard: Some(call.described(&shard.name).await?) })
    }

    pub async fn remove_shard_node(
        &self,
        request: Request<v1::RemoveShardNodeRequest>,
    ) -> Result<v1::RemoveShardNodeResponse, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        let node = node_id("node", message.node)?;
        let shard = call.listed(&message.name).await?;
        if !shard.members.contains_key(&node) && !shard.removed.contains(&node) {
            return Err(error::invalid(
                "node",
                &format!("node {node} does not host `{}`: see `shard list`", shard.name),
            ));
        }
        // The shard's step cannot be undone, so the root's is tried first.
        let change = ShardChange::RemoveNode(node);
        call.try_change(&shard, change, message.reason.clone()).await?;
        call.node.shards().remove_member(shard.id, node, call.deadline).await?;
        call.change(&shard, change, message.reason).await?;
        call.notify_all().await;
        Ok(v1::RemoveShardNodeResponse { shard: Some(call.described(&shard.name).await?) })
    }

    pub async fn block_caller(
        &self,
        request: Request<v1::BlockCallerRequest>,
    ) -> Result<v1::BlockCallerResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        call.require_named(&message.name)?;
        let (caller, key) = blocked(&message.caller)?;
        if let Some(key) = key
            && !call.node.is_root()
        {
            call.require_key(key).await?;
        }
        let block = BlockCaller { caller, is_blocked: true };
        let written = call.write(TenantId::system(), message.options.as_ref(), block).await?;
        if let Some(tenant_move) = call.node.shards().handover(written.revision, call.deadline).await? {
            let to = call.node.process().directory().name_of(tenant_move.to).to_string();
            let message = format!(
                "the caller is blocked here, but tenant `{}` is being handed over to shard `{to}`: block the caller there too",
                tenant_move.tenant
            );
            // A retry would succeed once the tenant has left, and hide this.
            return Err(reason::MOVE_UNFINISHED.error(message));
        }
        Ok(v1::BlockCallerResponse { position: Some(position(&call.node, &written)) })
    }

    pub async fn unblock_caller(
        &self,
        request: Request<v1::UnblockCallerRequest>,
    ) -> Result<v1::UnblockCallerResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        call.require_named(&message.name)?;
        let unblock = BlockCaller { caller: blocked(&message.caller)?.0, is_blocked: false };
        let written = call.write(TenantId::system(), message.options.as_ref(), unblock).await?;
        Ok(v1::UnblockCallerResponse { position: Some(position(&call.node, &written)) })
    }

    pub async fn join_without_root(&self, request: Request<v1::JoinRequest>) -> Result<v1::JoinResponse, Error> {
        self.admit_node(request, false).await
    }
}

/// Creates a tenant in the shard or the region that the request names.
pub(crate) async fn place_tenant(
    call: &CallContext,
    message: &v1::CreateTenantRequest,
) -> Result<v1::CreateTenantResponse, Error> {
    let id: TenantId = wire::field("id", &message.id)?;
    let region: Option<Region> = wire::optional("region", &message.region)?;
    call.node.shards().refresh(call.deadline).await?;
    let directory = call.node.process().directory();
    let shard = match (message.shard.as_str(), region) {
        ("", Some(region)) => {
            // A retry must name the shard of the first attempt, which is no longer the least loaded.
            let placed = directory.tenants.get(&id).map(|shard| directory.name_of(*shard));
            let chosen = placed.or_else(|| choice::shard(&directory, &region).map(|shard| shard.name.as_str()));
            let none = format!("no shard is restricted to `{region}`: run `shard create NAME --regions {region}`");
            chosen.ok_or_else(|| error::invalid("region", &none))?.to_owned()
        }
        (_, Some(_)) => return Err(error::invalid("shard", "give a shard or a region, but not both")),
        (name, None) => name.chars().take(100).collect(),
    };
    let options = message.options.as_ref();
    let written = if shard == ROOT_NAME {
        call.write(TenantId::system(), options, portcullis_machine::command::CreateTenant { id }).await?
    } else {
        let group = directory.named(&shard).map(|shard| shard.id);
        let group = group.ok_or_else(|| error::refused(&Refusal::Missing(shard.clone()).into()))?;
        if directory.tenants.get(&id) == Some(&group) {
            // A caller that repeats the call concludes from the refusal that the tenant can be used.
            call.node.shards().await_copies(directory.revision, Some(group), call.deadline).await?;
        }
        let written = call.write(TenantId::system(), options, PlaceTenant { id, shard: shard.clone() }).await?;
        call.node.shards().await_copies(written.revision, Some(group), call.deadline).await?;
        written
    };
    let position = Some(position(&call.node, &written));
    Ok(v1::CreateTenantResponse { tenant: Some(wire::wire_tenant(&written.outcome)), shard, position })
}

impl CallContext {
    /// Returns all nodes of the cluster, and makes the directory current.
    pub(crate) async fn nodes(&self) -> Result<BTreeMap<NodeId, Peer>, Error> {
        self.node.shards().refresh(self.deadline).await?;
        let directory = self.node.process().directory();
        let outside = directory.outside().map(|(id, peer)| (id, peer.clone()));
        Ok(outside.chain(self.node.admin().members().await).collect())
    }

    /// Returns `false` if no grant in `system` matches. A shard asks its copy first, so that the root does not store the name of each
    /// user who leaves one of its tenants.
    pub(crate) async fn may_have_rights(&self, filter: &GrantFilter) -> Result<bool, Error> {
        if self.node.is_root() {
            return Ok(true);
        }
        self.node.shards().catch_up(self.deadline).await?;
        let source = self.source(&TenantId::system(), None).await?;
        Ok(!self.node.reads().grants(&source, &TenantId::system(), filter, true, None, 1)?.found.items.is_empty())
    }

    /// Waits for all shards if the rights over a tenant extend to others, which any shard may own, or it has just moved. It follows the revocation of such
    /// rights, also one that found none, because an earlier call may have revoked them.
    pub(crate) async fn await_child_tenants(&self, tenant: &TenantId) -> Result<(), Error> {
        let shards = self.node.shards();
        if !shards.exist().await? {
            return Ok(());
        }
        // No read overtakes a step of a move, so the residence is as fresh as these rows.
        let source = self.source(&TenantId::system(), None).await?;
        // A later fence has the revocation in its position (M2), and an earlier one may not.
        if shards.has_children(&source, tenant)? || shards.residence(tenant).is_none() {
            shards.await_all(self.deadline).await?;
        }
        Ok(())
    }

    async fn voters(
        &self,
        message: &v1::CreateShardRequest,
        regions: &BTreeSet<Region>,
    ) -> Result<BTreeSet<NodeId>, Error> {
        let all = self.nodes().await?;
        if !message.nodes.is_empty() {
            if message.voters != 0 {
                return Err(error::invalid("voters", "every node that is named votes: omit the field"));
            }
            let voters: BTreeSet<NodeId> = message.nodes.iter().copied().map(NodeId).collect();
            if voters.len() < message.nodes.len() {
                return Err(error::invalid("nodes", "a node is named twice: name each once"));
            }
            voters.iter().try_for_each(|node| check_region("nodes", *node, &all, regions))?;
            return Ok(voters);
        }
        if regions.is_empty() {
            return Err(error::invalid("nodes", "name the shard's nodes, or the regions to choose them from"));
        }
        let count = if message.voters == 0 { VOTERS_DEFAULT } else { message.voters as usize };
        let directory = self.node.process().directory();
        if let Some(earlier) = directory.named(&message.name).filter(|shard| shard.members.len() == count) {
            return Ok(earlier.members.keys().copied().collect());
        }
        if let Some(empty) = regions.iter().find(|region| !all.values().any(|it| it.region.as_ref() == Some(region))) {
            return Err(error::invalid("regions", &format!("no node is in `{empty}`: see `shard list`")));
        }
        let chosen = choice::nodes(&directory, &all, regions, count);
        if chosen.len() < count {
            let problem = format!(
                "these regions have {} nodes, and {count} are needed: add nodes, or lower `--voters`",
                chosen.len()
            );
            return Err(error::invalid("voters", &problem));
        }
        Ok(chosen)
    }

    /// In a cluster without shards, a call reaches the root whichever shard it names.
    pub(crate) fn require_named(&self, name: &str) -> Result<(), Error> {
        if self.node.is_root() && name != ROOT_NAME {
            return Err(error::refused(&Refusal::Missing(name.chars().take(100).collect()).into()));
        }
        Ok(())
    }

    async fn listed(&self, name: &str) -> Result<Shard, Error> {
        if name == ROOT_NAME {
            return Err(error::invalid("name", "the root is the cluster's own shard: use the `cluster` commands"));
        }
        self.node.shards().refresh(self.deadline).await?;
        let listed = self.node.process().directory().named(name).cloned();
        listed.ok_or_else(|| error::refused(&Refusal::Missing(name.chars().take(100).collect()).into()))
    }

    async fn described(&self, name: &str) -> Result<v1::Shard, Error> {
        let shard = self.listed(name).await?;
        Ok(describe(&self.node.process().directory(), &shard))
    }

    async fn change(&self, shard: &Shard, change: ShardChange, reason: String) -> Result<(), Error> {
        let command = ChangeShard { id: shard.id, name: shard.name.clone(), change };
        self.write(TenantId::system(), Some(&with_reason(reason)?), command).await?;
        Ok(self.node.shards().refresh(self.deadline).await?)
    }

    /// Fails as [`Self::change`] would, and changes nothing.
    async fn try_change(&self, shard: &Shard, change: ShardChange, reason: String) -> Result<(), Error> {
        let command = ChangeShard { id: shard.id, name: shard.name.clone(), change };
        let request = self.write_request(TenantId::system(), Some(&with_reason(reason)?), command).await?;
        self.dry_run(request.untyped()).await.map(drop)
    }

    /// Sends the directory to every node that answers in time.
    async fn notify_all(&self) {
        let nodes: Vec<NodeId> = self.node.process().directory().nodes.keys().copied().collect();
        let _ = self.node.shards().send_directory(&nodes, self.deadline.min(Instant::now() + NOTIFY_TIMEOUT)).await;
    }

    /// Fails for a key that the shard does not accept, because blocking a mistyped id would stop nobody.
    async fn require_key(&self, key: KeyId) -> Result<(), Error> {
        let source = self.source(&TenantId::system(), None).await?;
        let all = GrantFilter::default();
        let grants = self.node.reads().grants(&source, &TenantId::system(), &all, true, None, usize::MAX)?.found.items;
        let prefix = format!("{}.", api_key::object_of_id(key));
        if grants.iter().any(|grant| grant.subject.to_string().starts_with(&prefix)) {
            return Ok(());
        }
        Err(reason::API_KEY_NOT_FOUND.error(format!("this shard knows no valid API key `{key}`: see `key list`")))
    }
}

/// Parses a subject, or the id of an API key with or without its type.
fn blocked(caller: &str) -> Result<(Object, Option<KeyId>), Error> {
    let id = caller.strip_prefix(api_key::OBJECT_TYPE).and_then(|rest| rest.strip_prefix(':'));
    if id.is_none() && caller.contains(':') {
        return Ok((wire::field("caller", caller)?, None));
    }
    // The value is not repeated, because it may be a whole key.
    let problem = "give a subject such as `service:billing`, or the id of an API key as `key list` shows it";
    let key: KeyId = id.unwrap_or(caller).parse().map_err(|_| error::invalid("caller", problem))?;
    Ok((api_key::object_of_id(key), Some(key)))
}

fn check_region(
    field: &str,
    node: NodeId,
    all: &BTreeMap<NodeId, Peer>,
    regions: &BTreeSet<Region>,
) -> Result<(), Error> {
    let peer = all.get(&node).ok_or_else(|| error::refused(&Refusal::NodeUnknown(node).into()))?;
    if regions.is_empty() || peer.region.as_ref().is_some_and(|region| regions.contains(region)) {
        return Ok(());
    }
    let regions: Vec<String> = regions.iter().map(ToString::to_string).collect();
    let problem = format!("node {node} is not in the shard's regions, {}: choose a node there", regions.join(", "));
    Err(error::invalid(field, &problem))
}

fn with_reason(reason: String) -> Result<v1::WriteOptions, Error> {
    wire::optional::<Reason>("reason", &reason)?;
    Ok(v1::WriteOptions { reason, ..v1::WriteOptions::default() })
}

fn still_forming(shard: &Shard, problem: &ShardError) -> Error {
    let why = if let ShardError::Unreachable { why, .. } = problem { why.clone() } else { problem.to_string() };
    reason::SHARD_FORMING.error(format!("{why}; {}", Refusal::Forming(shard.name.clone())))
}

impl From<ShardError> for Error {
    fn from(problem: ShardError) -> Self {
        match problem {
            ShardError::Unreachable { .. } => reason::SHARD_UNREACHABLE.error(problem.to_string()),
            ShardError::Failed(why) => reason::SHARD_MEMBERSHIP.error(why),
            ShardError::Unknown(_) | ShardError::Unconfirmed(_) | ShardError::UnexpectedReply => {
                error::keyed_write(&WriteError::from(problem))
            }
        }
    }
}
