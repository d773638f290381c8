//! Replays an archive onto a restored state, and reapplies what was removed after the restore point.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use portcullis_machine::erasure::Erasure;
use portcullis_machine::removal::{Removals, Survey};
use portcullis_machine::shard::ShardCommand;
use portcullis_machine::shard::moves::Put;
use portcullis_machine::{Change, Command, Effect, Unreadable};
use portcullis_model::{Object, Revision, TenantId, Timestamp};
use portcullis_storage::state::{ApplyError, ArchivedChange, ReadLimits, ReapplyError, Store, StoreError};

use super::{Chain, Error};

/// The point at which a replay stops. Changes at the point are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Revision(Revision),
    /// A time, by the clocks of the leaders.
    Time(Timestamp),
}

/// The changes after the restore point.
pub struct Later {
    chain: Chain,
    after: Revision,
    survey: Survey,
    /// A mask for each subject that they erase.
    erasures: Vec<Erasure>,
}

/// A later change that removed access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub revision: Revision,
    pub at: Timestamp,
    /// The tenant of its command.
    pub tenant: TenantId,
    pub caller: String,
    /// What it removed.
    pub removals: Vec<String>,
}

/// What was reapplied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reapplied {
    /// The number of chosen changes that changed the restored state.
    pub changes: usize,
    /// The number of erased subjects.
    pub erasures: usize,
    /// The listed changes, chosen or not, that found nothing to remove.
    pub unmatched: BTreeSet<Revision>,
}

/// Why a replay failed. The state must be discarded.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Archive(#[from] Error),
    /// The result is not the state that the cluster had.
    #[error(
        "the state at revision {0} differs from the one that the cluster had: the archive does not continue this backup"
    )]
    Diverged(Revision),
    /// A later change does not fit the restored state.
    #[error("revision {0} cannot be reapplied")]
    Reapply(Revision, #[source] Box<ReapplyError>),
    /// A later erasure does not fit the restored state.
    #[error("the erasure at revision {0} cannot be reapplied: restore to that revision or a later one")]
    Erasure(Revision, #[source] Box<ReapplyError>),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl Target {
    fn includes(self, change: &Change) -> bool {
        match self {
            Self::Revision(revision) => change.revision <= revision,
            Self::Time(time) => change.at <= time,
        }
    }
}

impl Chain {
    /// Replays the changes up to the target, or all of them, onto the state of the backup. Returns their number, and the
    /// changes that were left out, if there are any.
    pub fn replay(self, store: &mut Store, target: Option<Target>) -> Result<(u64, Option<Later>), ReplayError> {
        self.check_joint(store)?;
        let mut after = self.start;
        let mut is_stopped = false;
        let mut changes = 0;
        self.each::<ReplayError>(self.start, &mut |segment| {
            for record in &segment.records {
                if target.is_some_and(|target| !target.includes(&record.change)) {
                    is_stopped = true;
                    return Ok(ControlFlow::Break(()));
                }
                store.replay(record)?;
                after = record.change.revision;
                changes += 1;
            }
            if segment.state_hash.is_some_and(|hash| hash != store.state_hash()) {
                return Err(ReplayError::Diverged(segment.upto));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if !is_stopped {
            return Ok((changes, None));
        }
        let mut later = Later { chain: self, after, survey: Survey::default(), erasures: Vec::new() };
        let mut survey = Survey::default();
        later.each(&mut |change| {
            survey.add(change);
            Ok(())
        })?;
        later.erasures = survey.erased().keys().cloned().map(Erasure::masking).collect();
        later.survey = survey;
        Ok((changes, Some(later)))
    }

    /// Fails unless the archive and the state have the same changes where they overlap. State hashes are not enough: not
    /// every segment has one, and none follows a backup that is newer than the archive.
    fn check_joint(&self, store: &mut Store) -> Result<(), ReplayError> {
        let Some(joint) = self.joint()? else { return Ok(()) };
        store.publish()?;
        let reader = store.reader();
        let after = joint.after.max(reader.pruned()?);
        let upto = joint.upto.min(self.start);
        // One more record than the archive has is enough to differ.
        let own = reader.changes(after, upto, ReadLimits { records: joint.records.len() + 1, bytes: usize::MAX })?;
        let archived = joint.records.iter().map(|record| (record.change.revision, record.change.at));
        let archived = archived.filter(|(revision, _)| after < *revision && *revision <= upto);
        let is_same = archived.eq(own.records.iter().map(|record| (record.change.revision, record.change.at)));
        if is_same { Ok(()) } else { Err(ReplayError::Diverged(upto)) }
    }
}

impl Later {
    /// Returns the tenants that moved to this shard after the restore point.
    pub fn arrivals(&self) -> Result<BTreeSet<TenantId>, ReplayError> {
        let mut tenants = BTreeSet::new();
        self.each(&mut |change| {
            let is_arrival = |effect: &Effect| matches!(effect, Effect::Move { put: Put::Arrival(_), .. });
            if change.effects.iter().any(is_arrival) {
                tenants.insert(change.tenant.clone());
            }
            Ok(())
        })?;
        Ok(tenants)
    }

    /// Shows each change that removed access, in order and without the names of erased subjects.
    pub fn list(&self, store: &Store, show: &mut dyn FnMut(Listed)) -> Result<(), ReplayError> {
        let mut removals = Removals::new(self.survey.clone());
        self.each(&mut |change| {
            let found: Vec<String> =
                store.removals(&mut removals, change)?.into_iter().map(|one| self.mask(one.text)).collect();
            if !found.is_empty() {
                let tenant = change.tenant.clone();
                let caller = self.mask(change.actor.caller.to_string());
                show(Listed { revision: change.revision, at: change.at, tenant, caller, removals: found });
            }
            Ok(())
        })
    }

    /// Removes the names of erased subjects from a text.
    pub fn mask(&self, text: String) -> String {
        self.erasures.iter().fold(text, |text, erasure| {
            let found = text.contains(erasure.subject().key.as_str()).then(|| erasure.in_text(&text)).flatten();
            found.map_or(text, |text| text.replace(erasure.stand_in().key.as_str(), "(erased)"))
        })
    }

    /// Reapplies the removals of the chosen changes, and every erasure, in their original order. The store's last entry
    /// must be the record of the restore.
    pub fn reapply(&self, store: &mut Store, chosen: &BTreeSet<Revision>) -> Result<Reapplied, ReplayError> {
        let erased: &BTreeMap<Object, Revision> = self.survey.erased();
        let mut removals = Removals::new(self.survey.clone());
        let mut changes = 0;
        let mut unmatched = BTreeSet::new();
        self.each(&mut |change| {
            let found = store.removals(&mut removals, change)?;
            let revision = change.revision;
            if (chosen.contains(&revision) || !found.is_empty()) && store.finds_nothing(change, &found)? {
                unmatched.insert(revision);
            }
            if chosen.contains(&revision) {
                let reapplied = store.reapply(change, &found);
                changes += usize::from(reapplied.map_err(|error| ReplayError::Reapply(revision, Box::new(error)))?);
            }
            for effect in &change.effects {
                // One step does the work of all, so the earlier steps of an erasure are skipped.
                if let Effect::EraseSubject { subject, last, .. } = effect
                    && (*last || erased.get(subject) == Some(&revision))
                {
                    let erased = store.erase_again(change, subject, *last, &removals);
                    erased.map_err(|error| ReplayError::Erasure(revision, Box::new(error)))?;
                }
            }
            Ok(())
        })?;
        Ok(Reapplied { changes, erasures: erased.len(), unmatched })
    }

    fn each(&self, visit: &mut dyn FnMut(&Change) -> Result<(), ReplayError>) -> Result<(), ReplayError> {
        self.records::<ReplayError>(&mut |record| match &record.change.command {
            // A restored shard takes `system` from the root.
            Command::Shard(step) if matches!(**step, ShardCommand::CopySystem(_)) => Ok(()),
            _ => visit(&record.change),
        })
    }

    /// Visits every record in order.
    pub fn records<E: From<Error>>(&self, visit: &mut dyn FnMut(&ArchivedChange) -> Result<(), E>) -> Result<(), E> {
        self.chain.each::<E>(self.after, &mut |segment| {
            segment.records.iter().try_for_each(&mut *visit)?;
            Ok(ControlFlow::Continue(()))
        })
    }
}
