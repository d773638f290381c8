//! The queue between checks and the writer thread, and the state that they share.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;
use std::time::SystemTime;

use metrics::Counter;
use portcullis_model::Timestamp;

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
    pub(crate) stopped: AtomicBool,
    pub(crate) meter: Meter,
    pub(crate) policy: Policy,
    /// Its slots are allocated at the start, in each replica, so they hold only pointers.
    pub(crate) queue: SyncSender<Box<QueuedDecision>>,
    pub(crate) writer: Mutex<Option<JoinHandle<()>>>,
}

/// The log's metrics.
pub(crate) struct Meter {
    pub(crate) written: Counter,
    pub(crate) dropped: Counter,
}

impl Open {
    pub(crate) fn note(&self, decided: &Decided<'_>) {
        let Decided { tenant, generation, grant, may_expire, locked, .. } = *decided;
        let permission = (&decided.resource.object_type, decided.permission);
        let selected = locked || self.policy.wants(permission, decided.answer, rand::random);
        // Only the writer thread can determine whether an expiring grant is elevated, so enqueue unless it has cached
        // the grant as standing.
        if !selected && grant.is_none_or(|grant| !may_expire || self.standing.has(tenant, generation, grant)) {
            return;
        }
        if self.queue.try_send(Box::new(QueuedDecision::new(decided, now(), selected))).is_err() {
            self.lose(1);
        }
    }

    /// Counts dropped decisions.
    pub(crate) fn lose(&self, count: u64) {
        self.dropped.fetch_add(count, Ordering::Relaxed);
        self.meter.dropped.increment(count);
    }
}

pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX)).min(Timestamp::MAX)
}
