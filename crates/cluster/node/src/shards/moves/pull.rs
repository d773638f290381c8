//! The destination's leader copies a tenant, has the source fence it, and takes it over.
//!
//! 1. It commits batches of rows and then of changes, until it has caught up.
//! 2. If its log is too short for the translated revisions, it adds empty entries.
//! 3. It reads the undelivered events, and asks for the fence.
//! 4. It copies what preceded the fence, and takes over.
//!
//! INVARIANT: whatever can delay a move for long is checked before the fence, while the source still serves the tenant.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_fault::Fault;
use portcullis_machine::Command;
use portcullis_machine::event::PendingEvent;
use portcullis_machine::shard::moves::{Fence, Move, MoveStep, MovedWebhook, ReceiveRows, Stage, TakeOver, Transfer};
use portcullis_machine::shard::{ShardCommand, StampTime};
use portcullis_model::{EventPlace, Revision, TenantId};
use portcullis_storage::codec;
use tokio::time::Instant;

use super::source::is_undelivered;
use super::{
    BACKLOG_BYTES_MAX, MoveReply, MoveRequest, MoveStatus, POLL_EVERY, RETRY_PAUSE, RowBatch, STEP_TIMEOUT, leads,
};
use crate::node::Node;
use crate::shards::ShardError;
use crate::tasks::scheduler::propose_in;

/// The most undelivered events at the fence. They are copied while calls wait.
const BACKLOG_MAX: usize = 5_000;
/// The source's revisions without a change of the tenant that are read again, to save a log entry.
const REREAD_MAX: u64 = 1_000;
/// The most empty entries that are proposed at once.
const PADDING_MAX: u64 = 64;
/// How long the takeover waits for this node's clock to pass the time of the fence.
const CLOCK_WAIT_MS_MAX: u64 = 200;
/// The longest time between the last batch and the request for the fence.
const PREPARATION_MAX: Duration = Duration::from_secs(2);
/// The timeout for a batch doubles up to this, because one change may be large and the link slow.
const BATCH_TIMEOUT_MAX: Duration = Duration::from_mins(5);

/// What the leader knows besides the state. A new leader reads it again.
struct Pull {
    tenant_move: Move,
    fence: Option<Fence>,
    /// The undelivered events up to `reached`.
    events: BTreeMap<EventPlace, PendingEvent>,
    reached: Revision,
    timeout: Duration,
}

pub(super) async fn run(node: Weak<Node>, tenant_move: Move) {
    let mut pull =
        Pull { tenant_move, fence: None, events: BTreeMap::new(), reached: Revision::default(), timeout: STEP_TIMEOUT };
    while let Some(node) = node.upgrade() {
        let tenant = pull.tenant_move.tenant.clone();
        let stage = if leads(&node) { node.shards().own_stage(&pull.tenant_move) } else { None };
        let Some(Stage::Arriving(transfer)) = stage else {
            node.obstacles.lock().remove(&tenant);
            return;
        };
        let begun = Instant::now();
        let Err(obstacle) = pull.round(&node, transfer).await else {
            node.obstacles.lock().remove(&tenant);
            continue;
        };
        tracing::debug!(%obstacle, %tenant, "a move is delayed");
        node.obstacles.lock().insert(tenant, obstacle.to_string());
        drop(node);
        if begun.elapsed() >= pull.timeout {
            pull.timeout = (2 * pull.timeout).min(BATCH_TIMEOUT_MAX);
        }
        tokio::time::sleep(if pull.fence.is_some() { RETRY_PAUSE } else { POLL_EVERY }).await;
    }
}

impl Pull {
    /// Copies one batch, and takes the next step if that was the last.
    async fn round(&mut self, node: &Arc<Node>, transfer: Transfer) -> Result<(), ShardError> {
        if self.fence.is_none() && self.is_cancelled(node) {
            return self.discard(node).await;
        }
        // The takeover needs a revision above all translated ones. Padding early keeps that work out of the pause.
        let has_tables = transfer.cursor.as_ref().is_some_and(|cursor| cursor.table.is_none());
        if has_tables && !transfer.fits_below(node.visible()) {
            return pad_log(node, &transfer).await;
        }
        if let Some(fence) = self.fence.filter(|fence| transfer.has_reached(*fence)) {
            return self.take_over(node, fence).await;
        }
        if self.fence.is_none()
            && let Some(low) = node.monitor().low_disk()
        {
            return Err(ShardError::Failed(format!("the disk of node {} is nearly full: free some space", low.node)));
        }
        let request = MoveRequest::Rows { cursor: transfer.cursor.clone(), at_least: self.at_least() };
        let RowBatch { mut batch, upto, position, stage } = match self.ask(node, request).await? {
            MoveReply::Rows(rows) => rows,
            MoveReply::Status(status) => return self.give_up(node, status).await,
            MoveReply::Events(_) | MoveReply::HasChanged(_) => return Err(ShardError::UnexpectedReply),
        };
        self.record_fence(&stage);
        if self.fence.is_none()
            && let Some(why) = node.obstacles.missing_location.get()
        {
            return Err(ShardError::Failed(why.clone()));
        }
        if self.fence.is_some() && node.process.faults.has(Fault::MoveSkipsLastChanges) {
            batch.rows.clear();
        }
        let is_last = batch.next.table.is_none() && batch.next.reached >= upto;
        let is_idle = batch.rows.is_empty()
            && batch.thresholds.is_empty()
            && transfer.cursor.as_ref().is_some_and(|it| it.table.is_none() && it.reached.0 + REREAD_MAX > upto.0);
        let has_thresholds = !batch.thresholds.is_empty();
        // After the fence, even an empty batch is committed, because the stored cursor must reach the fence (M2).
        let nothing_to_commit = is_last && is_idle && self.fence.is_none();
        if !nothing_to_commit {
            let receive = ReceiveRows { id: self.tenant_move.id, continues: transfer.batches, batch };
            self.propose(node, ShardCommand::ReceiveRows(receive)).await?;
        }
        // `transfer` is from before this batch, so new thresholds may need more padding first.
        if is_last && transfer.fits_below(node.visible()) && !has_thresholds && self.fence.is_none() {
            self.request_fence(node, position).await?;
        }
        Ok(())
    }

    /// Asks for the fence once little would remain to be done after it.
    async fn request_fence(&mut self, node: &Arc<Node>, position: Revision) -> Result<(), ShardError> {
        let shards = node.shards();
        let deadline = Instant::now() + STEP_TIMEOUT;
        let begun = Instant::now();
        self.read_events(node).await?;
        if !node.is_root() {
            shards.await_own_copy(position, deadline).await?;
        }
        let blocked = shards.blocked_callers(deadline).await?;
        // The changes that were made meanwhile are copied first.
        if begun.elapsed() > PREPARATION_MAX {
            return Ok(());
        }
        let status = self.ask(node, MoveRequest::Fence(blocked)).await?.status()?;
        status.stage.iter().for_each(|stage| self.record_fence(stage));
        Ok(())
    }

    async fn take_over(&mut self, node: &Arc<Node>, mut fence: Fence) -> Result<(), ShardError> {
        let webhooks = self.read_events(node).await?;
        if node.process.faults.has(Fault::MoveIgnoresPosition) {
            fence.position = Revision::default();
        } else if !node.is_root() {
            node.shards().await_own_copy(fence.position, Instant::now() + STEP_TIMEOUT).await?;
        }
        // The source's clock may be ahead, and what has expired there should not be valid again here.
        let behind_ms = u64::try_from(fence.at.0 - node.reached_clock().reading.0).unwrap_or(0);
        tokio::time::sleep(Duration::from_millis(behind_ms.min(CLOCK_WAIT_MS_MAX))).await;
        let mut events: Vec<_> = self.events.clone().into_iter().collect();
        if node.process.faults.has(Fault::MoveDropsEvents) {
            events.clear();
        }
        self.propose(node, ShardCommand::TakeOver(TakeOver { id: self.tenant_move.id, fence, webhooks, events })).await
    }

    /// Brings the undelivered events up to date, and returns the webhooks.
    async fn read_events(&mut self, node: &Arc<Node>) -> Result<Vec<MovedWebhook>, ShardError> {
        loop {
            // With a full backlog, it asks only for the webhooks.
            let after = if self.is_backlog_full(0) { Revision(u64::MAX) } else { self.reached };
            let MoveReply::Events(outbox) =
                self.ask(node, MoveRequest::Events { after, at_least: self.at_least() }).await?
            else {
                return Err(ShardError::failed(&"the source has ended the move"));
            };
            let was_full = self.is_backlog_full(0);
            // The source keeps delivering until its fence, so the backlog may have shrunk.
            self.events
                .retain(|place, event| outbox.webhooks.iter().any(|moved| is_undelivered(moved, *place, event.kind)));
            if self.is_backlog_full(outbox.letters_bytes) {
                let urgency = |moved: &&MovedWebhook| (Reverse(moved.letters.len()), moved.progress.upto);
                let id = outbox.webhooks.iter().min_by_key(urgency).map(|moved| moved.webhook.id.to_string());
                return Err(ShardError::Failed(format!(
                    "webhooks such as `{}` have over {BACKLOG_MAX} undelivered events, or over 8 MiB of them and of dead \
                     letters: repair their endpoints and redeliver, or delete them",
                    id.unwrap_or_default()
                )));
            }
            // This reply had no events, and its `reached` must not become the position.
            if was_full {
                continue;
            }
            self.events.extend(outbox.events);
            self.reached = outbox.reached;
            if outbox.is_complete && !self.is_backlog_full(outbox.letters_bytes) {
                return Ok(outbox.webhooks);
            }
        }
    }

    /// Returns whether too much would have to be handed over at a fence.
    fn is_backlog_full(&self, letters_bytes: u64) -> bool {
        let bytes = || self.events.values().map(|event| codec::encode(event).len() as u64).sum::<u64>();
        self.fence.is_none() && (self.events.len() > BACKLOG_MAX || bytes() + letters_bytes > BACKLOG_BYTES_MAX)
    }

    /// Discards the copy if the source will never fence for this move.
    async fn give_up(&self, node: &Node, source: MoveStatus) -> Result<(), ShardError> {
        if !matches!(source.stage, None | Some(Stage::Cancelled | Stage::Left)) {
            return Err(ShardError::failed(&"the source no longer has the rows that the copy needs"));
        }
        self.discard(node).await
    }

    /// Returns whether the root has ended the move without this shard. The source may be gone by now.
    fn is_cancelled(&self, node: &Node) -> bool {
        let directory = node.process.directory();
        // A directory that is older than the move, or is being recovered, may lack a move that still runs.
        directory.last_move >= self.tenant_move.id
            && directory.recovery.as_ref().is_none_or(|recovery| !recovery.is_pending())
            && directory
                .moves
                .get(&self.tenant_move.tenant)
                .is_none_or(|listed| listed.tenant_move.id != self.tenant_move.id)
    }

    async fn discard(&self, node: &Node) -> Result<(), ShardError> {
        node.shards().step(&self.tenant_move, MoveStep::Discard, Instant::now() + STEP_TIMEOUT).await
    }

    fn record_fence(&mut self, source: &Stage) {
        if let Stage::Fenced { fence, .. } = source {
            self.fence = Some(*fence);
        }
    }

    fn at_least(&self) -> Revision {
        self.fence.map_or_default(|fence| fence.revision)
    }

    async fn ask(&self, node: &Node, request: MoveRequest) -> Result<MoveReply, ShardError> {
        node.shards().ask(self.tenant_move.from, &self.tenant_move, request, Instant::now() + self.timeout).await
    }

    async fn propose(&self, node: &Arc<Node>, step: ShardCommand) -> Result<(), ShardError> {
        let applied = propose_in(node, self.tenant_move.tenant.clone(), Command::Shard(Box::new(step))).await;
        let revision = applied.ok_or_else(|| ShardError::unknown(&"the destination has not applied a batch"))?;
        let published = node.group.wait_published(revision.0, Instant::now() + STEP_TIMEOUT).await;
        published.map_err(|error| ShardError::unknown(&error))
    }
}

/// Lengthens the log. Empty batches would do that too, but each of them stores all thresholds again.
async fn pad_log(node: &Node, transfer: &Transfer) -> Result<(), ShardError> {
    let visible = node.visible();
    let missing = (0..PADDING_MAX).take_while(|added| !transfer.fits_below(Revision(visible.0 + added)));
    let stamp = |_| propose_in(node, TenantId::system(), Command::Shard(Box::new(ShardCommand::StampTime(StampTime))));
    let last = futures::future::join_all(missing.map(stamp)).await.into_iter().flatten().max();
    let last = last.ok_or_else(|| ShardError::unknown(&"the destination has not applied an entry"))?;
    node.group.wait_published(last.0, Instant::now() + STEP_TIMEOUT).await.map_err(|error| ShardError::unknown(&error))
}
