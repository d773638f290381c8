//! The directory of shards, and the rows that the root supplies to their copies of `system`.
//!
//! The root follows the chain of [`Put::Head`] back to a shard's position, and converts those changes to rows. If it
//! cannot, it supplies a dump (S3 in [`portcullis_machine::shard::copy`]).

use portcullis_machine::shard::copy::{Row, Rows, listed_tenant};
use portcullis_machine::shard::moves::{Arrival, ListedMove, Transit};
use portcullis_machine::shard::recovery::{Incarnation, Ownership, Recoveries, RootRecovery, directory};
use portcullis_machine::shard::{
    HistoryHash, Phase, Placement, Progress, Put, Records, Registration, Shard, ShardCommand, relayed_tenant,
};
use portcullis_machine::{Change, Command, Effect, Read, elevation, old_rules};
use portcullis_model::{
    ClusterId, GroupId, LockId, NodeId, Revision, Subject, Tenant, TenantId, TrustBundle, TupleFilter,
};
use serde::{Deserialize, Serialize};

use super::cluster::{
    ADMITTED_NODE, CHANGE, CLUSTER, LINEAGE, MEMBERSHIP, NOT_BEFORE, RETIRED_NODE, RIGHTS_REDUCED, TRUST, VERSION,
};
use super::constraints::TERMS;
use super::deactivations::DEACTIVATION;
use super::externals::EXTERNAL;
use super::grants::GRANT;
use super::locks::LOCK;
use super::moves::{ARRIVAL, LISTED_MOVE, TRANSIT};
use super::roles::ROLE;
use super::tenants::TENANT;
use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::keys::{suffix, texts};
use crate::state::latest::{Latest, LatestReader};
use crate::state::reader::Reader;
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::source::{Page, Source};
use crate::state::table::{Erase, Global, Kind, Single, Table, tables};

/// The most changes that a shard catches up with one by one. Beyond that, it takes a dump.
const CHANGES_MAX: usize = 1_000;

tables! {
    #[kept(Forever("shard IDs are not reused"))]
    SHARD: Table<Global, u64, Shard> = Table::new(0x12, Kind::Hashed, Erase::Skip);
    /// In the root, the tenants of all other shards. In another shard, its own.
    #[kept(Live)]
    PLACEMENT: Table<Global, TenantId, Placement> = Table::new(0x13, Kind::Hashed, Erase::Skip);
    #[kept(Forever("node IDs are not reused"))]
    REGISTRATION: Table<Global, NodeId, Registration> = Table::new(0x14, Kind::Hashed, Erase::Skip);
    /// In a shard other than the root, the shard and the generation of every tenant.
    #[kept(Live)]
    OWNER: Table<Global, TenantId, Placement> = Table::new(0x17, Kind::Hashed, Erase::Skip);
    /// The disputed tenants that this shard withholds.
    #[kept(Live)]
    WITHHELD: Table<Global, TenantId, TenantId> = Table::new(0x18, Kind::Hashed, Erase::Skip).cached();
}

pub(in crate::state) static HEAD: Single<Revision> = CLUSTER.single("shard-head");
pub(in crate::state) static PROGRESS: Single<Progress> = CLUSTER.single("shard-progress");
pub(in crate::state) static ROOT_HISTORY: Single<HistoryHash> = CLUSTER.single("root-history");
pub(in crate::state) static INCARNATION: Single<Incarnation> = CLUSTER.single("incarnation");
pub(in crate::state) static RECOVERY: Single<RootRecovery> = CLUSTER.single("root-recovery");
pub(in crate::state) static RECOVERIES: Single<Recoveries> = CLUSTER.single("recoveries");

/// The root's rows that every node follows.
#[derive(Clone, Debug)]
pub struct Listing {
    pub shards: Vec<Shard>,
    pub placements: Vec<Placement>,
    /// The last move of each tenant.
    pub moves: Vec<ListedMove>,
    /// The nodes that joined without the root and have not been removed.
    pub registrations: Vec<Registration>,
    pub retired: Vec<NodeId>,
    pub trust: TrustBundle,
    pub version: u32,
    /// The number of the root's incarnation, or 0.
    pub incarnation: Revision,
    pub recovery: Option<RootRecovery>,
    /// The clusters that this one was restored from, oldest first.
    pub predecessors: Vec<ClusterId>,
}

/// What brings a shard's copy to the root's head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supply {
    pub position: Revision,
    /// Whether the rows are the whole copy, instead of its changes.
    pub is_dump: bool,
    pub reduces_rights: bool,
    pub rows: Vec<Row>,
}

impl Batch<'_> {
    pub(super) fn write_shards(&mut self, put: &Put) -> Result<(), StoreError> {
        match put {
            Put::Shard(shard) => self.put(&SHARD, Global, u64::from(shard.id.0), shard),
            Put::Placement(placement) => self.put(&PLACEMENT, Global, &placement.tenant, placement),
            Put::NoPlacement(tenant) => self.delete(&PLACEMENT, Global, tenant),
            Put::Node(registration) => self.put(&REGISTRATION, Global, registration.node, registration),
            Put::Head { revision, .. } => self.set(&HEAD, revision),
            Put::Move(listed) => self.put(&LISTED_MOVE, Global, &listed.tenant_move.tenant, listed),
            Put::Progress(progress) => self.set(&PROGRESS, progress),
            Put::History(history) => self.set(&ROOT_HISTORY, history),
            Put::Incarnation(incarnation) => self.set(&INCARNATION, incarnation),
            Put::Recovery(recovery) => self.set(&RECOVERY, recovery),
            Put::Recoveries(recoveries) => self.set(&RECOVERIES, recoveries),
            Put::Owner(tenant, Some((shard, generation))) => {
                let placement = Placement { tenant: tenant.clone(), shard: *shard, generation: *generation };
                self.put(&OWNER, Global, tenant, &placement)
            }
            Put::Owner(tenant, None) => self.delete(&OWNER, Global, tenant),
            Put::Withheld(tenant, true) => self.put(&WITHHELD, Global, tenant, tenant),
            Put::Withheld(tenant, false) => self.delete(&WITHHELD, Global, tenant),
        }
    }
}

pub(super) fn update(resident: &mut Resident, put: &Put) {
    match put {
        Put::Withheld(tenant, is_withheld) => resident.withhold(tenant, *is_withheld),
        Put::Recoveries(recoveries) => resident.put_recoveries(Recoveries::clone(recoveries)),
        Put::Shard(_)
        | Put::Placement(_)
        | Put::NoPlacement(_)
        | Put::Node(_)
        | Put::Head { .. }
        | Put::Progress(_)
        | Put::Move(_)
        | Put::Incarnation(_)
        | Put::Recovery(_)
        | Put::Owner(..)
        | Put::History(_) => {}
    }
}

/// Commands read the live rows, and a recovery reads a snapshot.
macro_rules! records {
    ($($source:ty),*) => {$(
        impl Records for $source {
            fn recoveries(&self) -> Read<Recoveries> {
                Ok(self.get(&RECOVERIES, Global, ())?.unwrap_or_default())
            }

            fn is_withheld(&self, tenant: &TenantId) -> Read<bool> {
                Ok(self.get(&WITHHELD, Global, tenant)?.is_some())
            }

            fn own_tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>> {
                Ok(self.get(&TENANT, Global, tenant)?)
            }

            fn tenants(&self) -> Read<Vec<Tenant>> {
                Ok(self.all(&TENANT, Global)?)
            }

            fn root_recovery(&self) -> Read<Option<RootRecovery>> {
                Ok(self.get(&RECOVERY, Global, ())?)
            }

            fn listed_move(&self, tenant: &TenantId) -> Read<Option<ListedMove>> {
                Ok(self.get(&LISTED_MOVE, Global, tenant)?)
            }

            fn listed_moves(&self) -> Read<Vec<ListedMove>> {
                Ok(self.all(&LISTED_MOVE, Global)?)
            }

            fn transit(&self, tenant: &TenantId) -> Read<Option<Transit>> {
                Ok(self.get(&TRANSIT, Global, tenant)?)
            }

            fn transits(&self) -> Read<Vec<Transit>> {
                Ok(self.all(&TRANSIT, Global)?)
            }

            fn arrival(&self, tenant: &TenantId) -> Read<Option<Arrival>> {
                Ok(self.get(&ARRIVAL, tenant, ())?)
            }

            fn shards(&self) -> Read<Vec<Shard>> {
                Ok(self.all(&SHARD, Global)?)
            }

            fn listed_shard(&self, id: GroupId) -> Read<Option<Shard>> {
                Ok(self.get(&SHARD, Global, u64::from(id.0))?)
            }

            fn placement(&self, tenant: &TenantId) -> Read<Option<Placement>> {
                Ok(self.get(&PLACEMENT, Global, tenant)?)
            }

            fn placements(&self) -> Read<Vec<Placement>> {
                Ok(self.all(&PLACEMENT, Global)?)
            }

            fn shard_head(&self) -> Read<Option<Revision>> {
                Ok(self.get(&HEAD, Global, ())?)
            }

            fn shard_progress(&self) -> Read<Option<Progress>> {
                Ok(self.get(&PROGRESS, Global, ())?)
            }
        }
    )*};
}

records!(Reads, Latest);

impl Reads {
    /// Makes a batch continue the present position, for the mutant `CopyOfAnyPosition`.
    pub(in crate::state) fn make_copy_fit(&self, command: &mut Command) {
        if let Command::Shard(step) = command
            && let ShardCommand::CopySystem(copy) = &mut **step
            && let Ok(Some(Progress { position, .. })) = self.shard_progress()
        {
            copy.continues = position;
            copy.position = copy.position.max(Revision(position.0 + 1));
        }
    }
}

impl Reader {
    /// Returns the root's latest change that shards follow; `None` while the directory is empty.
    pub fn shard_head(&self) -> Result<Option<Revision>, StoreError> {
        self.reads().get(&HEAD, Global, ())
    }

    pub fn shard_progress(&self) -> Result<Option<Progress>, StoreError> {
        self.reads().get(&PROGRESS, Global, ())
    }

    pub fn placement(&self, tenant: &TenantId) -> Result<Option<Placement>, StoreError> {
        self.reads().get(&PLACEMENT, Global, tenant)
    }
}

impl LatestReader {
    pub fn shards(&self) -> Result<Vec<Shard>, StoreError> {
        self.rows.all(&SHARD, Global)
    }

    /// Like [`Self::tenants`], with those that are placed in other shards.
    pub fn all_tenants(&self, after: Option<&[u8]>, max: usize) -> Result<Page<Tenant>, StoreError> {
        let own = self.tenants(after, max)?;
        let placed = self.rows.page(&PLACEMENT, Global, after, max)?;
        let has_more = own.next.is_some() || placed.next.is_some();
        let placed = placed.items.into_iter().map(|it| Tenant { id: it.tenant, created: it.generation });
        let mut items: Vec<Tenant> = own.items.into_iter().chain(placed).collect();
        items.sort_by(|a, b| a.id.as_str().cmp(b.id.as_str()));
        items.dedup_by(|a, b| a.id == b.id);
        let has_more = has_more || items.len() > max;
        items.truncate(max);
        let cursor = |last: &Tenant| suffix(PLACEMENT.key(self.rows.keys(), Global, &last.id).as_bytes()).to_vec();
        let next = if has_more { items.last().map(cursor) } else { None };
        Ok(Page { items, next })
    }

    /// Returns a shard's progress, and its own last revision at which a caller lost a right.
    pub fn copied_rights(&self) -> Result<(Option<Progress>, Revision), StoreError> {
        Ok((self.rows.get(&PROGRESS, Global, ())?, self.rows.get(&RIGHTS_REDUCED, Global, ())?.unwrap_or_default()))
    }

    /// Returns the encoded membership as of this revision.
    pub fn membership(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.rows.get(&MEMBERSHIP, Global, ())
    }

    pub fn listing(&self) -> Result<Listing, StoreError> {
        let rows = &self.rows;
        let node = |key: &[u8], _: &[u8]| {
            let id = suffix(key).try_into().map_err(|_| StoreError::malformed(key))?;
            Ok(Some(NodeId(u64::from_be_bytes(id))))
        };
        let retired = rows.scan(&RETIRED_NODE.prefix(rows.keys(), Global), None, usize::MAX, node)?.items;
        let admitted = rows.scan(&ADMITTED_NODE.prefix(rows.keys(), Global), None, usize::MAX, node)?.items;
        let mut registrations = rows.all(&REGISTRATION, Global)?;
        registrations.retain(|registered| admitted.contains(&registered.node) && !retired.contains(&registered.node));
        Ok(Listing {
            shards: self.shards()?,
            placements: rows.all(&PLACEMENT, Global)?,
            moves: rows.all(&LISTED_MOVE, Global)?,
            registrations,
            retired,
            trust: rows.get(&TRUST, Global, ())?.unwrap_or_default(),
            version: self.version()?,
            incarnation: rows.get(&INCARNATION, Global, ())?.map_or_default(|it| it.number),
            recovery: rows.get(&RECOVERY, Global, ())?,
            predecessors: rows.get(&LINEAGE, Global, ())?.unwrap_or_default().predecessors(),
        })
    }

    /// Returns what a shard at the position `after` lacks, if anything. Only for the root.
    pub fn supply(&self, shard: GroupId, after: Revision) -> Result<Option<Supply>, StoreError> {
        let Some(position) = self.rows.get(&HEAD, Global, ())?.filter(|head| *head > after) else { return Ok(None) };
        // After a recovery, the shard may have rows that no change removes.
        let is_recovery = |effect: &Effect| {
            matches!(effect, Effect::Shard(Put::Shard(it)) if it.id == shard && it.state == Phase::Recovering)
                || matches!(effect, Effect::Shard(Put::Recovery(_) | Put::Recoveries(_)))
                // A version may add kinds of rows to the copy.
                || matches!(effect, Effect::ActiveVersion(version) if *version >= old_rules::GENERATIONS)
        };
        let Some(effects) = self.followed_effects(after, position)?.filter(|effects| !effects.iter().any(is_recovery))
        else {
            let rows = self.rows_for(shard, &self.dump_effects(shard)?)?;
            return Ok(Some(Supply { position, is_dump: true, reduces_rights: true, rows }));
        };
        let reduces_rights = effects.iter().any(|effect| matches!(effect, Effect::RightsReduced(_)));
        Ok(Some(Supply { position, is_dump: false, reduces_rights, rows: self.rows_for(shard, &effects)? }))
    }

    /// Returns the removals among the changes after a position, whose rows are `applied` (S8).
    pub fn removals(&self, shard: GroupId, after: Revision, applied: &Self) -> Result<Vec<Row>, StoreError> {
        let system = TenantId::system();
        let mut locks = applied.locks(&system, None, usize::MAX)?.items;
        let replaces = |id: &LockId| locks.iter().any(|lock| lock.id == *id);
        let mut rows = self.rows_for(shard, &self.followed_since(after)?.unwrap_or_default())?;
        // A lock that takes the id of another lifts that one, and so does leaving a locked group.
        rows.retain(|row| row.only_removes() && !matches!(row, Row::Lock(id, _) if replaces(id)));
        locks.extend(self.locks(&system, None, usize::MAX)?.items);
        if locks.iter().any(|lock| matches!(lock.target.as_subject(), Subject::Userset { .. })) {
            rows.retain(|row| !matches!(row, Row::Relationship(..)));
        }
        Ok(rows)
    }

    /// Returns whether the changes after a position have certainly left the [`Listing`] as it was.
    pub fn has_same_listing(&self, since: Revision) -> Result<bool, StoreError> {
        let is_of_callers = |effect: &Effect| {
            matches!(
                effect,
                Effect::Shard(Put::Head { .. })
                    | Effect::PutRole { .. }
                    | Effect::DeleteRole { .. }
                    | Effect::PutGrant { .. }
                    | Effect::PutRelationship { .. }
                    | Effect::DeleteRelationship { .. }
                    | Effect::PutLock { .. }
                    | Effect::DeleteLock { .. }
                    | Effect::PutDeactivation { .. }
                    | Effect::DeleteDeactivation { .. }
                    | Effect::PutNotBefore { .. }
                    | Effect::Elevation { .. }
                    | Effect::Alert { .. }
                    | Effect::TokenGroups { .. }
                    | Effect::RightsReduced(_)
                    | Effect::Remember { .. }
                    | Effect::Forget { .. }
            )
        };
        Ok(self.followed_since(since)?.is_some_and(|effects| effects.iter().all(is_of_callers)))
    }

    fn followed_since(&self, after: Revision) -> Result<Option<Vec<Effect>>, StoreError> {
        self.followed_effects(after, self.rows.get(&HEAD, Global, ())?.unwrap_or_default())
    }

    /// Returns the row that identifies the root's history up to a position, once every node can read it (S7).
    pub fn history_row(&self, position: Revision) -> Result<Option<Row>, StoreError> {
        let is_active = self.version()? >= old_rules::HISTORY_HASH;
        is_active.then(|| self.history_hash(position).map(Row::History)).transpose()
    }

    /// Converts the root's effects. A relay's grant that is older than its tenant is void, which the shard could not tell if it
    /// copied both at once.
    fn rows_for(&self, shard: GroupId, effects: &[Effect]) -> Result<Vec<Row>, StoreError> {
        let mut rows = Rows::default();
        let (has_generations, version) = (self.has_generations()?, self.version()?);
        for effect in effects {
            if has_generations && let Some(tenant) = listed_tenant(effect) {
                rows.insert(Row::Owner(tenant.clone(), Ownership::read(&self.rows, tenant).map_err(unreadable)?.owner));
            }
            let Some(row) = Row::of(effect, shard).filter(|row| row.exists_at(version)) else { continue };
            if let Effect::PutGrant { grant, .. } = effect
                && let Some(tenant) = relayed_tenant(&grant.scope)
                && self.rows.get(&PLACEMENT, Global, &tenant)?.is_some_and(|placed| grant.created < placed.generation)
            {
                rows.insert(Row::Grant(grant.id.clone(), None));
            } else {
                rows.insert(row);
            }
        }
        Ok(rows.into_vec())
    }

    /// Returns the effects of the followed changes after a position, oldest first. Returns `None` if they cannot bring a copy up
    /// to date: it is empty, a record was pruned, or an erasure may have rewritten the names by which rows are deleted.
    fn followed_effects(&self, after: Revision, head: Revision) -> Result<Option<Vec<Effect>>, StoreError> {
        if after == Revision::default() {
            return Ok(None);
        }
        let mut changes = Vec::new();
        let mut next = head;
        while next > after {
            let Some(change) = self.rows.get(&CHANGE, Global, next)? else { return Ok(None) };
            let erases = change.effects.iter().any(|effect| matches!(effect, Effect::EraseSubject { .. }));
            if erases || changes.len() >= CHANGES_MAX {
                return Ok(None);
            }
            let Some(previous) = previous_head(&change) else {
                return Ok(None);
            };
            next = previous;
            changes.push(change.effects);
        }
        // A position that the chain skips is not from this root's history.
        Ok((next == after).then(|| changes.into_iter().rev().flatten().collect()))
    }

    /// Returns the whole copy of a shard as it is in that shard.
    pub fn dump(&self, shard: GroupId) -> Result<Rows, StoreError> {
        let (effects, version) = (self.dump_effects(shard)?, self.version()?);
        Ok(effects.iter().filter_map(|effect| Row::of(effect, shard)).filter(|row| row.exists_at(version)).collect())
    }

    fn version(&self) -> Result<u32, StoreError> {
        Ok(self.rows.get(&VERSION, Global, ())?.unwrap_or(1))
    }

    fn has_generations(&self) -> Result<bool, StoreError> {
        Ok(self.version()? >= old_rules::GENERATIONS)
    }

    /// Returns effects that write all rows of a copy.
    fn dump_effects(&self, shard: GroupId) -> Result<Vec<Effect>, StoreError> {
        let rows = &self.rows;
        let system = TenantId::system();
        let tenant = || system.clone();
        let mut effects = Vec::from_iter(rows.get(&VERSION, Global, ())?.map(Effect::ActiveVersion));
        let listed = rows.get(&SHARD, Global, u64::from(shard.0))?;
        effects.extend(listed.map(|listed| Effect::Shard(Put::Shard(listed.into()))));
        effects.extend(rows.all(&PLACEMENT, Global)?.into_iter().map(|it| Effect::Shard(Put::Placement(it))));
        let owners = if rows.get(&PROGRESS, Global, ())?.is_none() && self.has_generations()? {
            directory(rows).map_err(unreadable)?
        } else {
            rows.all(&OWNER, Global)?.into_iter().map(|it| (it.tenant, (it.shard, it.generation))).collect()
        };
        effects.extend(owners.into_iter().map(|(tenant, owner)| Effect::Shard(Put::Owner(tenant, Some(owner)))));
        effects.extend(rows.get(&RECOVERIES, Global, ())?.map(|it| Effect::Shard(Put::Recoveries(it.into()))));
        effects.extend(rows.all(&ROLE, &system)?.into_iter().map(|role| Effect::PutRole { tenant: tenant(), role }));
        for grant in rows.all(&GRANT, &system)? {
            // The first grant of an API key names its default tenant, also after a rotation has ended it.
            let terms = rows.get(&TERMS, &system, &grant.id)?;
            let terms = terms.filter(|it| {
                !it.tags.is_empty() || (grant.state.is_live() && portcullis_machine::shard::copy::is_copied(it))
            });
            if grant.state.is_live() || terms.is_some() {
                effects.push(Effect::PutGrant { tenant: tenant(), grant: grant.into() });
            }
            let put = terms.map(|terms| elevation::Put::Terms(terms.into()));
            effects.extend(put.map(|put| Effect::Elevation { tenant: tenant(), put }));
        }
        let tuples = self.relationships(&system, &TupleFilter::default(), None, usize::MAX)?.items;
        effects.extend(tuples.into_iter().map(|tuple| Effect::put(tenant(), tuple)));
        let locks = rows.all(&LOCK, &system)?.into_iter();
        effects.extend(locks.map(|lock| Effect::PutLock { tenant: tenant(), lock: lock.into() }));
        let deactivations = rows.all(&DEACTIVATION, &system)?.into_iter();
        effects.extend(deactivations.map(|it| Effect::PutDeactivation { tenant: tenant(), deactivation: it.into() }));
        let contracts = rows.all(&EXTERNAL, &system)?.into_iter().map(|it| elevation::Put::External(it.into()));
        effects.extend(contracts.map(|put| Effect::Elevation { tenant: tenant(), put }));
        let not_before = rows.scan(&NOT_BEFORE.prefix(rows.keys(), Global), None, usize::MAX, |key, value| {
            let subject = texts(suffix(key), 0).first().and_then(|text| text.parse().ok());
            let subject = subject.ok_or_else(|| StoreError::malformed(key))?;
            Ok(Some(Effect::PutNotBefore { subject, time: decode(key, value)? }))
        });
        effects.extend(not_before?.items);
        Ok(effects)
    }
}

/// Recovers the error of one of this module's [`Records`].
pub(in crate::state) fn unreadable(error: portcullis_machine::Unreadable) -> StoreError {
    *error.0.downcast().expect("INVARIANT: these records fail only with a `StoreError`")
}

/// Returns the followed change before this one.
fn previous_head(change: &Change) -> Option<Revision> {
    let previous =
        |effect: &Effect| if let Effect::Shard(Put::Head { previous, .. }) = effect { Some(*previous) } else { None };
    change.effects.iter().find_map(previous)
}
