//! The writer thread.
//!
//! It polls the queue instead of blocking on it, because waking a blocked thread costs more than the rest of a check.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant, SystemTime};

use portcullis_model::{GrantId, Timestamp};

use crate::chain::Chain;
use crate::entry::{Access, Kind, Setup, Start};
use crate::folder::{self, Retention, SEGMENT_BYTES};
use crate::log::Replica;
use crate::queue::{Open, QUEUE_MAX, Written, lock, now};
use crate::queued::QueuedDecision;
use crate::segment::Segment;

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
    replica: Box<dyn Replica>,
    /// The members that the open segment names.
    members: Vec<u64>,
    /// Whether pruning by age is waiting for a confirmed time.
    is_pruning_due: bool,
    keep: Retention,
    /// The head of the hash chain. It is unknown while no segment is open.
    chain: Chain,
    segment: Option<Segment>,
    /// Buffered lines. `buffered` is the number of decisions in them, and `missing` the number that they report as dropped.
    lines: Vec<u8>,
    buffered: u64,
    missing: u64,
    /// When the count of dropped decisions was last taken.
    swept: Timestamp,
    /// The time of the last sync. `is_synced` is false if anything was written since.
    synced: Instant,
    is_synced: bool,
    failed: Option<Instant>,
}

impl Writer {
    pub(crate) fn new(
        open: Arc<Open>,
        noted: Receiver<Box<QueuedDecision>>,
        replica: Box<dyn Replica>,
        keep: Retention,
    ) -> Self {
        Self {
            open,
            noted,
            replica,
            members: Vec::new(),
            is_pruning_due: false,
            swept: now(),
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
            let began = Instant::now();
            lock(&self.open.erasures).add(self.replica.take_erasures());
            if is_last || is_due {
                match self.step(is_last) {
                    Ok(()) => {
                        self.failed = None;
                        let segment = self.segment.as_ref().map(|segment| segment.location.ordinal);
                        *lock(&self.open.written) = segment.map(|segment| Written { upto: began, segment });
                    }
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
        self.report_dropped();
        self.write()?;
        lock(&self.open.erasures).save(&self.open.folder)?;
        if is_last {
            return self.seal();
        }
        if self.synced.elapsed() >= SYNC_EVERY {
            self.sync()?;
            if self.replica.position().is_some_and(|(members, _)| self.have_peers_changed(&members)) {
                self.rotate()?;
            }
        }
        Ok(())
    }

    /// Returns whether the open segment names different peers. A node need not name itself, so creating a cluster starts no segment.
    fn have_peers_changed(&self, members: &[u64]) -> bool {
        let is_peer = |id: &&u64| **id != self.open.node.0;
        !members.iter().filter(is_peer).eq(self.members.iter().filter(is_peer))
    }

    fn report_dropped(&mut self) {
        let swept = std::mem::replace(&mut self.swept, now());
        self.missing = self.open.dropped.swap(0, Ordering::Acquire);
        if self.missing > 0 {
            // The previous sweep may have taken the time of a decision without its count.
            let since = Timestamp(self.open.dropped_since.swap(i64::MAX, Ordering::Relaxed)).min(swept);
            self.append(now(), Kind::Dropped { count: self.missing, since: Some(since.to_string()) });
        }
    }

    /// Starts a new segment after the existing ones.
    fn resume(&mut self) -> io::Result<()> {
        let folder = &self.open.folder;
        match if folder.exists() { folder::tail(folder)? } else { None } {
            Some(tail) => {
                self.chain = tail.chain;
                self.begin(tail.ordinal + 1, tail.unsealed_since, Some(Start::Resumed))
            }
            None if self.replica.started_empty() && self.failed.is_none() => self.begin(1, None, Some(Start::New)),
            None => self.begin(1, None, Some(Start::Resumed)),
        }
    }

    fn begin(&mut self, ordinal: u64, missing_since: Option<String>, start: Option<Start>) -> io::Result<()> {
        self.segment = Some(Segment::create(&self.open.folder, ordinal)?);
        let (members, revision) = self.replica.position().unwrap_or_else(|| (self.members.clone(), <_>::default()));
        self.members.clone_from(&members);
        let setup = Some(Setup { members, policy: self.open.policy.to_string(), revision: revision.0, start });
        self.append(
            now(),
            Kind::Begin { node: self.open.node.0, previous: self.chain.describe(), missing_since, setup },
        );
        self.write()?;
        // Sync immediately, so that an empty segment found after a crash never held any entries.
        self.sync()?;
        self.prune(self.replica.confirmed_time())
    }

    /// Deletes old segments. Without a confirmed time, only the size limit applies.
    fn prune(&mut self, time: Option<SystemTime>) -> io::Result<()> {
        self.is_pruning_due = time.is_none();
        let evicted = folder::prune(&self.open.folder, self.keep, time.unwrap_or(SystemTime::UNIX_EPOCH))?;
        self.open.meter.evicted.increment(evicted);
        if time.is_some() {
            // A segment is open for a day, and is then pruned up to a day late.
            lock(&self.open.erasures).expire(now(), self.keep.age.saturating_add(2 * SEGMENT_AGE_MAX));
        }
        Ok(())
    }

    fn take(&mut self, mut noted: QueuedDecision) {
        noted.grants.sort_unstable();
        noted.grants.dedup();
        // A grant of unknown kind may be elevated, so it ranks above a standing one, and is recorded.
        let kinds = noted.grants.iter().map(|grant| self.access_of(&noted, grant)).enumerate();
        let most_elevated = kinds.max_by_key(|(_, access)| (*access != Some(Access::Standing), *access));
        let access = most_elevated.and_then(|(first, access)| {
            noted.grants.swap(0, first);
            access
        });
        if noted.selected || access != Some(Access::Standing) {
            self.append(noted.time, Kind::Decision(Box::new(noted.recorded(access))));
            self.buffered += 1;
        }
    }

    fn access_of(&self, noted: &QueuedDecision, grant: &GrantId) -> Option<Access> {
        let Some(generation) = noted.generation else { return Some(Access::Standing) };
        if self.open.standing.has(&noted.tenant, generation, grant) {
            return Some(Access::Standing);
        }
        let access = self.replica.access_of(&noted.tenant, grant);
        if access == Some(Access::Standing) {
            self.open.standing.learn(&noted.tenant, generation, grant);
        }
        access
    }

    fn append(&mut self, time: Timestamp, kind: Kind) {
        self.segment.as_mut().expect("INVARIANT: lines are made for a segment").summary.add(time, &kind);
        self.chain.append(time.to_string(), kind, &mut self.lines);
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
        if segment.bytes >= SEGMENT_BYTES || segment.begun.elapsed() >= SEGMENT_AGE_MAX {
            self.rotate()?;
        }
        if self.is_pruning_due
            && let Some(time) = self.replica.confirmed_time()
        {
            self.prune(Some(time))?;
        }
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let Some(ordinal) = self.segment.as_ref().map(|segment| segment.location.ordinal) else { return Ok(()) };
        self.seal()?;
        self.begin(ordinal + 1, None, None)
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
        self.append(now(), Kind::Seal {});
        let Some(mut segment) = self.segment.take() else { return Ok(()) };
        segment.write(&self.lines)?;
        self.lines.clear();
        let ordinal = segment.location.ordinal;
        segment.finish(&self.open.folder)?;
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
            tracing::warn!(%error, folder = %self.open.folder.display(), "decisions are not recorded");
        }
        if self.buffered > 0 {
            self.open.lose(self.buffered, self.swept);
        }
        self.open.dropped.fetch_add(self.missing, Ordering::Relaxed);
        self.buffered = 0;
        self.missing = 0;
        self.lines.clear();
        self.segment = None;
    }
}
