//! The directory as a node knows it, and its file. The file lets a node start its shards while the root is unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use portcullis_consensus::Peer;
use portcullis_machine::shard::{ROOT_NAME, Registration, Shard};
use portcullis_model::{ClusterId, GroupId, NodeId, Revision, TenantId, Trust};
use portcullis_storage::state::Listing;
use portcullis_storage::{ROOT_GROUP, codec};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const FILE: &str = "directory";

/// The cluster's nodes and shards, and the tenants outside the root. It is empty until the cluster has a shard or a node outside
/// the root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// The root's revision at which it was read.
    pub revision: Revision,
    pub(super) cluster: Option<ClusterId>,
    pub nodes: BTreeMap<NodeId, Peer>,
    /// The members of the root.
    pub root: BTreeSet<NodeId>,
    pub(super) shards: BTreeMap<GroupId, Shard>,
    pub tenants: BTreeMap<TenantId, GroupId>,
    pub(crate) retired: BTreeSet<NodeId>,
    pub(crate) trust: Trust,
    pub(super) version: u32,
}

impl Directory {
    pub(super) fn new(
        cluster: Option<ClusterId>,
        revision: Revision,
        listing: Listing,
        members: BTreeMap<NodeId, Peer>,
    ) -> Self {
        let Listing { shards, placements, registrations, retired, trust, version } = listing;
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
            trust: Trust { join_tokens: BTreeMap::new(), ..trust },
            version,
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

    /// Returns whether a shard exists or has existed.
    pub(crate) fn has_listed(&self, group: GroupId) -> bool {
        group == ROOT_GROUP || self.shards.contains_key(&group)
    }

    /// Returns the nodes that host a shard.
    pub fn hosts(&self, group: GroupId) -> Vec<NodeId> {
        if group == ROOT_GROUP {
            return self.root.iter().copied().collect();
        }
        self.shards.get(&group).map(|shard| shard.members.keys().copied().collect()).unwrap_or_default()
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
        let Self { revision: _, cluster: _, nodes, root, shards, tenants, retired, trust, version } = other;
        (&self.nodes, &self.root, &self.shards, &self.tenants, &self.retired, &self.trust, &self.version)
            == (nodes, root, shards, tenants, retired, trust, version)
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
                "its file `{FILE}` is damaged: replace it with that of another node, or delete it"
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
