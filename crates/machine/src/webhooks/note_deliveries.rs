use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{DeadLetter, EventPlace, Revision, TenantId, WebhookId, WebhookProgress, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Outcome, State, WebhookEffect, WriteSet};

/// Records the delivery progress of webhooks. Proposed by the leader in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteDeliveries {
    /// The progress of each webhook.
    pub webhooks: BTreeMap<(TenantId, WebhookId), Deliveries>,
}

/// A webhook's progress since it was last recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliveries {
    /// The webhook's creation revision, which distinguishes it from a later webhook with the same id.
    pub created: Revision,
    /// All events up to and including this position were delivered or dead-lettered.
    pub upto: EventPlace,
    /// Dead-lettered events; `None` for those that were redelivered successfully.
    pub letters: BTreeMap<EventPlace, Option<DeadLetter>>,
}

impl NoteDeliveries {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let state = context.state;
        let mut effects = Vec::new();
        for ((tenant, id), deliveries) in &self.webhooks {
            let is_same = state.webhook(tenant, id)?.is_some_and(|webhook| webhook.created == deliveries.created);
            let Some(progress) = state.webhook_progress(tenant, id)?.filter(|_| is_same) else { continue };
            // Only the webhook of a deleted tenant has progress before its creation: see `DeleteTenant`.
            let end = EventPlace::end_of(deliveries.created);
            if progress.upto < end
                && deliveries.upto >= end
                && deliveries.letters.values().all(Option::is_none)
                && state.dead_letters(tenant, id)?.is_empty()
            {
                effects.push(Effect::webhook(tenant, id, WebhookEffect::Delete));
                continue;
            }
            let kept = if deliveries.letters.is_empty() { Vec::new() } else { state.dead_letters(tenant, id)? };
            let kept = kept.iter().map(|letter| letter.place).collect();
            let changed = deliveries.change(progress, &kept);
            effects.extend(changed.into_iter().map(|effect| Effect::webhook(tenant, id, effect)));
        }
        Ok((Outcome::Done, effects))
    }
}

impl Deliveries {
    /// Returns the effects on a webhook with progress `before` and dead letters at the positions in `kept`.
    fn change(&self, before: WebhookProgress, kept: &BTreeSet<EventPlace>) -> Vec<WebhookEffect> {
        let mut letters = kept.clone();
        for (place, letter) in &self.letters {
            if letter.is_some() {
                letters.insert(*place)
            } else {
                letters.remove(place)
            };
        }
        let too_many = letters.len().saturating_sub(limit::DEAD_LETTERS_MAX);
        let letters: BTreeSet<EventPlace> = letters.into_iter().skip(too_many).collect();
        let progress = WebhookProgress {
            // Another leader may have recorded later progress.
            upto: self.upto.max(before.upto),
            forgotten: before.forgotten + too_many as u64,
        };
        let gone = kept.difference(&letters).map(|place| WebhookEffect::DeleteLetter(*place));
        let new = self.letters.values().flatten().filter(|letter| letters.contains(&letter.place));
        let new = new.map(|letter| WebhookEffect::PutLetter(Box::new(letter.clone())));
        let delivered = (progress != before).then_some(WebhookEffect::Told(progress));
        gone.chain(new).chain(delivered).collect()
    }
}
