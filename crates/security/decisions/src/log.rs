//! The handle through which checks record decisions, and the queue to the writer thread.

#![expect(clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use metrics::counter;
use portcullis_model::{GrantId, GroupId, NodeId, Revision, TenantId};

use crate::entry::Access;
use crate::erasures::{Erasure, Erasures};
use crate::folder::Retention;
use crate::policy::Policy;
use crate::query::{self, Reply, Request};
use crate::queue::{Meter, Open, QUEUE_MAX, lock};
use crate::queued::Decided;
use crate::standing::StandingGrantCache;
use crate::writer::Writer;

/// What the writer thread needs to know about its replica. `None` means that it cannot be determined now.
pub trait Replica: Send {
    /// Returns how a grant was obtained. May block on disk I/O.
    fn access_of(&self, tenant: &TenantId, grant: &GrantId) -> Option<Access>;
    /// Returns the time, if it is certain enough to delete segments by their age.
    fn confirmed_time(&self) -> Option<SystemTime>;
    /// Returns the shard's members, sorted, and the visible revision.
    fn position(&self) -> Option<(Vec<u64>, Revision)>;
    /// Returns whether the replica's state was empty when it started.
    fn started_empty(&self) -> bool;
    /// Returns the erasures that were completed since the last call.
    fn take_erasures(&self) -> Vec<Erasure>;
}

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
    pub fn start(options: Options, replica: Box<dyn Replica>) -> io::Result<Self> {
        let (queue, noted) = sync_channel(QUEUE_MAX);
        let group = options.group.to_string();
        let meter = Meter {
            written: counter!("portcullis_decision_log_entries_total", "group" => group.clone()),
            dropped: counter!("portcullis_decision_log_dropped_total", "group" => group.clone()),
            evicted: counter!("portcullis_decision_log_evicted_total", "group" => group),
        };
        let open = Arc::new(Open {
            standing: StandingGrantCache::new(),
            dropped: AtomicU64::new(0),
            dropped_since: AtomicI64::new(i64::MAX),
            stopped: AtomicBool::new(false),
            meter,
            policy: options.policy,
            queue,
            writer: Mutex::default(),
            node: options.node,
            written: Mutex::default(),
            erasures: Mutex::new(Erasures::load(&options.folder)),
            folder: options.folder,
        });
        let writer = Writer::new(Arc::clone(&open), noted, replica, options.keep);
        let thread = std::thread::Builder::new().name("decisions".to_owned()).spawn(|| writer.run())?;
        *lock(&open.writer) = Some(thread);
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

    /// Answers one step of a query. Blocks on disk I/O, and reads at most one sealed segment.
    pub fn answer(&self, request: &Request) -> Reply {
        self.0.as_ref().map_or(Reply::Off, |open| query::answer(open, request))
    }

    /// Flushes the queue and seals the log. Decisions recorded later are lost.
    pub fn stop(&self) {
        let Some(open) = &self.0 else { return };
        open.stopped.store(true, Ordering::Release);
        let writer = lock(&open.writer).take();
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
pub(crate) mod tests;
