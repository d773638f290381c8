//! One generation of the state's database. All writes pass through here, so that its [gaps](super::gaps) stay empty.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard};

use portcullis_fault::{Fault, Faults};
use rocksdb::DB;

use super::folder::Removal;
use super::gaps::Gaps;
use super::keys::Key;
use super::open::Options;
use super::pending::Pending;
use super::scan::Scan;
use crate::pool::Membership;
use crate::stats::Stats;

const POISONED: &str = "INVARIANT: nothing panics while writing or holding the gaps";

/// A database, with a guard that can delete its directory when it is dropped.
pub(super) struct Database {
    // Field order matters: the database must be closed before its directory is deleted.
    /// INVARIANT: only [`Self::write`] adds rows.
    pub(super) rocks: Arc<DB>,
    membership: Membership,
    removal: Removal,
    gaps: RwLock<Gaps>,
    /// Held from the moment when a write splits the gaps until RocksDB has it.
    writing: Mutex<()>,
    /// Held while a range is examined. Nothing waits for it.
    examining: Mutex<()>,
    faults: Faults,
    rows_read: AtomicU64,
    tombstones_skipped: AtomicU64,
    /// The number of open dumps, each of which keeps overwritten rows on disk.
    pub(super) open_dumps: AtomicUsize,
    /// The last sequence number before the latest erasure. A snapshot up to it keeps the erased rows through a compaction.
    before_erasure: AtomicU64,
}

impl Database {
    pub(super) fn new(rocks: DB, path: PathBuf, options: &Options) -> Self {
        let rocks = Arc::new(rocks);
        Self {
            membership: options.pool.join(&rocks, options.write_buffer_bytes, true),
            rocks,
            removal: Removal::new(path, false),
            gaps: RwLock::default(),
            writing: Mutex::default(),
            examining: Mutex::default(),
            faults: options.faults,
            rows_read: AtomicU64::new(0),
            tombstones_skipped: AtomicU64::new(0),
            open_dumps: AtomicUsize::new(0),
            before_erasure: AtomicU64::new(0),
        }
    }

    pub(super) fn get(&self, key: &Key) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        self.count(1, 0);
        self.rocks.get(key.as_bytes())
    }

    /// Writes rows atomically.
    pub(super) fn write(&self, rows: &Pending) -> Result<(), rocksdb::Error> {
        let batch = rows.batch();
        let _writing = self.writing.lock().expect(POISONED);
        let mut gaps = self.gaps.write().expect(POISONED);
        for prefix in rows.dropped() {
            gaps.forget(prefix.as_bytes()..&prefix.end_of_prefix());
        }
        for (key, _) in rows.rows().filter(|(_, value)| value.is_some()) {
            gaps.split(key.as_bytes());
        }
        drop(gaps);
        self.rocks.write(batch)
    }

    pub(super) fn put(&self, key: Key, value: Vec<u8>) -> Result<(), rocksdb::Error> {
        let mut rows = Pending::default();
        rows.put(key, Some(value));
        self.write(&rows)
    }

    pub(super) fn begin_erasure(&self) {
        self.before_erasure.fetch_max(self.rocks.latest_sequence_number(), Ordering::SeqCst);
    }

    pub(super) fn has_snapshot_before_erasure(&self) -> Result<bool, rocksdb::Error> {
        // The property is zero without a snapshot.
        let oldest = self.rocks.property_int_value("rocksdb.oldest-snapshot-sequence")?;
        Ok(oldest.is_none_or(|oldest| (1..=self.before_erasure.load(Ordering::SeqCst)).contains(&oldest)))
    }

    pub(super) fn gaps(&self) -> RwLockReadGuard<'_, Gaps> {
        self.gaps.read().expect(POISONED)
    }

    /// Remembers a range that a scan found empty. It is read again, because that scan may have missed later writes.
    pub(super) fn record_gap(&self, range: Range<&[u8]>, tombstones: u64) -> Result<(), rocksdb::Error> {
        // The scan below also ends up here, and returns at once.
        let Ok(_examining) = self.examining.try_lock() else { return Ok(()) };
        if self.faults.has(Fault::ScanTombstones) || self.gaps().first_outside(range.clone(), u64::MAX).is_empty() {
            return Ok(());
        }
        {
            // A read must not wait for a large write. A later scan will find the gap again.
            let Ok(_writing) = self.writing.try_lock() else { return Ok(()) };
            self.gaps.write().expect(POISONED).examine(range.clone());
        }
        let snapshot = self.rocks.snapshot();
        let mut scan = Scan::new(self, Some(&snapshot), range.end.to_vec());
        scan.seek(range.start)?;
        let empty_until = scan.key().unwrap_or(range.end);
        self.gaps.write().expect(POISONED).confirm(empty_until, snapshot.sequence_number(), tombstones);
        Ok(())
    }

    pub(super) fn count(&self, rows: u64, tombstones: u64) {
        self.rows_read.fetch_add(rows, Ordering::Relaxed);
        if tombstones > 0 {
            self.tombstones_skipped.fetch_add(tombstones, Ordering::Relaxed);
        }
    }

    pub(super) fn stats(&self) -> Stats {
        Stats {
            rows_read: self.rows_read.load(Ordering::Relaxed),
            tombstones_skipped: self.tombstones_skipped.load(Ordering::Relaxed),
            ..Stats::of(&self.rocks, &self.membership.pool)
        }
    }

    /// Marks the directory for deletion when the last user of the database drops it.
    pub(super) fn mark_obsolete(&self) {
        self.removal.arm();
    }
}
