use portcullis_model::{TenantId, WebhookId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WebhookEffect, WriteSet};

/// Deletes a webhook and its dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteWebhook {
    pub id: WebhookId,
}

impl DeleteWebhook {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if context.state.webhook(context.tenant, &self.id)?.is_none() {
            return Err(Refusal::WebhookMissing(self.id.clone()).into());
        }
        Ok(((), vec![Effect::webhook(context.tenant, &self.id, WebhookEffect::Delete)]))
    }
}
