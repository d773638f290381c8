//! Samples of the commands and effects that move a tenant.

use portcullis_machine::Effect;
use portcullis_machine::event::PendingEvent;
use portcullis_machine::shard::moves::{
    Arrival, Batch, Cursor, Fence, ListedMove, Move, MovePhase, MoveStep, Put, Stage, TakeOver, Transfer, Transit,
};
use portcullis_model::{EventKind, EventPlace, GrantState, GroupId, Revision, Timestamp};

use super::{GoldenFile, grant, role, scope, tenant};

const FENCE: Fence = Fence { revision: Revision(400), position: Revision(301), at: Timestamp(2_000) };
const PLACE: EventPlace = EventPlace { revision: Revision(350), effect: 2 };

pub(super) fn check(frozen: &mut GoldenFile) {
    use MovePhase::{Cancelled, Cancelling, Copying, Done, Releasing};
    frozen.chain("MoveStep", step_after);
    frozen.chain("MoveStage", stage_after);
    frozen.chain("MovePut", put_after);
    frozen.value("MovePhases", &[Copying, Cancelling, Cancelled, Releasing, Done]);
    // Audit leaves hash these.
    let stages = std::iter::successors(stage_after(None), |stage| stage_after(Some(stage)));
    let puts = stages.map(|stage| Put::Transit(Box::new(Transit { tenant_move: tenant_move(), stage })));
    let puts = puts.chain(std::iter::successors(put_after(None), |put| put_after(Some(put))));
    frozen.bytes("MovePut/texts", puts.map(|put| put.text(&tenant())).collect::<Vec<_>>().join("\n").as_bytes());
}

pub(super) fn tenant_move() -> Move {
    Move { tenant: tenant(), id: Revision(300), generation: Revision(7), from: GroupId(1), to: GroupId(2) }
}

pub(super) fn listed() -> ListedMove {
    ListedMove { tenant_move: tenant_move(), phase: MovePhase::Releasing }
}

pub(super) fn effect() -> Effect {
    Effect::Move { tenant: tenant(), put: Put::Copy { rows: batch().rows } }
}

pub(super) fn batch() -> Batch {
    let (since, reached, last_watched) = (Revision(20), Revision(400), Revision(350));
    let next = Cursor { since, table: Some(3), key: b"key".to_vec(), reached, last_watched };
    Batch { rows: vec![Effect::DeleteRole { tenant: tenant(), role: role().id }], thresholds: vec![Revision(9)], next }
}

pub(super) fn take_over() -> TakeOver {
    TakeOver { id: Revision(300), fence: FENCE, webhooks: Vec::new(), events: vec![(PLACE, carried())] }
}

fn carried() -> PendingEvent {
    let (kind, actor) = (EventKind::RoleDeleted, grant(GrantState::Active).granted_by);
    PendingEvent {
        shard: GroupId(1),
        place: PLACE,
        kind,
        at: Timestamp(2_000),
        actor,
        reason: None,
        effects: batch().rows,
    }
}

fn step_after(previous: Option<&MoveStep>) -> Option<MoveStep> {
    Some(match previous {
        None => MoveStep::Leave,
        Some(MoveStep::Leave) => MoveStep::Pause,
        Some(MoveStep::Pause) => MoveStep::Fence(vec![scope()]),
        Some(MoveStep::Fence(_)) => MoveStep::Cancel,
        Some(MoveStep::Cancel) => MoveStep::Release(Revision(310)),
        Some(MoveStep::Release(_)) => MoveStep::Arrive,
        Some(MoveStep::Arrive) => MoveStep::Discard,
        Some(MoveStep::Discard) => MoveStep::Settle(Revision(310)),
        Some(MoveStep::Settle(_)) => MoveStep::Resume(Revision(310)),
        Some(MoveStep::Resume(_)) => return None,
    })
}

fn stage_after(previous: Option<&Stage>) -> Option<Stage> {
    let since = Revision(20);
    Some(match previous {
        None => Stage::Leaving { since, paused: Some(Timestamp(2_000)) },
        Some(Stage::Leaving { .. }) => Stage::Fenced { since, fence: FENCE },
        Some(Stage::Fenced { .. }) => Stage::Left,
        Some(Stage::Left) => {
            let Batch { thresholds, next, .. } = batch();
            Stage::Arriving(Transfer { base: Revision(30), thresholds, cursor: Some(next), batches: 2, rows: 300 })
        }
        Some(Stage::Arriving(_)) => Stage::Arrived,
        Some(Stage::Arrived) => Stage::Settled,
        Some(Stage::Settled) => Stage::Cancelled,
        Some(Stage::Cancelled) => return None,
    })
}

fn put_after(previous: Option<&Put>) -> Option<Put> {
    Some(match previous {
        None => Put::Transit(Box::new(Transit { tenant_move: tenant_move(), stage: Stage::Left })),
        Some(Put::Transit(_)) => Put::Copy { rows: batch().rows },
        Some(Put::Copy { .. }) => {
            let (id, revision, last_watched) = (Revision(300), Revision(40), Revision(350));
            Put::Arrival(Arrival { id, from: GroupId(1), revision, at: Timestamp(2_000), last_watched })
        }
        Some(Put::Arrival(_)) => Put::Event(Box::new(carried())),
        Some(Put::Event(_)) => return None,
    })
}
