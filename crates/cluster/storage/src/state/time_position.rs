//! Maps a point in time to a revision.
//!
//! Each change record carries the leader's clock time at which it was made, and these times never decrease. The changes
//! made by a given time are therefore a prefix of the log, and binary search finds the last one. If the log's time was
//! reset, this holds for the adjusted times from [`TimeResets`]. The records themselves stay as they were audited.

use portcullis_machine::Change;
use portcullis_model::{Revision, Timestamp};
use serde::{Deserialize, Serialize};

use super::reader::Reader;
use super::reads::{Reads, StoreError};
use super::source::Source;
use super::table::Global;
use super::tables::cluster::{HISTORY_FLOOR, TIME_RESETS};

/// The position of a point in time in the sequence of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimePosition {
    /// The last change made at or before that time, or 0 if there is none.
    pub last: Revision,
    /// Whether a change with a later time exists, so that `last` is final.
    pub is_over: bool,
}

/// The revisions at which the log's time was reset, and the time after each reset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeResets(Vec<(Revision, Timestamp)>);

impl TimeResets {
    /// Returns the time of a change in history: no later than any reset that followed it.
    pub fn time_of(&self, change: &Change) -> Timestamp {
        let later = self.0.iter().filter(|(revision, _)| *revision > change.revision);
        later.fold(change.at, |time, (_, reset)| time.min(*reset))
    }

    pub(super) fn read(reads: &Reads) -> Result<Self, StoreError> {
        Ok(reads.get(&TIME_RESETS, Global, ())?.unwrap_or_default())
    }

    pub(super) fn with(mut self, reset: &Change) -> Self {
        self.0.push((reset.revision, reset.at));
        self
    }
}

impl Reader {
    /// Returns the resets of the log's time. Blocks on disk I/O.
    pub fn time_resets(&self) -> Result<TimeResets, StoreError> {
        TimeResets::read(&self.reads())
    }

    /// Locates a time among the changes up to `upto`. `upto` must not exceed the published revision, because later
    /// changes must not be exposed. Blocks on disk I/O.
    pub fn locate_time(&self, time: Timestamp, upto: Revision) -> Result<TimePosition, StoreError> {
        let reads = self.reads();
        let resets = TimeResets::read(&reads)?;
        // INVARIANT: the last change made at or before `time` has a revision in `low..=high`.
        // A time before the last pruned record maps to that record, which is before the start of history.
        let mut low = reads.pruned()?.0.min(upto.0);
        let mut high = upto.0;
        while low < high {
            let middle = low.midpoint(high);
            match next(&reads, Revision(middle), upto)? {
                Some(change) if resets.time_of(&change) <= time => low = change.revision.0,
                Some(_) | None => high = middle,
            }
        }
        Ok(TimePosition { last: Revision(high), is_over: next(&reads, Revision(high), upto)?.is_some() })
    }

    /// Returns the revision and time of the oldest change at which the state can be read, or `None` before the first
    /// write. Blocks on disk I/O.
    pub fn history_begins(&self) -> Result<Option<(Revision, Timestamp)>, StoreError> {
        let reads = self.reads();
        let floor: Revision = reads.get(&HISTORY_FLOOR, Global, ())?.unwrap_or_default();
        let first = next(&reads, Revision(floor.0.saturating_sub(1)), Revision(u64::MAX))?;
        let resets = TimeResets::read(&reads)?;
        Ok(first.map(|change| (change.revision, resets.time_of(&change))))
    }
}

/// Returns the first change after a revision.
fn next(reads: &Reads, after: Revision, upto: Revision) -> Result<Option<Change>, StoreError> {
    Ok(reads.changes_after(after).next().transpose()?.filter(|change| change.revision <= upto))
}
