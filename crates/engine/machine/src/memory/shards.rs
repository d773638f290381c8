//! The in-memory rows about shards.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{GroupId, Revision, Tenant, TenantId};

use super::Memory;
use crate::Read;
use crate::shard::moves::{self, Arrival, ListedMove, Transit};
use crate::shard::recovery::{Directory, Recoveries, RootRecovery};
use crate::shard::{HistoryHash, Placement, Progress, Put, Records, Shard};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shards {
    listed: BTreeMap<GroupId, Shard>,
    placements: BTreeMap<TenantId, Placement>,
    moves: BTreeMap<TenantId, ListedMove>,
    transits: BTreeMap<TenantId, Transit>,
    head: Option<Revision>,
    progress: Option<Progress>,
    history: Option<HistoryHash>,
    recovery: Option<RootRecovery>,
    recoveries: Recoveries,
    owners: Directory,
    withheld: BTreeSet<TenantId>,
}

impl Shards {
    pub(super) fn apply(&mut self, put: &Put) {
        match put {
            Put::Shard(shard) => drop(self.listed.insert(shard.id, Shard::clone(shard))),
            Put::Placement(placement) => drop(self.placements.insert(placement.tenant.clone(), placement.clone())),
            Put::NoPlacement(tenant) => drop(self.placements.remove(tenant)),
            Put::Move(listed) => drop(self.moves.insert(listed.tenant_move.tenant.clone(), ListedMove::clone(listed))),
            // No command reads these.
            Put::Node(_) | Put::Incarnation(_) => {}
            Put::Recovery(recovery) => self.recovery = Some(RootRecovery::clone(recovery)),
            Put::Recoveries(recoveries) => self.recoveries = Recoveries::clone(recoveries),
            Put::Owner(tenant, Some(owner)) => _ = self.owners.insert(tenant.clone(), *owner),
            Put::Owner(tenant, None) => _ = self.owners.remove(tenant),
            Put::Withheld(tenant, true) => _ = self.withheld.insert(tenant.clone()),
            Put::Withheld(tenant, false) => _ = self.withheld.remove(tenant),
            Put::Head { revision, .. } => self.head = Some(*revision),
            Put::Progress(progress) => self.progress = Some(*progress),
            Put::History(history) => self.history = Some(*history),
        }
    }
}

impl Memory {
    /// Returns a shard's copy of the root's tenants.
    pub fn owners(&self) -> &Directory {
        &self.shards.owners
    }

    /// Returns the history that a shard has copied.
    pub fn history_hash(&self) -> Option<HistoryHash> {
        self.shards.history
    }

    pub(super) fn apply_move(&mut self, tenant: &TenantId, put: &moves::Put) {
        match put {
            moves::Put::Transit(transit) => drop(self.shards.transits.insert(tenant.clone(), Transit::clone(transit))),
            moves::Put::Copy { rows } => rows.iter().for_each(|row| self.apply_effect(row)),
            moves::Put::Arrival(arrival) => self.contents_mut(tenant).arrival = Some(*arrival),
            moves::Put::Event(_) => {}
        }
    }
}

impl Records for Memory {
    fn recoveries(&self) -> Read<Recoveries> {
        Ok(self.shards.recoveries.clone())
    }

    fn is_withheld(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.shards.withheld.contains(tenant))
    }

    fn own_tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>> {
        Ok(self.contents(tenant).map(|contents| contents.tenant.clone()))
    }

    fn tenants(&self) -> Read<Vec<Tenant>> {
        Ok(self.tenants.values().map(|contents| contents.tenant.clone()).collect())
    }

    fn root_recovery(&self) -> Read<Option<RootRecovery>> {
        Ok(self.shards.recovery.clone())
    }

    fn listed_move(&self, tenant: &TenantId) -> Read<Option<ListedMove>> {
        Ok(self.shards.moves.get(tenant).cloned())
    }

    fn listed_moves(&self) -> Read<Vec<ListedMove>> {
        Ok(self.shards.moves.values().cloned().collect())
    }

    fn transit(&self, tenant: &TenantId) -> Read<Option<Transit>> {
        Ok(self.shards.transits.get(tenant).cloned())
    }

    fn transits(&self) -> Read<Vec<Transit>> {
        Ok(self.shards.transits.values().cloned().collect())
    }

    fn arrival(&self, tenant: &TenantId) -> Read<Option<Arrival>> {
        Ok(self.contents(tenant).and_then(|contents| contents.arrival))
    }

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
