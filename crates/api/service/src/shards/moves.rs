//! Starts, cancels and describes the moves of tenants. The nodes run them.
//!
//! 1. `move_tenant` checks that the tenant is not locked and that the destination can back it up. It then records the move in
//!    the root, and returns without waiting for it.
//! 2. The nodes take the move from `Copying` through `Releasing` to `Done`.
//! 3. `cancel_tenant_move` asks the root for `Cancelling` instead, which the nodes take to `Cancelled`. A cancellation that
//!    comes too late has no effect, and the move completes.
//!
//! INVARIANT: these calls write only to the root, and never change the owner of a tenant themselves.

use std::time::Duration;

use portcullis_machine::shard::ROOT_NAME;
use portcullis_machine::shard::moves::{AdvanceMove, ListedMove, MovePhase, Stage, StartMove};
use portcullis_model::TenantId;
use portcullis_node::ROOT_GROUP;
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use super::with_reason;
use crate::call::{Call, CallContext};
use crate::{Error, Request, Service, error, reason};

/// How long the start of a move waits for the destination to answer.
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Service {
    pub async fn move_tenant(&self, request: Request<v1::MoveTenantRequest>) -> Result<v1::MoveTenantResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant: TenantId = wire::field("id", &message.id)?;
        if message.shard.is_empty() {
            return Err(error::invalid("shard", "a value is required: name a shard from `shard list`"));
        }
        call.require_unlocked(&tenant).await?;
        call.require_backup_location(&tenant, &message.shard).await?;
        let start = StartMove { tenant: tenant.clone(), to: message.shard.chars().take(100).collect() };
        call.write(TenantId::system(), Some(&with_reason(message.reason)?), start).await?;
        let listed = call.last_move(&tenant).await?.filter(|listed| !listed.phase.is_finished());
        Ok(v1::MoveTenantResponse { r#move: listed.map(|listed| call.describe_move(&listed)) })
    }

    pub async fn cancel_tenant_move(
        &self,
        request: Request<v1::CancelTenantMoveRequest>,
    ) -> Result<v1::CancelTenantMoveResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant: TenantId = wire::field("id", &message.id)?;
        let options = with_reason(message.reason)?;
        let none = || {
            let message = format!("tenant `{tenant}` has no move to cancel: see `tenant get {tenant}`");
            reason::MOVE_NOT_FOUND.error(message)
        };
        let listed =
            call.last_move(&tenant).await?.filter(|listed| listed.phase != MovePhase::Done).ok_or_else(none)?;
        // The id keeps a delayed cancellation from ending a later move of the same tenant.
        let cancel = AdvanceMove { tenant: tenant.clone(), id: listed.tenant_move.id, phase: MovePhase::Cancelling };
        call.write(TenantId::system(), Some(&options), cancel).await?;
        let listed = call.last_move(&tenant).await?;
        Ok(v1::CancelTenantMoveResponse { r#move: listed.map(|listed| call.describe_move(&listed)) })
    }

    pub async fn get_tenant_move(
        &self,
        request: Request<v1::GetTenantMoveRequest>,
    ) -> Result<v1::GetTenantMoveResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let Some(listed) = call.last_move(&wire::field("id", &message.id)?).await? else {
            return Ok(v1::GetTenantMoveResponse::default());
        };
        let mut described = call.describe_move(&listed);
        if !listed.phase.is_finished() {
            call.add_progress(&listed, &mut described).await;
        }
        Ok(v1::GetTenantMoveResponse { r#move: Some(described) })
    }
}

impl CallContext {
    /// The source waits for the destination's backup, so a move to a shard that cannot make one would never end.
    async fn require_backup_location(&self, tenant: &TenantId, shard: &str) -> Result<(), Error> {
        self.node.shards().refresh(self.deadline).await?;
        let directory = self.node.process().directory();
        let to = if shard == ROOT_NAME { Some(ROOT_GROUP) } else { directory.named(shard).map(|shard| shard.id) };
        let owner = directory.tenants.get(tenant).copied().unwrap_or(ROOT_GROUP);
        let Some(to) = to.filter(|to| *to != owner) else { return Ok(()) };
        // A destination that does not answer now checks this itself, before the fence.
        let now = Instant::now();
        let deadline = now + (self.deadline.saturating_duration_since(now) / 3).min(DESTINATION_TIMEOUT);
        match self.node.shards().refusal_of_moves(tenant, to, deadline).await {
            Some(why) => {
                Err(reason::BACKUP_LOCATION_MISSING.error(format!("tenant `{tenant}` was not moved, because {why}")))
            }
            None => Ok(()),
        }
    }

    async fn last_move(&self, tenant: &TenantId) -> Result<Option<ListedMove>, Error> {
        self.node.shards().refresh(self.deadline).await?;
        Ok(self.node.shards().listed_move(tenant)?)
    }

    fn describe_move(&self, ListedMove { tenant_move, phase }: &ListedMove) -> v1::TenantMove {
        let directory = self.node.process().directory();
        let state = match phase {
            MovePhase::Copying => v1::MoveState::Copying,
            MovePhase::Cancelling => v1::MoveState::Cancelling,
            MovePhase::Cancelled => v1::MoveState::Cancelled,
            MovePhase::Releasing => v1::MoveState::Releasing,
            MovePhase::Done => v1::MoveState::Done,
        };
        v1::TenantMove {
            tenant: tenant_move.tenant.to_string(),
            id: tenant_move.id.0,
            source: directory.name_of(tenant_move.from).to_owned(),
            destination: directory.name_of(tenant_move.to).to_owned(),
            state: state.into(),
            ..v1::TenantMove::default()
        }
    }

    async fn add_progress(&self, ListedMove { tenant_move, phase }: &ListedMove, described: &mut v1::TenantMove) {
        // The response must be sent in time although a shard is down.
        let now = Instant::now();
        let deadline = now + self.deadline.saturating_duration_since(now) / 3;
        let shards = self.node.shards();
        match shards.move_status(tenant_move, deadline).await {
            Ok(status) => {
                if let Some(Stage::Arriving(transfer)) = status.stage {
                    described.copied_rows = transfer.rows;
                }
                described.obstacle = status.obstacle.unwrap_or_default();
            }
            Err(problem) => described.obstacle = problem.to_string(),
        }
        if described.obstacle.is_empty()
            && *phase != MovePhase::Copying
            && shards.health(tenant_move.from, deadline).await.is_none_or(|health| health.leader.is_none())
        {
            described.obstacle = shards.unreachable(tenant_move.from, &"it has no leader").to_string();
        }
    }
}
