use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{DeadLetter, EventKind, EventPlace, Revision, TenantId, WebhookId, WebhookProgress, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WebhookEffect, WriteSet, old_rules};

/// Records the delivery progress of webhooks. Proposed by the leader in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteDeliveries {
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
            let webhook = state.webhook(tenant, id)?.filter(|webhook| webhook.created == deliveries.created);
            let Some((webhook, progress)) = webhook.zip(state.webhook_progress(tenant, id)?) else { continue };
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
            let tracks = webhook.confirms && context.version >= old_rules::DISCARDED_GRANTS;
            let is_first = tracks && !state.has_discarded_range(tenant, id)?;
            let reads_letters = !deliveries.letters.is_empty() || (is_first && progress.forgotten > 0);
            let kept = if reads_letters { state.dead_letters(tenant, id)? } else { Vec::new() };
            let (mut changed, discarded) = deliveries.change(progress, &kept);
            if is_first && (progress.forgotten > 0 || !discarded.is_empty()) {
                // The oldest dead letters are discarded first.
                let oldest = kept.first().map_or(progress.upto, |letter| letter.place).revision;
                let last = if progress.forgotten > 0 { oldest } else { Revision(0) };
                changed.push(WebhookEffect::Discarded { first: Revision(0), last });
            }
            let of_grants = discarded.into_iter().filter(|(_, kind)| tracks && *kind == EventKind::GrantCreated);
            changed.extend(
                of_grants.map(|(place, _)| WebhookEffect::Discarded { first: place.revision, last: place.revision }),
            );
            effects.extend(changed.into_iter().map(|effect| Effect::webhook(tenant, id, effect)));
        }
        Ok(((), effects))
    }
}

impl Deliveries {
    /// Returns the effects on a webhook with progress `before` and the dead letters `kept`, and the events that it discards.
    fn change(
        &self,
        before: WebhookProgress,
        kept: &[DeadLetter],
    ) -> (Vec<WebhookEffect>, Vec<(EventPlace, EventKind)>) {
        let mut all: BTreeMap<_, _> = kept.iter().map(|letter| (letter.place, letter.kind)).collect();
        let kept: BTreeSet<EventPlace> = all.keys().copied().collect();
        for (place, letter) in &self.letters {
            match letter {
                Some(letter) => all.insert(*place, letter.kind),
                None => all.remove(place),
            };
        }
        let too_many = all.len().saturating_sub(limit::DEAD_LETTERS_MAX);
        let letters: BTreeSet<EventPlace> = all.keys().copied().skip(too_many).collect();
        let progress = WebhookProgress {
            // Another leader may have recorded later progress.
            upto: self.upto.max(before.upto),
            forgotten: before.forgotten + too_many as u64,
        };
        let gone = kept.difference(&letters).map(|place| WebhookEffect::DeleteLetter(*place));
        let new = self.letters.values().flatten().filter(|letter| letters.contains(&letter.place));
        let new = new.map(|letter| WebhookEffect::PutLetter(Box::new(letter.clone())));
        let delivered = (progress != before).then_some(WebhookEffect::Told(progress));
        (gone.chain(new).chain(delivered).collect(), all.into_iter().take(too_many).collect())
    }
}
