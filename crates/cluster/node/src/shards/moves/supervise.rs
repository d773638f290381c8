//! The root's leader tells the shards of a move, and records its outcome.
//!
//! * `Copying`: it tells the destination to start, and waits until that has taken over or given up.
//! * `Cancelling`: it tells the source to cancel, and then the destination to discard its copy. If the fence came
//!   first, the move goes on.
//! * `Releasing`: it waits until the destination's backups have the tenant, and then tells the source to delete it.
//!
//! INVARIANT: a move is listed as cancelled only when the source will never hand the tenant over.

use std::sync::Weak;
use std::time::Duration;

use portcullis_fault::Fault;
use portcullis_machine::shard::moves::{AdvanceMove, ListedMove, Move, MovePhase, MoveStep, Stage};
use portcullis_machine::shard::{Phase, Shard};
use portcullis_model::GroupId;
use tokio::time::Instant;

use super::{MoveReply, MoveRequest, POLL_EVERY, STEP_TIMEOUT, leads};
use crate::facets::Shards;
use crate::node::Node;
use crate::shards::ShardError;

/// How long a cancellation waits for the destination.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(node: Weak<Node>, tenant_move: Move) {
    while let Some(node) = node.upgrade().filter(|node| leads(node)) {
        let listed = node.shards().listed_move(&tenant_move.tenant).ok().flatten();
        let Some(listed) =
            listed.filter(|listed| listed.tenant_move.id == tenant_move.id && !listed.phase.is_finished())
        else {
            return;
        };
        let advanced = async {
            let Some(phase) = next_phase(node.shards(), &tenant_move, listed.phase).await? else { return Ok(false) };
            let deadline = Instant::now() + STEP_TIMEOUT;
            let advance = AdvanceMove { tenant: tenant_move.tenant.clone(), id: tenant_move.id, phase };
            node.shards().write_and_publish(advance, deadline).await?;
            Ok::<_, ShardError>(true)
        };
        let advanced = advanced.await.inspect_err(|error| tracing::debug!(%error, "cannot advance a move yet"));
        drop(node);
        if advanced != Ok(true) {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

async fn next_phase(shards: Shards<'_>, tenant_move: &Move, phase: MovePhase) -> Result<Option<MovePhase>, ShardError> {
    let is_cancelled = async || {
        // M3: the source's log decides between the fence and the cancellation.
        let source = shards.take_step(tenant_move.from, tenant_move, MoveStep::Cancel).await?.stage;
        let is_ignored = shards.node.process.faults.has(Fault::MoveCancelledAfterFence);
        Ok::<_, ShardError>(is_ignored || matches!(source, None | Some(Stage::Cancelled | Stage::Left)))
    };
    if phase == MovePhase::Cancelling
        && !is_recovering(shards, tenant_move, &[tenant_move.from])?
        && is_cancelled().await?
    {
        let discard = MoveRequest::Step(MoveStep::Discard);
        let discarded = shards.ask(tenant_move.to, tenant_move, discard, Instant::now() + DISCARD_TIMEOUT).await;
        // A destination that is down discards its copy when it returns.
        if discarded.and_then(MoveReply::status).is_err() && may_skip_destination(shards) {
            return Ok(Some(MovePhase::Cancelled));
        }
    }
    if is_recovering(shards, tenant_move, &[tenant_move.from, tenant_move.to])? {
        return Ok(None);
    }
    let placed = shards.position();
    if phase == MovePhase::Releasing {
        let mut destination = shards.take_step(tenant_move.to, tenant_move, MoveStep::Settle(placed)).await?;
        // Any replica may have answered the step, whereas the status comes from the leader.
        if destination.stage != Some(Stage::Cancelled) {
            destination = shards.move_status(tenant_move, Instant::now() + STEP_TIMEOUT).await?;
        }
        // A restore could otherwise find the tenant in neither shard's backups.
        if destination.obstacle.is_some() {
            return Ok(None);
        }
        // The answer may be from a destination that was recovered during the call, and no longer has the tenant.
        let listed = || shards.listed_move(&tenant_move.tenant).ok().flatten();
        if is_recovering(shards, tenant_move, &[tenant_move.from, tenant_move.to])?
            || listed() != Some(ListedMove { tenant_move: tenant_move.clone(), phase })
        {
            return Ok(None);
        }
        shards.take_step(tenant_move.from, tenant_move, MoveStep::Release(placed)).await?;
        return Ok(Some(MovePhase::Done));
    }
    // A repeated `Arrive` changes nothing, so it also serves to poll the destination.
    Ok(match shards.take_step(tenant_move.to, tenant_move, MoveStep::Arrive).await?.stage {
        Some(Stage::Arrived | Stage::Settled) => Some(MovePhase::Releasing),
        None | Some(Stage::Cancelled) if is_cancelled().await? => Some(MovePhase::Cancelled),
        // Only a recovery makes the destination discard its copy after the fence.
        Some(Stage::Cancelled) => {
            shards.take_step(tenant_move.from, tenant_move, MoveStep::Resume(placed)).await?;
            None
        }
        None | Some(Stage::Arriving(_) | Stage::Leaving { .. } | Stage::Fenced { .. } | Stage::Left) => None,
    })
}

/// A restored source has forgotten any fence after its backup. A shard serves again only after the destination has reported, but the
/// root already does while it waits for lost shards.
fn may_skip_destination(shards: Shards<'_>) -> bool {
    shards.root_recovery().is_ok_and(|recovery| !recovery.is_pending())
}

/// A recovery decides from what both parties have, and may list another phase.
fn is_recovering(shards: Shards<'_>, tenant_move: &Move, parties: &[GroupId]) -> Result<bool, ShardError> {
    let directory = shards.node.process.directory();
    let is_lost = |shard: &Shard| shard.state == Phase::Recovering && parties.contains(&shard.id);
    Ok(directory.shards().any(is_lost)
        || shards.root_recovery()?.is_pending()
        || shards.node.reader.is_disputed(Some(&tenant_move.tenant)).map_err(|error| ShardError::failed(&error))?)
}
