//! What the source of a move does for the destination. Any of its replicas can.
//!
//! It supplies rows and undelivered events, then pauses new calls and commits the fence, and then supplies the rest.
//!
//! INVARIANT: it supplies only published changes, and none after the fence.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::event::{carry, events};
use portcullis_machine::shard::Refusal;
use portcullis_machine::shard::moves::{Cursor, Move, MoveStep, MovedWebhook, Stage};
use portcullis_model::{EventKind, EventPlace, GroupId, Object, Revision, Subject, TenantId};
use portcullis_storage::codec;
use portcullis_storage::state::{ReadLimits, Reader, StoreError};
use tokio::time::Instant;

use super::{BACKLOG_BYTES_MAX, MoveReply, Outbox, RowBatch};
use crate::facets::Shards;
use crate::read::past::blocking;
use crate::read::view::Freshness;
use crate::shards::ShardError;

/// How long calls in progress have to finish before the fence. A later one is repeated in the destination, unless it has written.
const DRAIN: Duration = Duration::from_millis(50);
pub(super) const CHANGES: ReadLimits = ReadLimits { records: 2_000, bytes: 2 * 1_024 * 1_024 };

impl Shards<'_> {
    pub(super) async fn fence(
        self,
        tenant_move: &Move,
        blocked: Vec<Object>,
        deadline: Instant,
    ) -> Result<(), ShardError> {
        if let Some(Stage::Leaving { .. }) = self.own_stage(tenant_move) {
            // The log would refuse the fence, and callers would have paused for nothing.
            if let Some(caller) = self.blocked_callers(deadline).await?.iter().find(|it| !blocked.contains(it)) {
                return Err(ShardError::Failed(format!("`{caller}`: {}", Refusal::BlocksDiffer)));
            }
            self.step(tenant_move, MoveStep::Pause, deadline).await?;
            tokio::time::sleep(DRAIN).await;
        }
        self.step(tenant_move, MoveStep::Fence(blocked), deadline).await
    }

    pub(super) async fn blocked_callers(self, deadline: Instant) -> Result<Vec<Object>, ShardError> {
        let source = self.node.reads().source(Freshness::Linearizable, deadline).await;
        let status = source.and_then(|source| self.copy_status(&source)).map_err(|error| ShardError::failed(&error))?;
        let caller =
            |subject: &Subject| if let Subject::Object(caller) = subject { Some(caller.clone()) } else { None };
        Ok(status.blocks.iter().filter_map(|block| caller(block.target.as_subject())).collect())
    }

    pub(super) async fn supply_rows(
        self,
        tenant_move: Move,
        cursor: Option<Cursor>,
        at_least: Revision,
        deadline: Instant,
    ) -> Result<MoveReply, ShardError> {
        // The first request starts the move here, so that history is kept from the revision that the copy reads.
        if self.own_stage(&tenant_move).is_none() {
            self.step(&tenant_move, MoveStep::Leave, deadline).await?;
        }
        let Some((stage, since, upto)) = self.revisions_to_supply(&tenant_move, at_least, deadline).await? else {
            return Ok(MoveReply::Status(self.own_status(&tenant_move)));
        };
        // The source was restored, and the copy may have changes that it lacks.
        if cursor.as_ref().is_some_and(|cursor| cursor.since != since) {
            self.step(&tenant_move, MoveStep::Cancel, deadline).await?;
            return Ok(MoveReply::Status(self.own_status(&tenant_move)));
        }
        let reader = self.node.reader.clone();
        let rows_max = self.node.process.config.databases.move_batch_rows;
        let batch = blocking(move || reader.transfer(&tenant_move.tenant, since, upto, cursor, rows_max)).await;
        let batch = batch.map_err(|error| ShardError::failed(&error))?;
        Ok(MoveReply::Rows(RowBatch { batch, upto, position: self.position(), stage }))
    }

    pub(super) async fn supply_events(
        self,
        tenant_move: Move,
        after: Revision,
        at_least: Revision,
        deadline: Instant,
    ) -> Result<MoveReply, ShardError> {
        let Some((stage, _, upto)) = self.revisions_to_supply(&tenant_move, at_least, deadline).await? else {
            return Ok(MoveReply::Status(self.own_status(&tenant_move)));
        };
        let outbox_reader =
            OutboxReader { reader: self.node.reader.clone(), shard: self.node.group_id, tenant: tenant_move.tenant };
        let outbox = blocking(move || Ok(outbox_reader.read(after, upto, stage.is_held())?)).await;
        outbox.map(MoveReply::Events).map_err(|error| ShardError::failed(&error))
    }

    /// Returns the stage and the range of revisions to supply, unless the source has no part in the move any more.
    async fn revisions_to_supply(
        self,
        tenant_move: &Move,
        at_least: Revision,
        deadline: Instant,
    ) -> Result<Option<(Stage, Revision, Revision)>, ShardError> {
        let published = self.node.group.wait_published(at_least.0, deadline).await;
        published.map_err(|error| self.unreachable(self.node.group_id, &error))?;
        let visible = self.node.visible();
        Ok(self.own_stage(tenant_move).and_then(|stage| match stage {
            Stage::Leaving { since, .. } => Some((stage, since, visible)),
            Stage::Fenced { since, fence } => Some((stage, since, fence.revision)),
            Stage::Left | Stage::Arriving(_) | Stage::Arrived | Stage::Settled | Stage::Cancelled => None,
        }))
    }
}

/// Returns whether a webhook has yet to deliver an event.
pub(super) fn is_undelivered(moved: &MovedWebhook, place: EventPlace, kind: EventKind) -> bool {
    place > moved.progress.upto && moved.webhook.wants(kind)
}

/// The events of a tenant in a shard.
struct OutboxReader {
    reader: Reader,
    shard: GroupId,
    tenant: TenantId,
}

impl OutboxReader {
    fn read(&self, after: Revision, upto: Revision, is_fenced: bool) -> Result<Outbox, StoreError> {
        let webhooks = self.reader.present()?.moved_webhooks(&self.tenant)?;
        // A webhook may be in the middle of a revision, so that revision is read again.
        let delivered = webhooks.iter().map(|it| Revision(it.progress.upto.revision.0.saturating_sub(1))).min();
        // Records are pruned only when they have no event that a webhook awaits.
        let after = after.max(delivered.unwrap_or(upto)).max(self.reader.pruned()?);
        let mut outbox = Outbox { webhooks, events: Vec::new(), reached: after, is_complete: true, letters_bytes: 0 };
        if after < upto {
            let read = self.reader.changes(after, upto, CHANGES)?;
            for change in read.records.iter().map(|record| &record.change) {
                for (effect, event) in events(change, &self.tenant) {
                    let place = EventPlace { revision: change.revision, effect };
                    if outbox.webhooks.iter().any(|moved| is_undelivered(moved, place, event.kind)) {
                        outbox.events.extend(carry(change, effect, self.shard).map(|event| (place, event)));
                    }
                }
            }
            outbox.reached = read.reached;
            outbox.is_complete = read.reached >= upto;
        }
        if outbox.is_complete {
            let places: BTreeSet<EventPlace> =
                outbox.webhooks.iter().flat_map(|it| &it.letters).map(|it| it.place).collect();
            for places in Vec::from_iter(places).chunk_by(|a, b| a.revision == b.revision) {
                let Some(change) = self.reader.change(places[0].revision)? else { continue };
                let carried =
                    places.iter().filter_map(|place| Some((*place, carry(&change, place.effect, self.shard)?)));
                // Dead letters can change until the fence, so before it they are only measured.
                if is_fenced {
                    outbox.events.extend(carried);
                    continue;
                }
                outbox.letters_bytes += carried.map(|(_, event)| codec::encode(&event).len() as u64).sum::<u64>();
                if outbox.letters_bytes > BACKLOG_BYTES_MAX {
                    break;
                }
            }
        }
        Ok(outbox)
    }
}
