//! Moves a tenant between shards while it is in use.
//!
//! 1. The root [lists](listing) the move.
//! 2. The [destination] copies the tenant's rows, [translates](restamp) their revisions, and follows the tenant's changes.
//! 3. The source commits a *fence*, the [step] that ends its ownership.
//! 4. The destination takes over once it has everything before that fence.
//! 5. The root lists the new owner, and the source deletes its copy.
//!
//! INVARIANT: while a shard [holds](Stage::is_held) a tenant's rows without owning it, no command but a step of the move changes
//! them, and no evaluation reads them.
//!
//! INVARIANT: the fence is only the [`Stage`]. Whatever it stops asks [`Stage::is_held`], so any step that replaces the stage undoes
//! all of it.
//!
//! The two logs have no common order, so each party stores its own progress: the root a [`MovePhase`], and the source
//! and the destination a [`Stage`]. Calls pause only around steps 3 and 4, for a time that does not grow with the
//! tenant. History does not move, because the destination has already used those revisions.
//!
//! # Rules
//!
//! `tests/shard-model` checks M1 to M4.
//!
//! * M1. After its fence, the source changes nothing of the tenant. It hands over once the fence is visible. Otherwise
//!   two shards could answer, or a write could be lost.
//! * M2. The destination takes over when it has caught up with that move's fence: in the tenant's data, its undelivered
//!   events and the copy of `system`. Otherwise a write or an event could be lost, or older rights could apply.
//! * M3. Of the fence and a cancellation, the first in the source's log wins. Otherwise a late fence could leave the
//!   tenant without an owner.
//! * M4. A shard keeps the id of a tenant's last move, even after deleting the tenant, and ignores the steps of earlier
//!   moves. Otherwise a late message could delete a returning tenant, or make a second owner.
//! * M5. The source refuses the fence while it blocks a caller that the destination does not. Otherwise that caller
//!   would get the tenant back.

mod destination;
mod listing;
mod restamp;
mod step;

use portcullis_model::{GroupId, Revision, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

pub use destination::{Batch, MovedWebhook, ReceiveRows, TakeOver};
pub use listing::{AdvanceMove, StartMove};
pub(crate) use restamp::keep_versions_rising;
pub use step::{MoveStep, StepMove};

use super::copy::Row;
use super::{Refusal, ShardCommand};
use crate::command::webhooks::event::PendingEvent;
use crate::command::{Context, Stop};
use crate::{Command, Effect, Read, State, old_rules};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub tenant: TenantId,
    /// The root's revision that started it, so a later move has a higher id.
    pub id: Revision,
    pub generation: Revision,
    pub from: GroupId,
    pub to: GroupId,
}

/// A tenant's last move, as the root lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMove {
    #[serde(rename = "of")]
    pub tenant_move: Move,
    pub phase: MovePhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovePhase {
    Copying,
    /// A cancellation was requested, and the source has yet to decide on it.
    Cancelling,
    Cancelled,
    /// The destination owns the tenant, and the source has yet to delete it.
    Releasing,
    Done,
}

/// A shard's part in the last move of a tenant that it has heard of. It outlives the tenant (M4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transit {
    #[serde(rename = "of")]
    pub tenant_move: Move,
    pub stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The source serves the tenant, and keeps its history from `since` on.
    Leaving {
        since: Revision,
        /// When it began to delay new calls, so that few are in progress at the fence.
        paused: Option<Timestamp>,
    },
    Fenced {
        since: Revision,
        fence: Fence,
    },
    /// The source has deleted the tenant.
    Left,
    Arriving(Transfer),
    /// The destination serves the tenant, which the root may not know yet.
    Arrived,
    Settled,
    Cancelled,
}

/// The point at which the source stopped serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    pub revision: Revision,
    /// The root's last revision that the source had copied.
    pub position: Revision,
    pub at: Timestamp,
}

/// How far the destination has copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The destination's revision at which it began.
    pub base: Revision,
    /// The source's revisions whose order the [translation](restamp) keeps, ascending.
    pub thresholds: Vec<Revision>,
    /// `None` before the first batch.
    pub cursor: Option<Cursor>,
    pub batches: u64,
    pub rows: u64,
}

/// A position in what the source supplies: first its tables as of `since`, and then its changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    pub since: Revision,
    /// The table that is being read; `None` after the last.
    pub table: Option<u32>,
    /// The last key that was read in that table, or empty.
    pub key: Vec<u8>,
    /// The revision up to which changes were read.
    pub reached: Revision,
    /// A revision after which watchers have missed nothing, as far as changes were read.
    pub last_watched: Revision,
}

/// How a tenant came to this shard. Its history here begins with `revision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub id: Revision,
    pub from: GroupId,
    pub revision: Revision,
    pub at: Timestamp,
    /// A watch that had reached this revision of the source continues here.
    pub last_watched: Revision,
}

/// What a step of a move changes in the source or the destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    Transit(Box<Transit>),
    /// Effects that copy or delete the tenant. They are no changes of it, so watches, webhooks and history ignore them.
    Copy {
        rows: Vec<Effect>,
    },
    Arrival(Arrival),
    /// An event that a webhook still needs. It is stored only in the change record.
    Event(Box<PendingEvent>),
}

impl MovePhase {
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Cancelled | Self::Done)
    }
}

impl Stage {
    /// Returns whether the shard has rows of the tenant and does not own it.
    pub fn is_held(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::Arriving(_))
    }

    /// Returns whether the shard has no further step to take.
    pub fn is_finished(&self) -> bool {
        matches!(self, Self::Left | Self::Settled | Self::Cancelled)
    }
}

impl Move {
    pub(crate) fn at(&self, stage: Stage) -> Effect {
        self.put(Put::Transit(Box::new(Transit { tenant_move: self.clone(), stage })))
    }

    pub(crate) fn deletion(&self) -> Effect {
        self.put(Put::Copy { rows: vec![Effect::DropTenant(self.tenant.clone())] })
    }

    fn put(&self, put: Put) -> Effect {
        Effect::Move { tenant: self.tenant.clone(), put }
    }
}

impl ListedMove {
    /// Returns the text of its audit leaf, which is hashed.
    pub(super) fn text(&self) -> String {
        let Move { tenant, id, from, to, .. } = &self.tenant_move;
        let phase = match self.phase {
            MovePhase::Copying => "copying",
            MovePhase::Cancelling => "cancelling",
            MovePhase::Cancelled => "cancelled",
            MovePhase::Releasing => "releasing",
            MovePhase::Done => "done",
        };
        format!("move {id} of tenant {tenant} from shard {from} to shard {to}: {phase}")
    }
}

impl Put {
    /// Returns the text of its audit leaf, which is hashed.
    pub fn text(&self, tenant: &TenantId) -> String {
        match self {
            Self::Transit(transit) => {
                let Move { id, from, to, .. } = &transit.tenant_move;
                let stage = match transit.stage {
                    Stage::Leaving { paused: None, .. } => "leaving",
                    Stage::Leaving { paused: Some(_), .. } => "paused",
                    Stage::Fenced { .. } => "fenced",
                    Stage::Left => "left",
                    Stage::Arriving(_) => "arriving",
                    Stage::Arrived => "arrived",
                    Stage::Settled => "settled",
                    Stage::Cancelled => "cancelled",
                };
                format!("move {id} of tenant {tenant} from shard {from} to shard {to}: {stage}")
            }
            Self::Copy { rows } if matches!(rows[..], [Effect::DropTenant(_)]) => {
                format!("copy of tenant {tenant} deleted")
            }
            Self::Copy { rows } => format!("{} rows of tenant {tenant} copied", rows.len()),
            Self::Arrival(Arrival { from, .. }) => format!("tenant {tenant} taken over from shard {from}"),
            Self::Event(event) => {
                format!("event {}.{} of shard {} taken over", event.place.revision, event.place.effect, event.shard)
            }
        }
    }
}

impl Effect {
    /// Returns the effects that a move wraps, or else this one.
    pub fn unwrapped(&self) -> &[Self] {
        if let Self::Move { put: Put::Copy { rows }, .. } = self { rows } else { std::slice::from_ref(self) }
    }
}

pub(crate) fn is_held<S: State>(state: &S, version: u32, tenant: &TenantId) -> Read<bool> {
    Ok(version >= old_rules::SHARDS
        && tenant.as_str() != "system"
        && (state.transit(tenant)?.is_some_and(|transit| transit.stage.is_held()) || state.is_withheld(tenant)?))
}

/// Returns whether a command copies a tenant into this shard.
pub(crate) fn is_copying(command: &Command) -> bool {
    matches!(command, Command::Shard(step) if matches!(**step, ShardCommand::ReceiveRows(_) | ShardCommand::TakeOver(_)))
}

/// Refuses a command of `system` that would change a held tenant (M1), or create one over the copy of a cancelled move.
pub(crate) fn check_effects<S: State>(
    context: &Context<'_, S>,
    command: &Command,
    effects: &[Effect],
) -> Result<(), Stop> {
    if context.tenant.as_str() != "system" {
        return Ok(());
    }
    if let Command::Shard(step) = command {
        return if let ShardCommand::CopySystem(copy) = &**step {
            require_discarded(context, &copy.rows)
        } else {
            Ok(())
        };
    }
    let mut tenants: Vec<&TenantId> = effects.iter().filter_map(|effect| effect.describe().tenant).collect();
    tenants.dedup();
    for tenant in tenants {
        if is_held(context.state, context.version, tenant)? {
            return Err(Refusal::Moving(tenant.clone()).into());
        }
    }
    Ok(())
}

/// A move can be cancelled while its destination is down, and the root may then place another tenant of that name there. The
/// destination ignores placements while it copies, so it must discard its copy first.
fn require_discarded<S: State>(context: &Context<'_, S>, rows: &[Row]) -> Result<(), Stop> {
    for row in rows {
        if context.version >= old_rules::TRANSPARENT_MOVES
            && let Row::Tenant(tenant, Some(generation)) = row
            && let Some(Transit { tenant_move, stage: Stage::Arriving(_) }) = context.state.transit(tenant)?
            && tenant_move.id < *generation
        {
            return Err(Refusal::CopyOutOfStep.into());
        }
    }
    Ok(())
}

/// Fails while this shard, or the root's list, has an unfinished move of a tenant, or the root may lack one.
pub(crate) fn require_not_moving<S: State>(context: &Context<'_, S>, tenant: &TenantId) -> Result<(), Stop> {
    let state = context.state;
    if state.transit(tenant)?.is_some_and(|transit| !transit.stage.is_finished())
        || state.listed_move(tenant)?.is_some_and(|listed| !listed.phase.is_finished())
    {
        return Err(Refusal::MoveUnfinished(tenant.clone()).into());
    }
    super::recovery::require_decided(state, tenant)
}
