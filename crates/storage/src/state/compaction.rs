//! History compaction.
//!
//! A history row is needed only by reads at revisions before the one that replaced it. Once history begins at `floor`,
//! rows replaced at or before `floor` are unreachable. The change records identify those rows, so neither finding nor
//! deleting them requires a scan of the history. The floor is set by a command, so every node has the same history at
//! the same log entry.

use std::collections::BTreeSet;

use portcullis_machine::{Change, Effect};
use portcullis_model::{Revision, Timestamp};

use super::keys::{Key, Keys, Table, lifetime};
use super::moment::TimeResets;
use super::reads::{Reads, StoreError};
use super::row;
use crate::codec::DecodeError;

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
}

/// Finds the changes after `after` that were made at or before `by`, up to the limits for one step.
pub(super) fn ripe(reads: &Reads, after: Revision, by: Timestamp) -> Result<Option<CompactionRange>, StoreError> {
    let mut ripe: Option<CompactionRange> = None;
    let (mut changes, mut effects) = (0, 0);
    let resets = TimeResets::read(reads)?;
    for change in changes_after(reads, after) {
        let change = change?;
        if resets.time_of(&change) > by {
            break;
        }
        changes += 1;
        effects += change.effects.len();
        if ripe.is_some() && (changes > CHANGES_MAX || effects > EFFECTS_MAX) {
            return Ok(ripe.map(|ripe| CompactionRange { more: true, ..ripe }));
        }
        let replaces = change.effects.iter().any(|effect| replaced(reads.keys, effect).is_some());
        let replaces = replaces || ripe.is_some_and(|ripe| ripe.replaces);
        ripe = Some(CompactionRange { upto: change.revision, replaces, more: false });
    }
    Ok(ripe)
}

/// Returns the history rows to delete when history begins at `floor`.
pub(super) fn outdated(reads: &Reads, floor: Revision) -> Result<Vec<Key>, StoreError> {
    let before = reads.get(&reads.keys.history_floor())?.unwrap_or_default();
    let mut rows = BTreeSet::new();
    for change in changes_after(reads, before) {
        let change = change?;
        if change.revision > floor {
            break;
        }
        rows.extend(change.effects.iter().filter_map(|effect| replaced(reads.keys, effect)));
    }
    let mut outdated = Vec::new();
    for row in rows {
        for version in reads.rows(&row) {
            let (key, _) = version?;
            let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
            let (_, deleted) = lifetime(&key).ok_or_else(damaged)?;
            // Versions are in revision order, so the rest are newer.
            if deleted > floor {
                break;
            }
            outdated.push(Key::read(&key));
        }
    }
    Ok(outdated)
}

fn changes_after(reads: &Reads, after: Revision) -> impl Iterator<Item = Result<Change, StoreError>> {
    let records = reads.keys.global(Table::Change);
    reads.rows_after(&records, Some(&after.0.to_be_bytes())).map(|row| {
        let (key, value) = row?;
        row::decode(&value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })
    })
}

/// Returns the history key prefix of the row that an effect replaces, if that row can have earlier versions. Dropping a
/// tenant deletes its history with it.
fn replaced(keys: Keys, effect: &Effect) -> Option<Key> {
    let (tenant, key) = match effect {
        Effect::PutRole { tenant, role } if role.created < role.modified => (tenant, keys.role(tenant, &role.id)),
        Effect::DeleteRole { tenant, role } => (tenant, keys.role(tenant, role)),
        Effect::PutGrant { tenant, grant } if grant.created < grant.modified => (tenant, keys.grant(tenant, &grant.id)),
        Effect::PutRelationship { tenant, relationship } | Effect::DeleteRelationship { tenant, relationship } => {
            (tenant, keys.tuple(tenant, relationship))
        }
        Effect::PutTuple { tenant, tuple } => (tenant, keys.tuple(tenant, &tuple.relationship)),
        Effect::PutSchema { tenant, .. } => (tenant, keys.schema(tenant)),
        Effect::Elevation { tenant, put } => (tenant, keys.of_put(tenant, put)),
        Effect::DeleteLock { tenant, id, .. } => (tenant, keys.lock(tenant, id)),
        Effect::PutRisk { tenant, risk } => (tenant, keys.risk(tenant, &risk.subject)),
        Effect::DeleteRisk { tenant, subject } => (tenant, keys.risk(tenant, subject)),
        Effect::PutRole { .. }
        | Effect::PutGrant { .. }
        // A new lock never replaces an existing row.
        | Effect::PutLock { .. }
        | Effect::Cluster(_)
        | Effect::ActiveVersion(_)
        | Effect::Leases(_)
        | Effect::HistoryFloor(_)
        | Effect::EraseSubject { .. }
        | Effect::Trust(_)
        | Effect::SigningKeys(_)
        | Effect::LeaderPreference(_)
        | Effect::WitnessHead(_)
        | Effect::RightsReduced(_)
        | Effect::HoldingsReduced(..)
        | Effect::AdmitNode(_)
        | Effect::RetireNode(_)
        | Effect::PutTenant(_)
        | Effect::DropTenant(_)
        | Effect::PutQuotas { .. }
        | Effect::PutNotBefore { .. }
        | Effect::Webhook { .. }
        | Effect::Alert { .. }
        | Effect::Remember { .. }
        | Effect::Forget { .. } => return None,
    };
    Some(keys.history_of(tenant, &key))
}
