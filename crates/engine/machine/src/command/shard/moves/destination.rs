//! The commands with which the destination copies a tenant and takes it over. They run in that tenant.
//!
//! [`ReceiveRows`] is repeated until the copy has reached the fence, and [`TakeOver`] follows.
//!
//! INVARIANT: each batch is applied once and in order, so a new leader continues from the stored cursor.

use std::collections::BTreeSet;

use portcullis_model::{DeadLetter, EventPlace, Revision, Tenant, TenantId, Webhook, WebhookProgress};
use serde::{Deserialize, Serialize};

use super::restamp::Translation;
use super::step::position;
use super::{Arrival, Cursor, Fence, Move, Put, Stage, Transfer, Transit};
use crate::command::webhooks::event::PendingEvent;
use crate::command::{Context, Decided, Stop};
use crate::shard::{self, Placement, Refusal};
use crate::{Effect, State, Touch, WebhookEffect, WriteSet};

/// A part of a tenant, with the source's revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub rows: Vec<Effect>,
    /// The new [thresholds](Transfer::thresholds).
    pub thresholds: Vec<Revision>,
    pub next: Cursor,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveRows {
    pub id: Revision,
    /// The number of batches before this one.
    pub continues: u64,
    pub batch: Batch,
}

/// Makes this shard the owner. Webhooks come last, because their positions change until the fence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOver {
    pub id: Revision,
    pub fence: Fence,
    pub webhooks: Vec<MovedWebhook>,
    /// The undelivered events and those of dead letters, in the order of their positions in the source.
    pub events: Vec<(EventPlace, PendingEvent)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedWebhook {
    pub webhook: Webhook,
    pub progress: WebhookProgress,
    pub letters: Vec<DeadLetter>,
    /// The [discarded ranges](WebhookEffect::Discarded), ascending.
    pub discarded: Vec<(Revision, Revision)>,
}

impl Transfer {
    /// Returns whether every translated revision is below the given one, as those of later writes require.
    pub fn fits_below(&self, revision: Revision) -> bool {
        self.base.0 + (self.thresholds.len() as u64) < revision.0
    }

    pub fn has_reached(&self, fence: Fence) -> bool {
        self.cursor.as_ref().is_some_and(|cursor| cursor.table.is_none() && cursor.reached >= fence.revision)
    }
}

impl ReceiveRows {
    /// Empty, because no evaluation reads the tenant before [`TakeOver`].
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let (tenant_move, before) = arriving(context, self.id)?;
        let Batch { rows, thresholds, next } = &self.batch;
        // An earlier leader's batch, or one from another snapshot of the source, does not continue this copy.
        if before.batches != self.continues || before.cursor.is_some_and(|cursor| cursor.since != next.since) {
            return Err(Refusal::CopyOutOfStep.into());
        }
        let thresholds: BTreeSet<Revision> = before.thresholds.iter().chain(thresholds).copied().collect();
        let transfer = Transfer {
            base: before.base,
            thresholds: thresholds.into_iter().collect(),
            cursor: Some(next.clone()),
            batches: before.batches + 1,
            rows: before.rows + rows.len() as u64,
        };
        let mut rows = rows.clone();
        for row in &mut rows {
            if !row.moves_with(&tenant_move.tenant) {
                return Err(Refusal::CopyOutOfStep.into());
            }
            Translation(&transfer).restamp(context, row);
        }
        Ok(((), vec![tenant_move.put(Put::Copy { rows }), tenant_move.at(Stage::Arriving(transfer))]))
    }
}

impl TakeOver {
    pub(crate) fn blank_secrets(&mut self) {
        self.webhooks.iter_mut().for_each(|moved| moved.webhook.sealed_secret.clear());
    }

    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Tenant(tenant.clone())], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, revision, clock, .. } = *context;
        let (tenant_move, transfer) = arriving(context, self.id)?;
        // M2: the copy must have all that the source had at its fence, and later writes must get higher revisions than
        // its rows.
        let is_complete = transfer.has_reached(self.fence)
            && position(state)? >= self.fence.position
            && transfer.fits_below(revision);
        let last_watched = match &transfer.cursor {
            Some(cursor) if is_complete => cursor.last_watched,
            Some(_) | None => return Err(Refusal::CopyOutOfStep.into()),
        };
        // The events become the effects from 1 on, which gives them positions in this shard's log.
        let mut effects = vec![tenant_move.at(Stage::Arrived)];
        effects.extend(self.events.iter().map(|(_, event)| tenant_move.put(Put::Event(Box::new(event.clone())))));
        effects.push(Effect::PutTenant(Tenant { id: tenant_move.tenant.clone(), created: revision }));
        effects.push(tenant_move.put(Put::Arrival(Arrival {
            id: tenant_move.id,
            from: tenant_move.from,
            revision,
            // The source's clock may be ahead, and a reader from a time in between would miss its last changes.
            at: if context.version >= crate::old_rules::TRANSPARENT_MOVES {
                clock.reading.max(self.fence.at)
            } else {
                clock.reading
            },
            last_watched,
        })));
        // Without the placement, copying it from the root later would create the tenant again.
        if state.shard_progress()?.is_some() {
            let placement = Placement {
                tenant: tenant_move.tenant.clone(),
                shard: tenant_move.to,
                generation: tenant_move.generation,
            };
            effects.push(Effect::Shard(shard::Put::Placement(placement)));
        }
        for moved in &self.webhooks {
            let rows = self.rows_of(moved, Translation(&transfer), revision);
            effects.extend(rows.into_iter().map(|row| Effect::webhook(&tenant_move.tenant, &moved.webhook.id, row)));
        }
        Ok(((), effects))
    }

    fn rows_of(&self, moved: &MovedWebhook, translation: Translation<'_>, revision: Revision) -> Vec<WebhookEffect> {
        let MovedWebhook { webhook, progress, letters, discarded } = moved;
        let place = |old: EventPlace| {
            let passed = self.events.partition_point(|(place, _)| *place <= old);
            EventPlace { revision, effect: u32::try_from(passed).unwrap_or(u32::MAX) }
        };
        let created = translation.translate(webhook.created);
        let webhook = Webhook { created, redelivered: translation.translate(webhook.redelivered), ..webhook.clone() };
        let progress = WebhookProgress { upto: place(progress.upto), ..*progress };
        let has_event = |letter: &&DeadLetter| self.events.binary_search_by_key(&letter.place, |it| it.0).is_ok();
        let letters = letters.iter().filter(has_event);
        let letters = letters.map(|letter| DeadLetter { place: place(letter.place), ..letter.clone() });
        let discarded: BTreeSet<_> =
            discarded.iter().map(|it| (translation.translate(it.0), translation.translate(it.1))).collect();
        [WebhookEffect::Put(Box::new(webhook)), WebhookEffect::Told(progress)]
            .into_iter()
            .chain(letters.map(|letter| WebhookEffect::PutLetter(Box::new(letter))))
            .chain(discarded.into_iter().map(|(first, last)| WebhookEffect::Discarded { first, last }))
            .collect()
    }
}

fn arriving<S: State>(context: &Context<'_, S>, id: Revision) -> Result<(Move, Transfer), Stop> {
    match context.state.transit(context.tenant)? {
        Some(Transit { tenant_move, stage: Stage::Arriving(transfer) }) if tenant_move.id == id => {
            Ok((tenant_move, transfer))
        }
        Some(_) | None => Err(Refusal::CopyOutOfStep.into()),
    }
}
