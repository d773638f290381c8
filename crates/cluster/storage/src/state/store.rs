//! Applies commands to this node's replica.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fs, io};

use arc_swap::ArcSwap;
use portcullis_fault::{Fault, Point};
use portcullis_machine::{
    Applied, Change, Command, Effect, Envelope, Fatal, Refusal, State, VERSION_SUPPORTED, old_rules,
};
use portcullis_model::{Revision, TenantId, Timestamp};
use rocksdb::checkpoint::Checkpoint;

use super::batch::Batch;
use super::folder::Folder;
use super::incoming::{Inbox, Received};
use super::load;
use super::loading::{self, Loads};
use super::open::{Loaded, OpenError, Options};
use super::reader::{Reader, View};
use super::reads::{Reads, StoreError};
use super::reindex;
use super::snapshot::{Header, Snapshot};
use super::source::Source;
use super::sum::Sum;
use super::table::Global;
use super::tables::cluster::{APPLIED, ERASED, MEMBERSHIP, STATE_HASH};
use super::tables::update_all;
use crate::log::LogId;
use crate::resident::{Resident, TenantIndex};

/// How many state hashes are kept, so that nodes at different positions can be compared.
const HASHES_KEPT: usize = 10_000;
/// How many versions are retained for reads at an exact revision. Versions in between are rebuilt from the change
/// records, which must therefore be available for as long.
const VERSIONS_KEPT: usize = 64;
/// The number of changes between two retained versions. Retaining a version costs a copy of everything that the next
/// change modifies.
const VERSIONS_APART: u64 = 16;
/// The most effects since the oldest retained version. Each makes the versions before it keep about 1 KiB alive.
const EFFECTS_KEPT: usize = 20_000;
/// The interval for polling whether a spilled index still has readers.
const READER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The size up to which the index of a deleted tenant is freed by its last user.
const FREED_INLINE_BYTES: u64 = 16 * 1_024 * 1_024;
/// The size in bytes at which pending writes are flushed within one batch of entries.
const PENDING_BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// An error from applying an entry. The node must stop.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Fatal(#[from] Fatal),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// An error from installing a snapshot. The node must stop, and restarts with its previous state.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("the snapshot cannot be installed as `{}`", path.display())]
    Folder {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// This node's replica of the state. Its only owner is the task that applies the log.
pub struct Store {
    pub(super) reads: Reads,
    /// Whether the pending writes contain only complete entries. False after a failure.
    pub(super) whole: bool,
    /// The change with an audit leaf that has not been written yet. `None` unless the `LeafOutsideBatch` mutant is
    /// enabled.
    pub(super) leafless: Option<Box<Change>>,
    /// The number of changes since the last retained version.
    pub(super) changes: u64,
    /// The revisions of recent changes with their numbers of effects, and the sum of those numbers.
    pub(super) recent: (VecDeque<(Revision, usize)>, usize),
    pub(super) applied: Option<LogId>,
    /// The last entry in the pending writes.
    pub(super) unflushed: Option<LogId>,
    pub(super) membership: Option<Vec<u8>>,
    pub(super) sum: Sum,
    pub(super) shared: Arc<Shared>,
    pub(super) folder: Folder,
    pub(super) generation: u64,
    pub(super) options: Options,
    /// How many snapshots this process has made.
    pub(super) snapshots: u64,
    pub(super) loads: Loads,
}

/// State shared between the store's owner and readers.
pub(super) struct Shared {
    pub(super) reads: ArcSwap<Reads>,
    pub(super) view: ArcSwap<View>,
    /// Whether the active cluster version is known to be the newest that this binary supports.
    pub(super) is_upgraded: AtomicBool,
    /// The revision and time of the last command that this process refused for breaking an invariant.
    pub(super) broken_invariant: ArcSwap<Option<(Revision, Timestamp)>>,
    pub(super) hashes: std::sync::Mutex<VecDeque<(Revision, Sum)>>,
    /// Retained versions for some recent entries, published or not. Readers receive only published ones.
    pub(super) versions: std::sync::Mutex<VecDeque<Arc<View>>>,
    pub(super) erasures: super::erasure_notices::Notices,
    pub(super) loading: Arc<loading::Shown>,
}

/// Appends to a queue that keeps the last `max` items.
fn push_bounded<T>(queue: &std::sync::Mutex<VecDeque<T>>, item: T, max: usize) {
    let mut queue = queue.lock().expect("INVARIANT: nothing panics while holding this lock");
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

impl Shared {
    /// Switches readers to a new database, and discards the old one's hashes and versions, which belong to other
    /// entries.
    fn switch_database(&self, reads: Reads, view: Arc<View>, sum: Sum) {
        let mut hashes = self.hashes.lock().expect("INVARIANT: nothing panics while holding the hashes");
        let mut versions = self.versions.lock().expect("INVARIANT: nothing panics while holding the versions");
        *hashes = VecDeque::from([(view.revision, sum)]);
        *versions = VecDeque::from([Arc::clone(&view)]);
        self.reads.store(Arc::new(reads));
        self.erasures.publish();
        self.view.store(view);
    }
}

impl Store {
    pub fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// The membership as of the last applied entry, in the form that [`Store::apply_membership`] was given.
    pub fn membership(&self) -> Option<&[u8]> {
        self.membership.as_deref()
    }

    /// A handle for readers, cheap to clone and usable on any thread.
    pub fn reader(&self) -> Reader {
        Reader { shared: Arc::clone(&self.shared), ahead: None }
    }

    /// Returns whether a tenant has a strict entitlement, as of the last applied entry.
    pub fn has_strict_roles(&self, tenant: &TenantId) -> bool {
        self.resident().tenant(tenant).is_some_and(|index| index.has_strict_roles())
    }

    /// Applies the command at `id`. Its effects are not visible until [`Store::publish`].
    ///
    /// # Panics
    ///
    /// If `id` is not after the last applied entry, which is a bug in the caller.
    pub fn apply(&mut self, id: LogId, mut envelope: Envelope) -> Result<Applied, ApplyError> {
        let version = envelope.version;
        if self.options.faults.has(Fault::CopyOfAnyPosition) {
            self.reads.make_copy_fit(&mut envelope.command);
        }
        if self.options.faults.has(Fault::MoveWritesAfterFence)
            && self.resident().is_held(&envelope.tenant)
            && !matches!(envelope.command, Command::Shard(_))
        {
            // That version knows no fences.
            envelope.version = old_rules::SHARDS - 1;
        }
        if self.options.faults.has(Fault::NoAdmission) {
            envelope.version = version.min(old_rules::ADMISSION - 1);
        }
        let is_fatal = |command: &Command| matches!(command, Command::DeleteRole(_));
        assert!(!(self.options.faults.has(Fault::ApplyPanics) && is_fatal(&envelope.command)), "a mutant panics");
        let mut applied = portcullis_machine::apply(&self.reads, Revision(id.index), envelope)?;
        if self.options.faults.has(Fault::CopyReducesNothing) && applied.change.command.name() == "CopySystem" {
            applied.change.effects.retain(|effect| !matches!(effect, Effect::RightsReduced(_)));
        }
        if let Change { result: Err(refusal @ Refusal::InvariantBroken(_)), repeats: None, .. } = &applied.change {
            tracing::error!(revision = id.index, command = applied.change.command.name(), "{refusal}");
            self.shared.broken_invariant.store(Arc::new(Some((applied.revision, applied.change.at))));
        }
        self.record(id, &applied.change, version)?;
        Ok(applied)
    }

    /// Writes a decided change, and updates the in-memory index.
    pub(super) fn record(&mut self, id: LogId, change: &Change, version: u32) -> Result<(), ApplyError> {
        for effect in &change.effects {
            let Effect::EraseSubject { subject, last, .. } = effect else { continue };
            self.reads.db.begin_erasure();
            if *last && let Ok(previous) = self.reads.get(&ERASED, Global, ()) {
                self.shared.erasures.completing(subject, change.revision, previous.unwrap_or_default());
            }
        }
        self.write(id, None, Some((change, version)))?;
        self.queue_for_load(&change.effects);
        let turnovers = self.reads.ahead.as_mut().map(|ahead| std::mem::take(&mut ahead.turnovers));
        for effect in &change.effects {
            let Effect::EraseSubject { subject, .. } = effect else { continue };
            self.shared.erasures.applied(Some(subject));
            // Do not rebuild versions from a retained one that contains the erased name and change records that do not.
            self.shared.versions.lock().expect("INVARIANT: nothing panics while holding the versions").clear();
        }
        let resident = self.resident_mut();
        let mut dropped = Vec::new();
        for effect in change.effects.iter().flat_map(Effect::unwrapped) {
            if let Effect::DropTenant(tenant) = effect {
                dropped.extend(
                    resident.tenant(tenant).filter(|index| index.bytes_estimate() > FREED_INLINE_BYTES).cloned(),
                );
            }
        }
        update_all(resident, change.effects.iter().flat_map(Effect::unwrapped));
        free_in_background(dropped, VecDeque::new());
        for (tenant, turnover) in turnovers.into_iter().flatten() {
            self.resident_mut().count(&tenant, turnover);
            self.keep_usage(&tenant)?;
        }
        self.spill();
        self.changes += 1;
        if self.changes == VERSIONS_APART {
            self.changes = 0;
            let version = View::in_memory(self.resident().clone(), self.revision());
            push_bounded(&self.shared.versions, Arc::new(version), VERSIONS_KEPT);
        }
        self.limit_versions(change);
        Ok(())
    }

    /// Drops the retained versions that are more than [`EFFECTS_KEPT`] effects old, except the newest.
    fn limit_versions(&mut self, change: &Change) {
        let (recent, effects) = &mut self.recent;
        let count = change.effects.iter().map(|effect| effect.unwrapped().len()).sum::<usize>().max(1);
        recent.push_back((change.revision, count));
        *effects += count;
        let mut too_old = None;
        while let Some((revision, count)) = recent.pop_front_if(|_| *effects > EFFECTS_KEPT) {
            *effects -= count;
            too_old = Some(revision);
        }
        let Some(too_old) = too_old else { return };
        let mut versions = self.shared.versions.lock().expect("INVARIANT: nothing panics while holding the versions");
        let count =
            versions.partition_point(|version| version.revision < too_old).min(versions.len().saturating_sub(1));
        let dropped: Vec<_> = versions.drain(..count).collect();
        // Readers need the lock, and freeing takes time.
        drop(versions);
        drop(dropped);
    }

    /// Spills tenants that exceed the memory budget, and drops the retained versions that still hold them so that the
    /// memory is freed.
    pub(super) fn spill(&mut self) {
        let budget = self.options.memory_budget_bytes;
        let spilled = load::spill_to_budget(self.resident_mut(), budget);
        if !spilled.is_empty() {
            self.loads.note_spilled(&spilled);
            free_in_background(spilled.into_iter().map(|(_, index)| index).collect(), self.take_versions());
        }
    }

    pub(super) fn take_versions(&self) -> VecDeque<Arc<View>> {
        std::mem::take(&mut *self.shared.versions.lock().expect("INVARIANT: nothing panics while holding the versions"))
    }

    /// Stores a large tenant's usage, so that a start need not count its relationships.
    fn keep_usage(&mut self, tenant: &TenantId) -> Result<(), StoreError> {
        let usage = self.resident().tenant(tenant).map_or_default(|index| index.usage());
        if usage.relationships >= self.options.loading.relationships_min() {
            let (key, value) = load::usage_row(&self.reads, tenant, usage)?;
            Batch::new(&mut self.reads, Revision(0), self.sum).write(key, Some(value));
        }
        Ok(())
    }

    /// Begins to load the spilled tenants of a database that was just opened.
    pub(super) fn restart_loading(&mut self) -> Result<(), StoreError> {
        let resident = self.resident().clone();
        self.loads.reset(&resident);
        self.advance_load()?;
        self.show_progress();
        Ok(())
    }

    /// Applies an entry that has no command.
    pub fn apply_blank(&mut self, id: LogId) -> Result<(), ApplyError> {
        self.write(id, None, None)
    }

    /// Applies a membership entry. The bytes are opaque to the store.
    pub fn apply_membership(&mut self, id: LogId, membership: Vec<u8>) -> Result<(), ApplyError> {
        self.write(id, Some(membership), None)
    }

    /// Writes everything applied so far and makes it visible to readers.
    pub fn publish(&mut self) -> Result<(), StoreError> {
        self.flush()?;
        self.advance_load()?;
        self.shared.erasures.publish();
        let view = View::published(self.resident().clone(), self.revision(), &self.reads);
        let serve_state = self.shared.view.load().serve_state.next(&self.reads)?;
        self.shared.view.store(Arc::new(View { serve_state, ..view }));
        self.show_progress();
        self.options.points.pass(Point::StateViewPublished);
        Ok(())
    }

    /// Writes the pending rows as one batch.
    ///
    /// # Panics
    ///
    /// If an entry failed partway, after which the node must not continue.
    fn flush(&mut self) -> Result<(), StoreError> {
        assert!(self.whole, "INVARIANT: nothing is written after a failure");
        if let Some(id) = self.unflushed.take() {
            let mut batch = Batch::new(&mut self.reads, Revision(id.index), self.sum);
            batch.meta(&APPLIED, &(id.term, id.index));
            batch.meta(&reindex::MARK, &reindex::mark(id.index));
            batch.meta(&STATE_HASH, &self.sum.to_bytes());
        }
        let ahead = self.reads.ahead.as_mut().expect("INVARIANT: the store owns its rows");
        self.options.points.pass(Point::StateBatchBeforeWrite);
        self.reads.db.write(&ahead.pending)?;
        self.options.points.pass(Point::StateBatchWritten);
        let written = std::mem::take(&mut ahead.pending);
        ahead.hot.settle(&written);
        Ok(())
    }

    /// Creates a snapshot as of the last applied entry. On return, the state up to that entry is durable, so the log
    /// may be purged up to it. Blocks for the duration of a flush.
    pub fn snapshot(&mut self) -> Result<Snapshot, StoreError> {
        self.options.points.pass(Point::SnapshotBuildBegun);
        self.flush()?;
        self.reads.db.rocks.flush_wal(true)?;
        self.options.points.pass(Point::SnapshotBuildSynced);
        self.snapshots += 1;
        let path = self.folder.snapshot(self.revision().0, self.snapshots);
        Checkpoint::new(&self.reads.db.rocks)?.create_checkpoint(&path)?;
        self.options.points.pass(Point::SnapshotBuildFrozen);
        let header = Header {
            applied: self.applied.map(|id| (id.term, id.index)),
            membership: self.membership.clone(),
            sum: self.sum.to_bytes(),
        };
        Snapshot::open(header, self.reads.keys, &path, &self.options)
    }

    /// Makes everything applied so far durable.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.flush()?;
        self.reads.db.rocks.flush_wal(true)?;
        Ok(self.reads.db.rocks.flush()?)
    }

    /// Creates a state directory with a copy of the replica. It shares the SST files by hard links.
    pub fn copy_to(&mut self, root: &std::path::Path) -> io::Result<()> {
        self.flush().map_err(io::Error::other)?;
        let (folder, generation) = Folder::open(root, &self.options.points)?;
        let checkpoint = Checkpoint::new(&self.reads.db.rocks).map_err(io::Error::other)?;
        checkpoint.create_checkpoint(folder.generation(generation)).map_err(io::Error::other)?;
        folder.sync()
    }

    /// Fully compacts the database, so that its steady-state size can be measured. Blocks until done.
    pub fn merge_tables(&mut self) -> Result<(), StoreError> {
        self.flush()?;
        self.reads.db.rocks.flush()?;
        self.reads.db.rocks.compact_range(None::<&[u8]>, None::<&[u8]>);
        Ok(())
    }

    /// Returns the receiver for snapshots from other nodes.
    pub fn inbox(&self) -> Inbox {
        Inbox { folder: self.folder.clone(), options: self.options.clone() }
    }

    /// Replaces the whole replica with a snapshot. Readers see it from then on, and the old database is deleted when
    /// its last reader finishes. A crash at any point leaves one of the two intact.
    pub fn install(&mut self, received: &Received) -> Result<(), InstallError> {
        let generation = self.generation + 1;
        let from = received.removal.path();
        let path = self.folder.generation(generation);
        let io = |source| InstallError::Folder { path: path.clone(), source };
        fs::rename(from, &path).map_err(io)?;
        received.removal.disarm();
        self.folder.sync().map_err(io)?;
        self.options.points.pass(Point::SnapshotInstallRenamed);
        let mut progress = |rows: u64| tracing::info!(rows, "loading a snapshot");
        let mut loaded = Loaded::open(&path, &self.options, &mut progress)?;
        loaded.serve_state = self
            .shared
            .view
            .load()
            .serve_state
            .next(&loaded.reads)
            .map_err(|source| OpenError::Store { path: path.clone(), source })?;
        self.options.points.pass(Point::SnapshotInstallLoaded);
        self.folder.choose(generation).map_err(io)?;
        self.options.points.pass(Point::SnapshotInstallSwitched);
        let view = Arc::new(loaded.view());
        let last_erasure = |reads: &Reads| reads.get(&ERASED, Global, ()).ok();
        if last_erasure(&loaded.reads) != last_erasure(&self.reads) {
            self.shared.erasures.applied(None);
        }
        let old = std::mem::replace(&mut self.reads, loaded.reads.owned(Some(loaded.resident)));
        old.db.mark_obsolete();
        let outdated = old.ahead.iter().flat_map(|ahead| &ahead.resident).flat_map(Resident::indexes);
        let outdated = outdated.filter(|index| index.bytes_estimate() > FREED_INLINE_BYTES).cloned().collect();
        free_in_background(outdated, VecDeque::new());
        self.generation = generation;
        self.changes = 0;
        self.applied = loaded.applied;
        self.unflushed = None;
        self.membership = loaded.membership;
        self.sum = loaded.sum;
        self.restart_loading().map_err(|source| OpenError::Store { path: path.clone(), source })?;
        self.shared.switch_database(loaded.reads, view, self.sum);
        self.options.points.pass(Point::SnapshotInstallShown);
        Ok(())
    }

    pub(super) fn resident(&self) -> &Resident {
        let ahead = self.reads.ahead.as_ref();
        ahead.and_then(|ahead| ahead.resident.as_ref()).expect("INVARIANT: the store maintains the in-memory index")
    }

    pub(super) fn resident_mut(&mut self) -> &mut Resident {
        let ahead = self.reads.ahead.as_mut();
        ahead.and_then(|ahead| ahead.resident.as_mut()).expect("INVARIANT: the store maintains the in-memory index")
    }

    fn revision(&self) -> Revision {
        Revision(self.applied.map_or(0, |id| id.index))
    }

    /// Writes the rows of an entry, including its change and command version if it has a command.
    pub(super) fn write(
        &mut self,
        id: LogId,
        membership: Option<Vec<u8>>,
        change: Option<(&Change, u32)>,
    ) -> Result<(), ApplyError> {
        let next = self.applied.map_or(0, |applied| applied.index + 1);
        assert!(id.index >= next, "INVARIANT: entry {id:?} was applied before, the next is {next}");
        self.whole = false;
        let is_first = self.unflushed.is_none();
        let active = match change {
            // No other version can be active then, which saves a read.
            None | Some((_, VERSION_SUPPORTED)) => VERSION_SUPPORTED,
            Some(_) => self.reads.active_version().map_err(Fatal::from)?,
        };
        let mut batch = Batch::new(&mut self.reads, Revision(id.index), self.sum);
        if let Some((change, version)) = change {
            batch.change(change)?;
            batch.keep_if_irregular(change, version, active)?;
            if self.options.faults.has(Fault::LeafOutsideBatch) {
                if let Some(before) = self.leafless.replace(Box::new(change.clone())) {
                    batch.evidence(&before, version)?;
                }
            } else if version >= old_rules::AUDIT {
                batch.evidence(change, version)?;
            }
        }
        if let Some(membership) = membership {
            batch.meta(&MEMBERSHIP, &membership);
            self.membership = Some(membership);
        }
        self.sum = batch.finish();
        if self.options.faults.has(Fault::HashByBatch) && !is_first {
            self.sum = self.sum.plus(Sum::of_row(b"batch", b""));
        }
        self.whole = true;
        self.applied = Some(id);
        self.unflushed = Some(id);
        push_bounded(&self.shared.hashes, (Revision(id.index), self.sum), HASHES_KEPT);
        if self.reads.ahead.as_ref().is_some_and(|ahead| ahead.pending.bytes() > PENDING_BYTES_MAX) {
            self.flush()?;
        }
        Ok(())
    }
}

/// Frees the indexes of spilled or deleted tenants once they have no readers. Freeing may take seconds, which must not stall apply or a reader,
/// so it runs on a dedicated thread.
pub(super) fn free_in_background(spilled: Vec<Arc<TenantIndex>>, versions: VecDeque<Arc<View>>) {
    if spilled.is_empty() {
        return;
    }
    let free = move || {
        drop(versions);
        for index in spilled {
            while Arc::strong_count(&index) > 1 {
                std::thread::sleep(READER_POLL_INTERVAL);
            }
        }
    };
    // If the thread cannot be spawned, the last reference frees the memory.
    let _ = std::thread::Builder::new().name("spilled".to_owned()).spawn(free);
}
