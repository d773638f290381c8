//! Finds the shard of a tenant, also while it moves.
//!
//! The directory, the local replicas and the node that redirected a call may each know more than the others. Each of them names the
//! owner as of some revision of the root, and the latest wins.

use std::time::Duration;

use portcullis_machine::shard::moves::{Stage, Transit};
use portcullis_model::{
    ConsistencyToken, GroupId, Object, Revision, Right, SubjectFilter, SubjectIdSelector, TenantId, Timestamp,
    TupleFilter,
};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::resident::Resident;
use portcullis_storage::state::ServeState;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{CallScope, ShardError};
use crate::facets::Shards;
use crate::node::Node;
use crate::read::list::Source;
use crate::read::view::ViewError;

/// How long a call for a tenant that its shard lacks waits for a newer state, and then for a newer directory.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a source delays new calls for a fence that does not come.
const PAUSE_MS_MAX: u64 = 300;

/// The owner of a tenant as of a revision of the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Location {
    pub epoch: Revision,
    pub shard: GroupId,
}

/// Identifies one stay of a tenant in a shard. `None` while the shard does not own it.
pub type Residence = Option<Revision>;

/// What a replica knows of a tenant's moves. Unlike a [`Residence`], it shows a tenant that has come and gone between two looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Whereabouts {
    /// The id of the last move, if that leaves the tenant in another shard.
    away_by: Option<Revision>,
    arrived_at: Option<Revision>,
}

impl Whereabouts {
    /// Returns whether a move, and not a deletion, may be why this replica has lacked the tenant since `earlier`.
    pub fn has_moved_since(self, earlier: Self) -> bool {
        (self.away_by.is_some() && self.away_by != earlier.away_by)
            || (self.arrived_at.is_some() && self.arrived_at != earlier.arrived_at)
    }
}

impl Location {
    pub(super) fn before(tenant_move: &portcullis_machine::shard::moves::Move) -> Self {
        Self { epoch: Revision(tenant_move.id.0.saturating_sub(1)), shard: tenant_move.from }
    }
}

impl Shards<'_> {
    /// Returns the shard that a call for a tenant should go to. `known` is the location by which the call came here. If that shard is
    /// hosted here, waits while it is about to get the tenant and, for a new call, while it is about to give it up.
    pub async fn locate(
        self,
        tenant: &TenantId,
        known: Option<Location>,
        is_new: bool,
        deadline: Instant,
    ) -> Result<Location, ViewError> {
        if tenant.as_str() == "system" {
            return Ok(Location { epoch: Revision::default(), shard: ROOT_GROUP });
        }
        let mut attempts = 0;
        let mut refreshed = Ok(());
        loop {
            let location = self.latest_location(tenant, known);
            let Some(replica) = self.node.process.answering_replica(location.shard) else { return Ok(location) };
            let (next, owns, transit) = {
                let view = replica.reader.view();
                (view.revision.0 + 1, view.resident.owns(tenant), view.resident.transit(tenant).cloned())
            };
            // A root that is still catching up would later deny that another shard's tenant exists.
            let soon = if replica.is_root() { deadline } else { deadline.min(Instant::now() + REFRESH_TIMEOUT) };
            match transit.as_deref() {
                Some(Transit { stage: Stage::Leaving { paused: Some(at), .. }, .. }) if is_new => {
                    let left = PAUSE_MS_MAX.saturating_sub(replica.wall().reading.0.abs_diff(at.0));
                    let until = deadline.min(Instant::now() + Duration::from_millis(left));
                    if left == 0 || replica.group.wait_published(next, until).await.is_err() {
                        return Ok(location);
                    }
                }
                _ if owns => return Ok(location),
                Some(Transit { tenant_move, stage: Stage::Arriving(_) }) if tenant_move.id <= location.epoch => {
                    let published = replica.group.unless_cut_off(replica.group.wait_published(next, deadline)).await;
                    published.map_err(|_| ViewError::Moving(tenant.clone()))?;
                }
                // Either of these may find the tenant although the other fails.
                _ if attempts == 0 => drop((attempts += 1, replica.prove_fresh(soon).await)),
                _ if attempts == 1 => (attempts, refreshed) = (2, self.refresh(soon).await),
                Some(transit) if transit.stage.is_held() => return Err(ViewError::Moving(tenant.clone())),
                // Only a fresh directory can rule out that a tenant which has moved before is in another shard.
                Some(_) if refreshed.is_err() => return Err(ViewError::Moving(tenant.clone())),
                // The replica may have yet to see the arrival that the directory reports.
                _ if attempts == 2 && self.node.process.directory().last_move > Revision::default() => {
                    attempts += 1;
                    replica.prove_fresh(deadline).await?;
                }
                Some(_) | None => return Ok(location),
            }
        }
    }

    fn latest_location(self, tenant: &TenantId, known: Option<Location>) -> Location {
        let process = &self.node.process;
        let listed = process.directory().location(tenant);
        let best = known.map_or(listed, |known| known.max(listed));
        if process.replica(best.shard).is_some_and(|replica| replica.reader.view().resident.owns(tenant)) {
            return best;
        }
        process.replicas().iter().filter_map(|replica| replica.location_of(tenant)).fold(best, Location::max)
    }

    pub fn residence(self, tenant: &TenantId) -> Residence {
        let resident = &self.node.reader.view().resident;
        if resident.is_held(tenant) { None } else { resident.created(tenant) }
    }

    pub fn whereabouts(self, tenant: &TenantId) -> Whereabouts {
        let resident = &self.node.reader.view().resident;
        let away = resident.transit(tenant).filter(|transit| match transit.stage {
            Stage::Fenced { .. } | Stage::Left | Stage::Arriving(_) => true,
            Stage::Cancelled => transit.tenant_move.to == self.node.group_id,
            Stage::Leaving { .. } | Stage::Arrived | Stage::Settled => false,
        });
        Whereabouts {
            away_by: away.map(|transit| transit.tenant_move.id),
            arrived_at: resident.arrival(tenant).map(|arrival| arrival.revision),
        }
    }

    /// Returns whether the rights over a tenant extend to others, which any shard may own.
    pub fn has_children(self, source: &Source, tenant: &TenantId) -> Result<bool, ViewError> {
        let Object { object_type, key } = Right::scope(tenant);
        let subject = SubjectFilter { object_type, which: Some(SubjectIdSelector::One(key)), relation: None };
        let filter = TupleFilter { subject: Some(subject), ..TupleFilter::default() };
        Ok(!self.node.reads().relationships(source, &TenantId::system(), &filter, None, 1)?.found.items.is_empty())
    }

    /// Returns whether this replica has taken part in a move.
    pub fn has_moved_tenants(self) -> bool {
        self.node.reader.view().resident.transits().next().is_some()
    }

    /// Returns the revision from which this replica's records are about the present tenant of a name. The root has the changes to
    /// the rights over the tenants of all shards.
    pub fn records_begin(self, tenant: &TenantId) -> Result<Option<Revision>, ViewError> {
        if !self.node.is_root() {
            return Ok(self.node.reads().tenant_created(tenant));
        }
        let listed = self.node.reader.ownership(tenant).map_err(|error| ViewError::failed(&error))?;
        Ok(listed.owner.map(|(_, generation)| generation))
    }

    /// Fails if a time is from before a tenant came to this shard.
    pub fn require_after_arrival(self, tenant: &TenantId, time: Timestamp) -> Result<(), ViewError> {
        if self.node.reader.view().resident.arrival(tenant).is_none_or(|arrival| time >= arrival.at) {
            return Ok(());
        }
        self.require_since_arrival(
            tenant,
            ConsistencyToken { group: self.node.group_id, revision: Revision::default() },
            true,
        )
    }

    /// Makes a node that has just received its state route calls, if that state has shards. Otherwise it could answer for a tenant
    /// that a recovered root must not serve yet.
    pub async fn learn_of_shards(self, deadline: Instant) -> Result<(), ShardError> {
        let node = self.node;
        if self.serve_state() == ServeState::Empty {
            return Ok(());
        }
        // Its state is not visible to reads yet. If it does not become so, the call's own read reports that.
        if node.incarnation().is_none() && node.prove_fresh(deadline).await.is_err() {
            return Ok(());
        }
        if self.root_recovery()?.is_pending() || node.reader.shard_head().is_ok_and(|head| head.is_some()) {
            self.read_directory().await?;
        }
        if node.process.is_sharded() { Ok(()) } else { self.may_serve(CallScope::AnyTenant) }
    }

    /// Makes a node that knows of no shard find out whether there is one, before it denies that a tenant or a shard exists. A
    /// replica that is not fresh gives its own answer.
    pub async fn look_for_shards(self, deadline: Instant) -> Result<(), ShardError> {
        if self.node.cluster().is_none()
            || self.node.reads().prove_applied(crate::Part::Directory, deadline).await.is_err()
        {
            return Ok(());
        }
        self.read_directory().await
    }

    /// Returns whether this replica's state has shards. Unlike [`Process::is_sharded`](crate::Process::is_sharded), it does not lag.
    pub async fn exist(self) -> Result<bool, ShardError> {
        if !self.node.process.is_sharded() {
            self.read_directory().await?;
        }
        Ok(self.node.process.is_sharded())
    }

    /// Fails if a token is from before a tenant came to this shard, where its history begins.
    pub fn require_since_arrival(
        self,
        tenant: &TenantId,
        token: ConsistencyToken,
        is_time: bool,
    ) -> Result<(), ViewError> {
        match self.node.reader.view().resident.arrival(tenant) {
            Some(arrival) if token.group != self.node.group_id || token.revision < arrival.revision => {
                let from = self.node.process.directory().name_of(arrival.from).to_owned();
                Err(ViewError::Moved { tenant: tenant.clone(), from, at: arrival.at, is_time })
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Node {
    /// Returns what this replica knows about the owner of a tenant.
    fn location_of(&self, tenant: &TenantId) -> Option<Location> {
        let resident: &Resident = &self.reader.view().resident;
        if resident.owns(tenant) {
            let created = match self.reader.placement(tenant).ok()? {
                Some(placed) if !self.is_root() => placed.generation,
                Some(_) | None => resident.created(tenant)?,
            };
            let epoch = resident.arrival(tenant).map_or(created, |arrival| arrival.id);
            return Some(Location { epoch, shard: self.group_id });
        }
        let Transit { tenant_move, stage } = &**resident.transit(tenant)?;
        match stage {
            Stage::Fenced { .. } | Stage::Left => Some(Location { epoch: tenant_move.id, shard: tenant_move.to }),
            Stage::Arriving(_) => Some(Location::before(tenant_move)),
            Stage::Leaving { .. } | Stage::Arrived | Stage::Settled | Stage::Cancelled => None,
        }
    }
}
