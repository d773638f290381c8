//! One caller's right, which the root owns and two shards copy. The second shard is created during the run.

use stateright::{Model, Property};

use crate::explore::{assert_holds, assert_violates};

const NO_REVOKED_CALLER: &str = "no shard authorizes a caller whose revocation has returned";
const NO_LATE_WRITE: &str = "no write of that caller commits afterwards";
const CATCHES_UP: &str = "every copy catches up once faults end";

/// The length of the root's log, including its two initial entries.
const ENTRIES_MAX: usize = 5;
/// A shard's first revision. It is unrelated to the root's.
const FIRST_REVISION: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    CopiesUncommitted,
    AcceptsAnyBatch,
    AcceptsOlderDump,
    NoDumpAfterPruning,
    DumpIsNoReduction,
    StampsRootRevision,
    ServesBeforeListed,
    ReportsCommitted,
    RepeatDoesNotWait,
    SkipsNewShard,
}

#[derive(Debug)]
struct Rights(Option<Mutant>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Entry {
    Grant,
    Revoke,
    List(usize),
}

/// Positions in the root's log count entries, so 0 is the empty log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    log: Vec<Entry>,
    committed: usize,
    /// No batch can begin before this position.
    pruned: usize,
    shards: [Shard; 2],
    /// A transfer that an earlier leader fetched, and its shard.
    delayed: Option<(usize, Transfer)>,
    /// The caller's write in flight: its shard, and the revision at which it was authorized.
    write: Option<(usize, usize)>,
    /// The position of the newest revocation that has returned OK.
    acknowledged: Option<usize>,
    has_late_write: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Shard {
    committed: SystemCopy,
    visible: SystemCopy,
    rights_reduced: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct SystemCopy {
    position: usize,
    revision: usize,
    has_right: bool,
    is_listed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Transfer {
    /// The position that a batch continues; `None` for a dump.
    after: Option<usize>,
    upto: usize,
    /// The last value that it gives the right, if any.
    has_right: Option<bool>,
    lists: bool,
    reduces: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RightsAction {
    Append(Entry),
    Commit,
    RootLeaderChanges,
    Prune,
    Apply(usize, Transfer),
    Delay(usize, Transfer),
    Publish(usize),
    Acknowledge(usize),
    Authorize(usize),
    CommitWrite,
}

impl State {
    fn must_deny(&self) -> bool {
        self.acknowledged.is_some_and(|position| !self.log[position..self.committed].contains(&Entry::Grant))
    }

    fn is_listed(&self, shard: usize, position: usize) -> bool {
        self.log[..position].contains(&Entry::List(shard))
    }
}

impl Rights {
    fn has(&self, mutant: Mutant) -> bool {
        self.0 == Some(mutant)
    }

    /// Returns what the shard's leader fetches from a replica of the root that has reached `upto` (S1, S3).
    fn fetch(&self, state: &State, shard: usize, upto: usize) -> Option<Transfer> {
        let position = state.shards[shard].committed.position;
        let is_pruned = 0 < position && position < state.pruned;
        if upto <= position || is_pruned && self.has(Mutant::NoDumpAfterPruning) {
            return None;
        }
        let after = (position > 0 && !is_pruned).then_some(position);
        let entries = &state.log[after.unwrap_or(0)..upto];
        let reduces =
            if after.is_some() { entries.contains(&Entry::Revoke) } else { !self.has(Mutant::DumpIsNoReduction) };
        Some(Transfer {
            after,
            upto,
            has_right: last_value(entries),
            lists: entries.contains(&Entry::List(shard)),
            reduces,
        })
    }

    /// Applies a transfer in the shard's log, unless that refuses it (S2, S3, S4).
    fn apply(&self, shard: &mut Shard, transfer: Transfer) {
        let copy = &mut shard.committed;
        let is_accepted = match transfer.after {
            Some(after) => after == copy.position || self.has(Mutant::AcceptsAnyBatch),
            None => transfer.upto > copy.position || self.has(Mutant::AcceptsOlderDump),
        };
        if !is_accepted {
            return;
        }
        copy.position = transfer.upto;
        // Only the order of a shard's revisions matters, and deriving them keeps the number of states small.
        copy.revision = FIRST_REVISION + transfer.upto;
        copy.has_right = transfer.has_right.unwrap_or(copy.has_right);
        copy.is_listed |= transfer.lists;
        if transfer.reduces {
            shard.rights_reduced = if self.has(Mutant::StampsRootRevision) { transfer.upto } else { copy.revision };
        }
    }

    /// S5. It reads nothing of the root, so a shard that is cut off keeps serving.
    fn authorizes(&self, shard: &Shard) -> bool {
        shard.visible.has_right && (shard.visible.is_listed || self.has(Mutant::ServesBeforeListed))
    }

    /// S6. Positions only grow, so a delayed report says no more than the present position does.
    fn may_acknowledge(&self, state: &State, position: usize) -> bool {
        let is_repeat = last_value(&state.log[..position - 1]) == Some(false);
        let has_it = |shard: &Shard| {
            let reported = if self.has(Mutant::ReportsCommitted) { shard.committed } else { shard.visible };
            reported.position >= position || !reported.is_listed && self.has(Mutant::SkipsNewShard)
        };
        is_repeat && self.has(Mutant::RepeatDoesNotWait)
            || (0..2).all(|shard| !state.is_listed(shard, position) || has_it(&state.shards[shard]))
    }

    /// Returns whether one more transfer makes each copy equal to the root.
    fn catches_up(&self, state: &State) -> bool {
        (0..2).all(|index| {
            let mut shard = state.shards[index];
            if let Some(transfer) = self.fetch(state, index, state.committed) {
                self.apply(&mut shard, transfer);
            }
            shard.committed.position == state.committed
                && Some(shard.committed.has_right) == last_value(&state.log[..state.committed])
        })
    }
}

impl Model for Rights {
    type State = State;
    type Action = RightsAction;

    fn init_states(&self) -> Vec<State> {
        let copy = SystemCopy { position: 2, revision: FIRST_REVISION + 2, has_right: true, is_listed: true };
        vec![State {
            log: vec![Entry::List(0), Entry::Grant],
            committed: 2,
            pruned: 0,
            shards: [Shard { committed: copy, visible: copy, rights_reduced: 0 }, Shard::default()],
            delayed: None,
            write: None,
            acknowledged: None,
            has_late_write: false,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<RightsAction>) {
        if state.committed < state.log.len() {
            steps.extend([RightsAction::Commit, RightsAction::RootLeaderChanges]);
        } else if state.log.len() < ENTRIES_MAX {
            steps.push(RightsAction::Append(Entry::Revoke));
            if last_value(&state.log) == Some(false) {
                steps.push(RightsAction::Append(Entry::Grant));
            }
            if !state.is_listed(1, state.committed) {
                steps.push(RightsAction::Append(Entry::List(1)));
            }
        }
        if state.pruned == 0 && state.committed > 2 {
            steps.push(RightsAction::Prune);
        }
        let readable = if self.has(Mutant::CopiesUncommitted) { state.log.len() } else { state.committed };
        for shard in (0..2).filter(|shard| state.is_listed(*shard, state.committed)) {
            // Any replica of the root may answer, however far it lags.
            for transfer in (2..=readable).filter_map(|upto| self.fetch(state, shard, upto)) {
                steps.push(RightsAction::Apply(shard, transfer));
                if state.delayed.is_none() {
                    steps.push(RightsAction::Delay(shard, transfer));
                }
            }
            steps.push(RightsAction::Publish(shard));
            if state.write.is_none() && self.authorizes(&state.shards[shard]) {
                steps.push(RightsAction::Authorize(shard));
            }
        }
        steps.extend(state.delayed.map(|(shard, transfer)| RightsAction::Apply(shard, transfer)));
        steps.extend(state.write.map(|_| RightsAction::CommitWrite));
        let revocations = (1..=state.committed).filter(|position| state.log[position - 1] == Entry::Revoke);
        steps.extend(
            revocations.filter(|position| self.may_acknowledge(state, *position)).map(RightsAction::Acknowledge),
        );
    }

    fn next_state(&self, state: &State, step: RightsAction) -> Option<State> {
        let mut next = state.clone();
        match step {
            RightsAction::Append(entry) => next.log.push(entry),
            RightsAction::Commit => next.committed += 1,
            RightsAction::RootLeaderChanges => next.log.truncate(state.committed),
            RightsAction::Prune => next.pruned = state.committed,
            RightsAction::Apply(shard, transfer) => self.apply(&mut next.shards[shard], transfer),
            RightsAction::Delay(shard, transfer) => next.delayed = Some((shard, transfer)),
            RightsAction::Publish(shard) => next.shards[shard].visible = state.shards[shard].committed,
            RightsAction::Acknowledge(position) => next.acknowledged = state.acknowledged.max(Some(position)),
            RightsAction::Authorize(shard) => next.write = Some((shard, state.shards[shard].visible.revision)),
            RightsAction::CommitWrite => {
                let (shard, authorized_at) = next.write.take()?;
                // This is `Precondition::RightsSince`.
                let is_accepted = state.shards[shard].rights_reduced <= authorized_at;
                next.has_late_write |= is_accepted && state.must_deny();
            }
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_REVOKED_CALLER, |model, state| {
                !state.must_deny() || !state.shards.iter().any(|shard| model.authorizes(shard))
            }),
            Property::<Self>::always(NO_LATE_WRITE, |_, state| !state.has_late_write),
            Property::always(CATCHES_UP, Self::catches_up),
            Property::<Self>::sometimes("a revocation overtakes a write in the new shard", |_, state| {
                state.must_deny() && matches!(state.write, Some((1, _)))
            }),
            Property::<Self>::sometimes("a revoked caller is authorized after a new grant", |model, state| {
                state.acknowledged.is_some() && model.authorizes(&state.shards[0])
            }),
        ]
    }
}

fn last_value(entries: &[Entry]) -> Option<bool> {
    entries.iter().rev().find_map(|entry| match entry {
        Entry::Grant => Some(true),
        Entry::Revoke => Some(false),
        Entry::List(_) => None,
    })
}

#[test]
fn a_revocation_that_has_returned_holds_in_every_shard() {
    assert_holds(Rights(None));
}

#[test]
fn each_rule_of_copying_is_needed() {
    for (mutant, invariant) in [
        (Mutant::CopiesUncommitted, NO_REVOKED_CALLER),
        (Mutant::AcceptsAnyBatch, NO_REVOKED_CALLER),
        (Mutant::AcceptsOlderDump, NO_REVOKED_CALLER),
        (Mutant::NoDumpAfterPruning, CATCHES_UP),
        (Mutant::DumpIsNoReduction, NO_LATE_WRITE),
        (Mutant::StampsRootRevision, NO_LATE_WRITE),
        (Mutant::ServesBeforeListed, NO_REVOKED_CALLER),
        (Mutant::ReportsCommitted, NO_REVOKED_CALLER),
        (Mutant::RepeatDoesNotWait, NO_REVOKED_CALLER),
        (Mutant::SkipsNewShard, NO_REVOKED_CALLER),
    ] {
        assert_violates(Rights(Some(mutant)), invariant);
    }
}
