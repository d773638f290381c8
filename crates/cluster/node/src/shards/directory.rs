//! The directory as a node knows it, and its file. The file lets a node start its shards while the root is unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use portcullis_consensus::Peer;
use portcullis_machine::shard::moves::{ListedMove, MovePhase};
use portcullis_machine::shard::recovery::RootRecovery;
use portcullis_machine::shard::{ROOT_NAME, Registration, Shard};
use portcullis_model::{ClusterId, GroupId, NodeId, Revision, TenantId, TrustBundle};
use portcullis_storage::state::Listing;
use portcullis_storage::{ROOT_GROUP, codec};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Location;

const FILE: &str = "directory";

/// The cluster's nodes and shards, and the tenants outside the root. It is empty until the cluster has a shard or a node outside
/// the root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// The root's revision at which it was read.
    pub revision: Revision,
    pub(crate) cluster: Option<ClusterId>,
    pub nodes: BTreeMap<NodeId, Peer>,
    /// The members of the root.
    pub root: BTreeSet<NodeId>,
    /// Deleted shards stay for ever, so that a node that was down still deletes their data.
    pub(super) shards: BTreeMap<GroupId, Shard>,
    pub tenants: BTreeMap<TenantId, GroupId>,
    /// Kept for ever, because no id may be used again.
    pub(crate) retired: BTreeSet<NodeId>,
    pub(crate) trust: TrustBundle,
    pub(crate) version: u32,
    /// The moves that have not finished.
    pub moves: BTreeMap<TenantId, ListedMove>,
    /// The id of the latest move, or 0.
    pub last_move: Revision,
    /// The number of the root's incarnation, or 0.
    root_incarnation: Revision,
    pub recovery: Option<RootRecovery>,
    /// The clusters that this one was restored from, oldest first.
    pub(crate) predecessors: Vec<ClusterId>,
}

impl Directory {
    pub(crate) fn new(
        cluster: Option<ClusterId>,
        revision: Revision,
        listing: Listing,
        members: BTreeMap<NodeId, Peer>,
    ) -> Self {
        let Listing {
            shards,
            placements,
            moves,
            registrations,
            retired,
            trust,
            version,
            incarnation,
            recovery,
            predecessors,
        } = listing;
        let outside = registrations
            .into_iter()
            .map(|Registration { node, peer, client, region }| (node, Peer { peer, client, region }));
        Self {
            revision,
            cluster,
            root: members.keys().copied().collect(),
            nodes: outside.chain(members).collect(),
            shards: shards.into_iter().map(|shard| (shard.id, shard)).collect(),
            tenants: placements.into_iter().map(|placement| (placement.tenant, placement.shard)).collect(),
            retired: retired.into_iter().collect(),
            // Only the root admits nodes.
            trust: TrustBundle { join_tokens: BTreeMap::new(), ..trust },
            version,
            root_incarnation: incarnation,
            recovery,
            predecessors,
            last_move: moves.iter().map(|listed| listed.tenant_move.id).max().unwrap_or_default(),
            moves: moves
                .into_iter()
                .filter(|it| !it.phase.is_finished())
                .map(|it| (it.tenant_move.tenant.clone(), it))
                .collect(),
        }
    }

    /// Returns the shards other than the root, in the order of their creation.
    pub fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.values().filter(|shard| !shard.is_deleted())
    }

    pub fn named(&self, name: &str) -> Option<&Shard> {
        self.shards().find(|shard| shard.name == name)
    }

    pub fn name_of(&self, group: GroupId) -> &str {
        self.shards.get(&group).map_or(ROOT_NAME, |shard| &shard.name)
    }

    pub(super) fn location(&self, tenant: &TenantId) -> Location {
        match self.moves.get(tenant).filter(|listed| listed.phase != MovePhase::Releasing) {
            Some(listed) => Location::before(&listed.tenant_move),
            None => Location { epoch: self.revision, shard: self.tenants.get(tenant).copied().unwrap_or(ROOT_GROUP) },
        }
    }

    /// Returns whether a shard exists or has existed.
    pub(crate) fn has_listed(&self, group: GroupId) -> bool {
        group == ROOT_GROUP || self.shards.contains_key(&group)
    }

    /// Returns whether a recovered root accepts the backup of a later shard in place of the one that it lists under that name.
    pub(crate) fn may_replace(&self, name: &str, later: GroupId) -> bool {
        let both = self.recovery.as_ref().zip(self.named(name));
        !self.has_listed(later) && both.is_some_and(|(recovery, listed)| recovery.may_replace(listed, later))
    }

    pub(crate) fn incarnation(&self, group: GroupId) -> Revision {
        let listed = self.shards.get(&group).map(|shard| shard.incarnation);
        if group == ROOT_GROUP { self.root_incarnation } else { listed.unwrap_or_default() }
    }

    /// Returns the id under which the cluster was first initialised.
    pub(crate) fn origin(&self) -> Option<ClusterId> {
        self.predecessors.first().copied().or(self.cluster)
    }

    /// Returns whether a node was a member of a group that has been recovered without it.
    pub fn is_former_member(&self, node: NodeId) -> bool {
        let groups = self.shards.values().map(|shard| &shard.former).chain(self.recovery.iter().map(|it| &it.former));
        groups.into_iter().any(|former| former.contains(&node))
    }

    /// Returns the shards of which a node must keep no data.
    pub fn left_by(&self, node: NodeId) -> impl DoubleEndedIterator<Item = &Shard> {
        // A removed node is a member again if the shard was recovered from its data.
        let has_left = move |shard: &Shard| shard.removed.contains(&node) && !shard.members.contains_key(&node);
        self.shards.values().filter(move |shard| shard.is_deleted() || has_left(shard))
    }

    /// Returns the number of shards that a node hosts, with the root.
    pub fn load(&self, node: NodeId) -> usize {
        usize::from(self.root.contains(&node)) + self.shards().filter(|it| it.members.contains_key(&node)).count()
    }

    /// Returns the nodes that host a shard.
    pub fn hosts(&self, group: GroupId) -> Vec<NodeId> {
        if group == ROOT_GROUP {
            return self.root.iter().copied().collect();
        }
        self.shards.get(&group).map_or_default(|shard| shard.members.keys().copied().collect())
    }

    /// Returns the nodes that are no members of the root.
    pub fn outside(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.nodes.iter().filter(|(id, _)| !self.root.contains(id)).map(|(id, peer)| (*id, peer))
    }

    /// Returns whether the cluster has a shard or a node other than those of the root.
    pub fn is_sharded(&self) -> bool {
        self.shards().next().is_some() || self.outside().next().is_some()
    }

    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        let Self {
            revision: _,
            cluster: _,
            nodes,
            root,
            shards,
            tenants,
            retired,
            trust,
            version,
            moves,
            last_move,
            root_incarnation,
            recovery,
            predecessors,
        } = self;
        *nodes == other.nodes
            && *root == other.root
            && *shards == other.shards
            && *tenants == other.tenants
            && *retired == other.retired
            && *trust == other.trust
            && *version == other.version
            && *moves == other.moves
            && *last_move == other.last_move
            && *root_incarnation == other.root_incarnation
            && *recovery == other.recovery
            && *predecessors == other.predecessors
    }

    /// Reads the copy in a data folder.
    pub fn read(data_dir: &Path) -> io::Result<Self> {
        let bytes = match fs::read(data_dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            bytes => bytes?,
        };
        let body = bytes.split_first_chunk::<32>().filter(|(sum, body)| Sha256::digest(body)[..] == sum[..]);
        body.and_then(|(_, body)| codec::decode(body).ok()).ok_or_else(|| {
            io::Error::other(format!(
                "its file `{FILE}` is damaged: replace it with that of another node, or delete it if the root is running"
            ))
        })
    }

    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        let body = codec::encode(self);
        let unfinished = data_dir.join(FILE).with_extension("new");
        let mut file = File::create(&unfinished)?;
        file.write_all(&[&Sha256::digest(&body)[..], &body].concat())?;
        file.sync_all()?;
        fs::rename(&unfinished, data_dir.join(FILE))?;
        File::open(data_dir)?.sync_all()
    }
}
