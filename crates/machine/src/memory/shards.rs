//! The in-memory rows about shards.

use std::collections::BTreeMap;

use portcullis_model::{GroupId, Revision, TenantId};

use super::Memory;
use crate::Read;
use crate::shard::{Placement, Progress, Put, Records, Shard};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shards {
    listed: BTreeMap<GroupId, Shard>,
    placements: BTreeMap<TenantId, Placement>,
    head: Option<Revision>,
    progress: Option<Progress>,
}

impl Shards {
    pub(super) fn apply(&mut self, put: &Put) {
        match put {
            Put::Shard(shard) => drop(self.listed.insert(shard.id, Shard::clone(shard))),
            Put::Placement(placement) => drop(self.placements.insert(placement.tenant.clone(), placement.clone())),
            Put::NoPlacement(tenant) => drop(self.placements.remove(tenant)),
            // No command reads addresses.
            Put::Node(_) => {}
            Put::Head { revision, .. } => self.head = Some(*revision),
            Put::Progress(progress) => self.progress = Some(*progress),
        }
    }
}

impl Records for Memory {
    fn shards(&self) -> Read<Vec<Shard>> {
        Ok(self.shards.listed.values().cloned().collect())
    }

    fn placement(&self, tenant: &TenantId) -> Read<Option<Placement>> {
        Ok(self.shards.placements.get(tenant).cloned())
    }

    fn placements(&self) -> Read<Vec<Placement>> {
        Ok(self.shards.placements.values().cloned().collect())
    }

    fn shard_head(&self) -> Read<Option<Revision>> {
        Ok(self.shards.head)
    }

    fn shard_progress(&self) -> Read<Option<Progress>> {
        Ok(self.shards.progress)
    }
}
