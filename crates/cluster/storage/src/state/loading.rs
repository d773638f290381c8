//! Loads the relationships of spilled tenants in the background: after a start or a snapshot, and once there is room again.
//!
//! A load begins with the tenant's index and a database snapshot of the same revision. It adds the stored relationships, and then the
//! effects that `apply` has queued since. Change records would not do, because an erasure renames them. `apply` adds the last effects
//! itself, and swaps the index.
//!
//! INVARIANT: a load changes where relationships are read from, and never a result.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;

use portcullis_fault::{Fault, Point, Points};
use portcullis_machine::{Direction, Effect};
use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use super::db_snapshot::DbSnapshot;
use super::load;
use super::reader::Reader;
use super::reads::StoreError;
use super::store::{Store, free_in_background};
use super::tables::relationships::TUPLE;
use super::tables::update_all;
use crate::resident::{Resident, TenantIndex};

/// The effects that may wait for a load. With more, it begins again.
const QUEUED_MAX: usize = 1_000_000;
/// The percentage of the memory budget up to which a spilled tenant returns, so that it is not spilled again at once.
const RETURNS_BELOW_PERCENT: u64 = 80;

/// When a store loads relationships.
#[derive(Clone, Copy, Debug, Default)]
pub enum Loading {
    /// All before it opens. A spilled tenant stays on disk.
    #[default]
    AtOpen,
    /// On a thread, for tenants with at least this many.
    InBackground { relationships_min: u64 },
    /// The same without a thread, for simulations. A load ends at this publication or call of [`Store::continue_loading`].
    Deferred { relationships_min: u64, calls: u32 },
}

/// The tenants that a node has yet to load for the first time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadProgress {
    pub tenants: u64,
    /// Their relationships that are not in memory yet.
    pub relationships: u64,
}

/// A store's spilled tenants, and its load.
#[derive(Default)]
pub(super) struct Loads {
    /// The memory of one relationship of each spilled tenant, or `None` if that is unknown until it has been loaded.
    spilled: BTreeMap<TenantId, Option<u64>>,
    running: Option<Running>,
}

/// What readers see of [`Loads`].
#[derive(Default)]
pub(super) struct Shown {
    tenants: AtomicU64,
    relationships: AtomicU64,
    loaded: AtomicU64,
}

struct Running {
    tenant: TenantId,
    effects: mpsc::Sender<Effect>,
    signals: Arc<Signals>,
    worker: Worker,
}

enum Worker {
    Thread(JoinHandle<Result<Ended, StoreError>>),
    /// The mutex only makes the store `Sync`.
    Deferred(u32, Box<Mutex<Load>>),
}

#[derive(Default)]
struct Signals {
    is_cancelled: AtomicBool,
    queued: AtomicUsize,
}

struct Load {
    tenant: TenantId,
    /// Has only that tenant.
    resident: Resident,
    snapshot: DbSnapshot,
    room_bytes: u64,
    effects: mpsc::Receiver<Effect>,
    signals: Arc<Signals>,
    shown: Option<Arc<Shown>>,
    points: Points,
}

enum Ended {
    Loaded(Box<Resident>, mpsc::Receiver<Effect>),
    /// The tenant does not fit, at this many bytes for each relationship.
    TooLarge(u64),
    Cancelled,
}

impl Loading {
    pub(super) fn relationships_min(self) -> u64 {
        match self {
            Self::AtOpen => u64::MAX,
            Self::InBackground { relationships_min } | Self::Deferred { relationships_min, .. } => relationships_min,
        }
    }
}

impl Reader {
    pub fn load_progress(&self) -> LoadProgress {
        let Shown { tenants, relationships, loaded } = &*self.shared.loading;
        let [tenants, all, loaded] = [tenants, relationships, loaded].map(|count| count.load(Ordering::Relaxed));
        LoadProgress { tenants, relationships: all.saturating_sub(loaded) }
    }
}

impl Loads {
    /// Records the indexes that tenants had before they were spilled.
    pub(super) fn note_spilled(&mut self, spilled: &[(TenantId, Arc<TenantIndex>)]) {
        self.spilled.extend(spilled.iter().map(|(tenant, index)| (tenant.clone(), Some(bytes_each(index, 0)))));
    }

    /// Replaces the spilled tenants by those of a newly opened database.
    pub(super) fn reset(&mut self, resident: &Resident) {
        self.cancel();
        self.spilled = resident.tenants().filter(|id| resident.is_spilled(id)).map(|id| (id.clone(), None)).collect();
    }

    fn cancel(&self) {
        if let Some(running) = &self.running {
            running.signals.is_cancelled.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for Loads {
    fn drop(&mut self) {
        self.cancel();
        // The thread keeps the database open.
        if let Some(Running { worker: Worker::Thread(thread), .. }) = self.running.take() {
            drop(thread.join());
        }
    }
}

impl Store {
    /// Passes the effects of a change to the running load.
    pub(super) fn queue_for_load(&mut self, effects: &[Effect]) {
        let Some(Running { tenant, effects: queue, signals, .. }) = &self.loads.running else { return };
        let mut drops_deletion = self.options.faults.has(Fault::LoadDropsDeletion);
        for effect in effects.iter().flat_map(Effect::unwrapped) {
            // Bookkeeping would fill the queue several times as fast as the changes that a load needs.
            let description = effect.describe();
            let is_own = description.tenant == Some(tenant) && description.direction != Direction::Bookkeeping;
            let is_full = is_own && signals.queued.fetch_add(1, Ordering::Relaxed) >= QUEUED_MAX;
            // The load's database snapshot would keep an erased name on disk.
            let is_outdated = matches!(effect, Effect::EraseSubject { .. })
                || matches!(effect, Effect::DropTenant(dropped) if dropped == tenant);
            if is_full || is_outdated {
                if !signals.is_cancelled.load(Ordering::Relaxed) {
                    let cause = if is_full { "too many writes" } else { "an erasure or a deletion" };
                    tracing::info!(%tenant, cause, "a tenant's load is cancelled");
                }
                return self.loads.cancel();
            }
            if is_own && !(matches!(effect, Effect::DeleteRelationship { .. }) && std::mem::take(&mut drops_deletion)) {
                // A load that has given up receives nothing.
                drop(queue.send(effect.clone()));
            }
        }
    }

    /// Continues loading while nothing is applied. Returns whether it has published a new view of the same revision.
    pub fn continue_loading(&mut self) -> Result<bool, StoreError> {
        let is_swapped = self.unflushed.is_none() && self.advance_load()?;
        if is_swapped {
            self.publish()?;
        }
        self.show_progress();
        Ok(is_swapped)
    }

    /// Swaps in a tenant that has been loaded, and begins the next. Returns whether the index has changed.
    ///
    /// It must follow a flush, because a load reads the database.
    pub(super) fn advance_load(&mut self) -> Result<bool, StoreError> {
        if matches!(self.options.loading, Loading::AtOpen)
            || (self.loads.spilled.is_empty() && self.loads.running.is_none())
        {
            return Ok(false);
        }
        let is_swapped = self.finish_load()?;
        let resident = self.resident().clone();
        self.loads.spilled.retain(|tenant, _| resident.is_spilled(tenant));
        if self.loads.running.is_none() {
            self.begin_load(&resident);
        }
        Ok(is_swapped)
    }

    /// Must follow the publication of a loaded tenant, which would otherwise count as spilled.
    pub(super) fn show_progress(&self) {
        if matches!(self.options.loading, Loading::AtOpen) {
            return;
        }
        let resident = self.resident();
        let waiting = self.loads.spilled.iter().filter(|(_, bytes_each)| bytes_each.is_none());
        let sizes = waiting.filter_map(|(tenant, _)| Some(resident.tenant(tenant)?.usage().relationships));
        let (tenants, relationships) = sizes.fold((0, 0), |(count, sum), size| (count + 1, sum + size));
        self.shared.loading.tenants.store(tenants, Ordering::Relaxed);
        self.shared.loading.relationships.store(relationships, Ordering::Relaxed);
    }

    fn finish_load(&mut self) -> Result<bool, StoreError> {
        let has_ended = |running: &mut Running| match &mut running.worker {
            Worker::Thread(thread) => thread.is_finished(),
            Worker::Deferred(calls, _) => {
                *calls = calls.saturating_sub(1);
                *calls == 0 || running.signals.is_cancelled.load(Ordering::Relaxed)
            }
        };
        let Some(Running { tenant, signals, worker, .. }) = self.loads.running.take_if(has_ended) else {
            return Ok(false);
        };
        let ended = match worker {
            Worker::Thread(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Worker::Deferred(_, load) => load.into_inner().unwrap_or_else(PoisonError::into_inner).run(),
        };
        self.shared.loading.loaded.store(0, Ordering::Relaxed);
        let is_current = !signals.is_cancelled.load(Ordering::Relaxed);
        match if ended.is_err() && !is_current { Ended::Cancelled } else { ended? } {
            Ended::Loaded(mut loaded, effects) if is_current => {
                update_all(&mut loaded, &effects.try_iter().collect::<Vec<_>>());
                self.resident_mut().adopt(&tenant, *loaded);
                tracing::info!(%tenant, "a tenant's relationships are now read from memory");
                // The first of them pins a database snapshot.
                drop(self.take_versions());
                self.spill();
                return Ok(true);
            }
            Ended::Loaded(loaded, _) => {
                free_in_background(Vec::from_iter(loaded.tenant(&tenant).cloned()), <_>::default());
            }
            Ended::TooLarge(bytes_each) if is_current => {
                load::warn_spilled(&tenant, self.options.memory_budget_bytes);
                self.loads.spilled.insert(tenant, Some(bytes_each));
            }
            Ended::TooLarge(_) | Ended::Cancelled => {}
        }
        Ok(false)
    }

    /// Begins to load the smallest tenant that may fit.
    fn begin_load(&mut self, resident: &Resident) {
        let budget = self.options.memory_budget_bytes;
        let room = |bytes_each: Option<u64>| {
            let limit = if bytes_each.is_some() { budget / 100 * RETURNS_BELOW_PERCENT } else { budget };
            limit.saturating_sub(resident.bytes_estimate())
        };
        let candidates = self.loads.spilled.iter().filter_map(|(tenant, bytes_each)| {
            let size = resident.tenant(tenant)?.usage().relationships;
            let fits = |each: u64| each.saturating_mul(size) < room(Some(each)) && resident.has_keys_for(size);
            bytes_each.is_none_or(fits).then_some((size, tenant, *bytes_each))
        });
        let Some((_, tenant, bytes_each)) = candidates.min() else { return };
        let (sender, effects) = mpsc::channel();
        let signals = Arc::<Signals>::default();
        let own = resident.unspilled(tenant);
        let load = Load {
            tenant: tenant.clone(),
            room_bytes: own.bytes_estimate().saturating_add(room(bytes_each)),
            resident: own,
            snapshot: DbSnapshot::now(Arc::clone(&self.reads.db), self.reads.keys),
            effects,
            signals: Arc::clone(&signals),
            shown: bytes_each.is_none().then(|| Arc::clone(&self.shared.loading)),
            points: self.options.points.clone(),
        };
        let worker = if let Loading::Deferred { calls, .. } = self.options.loading {
            Ok(Worker::Deferred(calls, Box::new(Mutex::new(load))))
        } else {
            std::thread::Builder::new().name("load".to_owned()).spawn(|| load.run()).map(Worker::Thread)
        };
        // Without a thread, the next call tries again.
        self.loads.running =
            worker.ok().map(|worker| Running { tenant: tenant.clone(), effects: sender, signals, worker });
    }
}

impl Load {
    fn run(self) -> Result<Ended, StoreError> {
        let Self { tenant, mut resident, snapshot, room_bytes, effects, signals, shown, points } = self;
        let is_cancelled = || signals.is_cancelled.load(Ordering::Relaxed);
        let names_bytes = resident.tenant(&tenant).map_or(0, |index| index.relationship_bytes());
        let prefix = TUPLE.prefix(snapshot.keys, &tenant);
        let rows = snapshot.rows_from(&prefix, prefix.as_bytes());
        let is_whole = load::relationships(&mut resident, &tenant, rows, |resident, count| {
            if let Some(shown) = &shown {
                shown.loaded.store(count, Ordering::Relaxed);
            }
            !is_cancelled() && resident.bytes_estimate() <= room_bytes && resident.has_keys_for(0)
        })?;
        drop(snapshot);
        points.pass(Point::StateLoadScanned);
        if is_cancelled() {
            return Ok(Ended::Cancelled);
        }
        if !is_whole {
            let bytes_each = resident.tenant(&tenant).map_or(u64::MAX, |index| bytes_each(index, names_bytes));
            return Ok(Ended::TooLarge(bytes_each));
        }
        for effect in effects.try_iter().take_while(|_| !is_cancelled()) {
            update_all(&mut resident, [&effect]);
            signals.queued.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(Ended::Loaded(Box::new(resident), effects))
    }
}

/// `names_bytes` is what the names in grants and locks take, which stay in memory either way.
fn bytes_each(index: &TenantIndex, names_bytes: u64) -> u64 {
    index.relationship_bytes().saturating_sub(names_bytes).div_ceil(index.relationships().max(1))
}
