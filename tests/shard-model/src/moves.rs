//! One tenant that moves between two shards while it is written, with any move possibly cancelled.

use std::collections::BTreeSet;

use stateright::{Model, Property};

use crate::explore::{assert_holds, assert_violates};

const ONE_OWNER: &str = "no two shards answer for the tenant";
const NO_LOST_WRITE: &str = "the shard that answers has every acknowledged write";
const RIGHTS_ADVANCE: &str = "the tenant is never served with older rights than before";
const FINISHES: &str = "once faults end, the listed shard owns the tenant and the other stores nothing";

const MOVES_MAX: u8 = 3;
const WRITES_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    HandsOverBeforeVisible,
    WritesAfterFence,
    OwnsWithoutData,
    OwnsWithOlderRights,
    AcceptsAnyHandover,
    RootCancelsAlone,
    ForgetsCancellation,
    AcceptsOldDeletion,
    ForgetsDeletion,
}

#[derive(Debug)]
struct Moves(Option<Mutant>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// The owner in the root's directory.
    listed: usize,
    /// The id of the newest move, and whether the root still runs it.
    newest: u8,
    is_moving: bool,
    shards: [Shard; 2],
    /// Every message ever sent. Each can be delivered at any later time.
    sent: BTreeSet<Message>,
    acknowledged_writes: u8,
    /// The newest position in `system` at which the tenant has been served.
    served_system: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Shard {
    role: Role,
    /// The newest move that its log has seen. It outlives the tenant's data.
    epoch: u8,
    writes: u8,
    system: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Role {
    #[default]
    Absent,
    Incoming,
    Owner,
    /// The fence is committed, and lease holders may still answer without it. Has the state at the fence.
    Fencing {
        writes: u8,
        system: u8,
    },
    Fenced,
}

/// `shard` is the receiver, or the sender of a reply to the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Message {
    id: u8,
    shard: usize,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Begin,
    Fence,
    Cancel,
    Handover {
        writes: u8,
        system: u8,
    },
    /// The sender owns the tenant, and this move can no longer change that.
    Settled,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoveAction {
    Move,
    Cancel,
    Write(usize),
    Deliver(Message),
    Follow(usize),
    CopySystem(usize),
    Publish(usize),
}

impl Shard {
    fn answers(self) -> bool {
        matches!(self.role, Role::Owner | Role::Fencing { .. })
    }
}

impl Moves {
    fn has(&self, mutant: Mutant) -> bool {
        self.0 == Some(mutant)
    }

    fn step(&self, state: &mut State, step: MoveAction) {
        match step {
            MoveAction::Move => {
                state.newest += 1;
                state.is_moving = true;
                // The fence may come at any time. Waiting for the destination only shortens the pause.
                state.sent.insert(Message { id: state.newest, shard: 1 - state.listed, kind: Kind::Begin });
                state.sent.insert(Message { id: state.newest, shard: state.listed, kind: Kind::Fence });
            }
            MoveAction::Cancel => {
                let kind = if self.has(Mutant::RootCancelsAlone) { Kind::Settled } else { Kind::Cancel };
                state.sent.insert(Message { id: state.newest, shard: state.listed, kind });
            }
            MoveAction::Write(shard) => {
                state.shards[shard].writes += 1;
                state.acknowledged_writes += 1;
            }
            MoveAction::Deliver(message) => {
                let reply = self.deliver(state, message);
                state.sent.extend(reply);
            }
            MoveAction::Follow(shard) => {
                if state.shards[shard].role == Role::Incoming {
                    state.shards[shard].writes = state.shards[1 - shard].writes;
                }
            }
            MoveAction::CopySystem(shard) => state.shards[shard].system = 1,
            MoveAction::Publish(shard) => {
                if let Shard { role: Role::Fencing { writes, system }, epoch, .. } = state.shards[shard] {
                    state.shards[shard].role = Role::Fenced;
                    state.sent.insert(Message { id: epoch, shard: 1 - shard, kind: Kind::Handover { writes, system } });
                }
            }
        }
        // A reader that does not see the fence does not see the later copies of `system` in that log either.
        let served = state.shards.iter().filter(|shard| shard.role == Role::Owner).map(|shard| shard.system);
        state.served_system = served.fold(state.served_system, u8::max);
    }

    /// Applies a message in its receiver's log, and returns the message that follows from it (M1 to M4).
    fn deliver(&self, state: &mut State, message: Message) -> Option<Message> {
        let Message { id, kind, .. } = message;
        let shard = &mut state.shards[message.shard];
        let to_other = |kind| Message { id, shard: 1 - message.shard, kind };
        let settled = Message { kind: Kind::Settled, ..message };
        match kind {
            Kind::Begin if id > shard.epoch => {
                *shard = Shard { role: Role::Incoming, epoch: id, writes: 0, ..*shard };
                None
            }
            Kind::Fence if id > shard.epoch && shard.role == Role::Owner => {
                let Shard { writes, system, .. } = *shard;
                *shard = Shard { role: Role::Fencing { writes, system }, epoch: id, ..*shard };
                self.has(Mutant::HandsOverBeforeVisible).then(|| to_other(Kind::Handover { writes, system }))
            }
            Kind::Cancel if id > shard.epoch => {
                if !self.has(Mutant::ForgetsCancellation) {
                    shard.epoch = id;
                }
                Some(settled)
            }
            Kind::Handover { writes, system }
                if shard.role == Role::Incoming
                    && (id == shard.epoch || self.has(Mutant::AcceptsAnyHandover))
                    && (shard.writes >= writes || self.has(Mutant::OwnsWithoutData))
                    && (shard.system >= system || self.has(Mutant::OwnsWithOlderRights)) =>
            {
                shard.role = Role::Owner;
                Some(settled)
            }
            Kind::Settled if state.is_moving && id == state.newest => {
                state.is_moving = false;
                state.listed = message.shard;
                Some(to_other(Kind::Delete))
            }
            Kind::Delete if id >= shard.epoch || shard.role != Role::Owner && self.has(Mutant::AcceptsOldDeletion) => {
                let epoch = if self.has(Mutant::ForgetsDeletion) { 0 } else { id.max(shard.epoch) };
                *shard = Shard { role: Role::Absent, epoch, writes: 0, ..*shard };
                None
            }
            Kind::Begin | Kind::Fence | Kind::Cancel | Kind::Handover { .. } | Kind::Settled | Kind::Delete => None,
        }
    }

    /// Runs the newest move without faults, and returns whether it ends as it should.
    fn finishes(&self, state: &State) -> bool {
        let mut state = state.clone();
        // One round each for the fence, its visibility, the handover, the directory and the deletion.
        for _ in 0..5 {
            let messages = state.sent.iter().filter(|message| message.id == state.newest).copied();
            for step in background().chain(messages.map(MoveAction::Deliver)).collect::<Vec<_>>() {
                self.step(&mut state, step);
            }
        }
        !state.is_moving
            && state.shards[state.listed].role == Role::Owner
            && state.shards[1 - state.listed].role == Role::Absent
    }
}

impl Model for Moves {
    type State = State;
    type Action = MoveAction;

    fn init_states(&self) -> Vec<State> {
        vec![State { shards: [Shard { role: Role::Owner, ..Shard::default() }, Shard::default()], ..State::default() }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<MoveAction>) {
        if state.is_moving {
            steps.push(MoveAction::Cancel);
        } else if state.newest < MOVES_MAX {
            steps.push(MoveAction::Move);
        }
        if state.acknowledged_writes < WRITES_MAX {
            for (index, shard) in state.shards.iter().enumerate() {
                if shard.role == Role::Owner || shard.answers() && self.has(Mutant::WritesAfterFence) {
                    steps.push(MoveAction::Write(index));
                }
            }
        }
        steps.extend(background().chain(state.sent.iter().copied().map(MoveAction::Deliver)));
    }

    fn next_state(&self, state: &State, step: MoveAction) -> Option<State> {
        let mut next = state.clone();
        self.step(&mut next, step);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_OWNER, |_, state| !state.shards.iter().all(|shard| shard.answers())),
            Property::<Self>::always(NO_LOST_WRITE, |_, state| {
                state.shards.iter().all(|shard| !shard.answers() || shard.writes == state.acknowledged_writes)
            }),
            Property::<Self>::always(RIGHTS_ADVANCE, |_, state| {
                state.shards.iter().all(|shard| !shard.answers() || shard.system >= state.served_system)
            }),
            Property::always(FINISHES, Self::finishes),
            Property::<Self>::sometimes("the tenant returns with its writes", |_, state| {
                state.sent.contains(&Message { id: 1, shard: 0, kind: Kind::Delete })
                    && state.listed == 0
                    && state.shards[0].writes == WRITES_MAX
            }),
            Property::<Self>::sometimes("a move is cancelled", |_, state| {
                state.newest == 1 && !state.is_moving && state.listed == 0
            }),
        ]
    }
}

/// The steps that the shards take by themselves.
fn background() -> impl Iterator<Item = MoveAction> {
    (0..2).flat_map(|shard| [MoveAction::Publish(shard), MoveAction::Follow(shard), MoveAction::CopySystem(shard)])
}

#[test]
fn a_tenant_has_one_owner_and_loses_no_write() {
    assert_holds(Moves(None));
}

#[test]
fn each_rule_of_moving_is_needed() {
    for (mutant, invariant) in [
        (Mutant::HandsOverBeforeVisible, ONE_OWNER),
        (Mutant::WritesAfterFence, NO_LOST_WRITE),
        (Mutant::OwnsWithoutData, NO_LOST_WRITE),
        (Mutant::OwnsWithOlderRights, RIGHTS_ADVANCE),
        (Mutant::AcceptsAnyHandover, ONE_OWNER),
        (Mutant::RootCancelsAlone, FINISHES),
        (Mutant::ForgetsCancellation, FINISHES),
        (Mutant::AcceptsOldDeletion, FINISHES),
        (Mutant::ForgetsDeletion, ONE_OWNER),
    ] {
        assert_violates(Moves(Some(mutant)), invariant);
    }
}
