//! Running totals of entry sizes, to report how many bytes a follower lacks without reading the log.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

/// The sizes of the entries that this process has appended and not yet purged.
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
}
