//! The clusters whose state this one took over, by a restore or after a lost majority.

use portcullis_machine::command::{RestoreCluster, Succession};
use portcullis_model::{ClusterId, NodeId, Revision};
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::keys::{Keys, suffix};
use super::reader::Reader;
use super::reads::{Reads, StoreError};
use super::row;
use super::snapshot::Chunk;
use super::source::Source;
use super::table::Global;
use super::tables::cluster::{ADMITTED_NODE, LINEAGE, RETIRED_NODE};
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

    /// Returns the ids of the previous clusters, oldest first.
    pub fn predecessors(&self) -> Vec<ClusterId> {
        self.0.iter().map(|succession| succession.previous).collect()
    }

    /// Looks for the lineage in the next chunk of a dump. Returns `None` if it may be in a later one.
    pub fn in_chunk(chunk: &Chunk) -> Result<Option<Self>, DecodeError> {
        let lineage_key = LINEAGE.key(Keys { group: ROOT_GROUP }, Global, ());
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
}

impl Batch<'_> {
    /// Records a succession, and frees the node ids of the previous cluster.
    pub(super) fn succeed(&mut self, restore: &RestoreCluster) -> Result<(), StoreError> {
        for table in [&ADMITTED_NODE, &RETIRED_NODE] {
            let rows: Vec<_> = self.reads.rows(&table.prefix(self.keys, Global)).collect::<Result<_, _>>()?;
            for (key, _) in rows {
                let node = suffix(&key).try_into().map_err(|_| StoreError::malformed(&key))?;
                self.delete(table, Global, NodeId(u64::from_be_bytes(node)))?;
            }
        }
        let mut lineage = Lineage::read(self.reads)?;
        lineage.0.push(restore.succession);
        self.set(&LINEAGE, &lineage)
    }
}
