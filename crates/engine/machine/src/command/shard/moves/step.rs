//! The steps that change a shard's stage in a move. Any of them may be repeated or arrive late.
//!
//! The source goes from `Leaving` through `Fenced` to `Left`, and the destination from `Arriving` through `Arrived` to `Settled`.
//! Either can end in `Cancelled` instead.
//!
//! INVARIANT: a step that is not [due](StepMove::is_due) changes nothing.

use portcullis_model::{Object, Revision, Subject, Tenant, TenantId};
use serde::{Deserialize, Serialize};

use super::restamp::NEVER_RAISES;
use super::{Fence, Move, Stage, Transfer, Transit};
use crate::command::{Context, Decided, Stop};
use crate::shard::{Put, Refusal, is_block};
use crate::{Effect, Read, State, Touch, WriteSet, old_rules};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepMove {
    #[serde(rename = "of")]
    pub tenant_move: Move,
    pub step: MoveStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveStep {
    // In the source:
    Leave,
    Pause,
    /// Has the callers that the destination blocks.
    Fence(Vec<Object>),
    Cancel,
    /// Has a revision at which the root placed the tenant in the destination.
    Release(Revision),
    // In the destination:
    Arrive,
    Discard,
    /// Has the same revision as `Release`.
    Settle(Revision),
    /// In the source, cancels also after the fence, because the destination has discarded its copy. Has a revision at which the
    /// root placed the tenant in the source.
    Resume(Revision),
}

impl StepMove {
    /// Returns whether the step changes a shard whose last known move of the tenant is `known` (M3 and M4).
    pub fn is_due(&self, known: Option<&Transit>) -> bool {
        let stage = match known {
            Some(known) if known.tenant_move.id > self.tenant_move.id => return false,
            known => known.filter(|known| known.tenant_move.id == self.tenant_move.id).map(|known| &known.stage),
        };
        match self.step {
            MoveStep::Leave | MoveStep::Arrive => stage.is_none(),
            MoveStep::Pause | MoveStep::Fence(_) => matches!(stage, Some(Stage::Leaving { .. })),
            // A cancellation may overtake the first step. Recording it keeps that step from starting the move.
            MoveStep::Cancel => matches!(stage, None | Some(Stage::Leaving { .. })),
            MoveStep::Release(_) | MoveStep::Resume(_) => matches!(stage, Some(Stage::Fenced { .. })),
            MoveStep::Discard => matches!(stage, None | Some(Stage::Arriving(_))),
            MoveStep::Settle(_) => matches!(stage, Some(Stage::Arrived)),
        }
    }

    /// Returns the root's revision that the shard must have copied. An earlier one places the tenant as it was before this step.
    pub fn position_needed(&self) -> Revision {
        match self.step {
            MoveStep::Release(placed) | MoveStep::Settle(placed) | MoveStep::Resume(placed) => placed,
            MoveStep::Leave | MoveStep::Arrive | MoveStep::Pause | MoveStep::Fence(_) => self.tenant_move.id,
            MoveStep::Cancel | MoveStep::Discard => Revision::default(),
        }
    }

    /// A fence removes all access in this shard, so it is visible only when no lease holder can answer without it (M1).
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let tenant = || vec![Touch::Tenant(self.tenant_move.tenant.clone())];
        match self.step {
            MoveStep::Fence(_) => WriteSet { may_add: Vec::new(), may_remove: tenant() },
            MoveStep::Arrive | MoveStep::Resume(_) => WriteSet { may_add: tenant(), may_remove: Vec::new() },
            MoveStep::Leave
            | MoveStep::Pause
            | MoveStep::Cancel
            | MoveStep::Release(_)
            | MoveStep::Discard
            | MoveStep::Settle(_) => WriteSet::default(),
        }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, revision, clock, .. } = *context;
        let tenant_move = &self.tenant_move;
        let known = state.transit(&tenant_move.tenant)?;
        if !self.is_due(known.as_ref()) {
            return Ok(((), Vec::new()));
        }
        if position(state)? < self.position_needed() {
            return Err(Refusal::CopyOutOfStep.into());
        }
        let is_held =
            known.as_ref().is_some_and(|known| known.stage.is_held()) && !matches!(self.step, MoveStep::Resume(_));
        let is_owned = !is_held && state.has_tenant(&tenant_move.tenant)?;
        let since = if let Some(Stage::Leaving { since, .. }) = known.map(|it| it.stage) { since } else { revision };
        // Every other step that is due at a held tenant ends that stage, and its rows must not become the tenant.
        let mut effects = Vec::from_iter(is_held.then(|| tenant_move.deletion()));
        if is_held && state.shard_progress()?.is_some() {
            effects.push(Effect::Shard(Put::NoPlacement(tenant_move.tenant.clone())));
        }
        let stage = match &self.step {
            MoveStep::Leave if is_owned => Stage::Leaving { since: revision, paused: None },
            MoveStep::Pause => Stage::Leaving { since, paused: Some(clock.reading) },
            MoveStep::Fence(blocked) => {
                require_same_blocks(state, blocked)?;
                Stage::Fenced { since, fence: Fence { revision, position: position(state)?, at: clock.reading } }
            }
            MoveStep::Release(_) => Stage::Left,
            MoveStep::Arrive if !is_owned => {
                effects.push(Effect::PutTenant(Tenant { id: tenant_move.tenant.clone(), created: revision }));
                let thresholds =
                    Vec::from_iter((context.version >= old_rules::TRANSPARENT_MOVES).then_some(NEVER_RAISES));
                Stage::Arriving(Transfer { base: revision, thresholds, cursor: None, batches: 0, rows: 0 })
            }
            MoveStep::Settle(_) => Stage::Settled,
            // The tenant was deleted before it could leave.
            MoveStep::Leave | MoveStep::Arrive | MoveStep::Cancel | MoveStep::Discard | MoveStep::Resume(_) => {
                Stage::Cancelled
            }
        };
        effects.push(tenant_move.at(stage));
        Ok(((), effects))
    }
}

/// Returns the root's last revision that this shard has.
pub(super) fn position<S: State>(state: &S) -> Read<Revision> {
    let copied = state.shard_progress()?.map(|progress| progress.position);
    Ok(copied.or(state.shard_head()?).unwrap_or_default())
}

/// M5: a blocked caller must not get the tenant back by its move.
fn require_same_blocks<S: State>(state: &S, blocked: &[Object]) -> Result<(), Stop> {
    let is_missing = |caller: &Subject| !matches!(caller, Subject::Object(caller) if blocked.contains(caller));
    if state.locks(&TenantId::system())?.iter().any(|lock| is_block(lock) && is_missing(lock.target.as_subject())) {
        return Err(Refusal::BlocksDiffer.into());
    }
    Ok(())
}
