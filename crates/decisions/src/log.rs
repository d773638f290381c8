//! The log as those see it who decide, and the queue between them and the thread that writes.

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
use crate::folder::Keep;
use crate::noted::{Decided, Noted};
use crate::policy::Policy;
use crate::standing::Standing;
use crate::writer::Writer;

/// How many decisions wait to be written, at most: those of some hundredths of a second at the highest rate.
pub(crate) const QUEUE_MAX: usize = 8_192;

/// Says how a grant came about, if that can be told. It may block on the disk.
pub type AccessOf = Box<dyn Fn(&TenantId, &GrantId) -> Option<Access> + Send>;

/// Returns the time, if it is certain enough to delete segments by their age.
pub type ConfirmedTime = Box<dyn Fn() -> Option<SystemTime> + Send>;

/// How a log is kept.
pub struct Options {
    /// The folder for its segments.
    pub folder: PathBuf,
    /// The node whose log it is.
    pub node: NodeId,
    /// What is recorded beside decisions under elevated grants and denials by locks.
    pub policy: Policy,
    /// For how long.
    pub keep: Keep,
}

/// The decision log of a node. The default is none, and costs nothing.
#[derive(Clone, Default)]
pub struct Log(Option<Arc<Open>>);

/// What whoever decides shares with the thread that writes.
pub(crate) struct Open {
    pub(crate) standing: Standing,
    /// Decisions that are missing in the log, and that no entry says so of yet.
    pub(crate) dropped: AtomicU64,
    pub(crate) stopped: AtomicBool,
    pub(crate) meter: Meter,
    policy: Policy,
    queue: SyncSender<Noted>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// What is counted.
pub(crate) struct Meter {
    pub(crate) written: Counter,
    pub(crate) dropped: Counter,
}

impl Log {
    /// Starts the thread that writes the log. Begin with this once metrics are collected.
    pub fn start(options: Options, access_of: AccessOf, time: ConfirmedTime) -> io::Result<Self> {
        let (queue, noted) = sync_channel(QUEUE_MAX);
        let group = GroupId::FIRST.to_string();
        let meter = Meter {
            written: counter!("portcullis_decision_log_entries_total", "group" => group.clone()),
            dropped: counter!("portcullis_decision_log_dropped_total", "group" => group),
        };
        let open = Arc::new(Open {
            standing: Standing::new(),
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

    /// Whether there is one.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Records a decision, if it is to be recorded. Never waits: where there is no room it is counted.
    #[inline]
    pub fn note(&self, decided: &Decided<'_>) {
        if let Some(open) = &self.0 {
            open.note(decided);
        }
    }

    /// Writes what is left, and seals the log. What is noted later is lost.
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
        // Whether a grant was asked for is known to the thread that writes, until it has told that it was not.
        if !wanted && grant.is_none_or(|grant| self.standing.has(tenant, grant)) {
            return;
        }
        if self.queue.try_send(Noted::new(decided, now(), wanted)).is_err() {
            self.lose(1);
        }
    }

    /// Counts decisions that the log will not have.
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
