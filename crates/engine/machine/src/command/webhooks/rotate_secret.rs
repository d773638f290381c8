use portcullis_model::{TenantId, Webhook, WebhookId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::invariant::precondition::Expected;
use crate::{Effect, Refusal, State, WebhookEffect, WriteSet};

/// Replaces a webhook's secret, and keeps its progress and dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotateWebhookSecret {
    pub id: WebhookId,
    /// The encrypted secret that the caller read. The command is refused if another rotation has replaced it since.
    pub previous_sealed_secret: Vec<u8>,
    /// The new secret, encrypted by the node that received the call.
    pub sealed_secret: Vec<u8>,
}

impl RotateWebhookSecret {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, .. } = context;
        let webhook = state.webhook(tenant, &self.id)?.ok_or_else(|| Refusal::WebhookMissing(self.id.clone()))?;
        if webhook.sealed_secret != self.previous_sealed_secret {
            let what = format!("the secret of webhook `{}` that this call replaces", self.id);
            return Err(Refusal::PreconditionFailed { what, expected: Expected::Exists }.into());
        }
        let webhook = Webhook { sealed_secret: self.sealed_secret.clone(), ..webhook };
        Ok(((), vec![Effect::webhook(tenant, &self.id, WebhookEffect::Put(Box::new(webhook)))]))
    }
}
