//! Reading the published state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::Guard;
use portcullis_lease::Configuration;
use portcullis_machine::command::{DueEnd, DueStart};
use portcullis_machine::elevation::{self, Memberships, Preview, RequestAccess, ReviewOf};
use portcullis_machine::membership::Graph;
use portcullis_machine::{
    Change, Due, Effect, IdempotencyRecord, IdempotencyRecordKey, Read, State, VERSION_SUPPORTED,
};
use portcullis_model::{
    AccessRequest, Actor, Clock, ClusterId, Entitlement, Grant, GrantState, NodeId, Object, Reason, Region, Revision,
    Subject, TenantId, Timestamp, TrustBundle,
};
use portcullis_schema::Schema;

use super::compaction::{self, CompactionRange};
use super::db_snapshot::DbSnapshot;
use super::historical::{Frozen, Historical, HistoricalReader};
use super::reads::{Reads, StoreError, decode};
use super::serve_state::ServeState;
use super::source::{Source, TableReader};
use super::spilled::{Spilled, Stored};
use super::store::Shared;
use super::sum::Sum;
use super::table::Global;
use super::tables::access_reviews::ACCESS_REVIEW;
use super::tables::cluster::{CHANGE, HISTORY_RETENTION_S, LEADER_PREFERENCE};
use super::tables::entitlements::ENTITLEMENT;
use super::tables::grants::{END_DUE, START_DUE};
use super::tables::update_all;
use crate::resident::{Resident, TenantIndex};
use crate::stats::Stats;

/// An immutable published version of the data that checks read.
#[derive(Debug)]
pub struct View {
    pub resident: Resident,
    /// The last entry that it includes.
    pub revision: Revision,
    /// The matching database snapshot. Present only if a tenant is spilled.
    pub(super) snapshot: Option<Arc<DbSnapshot>>,
    /// For a version from the history, that snapshot as of `revision`, and the last revision that can be read from it.
    pub(super) past: Option<(Frozen, Revision)>,
    /// Only the latest view has the replica's state. Views that are derived from it or from the history say [`ServeState::Empty`].
    pub(super) serve_state: ServeState,
}

impl View {
    /// Creates a view without a database snapshot. It must be entirely in memory, or never be used to read a spilled
    /// tenant.
    pub fn in_memory(resident: Resident, revision: Revision) -> Self {
        Self { resident, revision, snapshot: None, past: None, serve_state: ServeState::Empty }
    }

    /// Creates the latest view. Must be called right after its rows were written.
    pub(super) fn published(resident: Resident, revision: Revision, reads: &Reads) -> Self {
        let snapshot = (resident.spilled() > 0).then(|| Arc::new(DbSnapshot::now(Arc::clone(&reads.db), reads.keys)));
        Self { snapshot, ..Self::in_memory(resident, revision) }
    }

    /// Returns this view with one tenant's effects applied, for queries about that tenant. Returns `None` if the tenant's
    /// relationships are read from a database snapshot that is older than `revision`.
    pub fn after<'a>(
        &self,
        tenant: &TenantId,
        effects: impl IntoIterator<Item = &'a Effect>,
        revision: Revision,
    ) -> Option<Self> {
        let mut past = None;
        if self.resident.tenant(tenant)?.is_spilled() {
            let (frozen, last) = self.past.as_ref().filter(|(_, last)| revision <= *last)?;
            past = Some((Frozen { revision, ..frozen.clone() }, *last));
        }
        let mut resident = self.resident.clone();
        update_all(&mut resident, effects);
        let snapshot = past.as_ref().map(|(frozen, _)| Arc::clone(&frozen.snapshot));
        Some(Self { snapshot, past, ..Self::in_memory(resident, revision) })
    }

    /// Returns whether this version was read from the history, so that it shares no memory with the latest.
    pub fn is_from_history(&self) -> bool {
        self.past.is_some()
    }

    /// Returns this version as it would be if the tenant had another schema. The schema must allow the stored relationships.
    pub fn with_schema(&self, tenant: &TenantId, schema: &Schema) -> Self {
        self.supposing(tenant, |resident| resident.put_schema(tenant, schema))
    }

    /// Returns this version as it would be after a change of a tenant's configuration, which changes no relationship.
    pub fn with_configuration(&self, tenant: &TenantId, effects: &[Effect]) -> Self {
        self.supposing(tenant, |resident| update_all(resident, effects))
    }

    /// Returns this version as it would be without the tenant's locks and deactivations.
    pub fn without_locks(&self, tenant: &TenantId) -> Self {
        self.supposing(tenant, |resident| resident.change(tenant, TenantIndex::clear_locks))
    }

    /// INVARIANT: the result keeps the revision but not its contents, so it must not reach a cache that is keyed by revisions.
    fn supposing(&self, tenant: &TenantId, change: impl FnOnce(&mut Resident)) -> Self {
        let mut resident = self.resident.clone();
        if resident.tenant(tenant).is_some() {
            change(&mut resident);
        }
        Self { snapshot: self.snapshot.clone(), past: self.past.clone(), ..Self::in_memory(resident, self.revision) }
    }

    /// A tenant, unless this shard does not own it or its import is incomplete. Every evaluation gets its data here.
    pub fn tenant<'a>(&'a self, tenant: &'a TenantId) -> Option<Stored<'a>> {
        let index =
            self.resident.tenant(tenant).filter(|index| !index.is_importing && !self.resident.is_held(tenant))?;
        if !index.is_spilled() {
            return Some(Stored::Resident(index));
        }
        let snapshot = self.snapshot.as_ref().expect("INVARIANT: a view with a spilled tenant has a database snapshot");
        Some(Stored::Spilled(Spilled { tenant, index, snapshot, past: self.past.as_ref().map(|(past, _)| past) }))
    }
}

#[derive(Clone)]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
    /// The rows after [speculative](super::SpeculativeState) entries, and the last of those. Views and history do not include them.
    pub(super) ahead: Option<(Revision, Arc<Reads>)>,
}

impl Reader {
    /// Returns the rows of the current database generation.
    pub(super) fn reads(&self) -> Guard<Arc<Reads>> {
        match &self.ahead {
            // From then on, the speculative rows would hide newer ones.
            Some((revision, reads)) if self.view().revision < *revision => Guard::from_inner(Arc::clone(reads)),
            Some(_) | None => self.shared.reads.load(),
        }
    }

    /// Returns RocksDB's statistics for the current database generation.
    pub fn stats(&self) -> Stats {
        self.reads().db.stats()
    }

    /// Writes the buffered rows to an SST file, while the store goes on. Blocks until done.
    pub fn flush(&self) -> Result<(), StoreError> {
        Ok(self.reads().db.rocks.flush()?)
    }

    /// Returns the number of rows and the retention of each table, by its name. Reads the whole state.
    pub fn rows_by_table(&self) -> Result<BTreeMap<&'static str, (u64, super::Retention)>, StoreError> {
        let reads = self.reads();
        let mut counts = [0; 256];
        crate::rocks::visit(super::snapshot::all_rows(&reads.db.rocks, reads.keys), |key, _| {
            counts[usize::from(super::keys::tag(key).unwrap_or_default())] += 1;
            true
        })?;
        Ok(super::tables::all().map(|table| (table.name, (counts[usize::from(table.tag)], table.retention))).collect())
    }

    /// The newest published version. Held for the length of one evaluation; it takes no lock.
    pub fn view(&self) -> Guard<Arc<View>> {
        self.shared.view.load()
    }

    /// Returns the view at an exact revision, for queries about one tenant, if the revision is published and among the
    /// last 1,000 since this process started, or fewer if they are large. A version that was not retained is rebuilt from the previous retained one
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
            let kept = after.checked_sub(1).and_then(|position| versions.get(position)).map(Arc::clone);
            (kept, self.shared.reads.load_full())
        };
        let Some(kept) = kept else { return Ok(None) };
        if kept.resident.tenant(tenant).is_some_and(|index| index.is_spilled()) {
            return Ok(None);
        }
        if kept.revision == revision {
            return Ok(Some(kept));
        }
        let mut changes = Vec::new();
        let last = CHANGE.key(reads.keys, Global, revision);
        for row in reads.change_rows(kept.revision) {
            let (key, value) = row?;
            if *key > *last.as_bytes() {
                break;
            }
            changes.push(decode::<Change>(&key, &value)?);
        }
        // Checked after reading, because pruning runs concurrently, and before applying, because a gap breaks the index.
        if reads.pruned()? > kept.revision {
            return Ok(None);
        }
        let mut resident = kept.resident.clone();
        update_all(&mut resident, changes.iter().flat_map(|change| &change.effects));
        Ok(Some(Arc::new(View::in_memory(resident, revision))))
    }

    /// The state hash at a revision, if it is one of the last 10,000 since this process started.
    pub fn state_hash(&self, revision: Revision) -> Option<Sum> {
        let hashes = self.shared.hashes.lock().expect("INVARIANT: nothing panics while holding the hashes");
        let position = hashes.binary_search_by_key(&revision, |(revision, _)| *revision).ok()?;
        Some(hashes[position].1)
    }

    /// The identity of the cluster, once it is initialised.
    pub fn cluster(&self) -> Read<Option<ClusterId>> {
        self.reads().cluster()
    }

    /// The version that gates commands.
    pub fn active_version(&self) -> Read<u32> {
        // Several steps of each write ask for it. It never decreases, so the newest version is final.
        if self.shared.is_upgraded.load(Ordering::Relaxed) {
            return Ok(VERSION_SUPPORTED);
        }
        let version = self.reads().active_version()?;
        self.shared.is_upgraded.fetch_or(version == VERSION_SUPPORTED, Ordering::Relaxed);
        Ok(version)
    }

    /// Returns the time of the last applied command.
    pub fn last_stamp(&self) -> Read<Timestamp> {
        self.reads().last_stamp()
    }

    /// Whether a node has joined under this ID.
    pub fn is_admitted(&self, node: NodeId) -> Read<bool> {
        self.reads().is_admitted(node)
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
        Ok(self.reads().get(&LEADER_PREFERENCE, Global, ())?.unwrap_or_default())
    }

    /// Returns the history retention that a leader last had as a setting, in seconds.
    pub fn history_retention_s(&self) -> Result<Option<u64>, StoreError> {
        self.reads().get(&HISTORY_RETENTION_S, Global, ())
    }

    /// Returns whether the state is of a version that records a retention which was set.
    pub fn stores_retention(&self) -> Read<bool> {
        Ok(self.active_version()? >= portcullis_machine::old_rules::STORED_RETENTION)
    }

    /// Returns the certificate authorities and join tokens for nodes.
    pub fn trust(&self) -> Read<TrustBundle> {
        self.reads().trust()
    }

    /// The oldest revision that can still be read.
    pub fn history_floor(&self) -> Read<Revision> {
        self.reads().history_floor()
    }

    /// Returns how far past `after` history can be compacted in one step, up to a change made at or before `by`.
    pub fn compactable(&self, after: Revision, by: Timestamp) -> Result<Option<CompactionRange>, StoreError> {
        compaction::compactable(&self.reads(), after, by)
    }

    /// Returns a reader for the state at a published revision.
    pub fn past(&self, revision: Revision) -> HistoricalReader {
        TableReader { rows: Historical { reads: self.shared.reads.load_full(), revision } }
    }

    /// Returns what a command would do to the quotas of a tenant. Blocks on disk I/O.
    pub fn demand(
        &self,
        revision: Revision,
        envelope: &portcullis_machine::Envelope,
    ) -> Read<portcullis_machine::Demand> {
        portcullis_machine::Demand::of(&*self.reads_with_locks(), revision, envelope)
    }

    /// Returns what each update may do to access in the latest state. Blocks on disk I/O.
    pub fn classify(
        &self,
        tenant: &TenantId,
        updates: &[portcullis_machine::command::Update],
    ) -> Read<Vec<portcullis_machine::Impact>> {
        let reads = self.reads_with_locks();
        let classifier = portcullis_machine::Classifier::of(&*reads, tenant)?;
        updates.iter().map(|update| classifier.classify(&*reads, tenant, update)).collect()
    }

    /// Returns the latest rows, with the locks of the published version.
    fn reads_with_locks(&self) -> Arc<Reads> {
        let reads = self.reads();
        if reads.ahead.is_some() {
            Arc::clone(&reads)
        } else {
            Arc::new(reads.after(Some(self.view().resident.clone())))
        }
    }

    /// Returns whether a fact is true of the latest state.
    pub fn holds(&self, observed: &portcullis_machine::Observed) -> Read<bool> {
        observed.holds(&**self.reads())
    }

    /// Returns the revision and time of the last command that broke an invariant in this process.
    pub fn broken_invariant(&self) -> Option<(Revision, Timestamp)> {
        **self.shared.broken_invariant.load()
    }

    /// Records that a published command has broken an invariant outside the state machine.
    pub fn note_broken_invariant(&self, revision: Revision) {
        let at = self.reads().last_stamp().unwrap_or(Timestamp::MAX);
        self.shared.broken_invariant.store(Arc::new(Some((revision, at))));
    }

    pub fn idempotency_record(&self, key: &IdempotencyRecordKey) -> Read<Option<IdempotencyRecord>> {
        self.reads().idempotency_record(key)
    }

    /// Returns a subject's current memberships: at least those that an entitlement or an access review names.
    pub fn memberships(&self, tenant: &TenantId, who: &Object, clock: Clock) -> Read<Memberships> {
        let reads = &**self.reads();
        let named = || {
            let mut named = BTreeSet::new();
            for Entitlement { policy, .. } in reads.all(&ENTITLEMENT, tenant)? {
                let rules = policy.steps.into_iter().flat_map(|step| step.alternatives);
                named.extend(rules.flat_map(|rule| rule.reviewers).chain(policy.who));
            }
            named.extend(reads.all(&ACCESS_REVIEW, tenant)?.into_iter().flat_map(|review| review.reviewers));
            Ok(named)
        };
        elevation::memberships(reads, tenant, who, clock, &named)
    }

    /// Returns the objects whose locks may cover a resource, other than itself.
    pub fn ancestors(&self, tenant: &TenantId, resource: &Object, clock: Clock) -> Read<BTreeSet<Object>> {
        Graph::new(&**self.reads(), tenant, clock)?.ancestors(resource)
    }

    /// See [`elevation::is_access_locked`].
    pub fn is_access_locked(&self, tenant: &TenantId, clock: Clock, holder: &Subject, scope: &Object) -> Read<bool> {
        elevation::is_access_locked(&**self.reads(), tenant, clock, holder, scope)
    }

    /// See [`elevation::preview_review`].
    pub fn preview_review(
        &self,
        tenant: &TenantId,
        caller: (&Actor, &[Object]),
        clock: Clock,
        review: ReviewOf<'_>,
    ) -> Read<Option<portcullis_machine::Refusal>> {
        elevation::preview_review(&**self.reads(), tenant, caller, clock, review)
    }

    /// See [`elevation::preview_last_approval`].
    pub fn preview_last_approval(
        &self,
        tenant: &TenantId,
        clock: Clock,
        request: &AccessRequest,
    ) -> Read<Option<portcullis_machine::Refusal>> {
        elevation::preview_last_approval(&**self.reads(), tenant, clock, request)
    }

    /// Previews the current outcome of an access request.
    pub fn preview(
        &self,
        tenant: &TenantId,
        caller: (&Actor, &[Object], Option<&portcullis_machine::Party>),
        reason: Option<&Reason>,
        clock: Clock,
        request: &RequestAccess,
    ) -> Read<Preview> {
        elevation::preview(&**self.reads(), tenant, caller, clock, reason, request)
    }

    /// Returns, for each grant, whether a subject with these groups in its token may benefit from it.
    pub fn own_grants(
        &self,
        tenant: &TenantId,
        clock: Clock,
        holder: (&Object, &[Object]),
        grants: &[Grant],
    ) -> Read<Vec<bool>> {
        elevation::access_review::own_grants(&**self.reads(), tenant, clock, holder, grants)
    }

    /// Returns what a command would answer now, without applying it. Blocks on disk I/O.
    pub fn dry_run(
        &self,
        revision: Revision,
        envelope: &portcullis_machine::Envelope,
    ) -> Read<Result<portcullis_machine::Outcome, portcullis_machine::Refusal>> {
        portcullis_machine::dry_run(&**self.reads(), revision, envelope)
    }

    /// See [`portcullis_machine::rehearse`]. Blocks on disk I/O.
    pub fn rehearse(
        &self,
        revision: Revision,
        envelope: &portcullis_machine::Envelope,
    ) -> Read<Result<Vec<Effect>, portcullis_machine::Refusal>> {
        portcullis_machine::rehearse(&**self.reads(), revision, envelope)
    }

    /// See [`portcullis_machine::configuration::digest`]. Blocks on disk I/O.
    pub fn configuration_digest(&self, tenant: &TenantId) -> Read<[u8; 32]> {
        portcullis_machine::configuration::digest(&**self.reads(), tenant)
    }

    /// A change record, if there was a command at that revision.
    pub fn change(&self, revision: Revision) -> Result<Option<Change>, StoreError> {
        self.reads().get(&CHANGE, Global, revision)
    }

    /// Returns up to `max` due items of each kind. Grant starts, request expirations, access reviews and lock ends are
    /// due at or before `start_by`; the end of a lock gives access, as a start does. Grant ends and relationship
    /// expirations are due at or before `end_by`.
    pub fn due(&self, start_by: Timestamp, end_by: Timestamp, max: usize) -> Result<Due, StoreError> {
        let reads = self.reads();
        let starts = reads.due_grants(&START_DUE, start_by, max)?;
        let starts = starts.into_iter().filter(|(_, grant)| grant.state == GrantState::Scheduled);
        let start = |(tenant, grant): (TenantId, Grant)| DueStart {
            tenant,
            id: grant.id,
            version: grant.modified,
            subject: grant.subject,
            role: grant.role,
            scope: grant.scope,
        };
        let ends = reads.due_grants(&END_DUE, end_by, max)?;
        let end = |(tenant, grant): (TenantId, Grant)| DueEnd { tenant, id: grant.id, version: grant.modified };
        let relationships = reads.due_relationships(end_by, max)?;
        let locks = reads.due_locks(start_by, max)?;
        let requests = reads.due_requests(start_by, max)?;
        let starts = starts.map(start).collect();
        let ends = ends.into_iter().map(end).collect();
        let access_reviews = reads.due_access_reviews(start_by, max)?;
        Ok(Due { starts, ends, relationships, requests, access_reviews, locks })
    }
}
