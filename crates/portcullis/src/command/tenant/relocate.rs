//! `portcullis tenant move`.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, Kind, v1};
use portcullis_model::TenantId;
use tokio::time::Instant;

use crate::command::shard;

const POLL_EVERY: Duration = Duration::from_millis(200);
/// The least time between two lines of progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);

/// `portcullis tenant move`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("action").required(true))]
pub(crate) struct Move {
    /// Tenant id.
    id: TenantId,
    /// Shard to move the tenant to.
    #[arg(long, value_name = "SHARD", value_parser = shard::name, group = "action")]
    to: Option<String>,
    /// Cancel the tenant's move, unless it has already been handed over.
    #[arg(long, group = "action")]
    cancel: bool,
    /// Reason for the change, stored in the change record.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Waits without a limit, unless `--timeout` gives one.
pub(super) async fn run(client: &Client, global: &Global, command: Move) -> anyhow::Result<()> {
    let id = command.id.clone();
    let done = move_or_cancel(client, global.output, command);
    if !global.has_timeout_flag {
        return done.await;
    }
    let late = || format!("`--timeout` has passed, and the move may continue: see `tenant get {id}`");
    tokio::time::timeout(global.timeout, done).await.ok().with_context(late)?
}

async fn move_or_cancel(client: &Client, output: Output, command: Move) -> anyhow::Result<()> {
    let Move { id, to, cancel: _, reason } = command;
    let reason = reason.unwrap_or_default();
    if let Some(to) = to {
        let Some(done) = move_tenant(client, id.as_str(), &to, reason).await? else {
            output::one(output, &v1::MoveTenantResponse::default(), |_| {
                format!("tenant {id} is already in shard {to}")
            });
            return Ok(());
        };
        output::one(output, &done, |done| format!("tenant {id} moved from shard {} to {to}", done.source));
        return Ok(());
    }
    let cancelling = client.cancel_tenant_move(v1::CancelTenantMoveRequest { id: id.to_string(), reason }).await?;
    let is_decided = |state| !matches!(state, v1::MoveState::Copying | v1::MoveState::Cancelling);
    let ended = follow(client, cancelling.r#move.unwrap_or_default(), is_decided).await?;
    if ended.state() != v1::MoveState::Cancelled {
        bail!(
            "it is too late to cancel: shard `{}` has taken over; the tenant can move again once this move has ended, which \
             `tenant move {id} --to {0}` waits for",
            ended.destination
        );
    }
    output::one(output, &ended, |ended| format!("move cancelled; tenant {id} stays in shard {}", ended.source));
    Ok(())
}

/// Moves a tenant and waits until that is complete. Returns `None` if it was in that shard.
pub(crate) async fn move_tenant(
    client: &Client,
    id: &str,
    to: &str,
    reason: String,
) -> anyhow::Result<Option<v1::TenantMove>> {
    let request = v1::MoveTenantRequest { id: id.to_owned(), shard: to.to_owned(), reason };
    let Some(started) = client.move_tenant(request).await?.r#move else { return Ok(None) };
    let ended =
        follow(client, started, |state| matches!(state, v1::MoveState::Done | v1::MoveState::Cancelled)).await?;
    if ended.state() == v1::MoveState::Cancelled {
        bail!("the move of tenant `{id}` was cancelled: see `tenant get {id}`");
    }
    Ok(Some(ended))
}

/// Reports the progress of a move until it reaches a state. The move does not depend on this process.
async fn follow(
    client: &Client,
    mut known: v1::TenantMove,
    is_awaited: fn(v1::MoveState) -> bool,
) -> anyhow::Result<v1::TenantMove> {
    let mut reported = (String::new(), Instant::now());
    while !is_awaited(known.state()) {
        let progress = describe(&known);
        if reported.0.is_empty() || (progress != reported.0 && reported.1.elapsed() >= REPORT_EVERY) {
            eprintln!("tenant {}: {progress}", known.tenant);
            reported = (progress, Instant::now());
        }
        tokio::time::sleep(POLL_EVERY).await;
        match client.get_tenant_move(v1::GetTenantMoveRequest { id: known.tenant.clone() }).await {
            Ok(answer) => {
                let later = || format!("a later move has begun: see `tenant get {}`", known.tenant);
                known = answer.r#move.filter(|current| current.id == known.id).with_context(later)?;
            }
            Err(error) if error.kind() == Kind::Unavailable => known.obstacle = error.to_string(),
            Err(error) => return Err(error).context("the move continues, but its progress cannot be read"),
        }
    }
    Ok(known)
}

pub(super) fn describe(moving: &v1::TenantMove) -> String {
    let v1::TenantMove { source, destination, copied_rows, obstacle, .. } = moving;
    let state = match moving.state() {
        v1::MoveState::Copying => format!("copying from {source} to {destination}, {copied_rows} rows so far"),
        v1::MoveState::Cancelling => format!("cancelling the move from {source} to {destination}"),
        v1::MoveState::Releasing => format!("served by {destination}; {source} has yet to delete its copy"),
        v1::MoveState::Cancelled => format!("the move from {source} to {destination} was cancelled"),
        v1::MoveState::Done | v1::MoveState::Unspecified => format!("moved from {source} to {destination}"),
    };
    if obstacle.is_empty() { state } else { format!("{state}; waiting: {}", output::inline(obstacle)) }
}
