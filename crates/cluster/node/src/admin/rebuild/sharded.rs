//! The rebuilds of a cluster with shards: one shard for the running cluster, or the root.
//!
//! This is the offline step of [`portcullis_machine::shard::recovery`]. It checks that the node may host the group, and
//! makes the loaded state a new incarnation with one member. A root also records which shards must report. The operator
//! names them, because a backup cannot know of a shard that was created after it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use portcullis_consensus::{Peer, offline};
use portcullis_machine::Command;
use portcullis_machine::shard::recovery::{AwaitShards, RecoverGroup};
use portcullis_machine::shard::{InitialiseShard, Phase, Registration, ShardCommand};
use portcullis_model::{ClusterId, NodeId, Reason, Revision, TenantId};
use portcullis_storage::log::{self, LogId};

use super::staging::folder_error;
use super::{Contents, Rebuild, RebuildError, failed};
use crate::entropy::{Entropy, SystemEntropy};
use crate::shards::{Directory, ShardIdentity};

/// The place of a shard in a node of the running cluster.
pub struct ShardPlace {
    pub folder: PathBuf,
    pub shard: ShardIdentity,
    pub node: NodeId,
    pub cluster: ClusterId,
    directory: Directory,
}

/// The shards of a root that is being recovered, as the operator has confirmed them.
#[derive(Clone, Debug, Default)]
pub struct Confirmed {
    pub running: BTreeSet<String>,
    pub lost: BTreeSet<String>,
    /// The peer addresses of running nodes that the state may not know.
    pub nodes: BTreeMap<NodeId, String>,
}

impl ShardPlace {
    /// Fails unless the node of a data folder may host a shard. `backed_up` is the shard that a backup is of.
    pub fn find(data_dir: &Path, name: &str, backed_up: Option<ShardIdentity>) -> Result<Self, RebuildError> {
        let member = log::member_of(&data_dir.join("log")).map_err(folder_error(data_dir))?;
        let (owner, cluster) = member.ok_or_else(|| RebuildError::NoNode(data_dir.to_owned()))?;
        let node = NodeId(owner.node);
        let cluster = ClusterId(cluster);
        let directory = Directory::read(data_dir).map_err(folder_error(data_dir))?;
        if crate::shards::superseded_by(data_dir).is_some() {
            return Err(RebuildError::Superseded(data_dir.to_owned()));
        }
        let refuse = |why: String| Err(RebuildError::Shard(why));
        let peer = if directory.cluster == Some(cluster) { directory.nodes.get(&node) } else { None };
        let Some(peer) = peer else {
            return refuse(format!(
                "node {node} has not heard of any shard: start it, and wait until `shard list` shows it"
            ));
        };
        let listed = directory.named(name).map(ShardIdentity::from);
        let shard = match (listed, backed_up) {
            (Some(listed), None) => listed,
            (Some(listed), Some(backed_up)) if listed.id == backed_up.id => listed,
            // A recovered root may have forgotten the shard, or list an earlier one of its name.
            (None, Some(it)) if it.name == name && directory.recovery.is_some() && !directory.has_listed(it.id) => it,
            (Some(_), Some(it)) if it.name == name && directory.may_replace(name, it.id) => it,
            (_, Some(other)) if other.name != name => {
                return refuse(format!("the backup is of shard `{}`, not `{name}`: check its location", other.name));
            }
            (_, Some(_)) => {
                return refuse(format!("the backup is of a shard `{name}` that was deleted: see `shard list`"));
            }
            (None, None) => return refuse(format!("shard `{name}` does not exist: see `shard list`")),
        };
        if !shard.regions.is_empty() && !peer.region.as_ref().is_some_and(|region| shard.regions.contains(region)) {
            return refuse(format!("node {node} is not in the regions of shard `{name}`: choose a node there"));
        }
        if directory.named(name).is_some_and(|listed| listed.id == shard.id && listed.removed.contains(&node)) {
            return refuse(format!("node {node} was removed from shard `{name}`: choose another node"));
        }
        Ok(Self { folder: crate::shards::folder(data_dir, shard.id), shard, node, cluster, directory })
    }

    /// Returns the tenants that the cluster expects in the shard, unless its root was lost too and may not know.
    pub fn expected_tenants(&self) -> Option<BTreeSet<TenantId>> {
        let directory = &self.directory;
        let placed = directory.tenants.iter().filter(|(_, shard)| **shard == self.shard.id);
        let is_known = directory.has_listed(self.shard.id)
            && directory.recovery.as_ref().is_none_or(|recovery| !recovery.is_pending());
        is_known.then(|| placed.map(|(tenant, _)| tenant.clone()).collect())
    }

    /// Returns the shard's other members, as this node last heard.
    pub fn others(&self) -> BTreeMap<NodeId, Peer> {
        let others = self.directory.hosts(self.shard.id).into_iter().filter(|id| *id != self.node);
        others.filter_map(|id| Some((id, self.directory.nodes.get(&id)?.clone()))).collect()
    }
}

impl Rebuild {
    /// Begins with a shard that has no data.
    pub fn of_nothing(place: &ShardPlace) -> Result<Self, RebuildError> {
        let ShardPlace { folder, shard, node, cluster, directory } = place;
        let mut rebuild = Self::empty(folder, shard.id, *node)?;
        offline::make_sole_voter(&mut rebuild.store, LogId { term: 1, index: 1 }, *node).map_err(failed)?;
        let origin = directory.origin().unwrap_or(*cluster);
        let version = directory.version;
        let first = InitialiseShard { cluster: *cluster, origin, shard: shard.id, founder: *node, version };
        rebuild.apply_step(ShardCommand::InitialiseShard(first), None)?;
        Ok(rebuild)
    }

    /// Returns the names of the root's shards that may have served.
    pub fn shards(&mut self) -> Result<BTreeSet<String>, RebuildError> {
        self.store.publish().map_err(failed)?;
        let listed = self.store.reader().present().and_then(|rows| rows.shards()).map_err(failed)?.into_iter();
        Ok(listed.filter(|it| matches!(it.state, Phase::Serving | Phase::Recovering)).map(|it| it.name).collect())
    }

    /// Makes the state a new incarnation of a shard. Returns the id of its backups, and the index of the audit leaf.
    pub fn recover_shard(&mut self, place: &ShardPlace, reason: Reason) -> Result<(ClusterId, u64), RebuildError> {
        let before = self.contents()?.cluster;
        if before != place.cluster && !place.directory.predecessors.contains(&before) {
            return Err(RebuildError::Shard(format!(
                "the state is of cluster {before}, and node {} belongs to cluster {}: check the location",
                place.node, place.cluster
            )));
        }
        let recovered = self.recover_group(place.cluster, place.directory.incarnation(place.shard.id), None, reason)?;
        let log = self.staging.path().join("log");
        std::fs::create_dir_all(&log)
            .and_then(|()| place.shard.write(&self.staging.path()))
            .map_err(folder_error(&log))?;
        Ok(recovered)
    }

    /// Makes the state a new incarnation of the root, in a cluster that keeps its id. Returns the same as [`Self::recover_shard`].
    pub fn recover_root(&mut self, shards: &Confirmed, reason: Reason) -> Result<(ClusterId, u64), RebuildError> {
        let Contents { cluster, mut members, committed, .. } = self.contents()?;
        let me = self.node;
        let listing = self.store.reader().present().and_then(|rows| rows.listing()).map_err(failed)?;
        let hosts = self.survivor.is_none() && listing.shards.iter().any(|shard| shard.members.contains_key(&me));
        if hosts || listing.retired.contains(&me) || listing.registrations.iter().any(|it| it.node == me) {
            return Err(RebuildError::Shard(format!(
                "the cluster has used node id {me}: choose one that was never used"
            )));
        }
        members.retain(|id, peer| *id != me && !listing.retired.contains(id) && !peer.peer.is_empty());
        let former = members.keys().copied().collect();
        for (id, address) in shards.nodes.iter().filter(|(id, _)| **id != me) {
            members.insert(*id, Peer { peer: address.clone(), ..Peer::default() });
        }
        if members.keys().all(|id| !shards.nodes.contains_key(id))
            && listing.registrations.is_empty()
            && self.survivor.is_none()
        {
            let why =
                "the backup knows no node outside the root: name one that runs with `--running-node ID=HOST:PORT`";
            return Err(RebuildError::Shard(why.to_owned()));
        }
        let nodes = members.into_iter().map(|(node, Peer { peer, client, region })| Registration {
            node,
            peer,
            client,
            region,
        });
        let running = shards.running.clone();
        let lost = shards.lost.clone();
        let awaited = AwaitShards { known: committed, running, lost, nodes: Some(nodes.collect()), former };
        self.recover_group(cluster, listing.incarnation, Some(awaited), reason)
    }

    /// Makes a root that is about to take a new cluster id wait for its shards to be restored.
    pub(super) fn await_lost(&mut self, lost: &BTreeSet<String>, before: &Contents) -> Result<(), RebuildError> {
        let listed = self.store.reader().present().and_then(|rows| rows.shards()).map_err(failed)?;
        if lost.is_empty() && listed.iter().all(portcullis_machine::shard::Shard::is_deleted) {
            return Ok(());
        }
        let awaited = AwaitShards {
            known: before.committed.max(self.reviewed_upto),
            running: BTreeSet::new(),
            lost: lost.clone(),
            nodes: None,
            former: BTreeSet::new(),
        };
        self.apply_step(ShardCommand::AwaitShards(awaited), None)
    }

    fn recover_group(
        &mut self,
        cluster: ClusterId,
        listed: Revision,
        awaited: Option<AwaitShards>,
        reason: Reason,
    ) -> Result<(ClusterId, u64), RebuildError> {
        let before = self.contents()?;
        let succession = self.succeed(&before, listed)?;
        self.raise_to_minimum()?;
        if let Some(awaited) = awaited {
            self.apply_step(ShardCommand::AwaitShards(awaited), None)?;
        }
        let series = ClusterId(SystemEntropy.bytes());
        let leaf = self.next_leaf()?;
        self.apply_step(
            ShardCommand::RecoverGroup(RecoverGroup { cluster, node: self.node, succession, series }),
            Some(reason),
        )?;
        Ok((series, leaf))
    }

    fn apply_step(&mut self, step: ShardCommand, reason: Option<Reason>) -> Result<(), RebuildError> {
        let applied = self.apply(TenantId::system(), Command::Shard(Box::new(step)), reason)?;
        applied.result.map(drop).map_err(|refusal| RebuildError::Shard(refusal.to_string()))
    }
}
