//! The queue between checks and the writer thread, and the state that they share.

#![expect(clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Instant, SystemTime};

use metrics::Counter;
use portcullis_model::{GrantId, NodeId, Timestamp};

use crate::erasures::Erasures;
use crate::policy::Policy;
use crate::queued::{Decided, QueuedDecision};
use crate::standing::StandingGrantCache;

/// The queue's capacity, which is a few tens of milliseconds of decisions at the peak rate.
pub(crate) const QUEUE_MAX: usize = 8_192;

/// State shared between checks and the writer thread.
pub(crate) struct Open {
    pub(crate) standing: StandingGrantCache,
    /// The number of dropped decisions not yet reported in an entry.
    pub(crate) dropped: AtomicU64,
    /// The time of the first of them, or `i64::MAX`.
    pub(crate) dropped_since: AtomicI64,
    pub(crate) stopped: AtomicBool,
    pub(crate) meter: Meter,
    pub(crate) policy: Policy,
    /// Its slots are allocated at the start, in each replica, so they hold only pointers.
    pub(crate) queue: SyncSender<Box<QueuedDecision>>,
    pub(crate) writer: Mutex<Option<JoinHandle<()>>>,
    pub(crate) node: NodeId,
    pub(crate) folder: PathBuf,
    /// Only the writer thread and queries lock these two.
    pub(crate) written: Mutex<Option<Written>>,
    pub(crate) erasures: Mutex<Erasures>,
}

/// The writer's last successful step.
#[derive(Clone, Copy)]
pub(crate) struct Written {
    /// Every decision and erasure from before this has been handled.
    pub(crate) upto: Instant,
    pub(crate) segment: u64,
}

/// The log's metrics.
pub(crate) struct Meter {
    pub(crate) written: Counter,
    pub(crate) dropped: Counter,
    pub(crate) evicted: Counter,
}

impl Open {
    pub(crate) fn note(&self, decided: &Decided<'_>) {
        let Decided { tenant, generation, may_expire, locked, .. } = *decided;
        let permission = (&decided.resource.object_type, decided.permission);
        let selected = locked || self.policy.wants(permission, decided.answer, decided.purpose, rand::random);
        // Only the writer thread can determine whether an expiring grant is elevated, so enqueue unless it has cached
        // the grant as standing.
        let is_standing = |grant: &GrantId| self.standing.has(tenant, generation, grant);
        if !selected && (!may_expire || decided.grants().all(is_standing)) {
            return;
        }
        let time = now();
        if self.queue.try_send(Box::new(QueuedDecision::new(decided, time, selected))).is_err() {
            self.lose(1, time);
        }
    }

    /// Counts dropped decisions, the first of which was made at `since`.
    pub(crate) fn lose(&self, count: u64, since: Timestamp) {
        self.dropped_since.fetch_min(since.0, Ordering::Relaxed);
        self.dropped.fetch_add(count, Ordering::Release);
        self.meter.dropped.increment(count);
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("INVARIANT: nothing panics while holding a lock of the decision log")
}

pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX)).min(Timestamp::MAX)
}
