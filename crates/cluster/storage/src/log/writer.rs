//! The log writer, which owns all writes and combines queued operations into one batch.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{fmt, io};

use portcullis_fault::{Fault, Faults, Point, Points};
use rocksdb::{WriteBatch, WriteOptions};

use super::acked::{Acked, AckedFile};
use super::rows::Mark;
use super::{Done, Entry, LogId, Options, Shared, Vote};

/// The entry bytes at which a batch is closed. A batch always holds at least one operation.
const BATCH_BYTES_MAX: usize = 16 * 1_024 * 1_024;
/// How long appends may be missing from `ACKED` before it is written. The batch in progress and that write add two syncs.
const ACKED_LAG: Duration = Duration::from_millis(50);
/// How long the `AckBeforeSync` mutant delays writing a batch that it has already acknowledged.
const LATE: Duration = Duration::from_millis(200);

pub(super) enum Operation {
    Append(Vec<Entry>),
    Vote(Vote),
    /// Removes the entries in `range`. `kept` is the new last entry.
    Truncate {
        range: Range<u64>,
        kept: Option<LogId>,
    },
    /// Removes the entries from `from` to `id`.
    Purge {
        from: u64,
        id: LogId,
    },
}

impl Operation {
    fn bytes(&self) -> usize {
        match self {
            Self::Append(entries) => entries.iter().map(|entry| entry.payload.len()).sum(),
            Self::Vote(_) | Self::Truncate { .. } | Self::Purge { .. } => 0,
        }
    }
}

/// Collects as many operations as fit into one batch.
fn batch(first: (Operation, Done), mut next: impl FnMut() -> Option<(Operation, Done)>) -> Vec<(Operation, Done)> {
    let mut bytes = first.0.bytes();
    let mut batch = vec![first];
    while bytes < BATCH_BYTES_MAX
        && let Some(more) = next()
    {
        bytes += more.0.bytes();
        batch.push(more);
    }
    batch
}

pub(super) enum Writer {
    Thread(Thread),
    Scheduled(Arc<ScheduledWriter>),
}

impl Writer {
    pub(super) fn start(shared: Arc<Shared>, acked: AckedFile, options: &Options) -> io::Result<Self> {
        let synced = acked.acked();
        let work =
            Work { shared, acked, synced, faults: options.faults, points: options.points.clone(), failure: None };
        match &options.writing {
            Writing::Thread => Thread::start(work, options.queue_max).map(Self::Thread),
            Writing::Scheduled(begin) => Ok(Self::Scheduled(ScheduledWriter::new(work, Arc::clone(begin)))),
        }
    }

    pub(super) fn submit(&self, operation: Operation, done: Done) {
        match self {
            Self::Thread(thread) => thread.submit(operation, done),
            Self::Scheduled(writer) => writer.submit(operation, done),
        }
    }
}

/// A handle to the writer thread. Dropping it waits for the thread to finish the queued operations.
pub(super) struct Thread {
    queue: Mutex<Option<SyncSender<(Operation, Done)>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Thread {
    fn start(mut work: Work, queue_max: usize) -> io::Result<Self> {
        let (queue, operations) = mpsc::sync_channel(queue_max);
        let thread = std::thread::Builder::new().name("log-writer".to_owned()).spawn(move || work.run(&operations))?;
        Ok(Self { queue: Mutex::new(Some(queue)), thread: Mutex::new(Some(thread)) })
    }

    fn submit(&self, operation: Operation, done: Done) {
        let sent = {
            // The lock keeps operations in submission order.
            let queue = self.queue.lock().expect("INVARIANT: nothing panics while holding the queue");
            queue.as_ref().expect("INVARIANT: the queue is open as long as the log is").send((operation, done))
        };
        if let Err(mpsc::SendError((_, done))) = sent {
            done(Err(io::Error::other("the log writer has stopped")));
        }
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        if let Ok(mut queue) = self.queue.lock() {
            queue.take();
        }
        let thread = self.thread.lock().ok().and_then(|mut thread| thread.take());
        // The last clone may be dropped by a callback, on the writer's own thread.
        if let Some(thread) = thread.filter(|thread| thread.thread().id() != std::thread::current().id())
            && thread.join().is_err()
        {
            tracing::error!("the log writer panicked");
        }
    }
}

/// Acknowledges a batch that is not yet on disk, for the `AckBeforeSync` mutant.
fn acknowledge(batch: &mut [(Operation, Done)]) {
    for (_, done) in batch {
        std::mem::replace(done, Box::new(|_| {}))(Ok(()));
    }
}

/// How writes are executed.
#[derive(Clone, Default)]
pub enum Writing {
    /// On the log's own writer thread.
    #[default]
    Thread,
    /// By an external scheduler, which receives each [`WritePermit`] through this callback. It must not take the
    /// permit before the callback returns. This lets a simulation control when a sync completes and what a crash loses.
    /// There is no timer, so appends reach `ACKED` only with the next operation of another kind.
    Scheduled(Arc<dyn Fn(WritePermit) + Send + Sync>),
}

impl fmt::Debug for Writing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Thread => "Thread",
            Self::Scheduled(_) => "Scheduled",
        })
    }
}

/// A permit to write one batch, consisting of the operations queued when it is taken. At most one exists at a time.
/// Dropping it stops all writing, simulating a machine crash.
pub struct WritePermit(Arc<ScheduledWriter>);

impl WritePermit {
    /// Writes the batch and calls the completion callbacks.
    pub fn take(self) {
        let writer = &self.0;
        let operations = {
            let mut queue = writer.queue();
            let first = queue.operations.pop_front();
            first.map(|first| batch(first, || queue.operations.pop_front()))
        };
        let written = {
            let mut work = writer.work.lock().expect("INVARIANT: nothing panics while writing");
            work.execute(operations.unwrap_or_default())
        };
        for (done, written) in written {
            done(written);
        }
        let again = {
            let mut queue = writer.queue();
            queue.is_under_way = !queue.operations.is_empty();
            queue.is_under_way
        };
        if again {
            (writer.begin)(Self(Arc::clone(writer)));
        }
    }
}

/// The queue of operations that wait for a permit. It is unbounded, because a caller blocked on a full queue could be the
/// scheduler itself.
pub(super) struct ScheduledWriter {
    begin: Arc<dyn Fn(WritePermit) + Send + Sync>,
    queue: Mutex<Queue>,
    work: Mutex<Work>,
}

#[derive(Default)]
struct Queue {
    operations: VecDeque<(Operation, Done)>,
    /// Whether a permit is outstanding.
    is_under_way: bool,
}

impl ScheduledWriter {
    fn new(work: Work, begin: Arc<dyn Fn(WritePermit) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { begin, queue: Mutex::default(), work: Mutex::new(work) })
    }

    fn submit(self: &Arc<Self>, operation: Operation, done: Done) {
        let begins = {
            let mut queue = self.queue();
            queue.operations.push_back((operation, done));
            !std::mem::replace(&mut queue.is_under_way, true)
        };
        if begins {
            (self.begin)(WritePermit(Arc::clone(self)));
        }
    }

    fn queue(&self) -> std::sync::MutexGuard<'_, Queue> {
        self.queue.lock().expect("INVARIANT: nothing panics while holding the queue")
    }
}

struct Work {
    shared: Arc<Shared>,
    acked: AckedFile,
    /// The last entry and vote on disk, which `acked` trails.
    synced: Acked,
    faults: Faults,
    points: Points,
    /// The first write failure. Nothing is written after it, because the contents of the disk are unknown.
    failure: Option<Arc<io::Error>>,
}

impl Work {
    fn run(&mut self, operations: &Receiver<(Operation, Done)>) {
        let mut due: Option<Instant> = None;
        loop {
            if due.take_if(|due| *due <= Instant::now()).is_some() {
                self.attempt(Self::update_acked);
            }
            let first = match due {
                Some(due) => operations.recv_timeout(due.saturating_duration_since(Instant::now())),
                None => operations.recv().map_err(RecvTimeoutError::from),
            };
            let mut batch = match first {
                Ok(first) => batch(first, || operations.try_recv().ok()),
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return self.attempt(Self::update_acked),
            };
            if self.faults.has(Fault::AckBeforeSync) {
                acknowledge(&mut batch);
                std::thread::sleep(LATE);
            }
            let results = self.execute(batch);
            due = (self.synced != self.acked.acked()).then(|| due.unwrap_or_else(|| Instant::now() + ACKED_LAG));
            for (done, written) in results {
                done(written);
            }
        }
    }

    /// Writes a batch and returns each completion callback with its result.
    fn execute(&mut self, batch: Vec<(Operation, Done)>) -> Vec<(Done, io::Result<()>)> {
        let (batch, callbacks): (Vec<Operation>, Vec<Done>) = batch.into_iter().unzip();
        if !batch.is_empty() {
            self.attempt(|work| work.write(&batch));
        }
        let written = || match &self.failure {
            None => Ok(()),
            Some(failure) => Err(io::Error::new(failure.kind(), Arc::clone(failure))),
        };
        callbacks.into_iter().map(|done| (done, written())).collect()
    }

    /// Runs a write, unless an earlier one has failed.
    fn attempt(&mut self, write: impl FnOnce(&mut Self) -> io::Result<()>) {
        if self.failure.is_none()
            && let Err(error) = write(self)
        {
            tracing::error!(%error, "the log cannot be written any more");
            self.failure = Some(Arc::new(error));
        }
    }

    fn write(&mut self, operations: &[Operation]) -> io::Result<()> {
        let mut acked = self.synced;
        let mut lowest = self.acked.acked();
        let mut batch = WriteBatch::default();
        for operation in operations {
            self.add(&mut batch, &mut acked, operation);
            if let Operation::Truncate { kept, .. } = operation {
                lowest.last = lowest.last.min(*kept);
            }
        }
        self.points.fail(Point::LogBatchBeforeSync)?;
        if lowest != self.acked.acked() {
            self.acked.write(lowest)?;
            self.points.fail(Point::LogAckedLowered)?;
        }
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.shared.rows.db.write_opt(batch, &options).map_err(io::Error::other)?;
        self.points.fail(Point::LogBatchSynced)?;
        self.synced = acked;
        if !operations.iter().all(|operation| matches!(operation, Operation::Append(_))) {
            self.update_acked()?;
        }
        self.points.fail(Point::LogAckedWritten)?;
        if let Some(last) = acked.last {
            let mut view = self.shared.view.write().expect("INVARIANT: nothing panics while holding the view");
            view.tail.flushed(last);
        }
        Ok(())
    }

    fn update_acked(&mut self) -> io::Result<()> {
        if self.synced == self.acked.acked() { Ok(()) } else { self.acked.write(self.synced) }
    }

    fn add(&self, batch: &mut WriteBatch, acked: &mut Acked, operation: &Operation) {
        let rows = &self.shared.rows;
        match operation {
            Operation::Append(entries) => {
                for entry in entries {
                    rows.put_entry(batch, entry, acked.last);
                    acked.last = Some(entry.id);
                }
                self.points.pass(Point::LogAppendBatched);
            }
            Operation::Vote(vote) => {
                rows.put_vote(batch, *vote);
                acked.vote = Some(*vote);
                self.points.pass(Point::LogVoteBatched);
            }
            Operation::Truncate { range, kept } => {
                rows.delete_entries(batch, range.clone());
                acked.last = *kept;
                self.points.pass(Point::LogTruncateBatched);
            }
            Operation::Purge { from, id } => {
                rows.delete_entries(batch, *from..id.index + 1);
                rows.put_id(batch, Mark::Purged, *id);
                acked.last = acked.last.max(Some(*id));
                self.points.pass(Point::LogPurgeBatched);
            }
        }
    }
}
