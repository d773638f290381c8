use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{DeadLetter, EventPlace, Revision, TenantId, WebhookId, WebhookProgress, limit};
use serde::{Deserialize, Serialize};

use super::{Context, Decided, Stop};
use crate::{Effect, Footprint, Outcome, State, WebhookEffect};

/// Says how far webhooks have come. Proposed by the leader, for the tenant `system`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteDeliveries {
    /// Which.
    pub webhooks: BTreeMap<(TenantId, WebhookId), Deliveries>,
}

/// What a webhook has done since that was last said.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliveries {
    /// Where the webhook was made that did it: one of the same name that was made since has nothing to do with it.
    pub created: Revision,
    /// Every event up to here, and at it, was told or given up.
    pub upto: EventPlace,
    /// Events that were given up; `None` for those that were told after all.
    pub letters: BTreeMap<EventPlace, Option<DeadLetter>>,
}

impl NoteDeliveries {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(super) fn footprint(&self, _tenant: &TenantId) -> Footprint {
        Footprint::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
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
    /// What changes of a webhook that had come so far, and keeps the events of these places.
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
            // Another leader may have come farther.
            upto: self.upto.max(before.upto),
            forgotten: before.forgotten + too_many as u64,
        };
        let gone = kept.difference(&letters).map(|place| WebhookEffect::DeleteLetter(*place));
        let new = self.letters.values().flatten().filter(|letter| letters.contains(&letter.place));
        let new = new.map(|letter| WebhookEffect::PutLetter(Box::new(letter.clone())));
        let told = (progress != before).then_some(WebhookEffect::Told(progress));
        gone.chain(new).chain(told).collect()
    }
}
