//! The first frame of a backup, which describes the rest.

use std::collections::BTreeSet;
use std::fmt;

use data_encoding::HEXLOWER;
use portcullis_machine::VERSION_SUPPORTED;
use portcullis_model::{ClusterId, GroupId, Region, Revision, Timestamp};
use portcullis_storage::state::{Dump, Header};
use serde_json::{Value, json};

use crate::frames::ReadError;

/// What a backup contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The id in its name, which is the cluster id only for a root that was never recovered beside its shards.
    pub cluster: ClusterId,
    /// `None` for the root.
    pub shard: Option<BackedUpShard>,
    /// The last entry that is included.
    pub revision: Revision,
    /// The term of that entry.
    pub term: u64,
    /// The time of the last command that is included.
    pub changed_at: Timestamp,
    /// When the backup began, by the clock of the node that made it.
    pub created_at: Timestamp,
    /// The active cluster version.
    pub cluster_version: u32,
    /// The node that made the backup.
    pub node: u64,
    /// That node's release.
    pub release: String,
    pub state_hash: [u8; 32],
    pub audit_size: u64,
    pub audit_root: [u8; 32],
    /// The Raft membership, as the state store keeps it.
    pub membership: Option<Vec<u8>>,
    /// The approximate number of rows, for showing progress.
    pub rows_estimate: u64,
    /// The cluster key of a secured cluster.
    pub cluster_key: Option<Secret>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackedUpShard {
    pub id: GroupId,
    pub name: String,
    pub regions: BTreeSet<Region>,
}

/// A key that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub [u8; 32]);

impl Manifest {
    pub fn shard_name(&self) -> &str {
        self.shard.as_ref().map_or(portcullis_machine::shard::ROOT_NAME, |shard| &shard.name)
    }

    /// Describes a dump. Returns `None` if its cluster is not initialised.
    pub fn of(dump: &Dump, node: u64, created_at: Timestamp, cluster_key: Option<Secret>) -> Option<Self> {
        let (term, index) = dump.header.applied?;
        Some(Self {
            cluster: dump.cluster?,
            shard: None,
            revision: Revision(index),
            term,
            changed_at: dump.changed_at,
            created_at,
            cluster_version: dump.cluster_version,
            node,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            state_hash: dump.header.sum,
            audit_size: dump.audit_size,
            audit_root: dump.audit_root,
            membership: dump.header.membership.clone(),
            rows_estimate: dump.rows_estimate,
            cluster_key,
        })
    }

    pub fn group(&self) -> GroupId {
        self.shard.as_ref().map_or(GroupId::FIRST, |shard| shard.id)
    }

    /// Returns the header with which a state store receives the rows.
    pub fn header(&self) -> Header {
        Header {
            applied: Some((self.term, self.revision.0)),
            membership: self.membership.clone(),
            sum: self.state_hash,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut json = json!({
            "cluster": self.cluster.to_string(),
            "revision": self.revision.0,
            "term": self.term,
            "changed_at_ms": self.changed_at.0,
            "created_at_ms": self.created_at.0,
            "cluster_version": self.cluster_version,
            "node": self.node,
            "release": self.release,
            "state_hash": HEXLOWER.encode(&self.state_hash),
            "audit_size": self.audit_size,
            "audit_root": HEXLOWER.encode(&self.audit_root),
            "membership": self.membership.as_ref().map(|membership| HEXLOWER.encode(membership)),
            "rows_estimate": self.rows_estimate,
            "cluster_key": self.cluster_key.as_ref().map(|key| HEXLOWER.encode(&key.0)),
        });
        if let Some(BackedUpShard { id, name, regions }) = &self.shard {
            let regions: Vec<String> = regions.iter().map(ToString::to_string).collect();
            json["shard"] = json!({ "id": id.0, "name": name, "regions": regions });
        }
        json.to_string().into_bytes()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, ReadError> {
        let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let manifest = Self::from_json(&json).ok_or(ReadError::Damaged("its manifest is invalid"))?;
        match manifest.cluster_version {
            found if found > VERSION_SUPPORTED => {
                Err(ReadError::Newer { what: "cluster version", found, supported: VERSION_SUPPORTED })
            }
            _ => Ok(manifest),
        }
    }

    fn from_json(json: &Value) -> Option<Self> {
        let number = |name: &str| json.get(name)?.as_u64();
        let time = |name: &str| json.get(name)?.as_i64().map(Timestamp);
        let bytes = |name: &str| HEXLOWER.decode(json.get(name)?.as_str()?.as_bytes()).ok();
        let hash = |name: &str| <[u8; 32]>::try_from(bytes(name)?).ok();
        let shard = |json: &Value| {
            let regions = json.get("regions")?.as_array()?.iter().map(|region| region.as_str()?.parse().ok());
            Some(BackedUpShard {
                id: GroupId(json.get("id")?.as_u64()?.try_into().ok()?),
                name: json.get("name")?.as_str()?.to_owned(),
                regions: regions.collect::<Option<_>>()?,
            })
        };
        Some(Self {
            shard: if let Some(json) = json.get("shard") { Some(shard(json)?) } else { None },
            cluster: json.get("cluster")?.as_str()?.parse().ok()?,
            revision: Revision(number("revision")?),
            term: number("term")?,
            changed_at: time("changed_at_ms")?,
            created_at: time("created_at_ms")?,
            cluster_version: number("cluster_version")?.try_into().ok()?,
            node: number("node")?,
            release: json.get("release")?.as_str()?.to_owned(),
            state_hash: hash("state_hash")?,
            audit_size: number("audit_size")?,
            audit_root: hash("audit_root")?,
            membership: if json.get("membership")?.is_null() { None } else { Some(bytes("membership")?) },
            rows_estimate: number("rows_estimate")?,
            cluster_key: if json.get("cluster_key")?.is_null() { None } else { Some(Secret(hash("cluster_key")?)) },
        })
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}
