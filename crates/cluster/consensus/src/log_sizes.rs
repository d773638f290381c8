//! Running totals of entry sizes, to know the size of a part of the log without reading it.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

/// The sizes of the entries in the log. Those that were applied before this process started are estimates.
#[derive(Default)]
pub(crate) struct LogSizes {
    entries: Mutex<VecDeque<Extent>>,
}

/// An entry, as a range of all bytes appended.
struct Extent {
    index: u64,
    start: u64,
    end: u64,
}

impl LogSizes {
    /// Records entries by index and size. They replace any entries from the same index on.
    pub(crate) fn appended(&self, appended: impl IntoIterator<Item = (u64, usize)>) {
        let mut entries = self.entries();
        for (index, bytes) in appended {
            while entries.back().is_some_and(|last| last.index >= index) {
                entries.pop_back();
            }
            let start = entries.back().map_or(0, |last| last.end);
            entries.push_back(Extent { index, start, end: start + bytes as u64 });
        }
    }

    /// Forgets the entries up to and including `index`.
    pub(crate) fn purged(&self, index: u64) {
        let mut entries = self.entries();
        let purged = entries.partition_point(|entry| entry.index <= index);
        entries.drain(..purged);
    }

    /// The bytes of the recorded entries after `index`; of all of them for `None`.
    pub(crate) fn bytes_after(&self, index: Option<u64>) -> u64 {
        let entries = self.entries();
        let first = entries.get(entries.partition_point(|entry| Some(entry.index) <= index));
        first.zip(entries.back()).map_or(0, |(first, last)| last.end - first.start)
    }

    /// The bytes of the entries after one index, up to another.
    pub(crate) fn bytes_between(&self, after: u64, upto: u64) -> u64 {
        self.bytes_after(Some(after)).saturating_sub(self.bytes_after(Some(upto)))
    }

    /// The last entry that begins more than `bytes` before the end of the entry `upto`.
    pub(crate) fn last_beyond(&self, upto: u64, bytes: u64) -> Option<u64> {
        let entries = self.entries();
        let end = entries.get(entries.partition_point(|entry| entry.index <= upto).checked_sub(1)?)?.end;
        let beyond = entries.partition_point(|entry| entry.start + bytes < end);
        Some(entries.get(beyond.checked_sub(1)?)?.index)
    }

    fn entries(&self) -> MutexGuard<'_, VecDeque<Extent>> {
        self.entries.lock().expect("INVARIANT: nothing panics while holding the sizes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_and_purged_entries_are_not_counted() {
        let sizes = LogSizes::default();
        sizes.appended([(5, 1), (6, 10), (7, 100), (8, 1_000)]);
        assert_eq!([None, Some(2), Some(6), Some(8)].map(|index| sizes.bytes_after(index)), [1_111, 1_111, 1_100, 0]);
        sizes.appended([(7, 200)]);
        assert_eq!(sizes.bytes_after(Some(5)), 210);
        sizes.purged(6);
        assert_eq!(sizes.bytes_after(None), 200);
    }

    #[test]
    fn a_part_of_the_log_is_bounded_in_bytes() {
        let sizes = LogSizes::default();
        sizes.appended((1..=9).map(|index| (index, 10)));
        assert_eq!([sizes.bytes_between(2, 6), sizes.bytes_between(6, 2)], [40, 0]);
        assert_eq!([25, 30, 60].map(|bytes| sizes.last_beyond(6, bytes)), [Some(4), Some(3), None]);
    }
}
