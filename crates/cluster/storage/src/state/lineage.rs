//! The clusters whose state this one took over, by a restore or after a lost majority.

use portcullis_machine::command::Succession;
use portcullis_machine::shard::ShardCommand;
use portcullis_machine::shard::recovery::Incarnation;
use portcullis_machine::{Change, Command};
use portcullis_model::{ClusterId, GroupId, NodeId, Revision};
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::keys::{Keys, suffix};
use super::reader::Reader;
use super::reads::{Reads, StoreError};
use super::row;
use super::snapshot::Chunk;
use super::source::Source;
use super::table::Global;
use super::tables::cluster::{ADMITTED_NODE, ID, LINEAGE, RETIRED_NODE};
use super::tables::shards::{INCARNATION, REGISTRATION};
use crate::ROOT_GROUP;
use crate::codec::DecodeError;

/// A cluster's successions, oldest first. Empty if it was never restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(Vec<Succession>);

impl Lineage {
    /// Returns the id of the first cluster, if that is not this one.
    pub fn origin(&self) -> Option<ClusterId> {
        self.0.first().map(|succession| succession.previous)
    }

    /// Returns the successions, oldest first.
    pub fn successions(&self) -> &[Succession] {
        &self.0
    }

    /// Returns the ids in the names of the previous clusters' backups, oldest first.
    pub fn predecessors(&self) -> Vec<ClusterId> {
        self.0.iter().map(|succession| succession.previous).collect()
    }

    /// Looks for the lineage in the next chunk of a dump. Returns `None` if it may be in a later one.
    pub fn in_chunk(group: GroupId, chunk: &Chunk) -> Result<Option<Self>, DecodeError> {
        let lineage_key = LINEAGE.key(Keys { group }, Global, ());
        match chunk.decode_rows()?.into_iter().find(|(key, _)| *key >= lineage_key.as_bytes()) {
            Some((key, value)) if key == lineage_key.as_bytes() => row::decode(value).map(Some),
            found => Ok((found.is_some() || chunk.last).then(Self::default)),
        }
    }

    pub fn skipping(&self, revision: Revision) -> Option<&Succession> {
        self.0.iter().find(|succession| succession.last < revision && revision < succession.first)
    }

    /// Returns the succession that may have lost the write that a previous cluster acknowledged at a revision.
    pub fn losing(&self, revision: Revision) -> Option<&Succession> {
        self.0.iter().find(|succession| succession.committed < revision && revision < succession.first)
    }

    fn read(reads: &Reads) -> Result<Self, StoreError> {
        Ok(reads.get(&LINEAGE, Global, ())?.unwrap_or_default())
    }
}

impl Reader {
    pub fn lineage(&self) -> Result<Lineage, StoreError> {
        Lineage::read(&self.reads())
    }

    /// Returns the number of the group's incarnation, which is 0 if it was never recovered. `None` without a state.
    pub fn incarnation(&self) -> Result<Option<Revision>, StoreError> {
        let reads = self.reads();
        // A snapshot brings both rows at once, so the id is read first.
        let Some(_) = reads.get(&ID, Global, ())? else { return Ok(None) };
        Ok(Some(reads.get(&INCARNATION, Global, ())?.map_or_default(|it| it.number)))
    }

    /// Returns the id in the names of the group's backups. `None` without a state.
    pub fn series(&self) -> Result<Option<ClusterId>, StoreError> {
        let reads = self.reads();
        Ok(series(reads.keys.group, reads.get(&ID, Global, ())?, reads.get(&INCARNATION, Global, ())?))
    }
}

impl Batch<'_> {
    /// Records the succession that a change makes, if any, and frees the node ids that nothing uses any more.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only these commands carry a succession")]
    pub(super) fn note_succession(&mut self, change: &Change) -> Result<(), StoreError> {
        if change.result.is_err() {
            return Ok(());
        }
        let (succession, frees_ids) = match &change.command {
            Command::RestoreCluster(restore) => {
                if self.reads.get(&INCARNATION, Global, ())?.is_some() {
                    self.delete(&INCARNATION, Global, ())?;
                }
                (restore.succession, true)
            }
            Command::Shard(step) => {
                let ShardCommand::RecoverGroup(recover) = &**step else { return Ok(()) };
                (recover.succession, self.keys.group != ROOT_GROUP)
            }
            _ => return Ok(()),
        };
        if frees_ids {
            for table in [&ADMITTED_NODE, &RETIRED_NODE] {
                let rows: Vec<_> = self.reads.rows(&table.prefix(self.keys, Global)).collect::<Result<_, _>>()?;
                for (key, _) in rows {
                    let node =
                        NodeId(u64::from_be_bytes(suffix(&key).try_into().map_err(|_| StoreError::malformed(&key))?));
                    self.delete(table, Global, node)?;
                    if self.reads.get(&REGISTRATION, Global, node)?.is_some() {
                        self.delete(&REGISTRATION, Global, node)?;
                    }
                }
            }
        }
        let mut lineage = Lineage::read(self.reads)?;
        lineage.0.push(succession);
        self.set(&LINEAGE, &lineage)
    }
}

/// Each group has its own id, so that two which are given the same location do not overwrite each other. The root's is the cluster id.
pub(super) fn series(
    group: GroupId,
    cluster: Option<ClusterId>,
    incarnation: Option<Incarnation>,
) -> Option<ClusterId> {
    let of_group =
        |id: ClusterId| ClusterId((u128::from_be_bytes(id.0) ^ u128::from(group.0 ^ ROOT_GROUP.0)).to_be_bytes());
    cluster.map(|cluster| incarnation.map_or(of_group(cluster), |incarnation| incarnation.series))
}
