//! The handle through which checks record decisions, and the queue to the writer thread.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

use metrics::counter;
use portcullis_model::{GroupId, NodeId};

use crate::folder::Retention;
use crate::policy::Policy;
use crate::queue::{Meter, Open, QUEUE_MAX};
use crate::queued::Decided;
use crate::standing::StandingGrantCache;
use crate::writer::{AccessOf, ConfirmedTime, Writer};

#[derive(Clone)]
pub struct Options {
    /// The label of the metrics.
    pub group: GroupId,
    /// The directory for the segments.
    pub folder: PathBuf,
    /// The node that owns the log.
    pub node: NodeId,
    /// Which decisions to record in addition to those under elevated grants and denials caused by locks.
    pub policy: Policy,
    pub keep: Retention,
}

/// A node's decision log. The default is disabled and has no cost.
#[derive(Clone, Default)]
pub struct Log(Option<Arc<Open>>);

impl Log {
    /// Starts the writer thread. Call this after the metrics recorder is installed.
    pub fn start(options: Options, access_of: AccessOf, time: ConfirmedTime) -> io::Result<Self> {
        let (queue, noted) = sync_channel(QUEUE_MAX);
        let group = options.group.to_string();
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
        let writer = Writer::new(Arc::clone(&open), noted, access_of, time, options.folder, options.node, options.keep);
        let thread = std::thread::Builder::new().name("decisions".to_owned()).spawn(|| writer.run())?;
        *open.writer.lock().expect("INVARIANT: nothing panics while holding the thread") = Some(thread);
        Ok(Self(Some(open)))
    }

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

#[cfg(test)]
mod tests;
