//! The root's leader tells the shards of a move, and records its outcome.

use std::sync::Weak;

use portcullis_fault::Fault;
use portcullis_machine::shard::moves::{AdvanceMove, ListedMove, Move, MovePhase, MoveStep, Stage};
use portcullis_machine::shard::{Phase, Shard};
use tokio::time::Instant;

use super::{POLL_EVERY, STEP_TIMEOUT, leads};
use crate::facets::Shards;
use crate::node::Node;
use crate::shards::ShardError;

pub(super) async fn run(node: Weak<Node>, of: Move) {
    while let Some(node) = node.upgrade().filter(|node| leads(node)) {
        let listed = node.shards().listed_move(&of.tenant).ok().flatten();
        let Some(listed) = listed.filter(|listed| listed.of.id == of.id && !listed.phase.is_finished()) else { return };
        let advanced = async {
            let Some(phase) = next_phase(node.shards(), &of, listed.phase).await? else { return Ok(false) };
            let deadline = Instant::now() + STEP_TIMEOUT;
            let advance = AdvanceMove { tenant: of.tenant.clone(), id: of.id, phase };
            let written =
                node.writes().write_internal(advance, deadline).await.map_err(|it| ShardError::failed(&it))?;
            node.group
                .wait_published(written.revision.0, deadline)
                .await
                .map_err(|error| ShardError::failed(&error))?;
            Ok::<_, ShardError>(true)
        };
        let advanced = advanced.await.inspect_err(|error| tracing::debug!(%error, "cannot advance a move yet"));
        drop(node);
        if advanced != Ok(true) {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

async fn next_phase(shards: Shards<'_>, of: &Move, phase: MovePhase) -> Result<Option<MovePhase>, ShardError> {
    if is_recovering(shards, of)? {
        return Ok(None);
    }
    let placed = shards.position();
    if phase == MovePhase::Releasing {
        shards.take_step(of.to, of, MoveStep::Settle(placed)).await?;
        let destination = shards.move_status(of, Instant::now() + STEP_TIMEOUT).await?;
        // A restore could otherwise find the tenant in neither shard's backups.
        if destination.obstacle.is_some() {
            return Ok(None);
        }
        // The answer may be from a destination that was recovered during the call, and no longer has the tenant.
        let listed = || shards.listed_move(&of.tenant).ok().flatten();
        if is_recovering(shards, of)? || listed() != Some(ListedMove { of: of.clone(), phase }) {
            return Ok(None);
        }
        shards.take_step(of.from, of, MoveStep::Release(placed)).await?;
        return Ok(Some(MovePhase::Done));
    }
    // M3: the source's log decides between the fence and the cancellation.
    let is_cancelled = async || {
        let source = shards.take_step(of.from, of, MoveStep::Cancel).await?.stage;
        let is_ignored = shards.node.process.faults.has(Fault::MoveCancelledAfterFence);
        Ok::<_, ShardError>(is_ignored || matches!(source, None | Some(Stage::Cancelled | Stage::Left)))
    };
    let step =
        if phase == MovePhase::Cancelling && is_cancelled().await? { MoveStep::Discard } else { MoveStep::Arrive };
    Ok(match shards.take_step(of.to, of, step).await?.stage {
        Some(Stage::Arrived | Stage::Settled) => Some(MovePhase::Releasing),
        None | Some(Stage::Cancelled) if is_cancelled().await? => Some(MovePhase::Cancelled),
        // Only a recovery makes the destination discard its copy after the fence.
        Some(Stage::Cancelled) => {
            shards.take_step(of.from, of, MoveStep::Resume(placed)).await?;
            None
        }
        None | Some(Stage::Arriving(_) | Stage::Leaving { .. } | Stage::Fenced { .. } | Stage::Left) => None,
    })
}

/// A recovery decides from what both parties have, and may list another phase.
fn is_recovering(shards: Shards<'_>, of: &Move) -> Result<bool, ShardError> {
    let (directory, awaited) = (shards.node.process.directory(), shards.root_recovery()?);
    let is_lost = |shard: &Shard| shard.state == Phase::Recovering || awaited.lost.contains(&shard.name);
    let mut parties = directory.shards().filter(|shard| [of.from, of.to].contains(&shard.id));
    Ok(!awaited.running.is_empty() || parties.any(is_lost))
}
