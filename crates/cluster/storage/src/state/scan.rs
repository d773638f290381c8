//! A forward scan of stored rows, which jumps over [gaps](super::gaps) and reports the new ones that it finds.
//!
//! It reads each segment between two gaps with an iterator of its own, whose bounds keep RocksDB out of them.

use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{ReadOptions, Snapshot};

use super::cursor::count_visit;
use super::database::Database;
use super::gaps::TOMBSTONES_MIN;
use super::reads::{RawRow, StoreError};
use crate::rocks;

/// The number of tombstones that cost as much as one more iterator.
const TOMBSTONES_PER_ITERATOR: u64 = 8;

thread_local! {
    static COUNTERS: PerfContext = {
        set_perf_stats(PerfStatsLevel::EnableCount);
        PerfContext::default()
    };
}

/// A scan of one consistent state: that of a snapshot, or else the latest at its first seek.
pub(super) struct Scan<'a> {
    db: &'a Database,
    // Field order matters: the iterator must be dropped before its snapshot.
    segment: Option<rocks::Iterator<'a>>,
    segment_end: Vec<u8>,
    snapshot: Option<&'a Snapshot<'a>>,
    /// Keeps several segments consistent if the caller has no snapshot.
    own_snapshot: Option<Snapshot<'a>>,
    /// The key from which the current row was sought.
    from: Vec<u8>,
    end: Vec<u8>,
    rows: u64,
    tombstones: u64,
}

impl<'a> Scan<'a> {
    /// Creates an unpositioned scan of the keys before `end`.
    pub(super) fn new(db: &'a Database, snapshot: Option<&'a Snapshot<'a>>, end: Vec<u8>) -> Self {
        Self {
            db,
            segment: None,
            segment_end: Vec::new(),
            snapshot,
            own_snapshot: None,
            from: Vec::new(),
            end,
            rows: 0,
            tombstones: 0,
        }
    }

    /// Returns the rows from the key `first` on.
    pub(super) fn rows_from(mut self, first: &[u8]) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        let mut sought = Some(self.seek(first));
        std::iter::from_fn(move || match sought.take().unwrap_or_else(|| self.step()) {
            Ok(()) => self.item().map(|(key, value)| Ok((key.into(), value.into()))),
            Err(error) => Some(Err(error.into())),
        })
    }

    /// Moves to the first row that is not before `target`. It must not be before the current row.
    pub(super) fn seek(&mut self, target: &[u8]) -> Result<(), rocksdb::Error> {
        let skipped_before = tombstones_skipped();
        target.clone_into(&mut self.from);
        if self.from >= self.segment_end {
            self.segment = None;
            self.segment_end.clone_from(&self.from);
        } else if let Some(segment) = &mut self.segment {
            segment.seek(target);
        }
        self.settle(skipped_before)
    }

    /// Moves to the next row.
    pub(super) fn step(&mut self) -> Result<(), rocksdb::Error> {
        let Some(segment) = &mut self.segment else { return Ok(()) };
        let Some(key) = segment.key() else { return Ok(()) };
        key.clone_into(&mut self.from);
        self.from.push(0);
        let skipped_before = tombstones_skipped();
        segment.next();
        self.settle(skipped_before)
    }

    pub(super) fn key(&self) -> Option<&[u8]> {
        self.segment.as_ref()?.key()
    }

    pub(super) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.segment.as_ref()?.item()
    }

    /// Opens further segments until one has a row, and records the way there as a gap if it was expensive.
    fn settle(&mut self, skipped_before: u64) -> Result<(), rocksdb::Error> {
        count_visit();
        let mut opened: u64 = 0;
        while self.key().is_none() {
            if let Some(segment) = self.segment.take() {
                segment.status()?;
            }
            if self.segment_end >= self.end {
                break;
            }
            self.open_segment();
            opened += 1;
        }
        let skipped = tombstones_skipped() - skipped_before;
        self.rows += 1;
        self.tombstones += skipped;
        if skipped + opened.saturating_sub(1) * TOMBSTONES_PER_ITERATOR >= TOMBSTONES_MIN {
            self.db.record_gap(&self.from..self.key().unwrap_or(&self.end), skipped)?;
        }
        Ok(())
    }

    fn open_segment(&mut self) {
        let from = std::mem::take(&mut self.segment_end);
        let rest = &*from..&*self.end;
        let gaps = self.db.gaps();
        if self.snapshot.is_none() && self.own_snapshot.is_none() && gaps.first_outside(rest.clone(), u64::MAX) != rest
        {
            self.own_snapshot = Some(self.db.rocks.snapshot());
        }
        let mut options = ReadOptions::default();
        let range = match self.snapshot.or(self.own_snapshot.as_ref()) {
            Some(snapshot) => {
                options.set_snapshot(snapshot);
                gaps.first_outside(rest, snapshot.sequence_number())
            }
            None => rest,
        };
        self.segment_end = range.end.to_vec();
        if !range.is_empty() {
            let mut segment = rocks::iterator(&self.db.rocks, range.start, range.end, options);
            // The writer needs the lock, and a seek may read the disk.
            drop(gaps);
            segment.seek_to_first();
            self.segment = Some(segment);
        }
    }
}

impl Drop for Scan<'_> {
    fn drop(&mut self) {
        self.db.count(self.rows, self.tombstones);
    }
}

/// Returns the number of tombstones that this thread's iterators have stepped over.
fn tombstones_skipped() -> u64 {
    COUNTERS.with(|counters| counters.metric(PerfMetric::InternalDeleteSkippedCount))
}
