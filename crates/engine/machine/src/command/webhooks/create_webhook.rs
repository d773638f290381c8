use std::collections::BTreeSet;

use portcullis_model::{
    EventKind, EventPlace, Revision, TenantId, Webhook, WebhookId, WebhookProgress, WebhookUrl, limit,
};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WebhookEffect, WriteSet};

/// Creates a webhook that delivers the tenant's subsequent changes over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateWebhook {
    pub id: WebhookId,
    pub url: WebhookUrl,
    /// The event kinds to deliver; empty means all.
    pub events: BTreeSet<EventKind>,
    /// Whether a grant is usable at the endpoint only after the endpoint has accepted its event.
    pub confirms: bool,
    /// The signing secret, encrypted by the node that received the call.
    pub sealed_secret: Vec<u8>,
}

impl CreateWebhook {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, revision, .. } = context;
        if state.webhook(tenant, &self.id)?.is_some() {
            return Err(Refusal::WebhookExists(self.id.clone()).into());
        }
        if state.webhooks(tenant)?.len() >= limit::WEBHOOKS_MAX {
            return Err(Refusal::WebhooksFull { max: limit::WEBHOOKS_MAX as u64 }.into());
        }
        let webhook = Webhook {
            id: self.id.clone(),
            url: self.url.clone(),
            events: self.events.clone(),
            confirms: self.confirms,
            sealed_secret: self.sealed_secret.clone(),
            created: *revision,
            redelivered: Revision(0),
        };
        let progress = WebhookProgress { upto: EventPlace::end_of(*revision), forgotten: 0 };
        let effects = [WebhookEffect::Put(Box::new(webhook)), WebhookEffect::Told(progress)];
        Ok(((), effects.map(|effect| Effect::webhook(tenant, &self.id, effect)).into()))
    }
}
