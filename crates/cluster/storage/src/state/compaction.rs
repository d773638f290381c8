//! History compaction.
//!
//! A history row is needed only by reads at revisions before the one that replaced it. Once history begins at `floor`,
//! rows replaced at or before `floor` are unreachable. The change records identify those rows, so neither finding nor
//! deleting them requires a scan of the history. The floor is set by a command, so every node has the same history at
//! the same log entry.

use std::collections::BTreeSet;

use portcullis_machine::Effect;
use portcullis_machine::elevation::Put;
use portcullis_model::{Revision, Timestamp};

use super::batch::Batch;
use super::keys::{Key, lifetime};
use super::reads::{Reads, StoreError};
use super::source::Source;
use super::table::Global;
use super::tables::cluster::HISTORY_FLOOR;
use super::tables::replaced;
use super::tables::requests::REQUEST_GROUPS;
use super::time_position::TimeResets;

/// The maximum number of changes examined in one step.
const CHANGES_MAX: usize = 1_000;
/// The maximum number of effects examined in one step, unless a single change has more.
const EFFECTS_MAX: usize = 10_000;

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

impl Batch<'_> {
    /// Makes history begin at `floor`, and deletes the versions that are then unreachable.
    pub(super) fn compact_history(&mut self, floor: Revision) -> Result<(), StoreError> {
        for key in outdated(self.reads, floor)? {
            self.write_version(key, None);
        }
        self.set(&HISTORY_FLOOR, &floor)
    }
}

/// Returns the history rows to delete when history begins at `floor`.
fn outdated(reads: &Reads, floor: Revision) -> Result<Vec<Key>, StoreError> {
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
