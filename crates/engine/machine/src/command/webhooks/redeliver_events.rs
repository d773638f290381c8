use std::collections::BTreeSet;

use portcullis_model::{DeadLetter, Revision, TenantId, Webhook, WebhookId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::outcome::Redelivered;
use crate::{Effect, Refusal, State, WebhookEffect, WriteSet};

/// Schedules one more delivery attempt for a webhook's dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedeliverEvents {
    pub id: WebhookId,
    /// The revisions of the events to redeliver; empty means all dead letters.
    pub revisions: BTreeSet<Revision>,
}

impl RedeliverEvents {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Redelivered>, Stop> {
        let Context { state, tenant, revision, .. } = context;
        let webhook = state.webhook(tenant, &self.id)?.ok_or_else(|| Refusal::WebhookMissing(self.id.clone()))?;
        let letters = state.dead_letters(tenant, &self.id)?;
        let kept: BTreeSet<Revision> = letters.iter().map(|letter| letter.place.revision).collect();
        if let Some(missing) = self.revisions.difference(&kept).next() {
            return Err(Refusal::DeadLetterMissing { webhook: self.id.clone(), revision: *missing }.into());
        }
        let is_meant =
            |letter: &DeadLetter| self.revisions.is_empty() || self.revisions.contains(&letter.place.revision);
        let due = letters.into_iter().filter(is_meant).map(|letter| DeadLetter { is_due: true, ..letter });
        let mut effects: Vec<WebhookEffect> = due.map(|letter| WebhookEffect::PutLetter(Box::new(letter))).collect();
        let events = effects.len() as u64;
        if events > 0 {
            // Updating `redelivered` notifies the leader's delivery task.
            effects.push(WebhookEffect::Put(Box::new(Webhook { redelivered: *revision, ..webhook })));
        }
        let effects = effects.into_iter().map(|effect| Effect::webhook(tenant, &self.id, effect));
        Ok((Redelivered { events }, effects.collect()))
    }
}
