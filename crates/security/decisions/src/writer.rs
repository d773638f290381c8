//! The writer thread.
//!
//! It polls the queue instead of blocking on it, because waking a blocked thread costs more than the rest of a check.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant, SystemTime};

use portcullis_model::{GrantId, NodeId, TenantId};

use crate::chain::Chain;
use crate::entry::{Access, Kind};
use crate::folder::{self, Retention, SEGMENT_BYTES};
use crate::queue::{Open, QUEUE_MAX, now};
use crate::queued::QueuedDecision;
use crate::segment::Segment;

/// Returns how a grant was obtained, if known. May block on disk I/O.
pub type AccessOf = Box<dyn Fn(&TenantId, &GrantId) -> Option<Access> + Send>;

/// Returns the time, if it is certain enough to delete segments by their age.
pub type ConfirmedTime = Box<dyn Fn() -> Option<SystemTime> + Send>;

/// The queue polling interval. Decisions still queued when the process is killed are lost.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between syncs to disk.
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// The maximum time that a segment stays open, so that old entries can be removed.
const SEGMENT_AGE_MAX: Duration = Duration::from_hours(24);
/// The size of one write, in bytes.
const BATCH_BYTES: usize = 256 * 1_024;
/// The delay before retrying after a disk error.
const TRY_AGAIN: Duration = Duration::from_secs(1);

pub(crate) struct Writer {
    open: Arc<Open>,
    noted: Receiver<Box<QueuedDecision>>,
    access_of: AccessOf,
    time: ConfirmedTime,
    /// Whether pruning by age is waiting for a confirmed time.
    is_pruning_due: bool,
    folder: PathBuf,
    node: NodeId,
    keep: Retention,
    /// The head of the hash chain. It is unknown while no segment is open.
    chain: Chain,
    segment: Option<Segment>,
    /// Buffered lines. `buffered` is the number of decisions in them, and `missing` the number that they report as dropped.
    lines: Vec<u8>,
    buffered: u64,
    missing: u64,
    /// The time of the last sync. `is_synced` is false if anything was written since.
    synced: Instant,
    is_synced: bool,
    failed: Option<Instant>,
}

impl Writer {
    pub(crate) fn new(
        open: Arc<Open>,
        noted: Receiver<Box<QueuedDecision>>,
        access_of: AccessOf,
        time: ConfirmedTime,
        folder: PathBuf,
        node: NodeId,
        keep: Retention,
    ) -> Self {
        Self {
            open,
            noted,
            access_of,
            time,
            is_pruning_due: false,
            folder,
            node,
            keep,
            chain: Chain::default(),
            segment: None,
            lines: Vec::new(),
            buffered: 0,
            missing: 0,
            synced: Instant::now(),
            is_synced: true,
            failed: None,
        }
    }

    /// Writes until the log is stopped, then seals it.
    pub(crate) fn run(mut self) {
        loop {
            // Every decision recorded before the stop is in the queue by the time the flag is seen.
            let is_last = self.open.stopped.load(Ordering::Acquire);
            let is_due = self.failed.is_none_or(|failed| failed.elapsed() >= TRY_AGAIN);
            if is_last || is_due {
                match self.step(is_last) {
                    Ok(()) => self.failed = None,
                    Err(error) => self.give_up(&error),
                }
            }
            if is_last {
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn step(&mut self, is_last: bool) -> io::Result<()> {
        if self.segment.is_none() {
            self.resume()?;
        }
        // Take at most one queue's worth, because new decisions may arrive as fast as they are written.
        for _ in 0..QUEUE_MAX {
            let Ok(noted) = self.noted.try_recv() else { break };
            self.take(*noted);
            if self.lines.len() >= BATCH_BYTES {
                self.write()?;
            }
        }
        self.missing = self.open.dropped.swap(0, Ordering::Relaxed);
        if self.missing > 0 {
            self.chain.append(now().to_string(), Kind::Dropped { count: self.missing }, &mut self.lines);
        }
        self.write()?;
        if is_last {
            return self.seal();
        }
        if self.synced.elapsed() >= SYNC_EVERY {
            self.sync()?;
        }
        Ok(())
    }

    /// Starts a new segment after the existing ones.
    fn resume(&mut self) -> io::Result<()> {
        let tail = if self.folder.exists() { folder::tail(&self.folder)? } else { None };
        let (ordinal, unsealed_since) = match tail {
            Some(tail) => {
                self.chain = tail.chain;
                (tail.ordinal + 1, tail.unsealed_since)
            }
            None => (1, None),
        };
        self.begin(ordinal, unsealed_since)
    }

    fn begin(&mut self, ordinal: u64, missing_since: Option<String>) -> io::Result<()> {
        let segment = Segment::create(&self.folder, ordinal)?;
        let begin = Kind::Begin { node: self.node.0, previous: self.chain.describe(), missing_since };
        self.chain.append(now().to_string(), begin, &mut self.lines);
        self.segment = Some(segment);
        self.write()?;
        // Sync immediately, so that an empty segment found after a crash never held any entries.
        self.sync()?;
        self.prune((self.time)())
    }

    /// Deletes old segments. Without a confirmed time, only the size limit applies.
    fn prune(&mut self, now: Option<SystemTime>) -> io::Result<()> {
        self.is_pruning_due = now.is_none();
        folder::prune(&self.folder, self.keep, now.unwrap_or(SystemTime::UNIX_EPOCH))
    }

    fn take(&mut self, noted: QueuedDecision) {
        let access = noted.grant.as_ref().and_then(|grant| {
            let Some(generation) = noted.generation else { return Some(Access::Standing) };
            if self.open.standing.has(&noted.tenant, generation, grant) {
                return Some(Access::Standing);
            }
            let access = (self.access_of)(&noted.tenant, grant);
            if access == Some(Access::Standing) {
                self.open.standing.learn(&noted.tenant, generation, grant);
            }
            access
        });
        // A grant of unknown kind may be elevated, so record it.
        if noted.selected || access != Some(Access::Standing) {
            let time = noted.time.to_string();
            self.chain.append(time, Kind::Decision(Box::new(noted.recorded(access))), &mut self.lines);
            self.buffered += 1;
        }
    }

    /// Writes the buffered lines, and rotates the segment if it is full or too old.
    fn write(&mut self) -> io::Result<()> {
        let segment = self.segment.as_mut().expect("INVARIANT: lines are made for a segment");
        if !self.lines.is_empty() {
            segment.write(&self.lines)?;
            self.open.meter.written.increment(self.buffered);
            self.buffered = 0;
            self.missing = 0;
            self.is_synced = false;
            self.lines.clear();
        }
        let ordinal = segment.location.ordinal;
        let is_old = segment.begun.elapsed() >= SEGMENT_AGE_MAX;
        if segment.bytes >= SEGMENT_BYTES || is_old {
            self.seal()?;
            self.begin(ordinal + 1, None)?;
        }
        if let Some(now) = self.is_pruning_due.then(&self.time).flatten() {
            self.prune(Some(now))?;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if !self.is_synced
            && let Some(segment) = self.segment.as_ref()
        {
            segment.sync()?;
        }
        self.synced = Instant::now();
        self.is_synced = true;
        Ok(())
    }

    fn seal(&mut self) -> io::Result<()> {
        let Some(mut segment) = self.segment.take() else { return Ok(()) };
        self.chain.append(now().to_string(), Kind::Seal {}, &mut self.lines);
        segment.write(&self.lines)?;
        self.lines.clear();
        let ordinal = segment.location.ordinal;
        segment.finish(&self.folder)?;
        // If the node's process log is stored elsewhere, this hash proves that the decisions were not rewritten.
        tracing::info!(
            segment = ordinal,
            entries = self.chain.next,
            hash = self.chain.describe(),
            "decisions were sealed"
        );
        Ok(())
    }

    /// Abandons a segment after a write error. The next segment records the gap.
    fn give_up(&mut self, error: &io::Error) {
        if self.failed.replace(Instant::now()).is_none() {
            tracing::warn!(%error, folder = %self.folder.display(), "decisions are not recorded");
        }
        self.open.lose(self.buffered);
        self.open.dropped.fetch_add(self.missing, Ordering::Relaxed);
        self.buffered = 0;
        self.missing = 0;
        self.lines.clear();
        self.segment = None;
    }
}
