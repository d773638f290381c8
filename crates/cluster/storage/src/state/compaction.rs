//! History compaction.
//!
//! A history row is needed only by reads at revisions before the one that replaced it. Once history begins at `floor`,
//! rows replaced at or before `floor` are unreachable. The change records identify those rows, so neither finding nor
//! deleting them requires a scan of the history. The floor is set by a command, so every node has the same history at
//! the same log entry.
//!
//! One change may have replaced 100,000 rows, and each costs a seek. Their keys then go to a backlog, which the leader clears in slices.

use std::collections::BTreeSet;

use portcullis_machine::elevation::Put;
use portcullis_machine::{Effect, old_rules};
use portcullis_model::{Revision, Timestamp};

use super::batch::Batch;
use super::keys::{Key, lifetime};
use super::reader::Reader;
use super::reads::{RawRow, Reads, StoreError, decode};
use super::source::Source;
use super::table::Global;
use super::tables::cluster::{COMPACTION_BACKLOG, HISTORY_FLOOR, VERSION};
use super::tables::replaced;
use super::tables::requests::REQUEST_GROUPS;
use super::time_position::TimeResets;

/// The maximum number of changes examined in one step.
const CHANGES_MAX: usize = 1_000;
/// The maximum number of effects examined in one step, unless a single change has more.
pub(super) const EFFECTS_MAX: usize = 10_000;
/// The number of rows in one slice of the backlog.
pub(super) const SLICE_ROWS: usize = 2_000;

/// How far history can be compacted in one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionRange {
    /// The last change that is old enough.
    pub upto: Revision,
    /// Whether compaction would delete anything.
    pub replaces: bool,
    /// Whether later changes may also be old enough.
    pub more: bool,
    /// The time from the first of the changes to the last, or with `more` to the next one, so that a single change has a span too.
    pub span_ms: u64,
}

/// Finds the changes after `after` that were made at or before `by`, up to the limits for one step.
pub(super) fn compactable(
    reads: &Reads,
    after: Revision,
    by: Timestamp,
) -> Result<Option<CompactionRange>, StoreError> {
    let mut compactable: Option<CompactionRange> = None;
    let mut changes = 0;
    let mut effects = 0;
    let mut first_at = None;
    let resets = TimeResets::read(reads)?;
    for change in reads.changes_after(after) {
        let change = change?;
        let at = resets.time_of(&change);
        if at > by {
            break;
        }
        let span_ms = at.0.abs_diff(*first_at.get_or_insert(at.0));
        changes += 1;
        effects += change.effects.iter().map(|effect| effect.unwrapped().len()).sum::<usize>();
        if compactable.is_some() && (changes > CHANGES_MAX || effects > EFFECTS_MAX) {
            return Ok(compactable.map(|compactable| CompactionRange { more: true, span_ms, ..compactable }));
        }
        let replaces = change.effects.iter().any(|effect| replaced(reads.keys, effect).is_some());
        let replaces = replaces || compactable.is_some_and(|compactable| compactable.replaces);
        compactable = Some(CompactionRange { upto: change.revision, replaces, more: false, span_ms });
    }
    Ok(compactable)
}

impl Reader {
    /// Returns whether the leader must propose another slice.
    pub fn has_compaction_backlog(&self) -> Result<bool, StoreError> {
        Ok(next_slice(&self.reads())?.is_some())
    }
}

impl Batch<'_> {
    /// Makes history begin at `floor`, and deletes the versions that are then unreachable.
    pub(super) fn compact_history(&mut self, floor: Revision) -> Result<(), StoreError> {
        let rows = replaced_rows(self.reads, floor)?;
        if rows.len() > EFFECTS_MAX && self.reads.get(&VERSION, Global, ())? >= Some(old_rules::DEFERRED_COMPACTION) {
            for (nth, slice) in (0..).zip(rows.chunks(SLICE_ROWS)) {
                let keys = slice.iter().map(|key| key.as_bytes().to_vec()).collect();
                self.put(&COMPACTION_BACKLOG, Global, (floor, nth), &keys)?;
            }
        } else {
            self.delete_versions(&rows, floor)?;
        }
        self.set(&HISTORY_FLOOR, &floor)
    }

    /// Clears the next slice of the backlog, and returns whether there was one.
    pub(super) fn compact_slice(&mut self) -> Result<bool, StoreError> {
        let Some((key, value)) = next_slice(self.reads)? else { return Ok(false) };
        let rows: Vec<Key> = decode::<Vec<Vec<u8>>>(&key, &value)?.iter().map(|row| Key::read(row)).collect();
        self.delete_versions(&rows, self.reads.get(&HISTORY_FLOOR, Global, ())?.unwrap_or_default())?;
        self.swap(None, &COMPACTION_BACKLOG.info, Key::read(&key), Some(&value), None)?;
        Ok(true)
    }

    fn delete_versions(&mut self, rows: &[Key], floor: Revision) -> Result<(), StoreError> {
        for key in outdated(self.reads, rows, floor)? {
            self.write_version(key, None);
        }
        Ok(())
    }
}

fn next_slice(reads: &Reads) -> Result<Option<RawRow>, StoreError> {
    reads.rows(&COMPACTION_BACKLOG.prefix(reads.keys, Global)).next().transpose()
}

/// Returns the rows that were replaced between the start of history and `floor`.
fn replaced_rows(reads: &Reads, floor: Revision) -> Result<Vec<Key>, StoreError> {
    let before = reads.get(&HISTORY_FLOOR, Global, ())?.unwrap_or_default();
    let mut rows = BTreeSet::new();
    for change in reads.changes_after(before) {
        let change = change?;
        if change.revision > floor {
            break;
        }
        for effect in &change.effects {
            rows.extend(replaced(reads.keys, effect));
            // Closing a request deletes its token groups without an effect of their own.
            if let Effect::Elevation { tenant, put: Put::Request(request) } = effect {
                rows.insert(REQUEST_GROUPS.key(reads.keys, tenant, &request.id));
            }
        }
    }
    Ok(rows.into_iter().collect())
}

/// Returns the versions of these rows that are unreachable when history begins at `floor`.
fn outdated(reads: &Reads, rows: &[Key], floor: Revision) -> Result<Vec<Key>, StoreError> {
    let mut outdated = Vec::new();
    for row in rows {
        for version in reads.rows(&row.history()) {
            let (key, _) = version?;
            let (_, deleted) = lifetime(&key).ok_or_else(|| StoreError::malformed(&key))?;
            // Versions are in revision order, so the rest are newer.
            if deleted > floor {
                break;
            }
            outdated.push(Key::read(&key));
        }
    }
    Ok(outdated)
}
