//! The log store: Raft entries and votes, which survive a power loss once acknowledged.
//!
//! RocksDB stores the entries. One thread owns all writes and uses group commit: it combines all queued operations into
//! one batch, syncs once and completes them in order. The most recent entries are also kept in memory, so replication
//! and apply can read them without disk I/O. A simulation schedules [`WritePermit`]s instead of running the thread.
//!
//! RocksDB cannot distinguish a last record torn by a power loss from one corrupted later, and silently drops both. The
//! last acknowledged position and vote are therefore kept in a separate file, [`acked`], and a log that does not reach
//! them fails to open.
//!
//! INVARIANT: a batch is synced before it is acknowledged, and before `ACKED` names any of it. Before a batch that
//! truncates the log, `ACKED` is lowered. So after a crash at any point, and barring corruption, the log has everything
//! that was acknowledged, and reaches at least the position in `ACKED`.
//!
//! Votes, truncations and purges are in `ACKED` before they are acknowledged. Appends follow after a short delay, or
//! when the log is closed, so that they wait for only one sync.

mod acked;
mod identity;
mod open;
mod rows;
mod tail;
mod writer;

use std::io;
use std::ops::Range;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use portcullis_fault::{Faults, Points};

pub use identity::{ClusterBinder, Owner, member_of};
pub use open::OpenError;
pub use writer::{WritePermit, Writing};

use rows::{RowError, Rows};
use tail::Tail;
use writer::{Operation, Writer};

use crate::OPENING_THREADS;
use crate::pool::{Membership, Pool};
use crate::sst::SstFiles;
use crate::stats::LogStats;

/// The position of an entry: the term of the leader that created it, and its log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    pub term: u64,
    pub index: u64,
}

/// A log entry. The payload is opaque to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: LogId,
    pub payload: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    pub node: u64,
    /// Whether a majority has granted the vote.
    pub committed: bool,
}

/// Where a log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    pub purged: Option<LogId>,
    /// The last entry, or the last purged entry if none remain.
    pub last: Option<LogId>,
}

#[derive(Clone, Debug)]
pub struct Options {
    /// The size of the in-memory tail, in bytes. Entries that are not yet on disk are kept even above this limit.
    pub tail_bytes: usize,
    /// The size of the write buffer that is flushed to SST files, in bytes.
    pub write_buffer_bytes: usize,
    pub pool: Pool,
    /// The disk space preallocated for the write-ahead log, in bytes. It is never more than for the write buffer.
    pub wal_bytes: u64,
    /// The number of threads that open SST files.
    pub opening_threads: u16,
    /// The maximum number of operations queued for the writer thread. Further callers block until there is room.
    pub queue_max: usize,
    pub writing: Writing,
    /// Mutants to enable, to verify that tests detect them. Empty outside checking builds.
    pub faults: Faults,
    /// The failpoint observer. Unset outside tests.
    pub points: Points,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tail_bytes: 64 * 1_024 * 1_024,
            write_buffer_bytes: 16 * 1_024 * 1_024,
            pool: Pool::default(),
            wal_bytes: u64::MAX,
            opening_threads: OPENING_THREADS,
            queue_max: 65_536,
            writing: Writing::Thread,
            faults: Faults::default(),
            points: Points::default(),
        }
    }
}

/// Called once an operation is on disk, or has failed.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A log store. Cheap to clone; all clones share the same log.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    writer: Arc<Writer>,
}

/// State shared between callers and the writer.
struct Shared {
    rows: Rows,
    membership: Membership,
    /// The log as callers see it. Updated when an operation is submitted, before it is durable.
    view: RwLock<View>,
    incarnation: u64,
    pristine: bool,
    adopter: ClusterBinder,
}

struct View {
    tail: Tail,
    vote: Option<Vote>,
}

impl Log {
    /// Appends entries. They are readable immediately, and durable when `done` is called.
    ///
    /// # Panics
    ///
    /// If the entries do not directly follow the last entry, which is a bug in the caller.
    pub fn append(&self, entries: Vec<Entry>, done: Done) {
        {
            let mut view = self.view_mut();
            for entry in &entries {
                view.tail.push(entry.clone());
            }
        }
        self.writer.submit(Operation::Append(entries), done);
    }

    /// Replaces the vote. It is durable when `done` is called.
    pub fn save_vote(&self, vote: Vote, done: Done) {
        self.view_mut().vote = Some(vote);
        self.writer.submit(Operation::Vote(vote), done);
    }

    /// Removes all entries after `index`, or all entries for `None`. If the new last entry cannot be read, nothing is
    /// removed and `done` is called immediately with the error.
    pub fn truncate_after(&self, index: Option<u64>, done: Done) {
        let from = index.map_or(0, |index| index + 1);
        let truncated = {
            let mut view = self.view_mut();
            let end = view.tail.bounds().last.map_or(0, |last| last.index + 1);
            let kept = self.last_before(&view.tail, from);
            kept.map(|kept| {
                view.tail.truncate_from(from, kept);
                Operation::Truncate { range: from..end, kept }
            })
        };
        match truncated {
            Ok(operation) => self.writer.submit(operation, done),
            Err(error) => done(Err(io::Error::other(error))),
        }
    }

    /// Removes all entries up to and including `id`, even if the log does not reach that far.
    pub fn purge(&self, id: LogId, done: Done) {
        let (from, id) = {
            let mut view = self.view_mut();
            let from = view.tail.bounds().purged.map_or(0, |purged| purged.index + 1);
            view.tail.purge(id);
            (from, view.tail.bounds().purged.unwrap_or(id))
        };
        self.writer.submit(Operation::Purge { from, id }, done);
    }

    /// Durably replaces the payload of an entry, and closes this handle, whose memory would be outdated. For offline repairs only.
    pub fn replace_payload(self, index: u64, payload: Bytes) -> io::Result<()> {
        self.shared.rows.replace_payload(index, payload).map_err(io::Error::other)
    }

    /// Reads a range of entries, omitting indexes outside the log's bounds.
    pub fn entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        loop {
            let (mut entries, missing) = self.view().tail.read(range.clone());
            if missing.is_empty() {
                return Ok(entries);
            }
            let mut older = self.shared.rows.entries(missing.clone()).map_err(io::Error::other)?;
            if older.iter().map(|entry| entry.id.index).eq(missing.clone()) {
                older.append(&mut entries);
                return Ok(older);
            }
            // The entries may have been purged or truncated between the two reads. Otherwise they are lost.
            if self.view().tail.read(range.clone()).1 == missing {
                return Err(io::Error::other(RowError::Missing { range: missing }));
            }
        }
    }

    pub fn bounds(&self) -> Bounds {
        self.view().tail.bounds()
    }

    pub fn vote(&self) -> Option<Vote> {
        self.view().vote
    }

    /// A number that increases each time the store is opened and never repeats.
    pub fn incarnation(&self) -> u64 {
        self.shared.incarnation
    }

    /// Whether the store had neither entries nor a vote when it was opened, so it had never acknowledged anything.
    pub fn is_pristine(&self) -> bool {
        self.shared.pristine
    }

    /// The cluster that the store belongs to, if any yet.
    pub fn cluster(&self) -> Option<[u8; 16]> {
        self.shared.adopter.cluster()
    }

    /// Returns a handle to the SST files, which may contain removed entries until they are compacted.
    pub fn tables(&self) -> SstFiles {
        SstFiles(Arc::downgrade(&self.shared.rows.db))
    }

    pub fn stats(&self) -> LogStats {
        LogStats::new(&self.shared.rows.db, &self.shared.membership.pool)
    }

    pub fn adopter(&self) -> ClusterBinder {
        self.shared.adopter.clone()
    }

    /// Returns the ID of the last entry before `index`, reading from disk if that entry has been evicted from memory.
    fn last_before(&self, tail: &Tail, index: u64) -> Result<Option<LogId>, RowError> {
        let Bounds { purged, last } = tail.bounds();
        if last.is_none_or(|last| last.index < index) {
            return Ok(last);
        }
        let Some(before) = index.checked_sub(1).filter(|before| purged.is_none_or(|purged| purged.index < *before))
        else {
            return Ok(purged);
        };
        if let Some(id) = tail.id(before) {
            return Ok(Some(id));
        }
        let entry = self.shared.rows.entry(before)?.ok_or(RowError::Missing { range: before..index })?;
        Ok(Some(entry.id))
    }

    fn view(&self) -> std::sync::RwLockReadGuard<'_, View> {
        self.shared.view.read().expect("INVARIANT: nothing panics while holding the view")
    }

    fn view_mut(&self) -> std::sync::RwLockWriteGuard<'_, View> {
        self.shared.view.write().expect("INVARIANT: nothing panics while holding the view")
    }
}

#[cfg(test)]
mod tests;
