//! Log positions, and as much of the log's shape as the lease rules need.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A leader's Raft term. Each epoch has at most one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// The position of a log entry. Positions compare by epoch first, because an index may hold a different entry in a
/// later epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The epoch of the leader that proposed the entry.
    pub epoch: Epoch,
    /// The entry's index. Zero denotes the empty log.
    pub index: u64,
}

impl Position {
    /// Returns the position of the entry that the leader of `epoch` proposed at `index`.
    pub fn new(epoch: u64, index: u64) -> Self {
        Self { epoch: Epoch(epoch), index }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch.0, self.index)
    }
}

/// The epoch of each entry in a log, from some index on. Epochs never decrease along a log, so each covers one
/// contiguous range.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct LogShape {
    /// The first known position of each epoch, in ascending order of both epoch and index.
    runs: Vec<Position>,
    last: u64,
}

impl LogShape {
    /// Returns a log of which only the last entry is known, such as one that starts from a snapshot.
    pub fn ending_at(last: Position) -> Self {
        if last.index == 0 {
            return Self::default();
        }
        Self { runs: vec![last], last: last.index }
    }

    /// Returns the last entry, or the default position if the log is empty.
    pub fn last(&self) -> Position {
        self.runs.last().map_or_else(Position::default, |run| Position { epoch: run.epoch, index: self.last })
    }

    /// Returns the entry at `index`, or `None` if it is after the last entry or before the first known one.
    pub fn at(&self, index: u64) -> Option<Position> {
        let run = self.runs.iter().rev().find(|run| run.index <= index)?;
        (index <= self.last).then_some(Position { epoch: run.epoch, index })
    }

    /// Appends the next entry. An empty log may start at any index, as a purged log does.
    ///
    /// # Panics
    /// If `entry` does not directly follow the last entry, or its epoch is lower. The log store guarantees the order of
    /// appends.
    pub fn append(&mut self, entry: Position) {
        let last = self.last();
        let follows = self.runs.is_empty() || entry.index == self.last + 1;
        assert!(follows, "INVARIANT: entry {entry} does not follow {last}");
        assert!(entry.epoch >= last.epoch, "INVARIANT: epochs never fall along a log");
        if self.runs.is_empty() || entry.epoch > last.epoch {
            self.runs.push(entry);
        }
        self.last = entry.index;
    }

    /// Removes the entries above `index`.
    pub fn truncate_after(&mut self, index: u64) {
        self.runs.retain(|run| run.index <= index);
        self.last = if self.runs.is_empty() { 0 } else { self.last.min(index) };
    }

    /// Returns whether the log is known to contain `entry`, an entry in the log of the leader of epoch `leader`.
    ///
    /// An entry of that epoch at the same or a higher index also proves it, because a leader's log only grows.
    pub fn contains(&self, entry: Position, leader: Epoch) -> bool {
        let of_leader = self.last_of(leader).is_some_and(|index| index >= entry.index);
        entry.index == 0 || of_leader || self.at(entry.index) == Some(entry)
    }

    fn last_of(&self, epoch: Epoch) -> Option<u64> {
        let at = self.runs.iter().position(|run| run.epoch == epoch)?;
        Some(self.runs.get(at + 1).map_or(self.last, |next| next.index - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(entries: &[(u64, u64)]) -> LogShape {
        let mut log = LogShape::default();
        for (epoch, index) in entries {
            log.append(Position::new(*epoch, *index));
        }
        log
    }

    #[test]
    fn positions_compare_by_epoch_first() {
        assert!(Position::new(2, 1) > Position::new(1, 9));
    }

    #[test]
    fn an_entry_is_contained_only_with_its_epoch() {
        let log = log(&[(1, 1), (1, 2), (3, 3)]);
        assert!(log.contains(Position::new(1, 2), Epoch(2)));
        assert!(!log.contains(Position::new(2, 3), Epoch(2)));
        assert!(!log.contains(Position::new(3, 4), Epoch(3)));
        assert!(log.contains(Position::default(), Epoch(1)));
    }

    #[test]
    fn a_later_entry_of_the_leader_proves_its_earlier_ones() {
        let installed = LogShape::ending_at(Position::new(3, 10));
        assert!(installed.contains(Position::new(2, 7), Epoch(3)));
        assert!(!installed.contains(Position::new(2, 7), Epoch(2)));
        assert!(!installed.contains(Position::new(3, 11), Epoch(3)));
    }

    #[test]
    fn a_truncated_log_ends_in_the_epoch_of_its_last_remaining_entry() {
        let mut log = log(&[(1, 1), (1, 2), (2, 3), (2, 4)]);
        log.truncate_after(3);
        assert_eq!(log.last(), Position::new(2, 3));
        log.truncate_after(2);
        assert_eq!(log.last(), Position::new(1, 2));
        log.append(Position::new(4, 3));
        assert_eq!(log.last(), Position::new(4, 3));
        log.truncate_after(0);
        assert_eq!(log.last(), Position::default());
    }
}
