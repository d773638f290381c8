//! Reading the published state.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::Guard;
use portcullis_lease::Configuration;
use portcullis_machine::command::{DueEnd, DueLock, DueRelationship, DueStart};
use portcullis_machine::elevation::DueRequest;
use portcullis_machine::elevation::access_review::CompleteReview;
use portcullis_machine::{Change, Effect, IdempotencyRecordKey, Read, Remembered, State};
use portcullis_model::{
    ClusterId, Grant, GrantId, GrantState, Lock, LockId, NodeId, Region, Relationship, Revision, TenantId, Timestamp,
    Trust,
};

use super::compaction::{self, CompactionRange};
use super::db_snapshot::DbSnapshot;
use super::historical::HistoricalReader;
use super::keys::Table;
use super::reads::{RawRow, Reads, StoreError};
use super::row;
use super::spilled::{Earlier, Spilled, Stored};
use super::store::{Shared, update};
use super::sum::Sum;
use crate::codec::DecodeError;
use crate::resident::Resident;

/// An immutable published version of the data that checks read.
#[derive(Debug)]
pub struct View {
    /// The in-memory index.
    pub resident: Resident,
    /// The last entry that it includes.
    pub revision: Revision,
    /// The matching database snapshot. Present only if a tenant is spilled.
    pub(super) still: Option<Arc<DbSnapshot>>,
    /// The relationships changed since `revision`, if the database snapshot is newer.
    pub(super) earlier: Option<Earlier>,
}

impl View {
    /// Creates a view without a database snapshot. It must be entirely in memory, or never be used to read a spilled
    /// tenant.
    pub fn in_memory(resident: Resident, revision: Revision) -> Self {
        Self { resident, revision, still: None, earlier: None }
    }

    /// Creates the latest view. Must be called right after its rows were written.
    pub(super) fn published(resident: Resident, revision: Revision, reads: &Reads) -> Self {
        let still = (resident.spilled() > 0).then(|| Arc::new(DbSnapshot::now(Arc::clone(&reads.db), reads.keys)));
        Self { resident, revision, still, earlier: None }
    }

    /// Returns this view with one tenant's effects applied, for queries about that tenant. Returns `None` if the tenant
    /// is spilled, because relationships on disk can be read only as of a stored revision.
    pub fn after<'a>(
        &self,
        tenant: &TenantId,
        effects: impl IntoIterator<Item = &'a Effect>,
        revision: Revision,
    ) -> Option<Self> {
        if self.resident.tenant(tenant).is_none_or(|index| index.is_spilled()) {
            return None;
        }
        let mut resident = self.resident.clone();
        effects.into_iter().for_each(|effect| update(&mut resident, effect));
        Some(Self::in_memory(resident, revision))
    }

    /// A tenant, if it exists.
    pub fn tenant<'a>(&'a self, tenant: &'a TenantId) -> Option<Stored<'a>> {
        let index = self.resident.tenant(tenant)?;
        if !index.is_spilled() {
            return Some(Stored::Resident(index));
        }
        let still = self.still.as_ref().expect("INVARIANT: a view with a spilled tenant has a database snapshot");
        Some(Stored::Spilled(Spilled { tenant, index, still, earlier: self.earlier.as_ref() }))
    }
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The cursor for the next page, if there is one. Opaque to API clients.
    pub next: Option<Vec<u8>>,
}

/// The scheduled starts and expirations that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// Grants that may start.
    pub starts: Vec<DueStart>,
    /// Grants that must end.
    pub ends: Vec<DueEnd>,
    /// Relationships that must expire.
    pub relationships: Vec<DueRelationship>,
    /// Access requests that have expired.
    pub requests: Vec<DueRequest>,
    /// Access reviews that are due.
    pub access_reviews: Vec<CompleteReview>,
    /// Locks that may end.
    pub locks: Vec<DueLock>,
}

/// A handle for readers.
#[derive(Clone)]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
}

impl Reader {
    /// Returns the rows of the current database generation.
    pub(super) fn reads(&self) -> Guard<Arc<Reads>> {
        self.shared.reads.load()
    }

    /// The newest published version. Held for the length of one evaluation; it takes no lock.
    pub fn view(&self) -> Guard<Arc<View>> {
        self.shared.view.load()
    }

    /// Returns the view at an exact revision, for queries about one tenant, if the revision is published and among the
    /// last 1,000 since this process started. A version that was not retained is rebuilt from the previous retained one
    /// and the change records in between. Also returns `None` if the tenant was spilled at that revision.
    pub fn view_at(&self, tenant: &TenantId, revision: Revision) -> Result<Option<Arc<View>>, StoreError> {
        let newest = self.shared.view.load_full();
        if revision >= newest.revision {
            return Ok((revision == newest.revision).then_some(newest));
        }
        let (kept, reads) = {
            // The database and its versions are replaced together, under this lock.
            let versions = self.shared.versions.lock().expect("INVARIANT: nothing panics while holding the versions");
            let after = versions.partition_point(|version| version.revision <= revision);
            let kept = after.checked_sub(1).and_then(|nth| versions.get(nth)).map(Arc::clone);
            (kept, self.shared.reads.load_full())
        };
        let Some(kept) = kept else { return Ok(None) };
        if kept.resident.tenant(tenant).is_some_and(|index| index.is_spilled()) {
            return Ok(None);
        }
        if kept.revision == revision {
            return Ok(Some(kept));
        }
        let mut resident = kept.resident.clone();
        let records = reads.keys.global(Table::Change);
        let last = reads.keys.change(revision);
        for row in reads.rows_after(&records, Some(&kept.revision.0.to_be_bytes())) {
            let (key, value) = row?;
            if *key > *last.as_bytes() {
                break;
            }
            let change: Option<Change> = decoded(&key, &value)?;
            change.iter().flat_map(|change| &change.effects).for_each(|effect| update(&mut resident, effect));
        }
        Ok(Some(Arc::new(View::in_memory(resident, revision))))
    }

    /// The state hash at a revision, if it is one of the last 10,000 since this process started.
    pub fn state_hash(&self, revision: Revision) -> Option<Sum> {
        let hashes = self.shared.hashes.lock().expect("INVARIANT: nothing panics while holding the hashes");
        let nth = hashes.binary_search_by_key(&revision, |(revision, _)| *revision).ok()?;
        Some(hashes[nth].1)
    }

    /// The identity of the cluster, once it is initialised.
    pub fn cluster(&self) -> Read<Option<ClusterId>> {
        self.reads().cluster()
    }

    /// The version that gates commands.
    pub fn active_version(&self) -> Read<u32> {
        self.reads().active_version()
    }

    /// Returns the time of the last applied command.
    pub fn last_stamp(&self) -> Read<Timestamp> {
        self.reads().last_stamp()
    }

    /// Whether a node ID has been retired.
    pub fn is_retired(&self, node: NodeId) -> Read<bool> {
        self.reads().is_retired(node)
    }

    /// Returns the lease configuration: the parameters and the roster.
    pub fn leases(&self) -> Read<Configuration> {
        self.reads().leases()
    }

    /// The regions in which the leader should be, best first.
    pub fn leader_preference(&self) -> Result<Vec<Region>, StoreError> {
        Ok(self.reads().get(&self.reads().keys.leader_preference())?.unwrap_or_default())
    }

    /// Returns the certificate authorities and join tokens for nodes.
    pub fn trust(&self) -> Read<Trust> {
        self.reads().trust()
    }

    /// The oldest revision that can still be read.
    pub fn history_floor(&self) -> Read<Revision> {
        self.reads().history_floor()
    }

    /// Returns how far past `after` history can be compacted in one step, up to a change made at or before `by`.
    pub fn ripe(&self, after: Revision, by: Timestamp) -> Result<Option<CompactionRange>, StoreError> {
        compaction::ripe(&self.reads(), after, by)
    }

    /// Returns a reader for the state at a published revision.
    pub fn past(&self, revision: Revision) -> HistoricalReader {
        HistoricalReader { reads: self.shared.reads.load_full(), revision }
    }

    /// Whether a relationship is stored.
    pub fn has_relationship(&self, tenant: &TenantId, relationship: &Relationship) -> Read<bool> {
        self.reads().has_relationship(tenant, relationship)
    }

    /// Returns the idempotency record for a key.
    pub fn remembered(&self, key: &IdempotencyRecordKey) -> Read<Option<Remembered>> {
        self.reads().remembered(key)
    }

    /// Returns the nodes that have been admitted and not retired.
    pub fn members(&self) -> Read<BTreeSet<NodeId>> {
        let reads = self.reads();
        let prefix = reads.keys.global(Table::AdmittedNode);
        let skip = prefix.as_bytes().len();
        let mut members = BTreeSet::new();
        for row in reads.rows(&prefix) {
            let (key, _) = row?;
            let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
            let node = NodeId(u64::from_be_bytes(key[skip..].try_into().map_err(|_| damaged())?));
            if !reads.is_retired(node)? {
                members.insert(node);
            }
        }
        Ok(members)
    }

    /// A change record, if there was a command at that revision.
    pub fn change(&self, revision: Revision) -> Result<Option<Change>, StoreError> {
        self.reads().get(&self.reads().keys.change(revision))
    }

    /// Returns up to `most` due items of each kind. Grant starts, request expirations, access reviews and lock ends are
    /// due at or before `start_by`; the end of a lock gives access, as a start does. Grant ends and relationship
    /// expirations are due at or before `end_by`.
    pub fn due(&self, start_by: Timestamp, end_by: Timestamp, most: usize) -> Result<Due, StoreError> {
        let starts = self.due_grants(Table::StartDue, start_by, most)?;
        let starts = starts.into_iter().filter(|(_, grant)| grant.state == GrantState::Scheduled);
        let start = |(tenant, grant): (TenantId, Grant)| DueStart {
            tenant,
            id: grant.id,
            version: grant.modified,
            subject: grant.subject,
            role: grant.role,
            scope: grant.scope,
        };
        let ends = self.due_grants(Table::EndDue, end_by, most)?;
        let end = |(tenant, grant): (TenantId, Grant)| DueEnd { tenant, id: grant.id, version: grant.modified };
        let (relationships, locks) = (self.due_relationships(end_by, most)?, self.due_locks(start_by, most)?);
        let requests = self.due_requests(start_by, most)?;
        let (starts, ends) = (starts.map(start).collect(), ends.into_iter().map(end).collect());
        let access_reviews = self.due_access_reviews(start_by, most)?;
        Ok(Due { starts, ends, relationships, requests, access_reviews, locks })
    }

    fn due_locks(&self, by: Timestamp, most: usize) -> Result<Vec<DueLock>, StoreError> {
        let reads = self.reads();
        reads.due(Table::LockDue, by, most, |tenant, id: LockId| {
            // The ID may have been reused by another lock.
            let lock: Option<Lock> = reads.get(&reads.keys.lock(&tenant, &id))?;
            let lock = lock.filter(|lock| lock.end.is_some_and(|end| end <= by));
            Ok(lock.map(|lock| DueLock { tenant, id, version: lock.created }))
        })
    }

    fn due_relationships(&self, by: Timestamp, most: usize) -> Result<Vec<DueRelationship>, StoreError> {
        let reads = self.reads();
        reads.due(Table::TupleDue, by, most, |tenant, relationship: Relationship| {
            let qualifier = reads.qualifier_of(&tenant, &relationship)?;
            let expires = qualifier.and_then(|qualifier| qualifier.expires).filter(|expires| *expires <= by);
            Ok(expires.map(|expires| DueRelationship { tenant, relationship, expires }))
        })
    }

    fn due_grants(&self, family: Table, by: Timestamp, most: usize) -> Result<Vec<(TenantId, Grant)>, StoreError> {
        let reads = self.reads();
        reads.due(family, by, most, |tenant, id: GrantId| {
            let grant: Option<Grant> = reads.get(&reads.keys.grant(&tenant, &id))?;
            Ok(grant.filter(|grant| grant.state.is_live()).map(|grant| (tenant, grant)))
        })
    }
}

/// Collects the first page of items from `rows`. The cursor omits the first `skip` bytes of the key, which all rows
/// share.
pub(super) fn page<T>(
    rows: impl Iterator<Item = Result<RawRow, StoreError>>,
    skip: usize,
    most: usize,
    decode: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
) -> Result<Page<T>, StoreError> {
    let mut items = Vec::new();
    let mut last = None;
    for row in rows {
        let (key, value) = row?;
        let Some(item) = decode(&key, &value)? else { continue };
        if items.len() == most {
            return Ok(Page { items, next: last });
        }
        items.push(item);
        last = Some(key[skip..].to_vec());
    }
    Ok(Page { items, next: None })
}

fn decoded<T: serde::de::DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<Option<T>, StoreError> {
    let value = row::decode(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })?;
    Ok(Some(value))
}
