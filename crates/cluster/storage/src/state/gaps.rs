//! Gaps: key ranges that have many deleted rows and no live one.
//!
//! RocksDB keeps a tombstone for each deleted row until it compacts it, and an iterator steps over all of them. A
//! [`Scan`](super::scan::Scan) jumps over gaps instead. The gap at the front of a queue, such as a due index, is its floor.
//!
//! INVARIANT: a gap has no live row in any state of the database from its sequence number on. A write therefore splits gaps
//! before it reaches RocksDB. Forgetting a gap is always safe.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

/// The number of tombstones from which a gap is worth remembering.
pub(super) const TOMBSTONES_MIN: u64 = 32;
/// The number of gaps at which all are forgotten. Scans find again those that still matter.
const GAPS_MAX: usize = 32_768;

#[derive(Default)]
pub(super) struct Gaps {
    /// Disjoint gaps by their first key.
    by_start: BTreeMap<Vec<u8>, Gap>,
    /// The range that is being examined. It ends before every row that was written meanwhile.
    candidate: Option<Range<Vec<u8>>>,
}

struct Gap {
    end: Vec<u8>,
    /// The sequence number from which the range is known to be empty.
    since: u64,
    /// An estimate. Each split halves it, so that a range that fills with rows does not get a gap beside each.
    tombstones: u64,
}

impl Gaps {
    /// Returns the first part of a range that lies outside the gaps of the state at `sequence`. It is empty if there is none.
    pub(super) fn first_outside<'a>(&'a self, mut range: Range<&'a [u8]>, sequence: u64) -> Range<&'a [u8]> {
        for (start, gap) in self.touching(range.clone()).filter(|(_, gap)| gap.since <= sequence) {
            if start.as_slice() > range.start {
                return range.start..start;
            }
            range.start = range.end.min(&gap.end);
        }
        range
    }

    /// Accounts for a row that is about to be written.
    pub(super) fn split(&mut self, key: &[u8]) {
        if let Some(candidate) = &mut self.candidate
            && (&*candidate.start..&*candidate.end).contains(&key)
        {
            candidate.end = key.to_vec();
        }
        let Some((start, _)) = self.last_from(key).filter(|(_, gap)| key < &*gap.end) else { return };
        let start = start.clone();
        let gap = self.by_start.remove(&start).expect("INVARIANT: it was just found");
        let tombstones = gap.tombstones / 2;
        if tombstones >= TOMBSTONES_MIN / 2 {
            self.insert(start, Gap { end: key.to_vec(), tombstones, since: gap.since });
            self.insert([key, &[0]].concat(), Gap { tombstones, ..gap });
        }
    }

    /// Forgets the gaps that touch a range.
    pub(super) fn forget(&mut self, range: Range<&[u8]>) {
        self.remove(range);
    }

    /// Starts to track the writes to a range. No write may be in progress.
    pub(super) fn examine(&mut self, range: Range<&[u8]>) {
        self.candidate = Some(range.start.to_vec()..range.end.to_vec());
    }

    /// Records that the examined range had no row before `empty_until`, in a snapshot that was taken after `examine`.
    pub(super) fn confirm(&mut self, empty_until: &[u8], since: u64, tombstones: u64) {
        let Some(Range { mut start, end }) = self.candidate.take() else { return };
        let mut merged = Gap { end: empty_until.min(&end).to_vec(), since, tombstones };
        if start >= merged.end {
            return;
        }
        for (first, gap) in self.remove(&start..&merged.end) {
            start = start.min(first);
            merged.end = merged.end.max(gap.end);
            merged.tombstones += gap.tombstones;
        }
        self.insert(start, merged);
    }

    fn insert(&mut self, start: Vec<u8>, gap: Gap) {
        if self.by_start.len() == GAPS_MAX {
            self.by_start.clear();
        }
        if start < gap.end {
            self.by_start.insert(start, gap);
        }
    }

    fn remove(&mut self, range: Range<&[u8]>) -> Vec<(Vec<u8>, Gap)> {
        let starts: Vec<_> = self.touching(range).map(|(start, _)| start.clone()).collect();
        starts.iter().filter_map(|start| self.by_start.remove_entry(start)).collect()
    }

    /// Returns the gaps that overlap or adjoin a range, in order.
    fn touching<'a>(&'a self, range: Range<&'a [u8]>) -> impl Iterator<Item = (&'a Vec<u8>, &'a Gap)> {
        let first = self.last_from(range.start).filter(|(_, gap)| range.start <= &*gap.end);
        let later = self.by_start.range::<[u8], _>((Bound::Excluded(range.start), Bound::Unbounded));
        first.into_iter().chain(later.take_while(move |(start, _)| start.as_slice() <= range.end))
    }

    /// Returns the last gap that starts at or before a key.
    fn last_from(&self, key: &[u8]) -> Option<(&Vec<u8>, &Gap)> {
        self.by_start.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }
}
