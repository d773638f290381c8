//! The handle through which checks record decisions, and the queue to the writer thread.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::SystemTime;

use metrics::{Counter, counter};
use portcullis_model::{GrantId, GroupId, NodeId, TenantId, Timestamp};

use crate::entry::Access;
use crate::folder::Retention;
use crate::policy::Policy;
use crate::queued::{Decided, QueuedDecision};
use crate::standing::StandingGrantCache;
use crate::writer::Writer;

/// The queue's capacity, which is a few tens of milliseconds of decisions at the peak rate.
pub(crate) const QUEUE_MAX: usize = 8_192;

/// Returns how a grant was obtained, if known. May block on disk I/O.
pub type AccessOf = Box<dyn Fn(&TenantId, &GrantId) -> Option<Access> + Send>;

/// Returns the time, if it is certain enough to delete segments by their age.
pub type ConfirmedTime = Box<dyn Fn() -> Option<SystemTime> + Send>;

/// Decision log configuration.
pub struct Options {
    /// The directory for the segments.
    pub folder: PathBuf,
    /// The node that owns the log.
    pub node: NodeId,
    /// Which decisions to record in addition to those under elevated grants and denials caused by locks.
    pub policy: Policy,
    /// The retention limits.
    pub keep: Retention,
}

/// A node's decision log. The default is disabled and has no cost.
#[derive(Clone, Default)]
pub struct Log(Option<Arc<Open>>);

/// State shared between checks and the writer thread.
pub(crate) struct Open {
    pub(crate) standing: StandingGrantCache,
    /// The number of dropped decisions not yet reported in an entry.
    pub(crate) dropped: AtomicU64,
    pub(crate) stopped: AtomicBool,
    pub(crate) meter: Meter,
    policy: Policy,
    queue: SyncSender<QueuedDecision>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// The log's metrics.
pub(crate) struct Meter {
    pub(crate) written: Counter,
    pub(crate) dropped: Counter,
}

impl Log {
    /// Starts the writer thread. Call this after the metrics recorder is installed.
    pub fn start(options: Options, access_of: AccessOf, time: ConfirmedTime) -> io::Result<Self> {
        let (queue, noted) = sync_channel(QUEUE_MAX);
        let group = GroupId::FIRST.to_string();
        let meter = Meter {
            written: counter!("portcullis_decision_log_entries_total", "group" => group.clone()),
            dropped: counter!("portcullis_decision_log_dropped_total", "group" => group),
        };
        let open = Arc::new(Open {
            standing: StandingGrantCache::new(),
            dropped: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
            meter,
            policy: options.policy,
            queue,
            writer: Mutex::default(),
        });
        let writer =
            Writer::new(Arc::clone(&open), noted, (access_of, time), (options.folder, options.node, options.keep));
        let thread = std::thread::Builder::new().name("decisions".to_owned()).spawn(|| writer.run())?;
        *open.writer.lock().expect("INVARIANT: nothing panics while holding the thread") = Some(thread);
        Ok(Self(Some(open)))
    }

    /// Returns whether the log is enabled.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Records a decision if the policy requires it. Never blocks: if the queue is full, the decision is dropped and
    /// counted.
    #[inline]
    pub fn note(&self, decided: &Decided<'_>) {
        if let Some(open) = &self.0 {
            open.note(decided);
        }
    }

    /// Flushes the queue and seals the log. Decisions recorded later are lost.
    pub fn stop(&self) {
        let Some(open) = &self.0 else { return };
        open.stopped.store(true, Ordering::Release);
        let writer = open.writer.lock().expect("INVARIANT: nothing panics while holding the thread").take();
        if writer.is_some_and(|writer| writer.join().is_err()) {
            tracing::warn!("the decision log was not sealed");
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Log").field(&self.is_on()).finish()
    }
}

impl Open {
    fn note(&self, decided: &Decided<'_>) {
        let Decided { tenant, grant, locked, .. } = *decided;
        let permission = (&decided.resource.object_type, decided.permission);
        let wanted = locked || self.policy.wants(permission, decided.answer, rand::random);
        // Only the writer thread can determine whether a grant is elevated, so enqueue unless it has cached the grant
        // as standing.
        if !wanted && grant.is_none_or(|grant| self.standing.has(tenant, grant)) {
            return;
        }
        if self.queue.try_send(QueuedDecision::new(decided, now(), wanted)).is_err() {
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

#[cfg(test)]
mod tests;
