//! `portcullis.v1.Webhooks`.

mod object;
pub(crate) mod post;
mod rotation;
mod slack;

use std::collections::BTreeSet;

use portcullis_machine::command::{CreateWebhook, DeleteWebhook, RedeliverEvents};
use portcullis_machine::outcome::Redelivered;
use portcullis_model::{ClusterId, EventKind, Revision, TenantId, WebhookId, WebhookUrl};
use portcullis_node::{AdministerError, Listed, WebhookStatus};
use portcullis_webhook::Secret;
use portcullis_webhook::send::SendError;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, position};
use crate::{Error, Request, Service, error, paging, reason};
use post::id;
use v1::create_webhook_request::Format;

impl Service {
    pub async fn create_webhook(
        &self,
        request: Request<v1::CreateWebhookRequest>,
    ) -> Result<v1::CreateWebhookResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        Box::pin(self.add_webhook(&call, &message)).await
    }

    async fn add_webhook(
        &self,
        call: &CallContext,
        message: &v1::CreateWebhookRequest,
    ) -> Result<v1::CreateWebhookResponse, Error> {
        let format = format(message)?;
        let tenant = wire::tenant(&message.tenant)?;
        let id: WebhookId = wire::field("id", &message.id)?;
        let url: WebhookUrl = wire::field("url", &message.url)?;
        let kinds = message.events.iter().enumerate();
        let events =
            kinds.map(|(index, kind)| wire::field(&format!("events[{index}]"), kind)).collect::<Result<_, _>>();
        let events: BTreeSet<EventKind> = events?;
        let confirms = message.confirms;
        if confirms && !events.is_empty() && !events.contains(&EventKind::GrantCreated) {
            let problem = "a webhook that confirms grants must subscribe to their creation: add `grant.created`";
            return Err(error::invalid("events", problem));
        }
        self.post.sender().check(&url).map_err(|problem| error::webhook_url(&problem))?;
        let (secret, made) = match format {
            Format::Slack => (url.as_str().as_bytes().to_vec(), String::new()),
            Format::Unspecified | Format::Cloudevents => {
                let (secret, made) = given_or_generated(call, &message.secret)?;
                (secret.as_bytes().to_vec(), made)
            }
        };
        let url = if format == Format::Slack { slack::placeholder(&url) } else { url };
        let shown_url = url.to_string();
        let sealed_secret = self.post.seal(cluster(call)?, &secret);
        let webhook = CreateWebhook { id: id.clone(), url, events, confirms, sealed_secret };
        let command = Box::new(webhook);
        // The generated key covers a leader change. If the caller repeats the call with a key of its own, it is rejected
        // as a reuse of that key, because the encrypted secret differs.
        let mut write_request = call.write_request(tenant, message.options.as_ref(), command).await?;
        write_request.idempotency_key.get_or_insert_with(|| call.node.process().new_key());
        let written =
            call.execute(write_request).await.map_err(|problem| call.record_failure(error::write(&problem)))?;
        Ok(v1::CreateWebhookResponse {
            webhook: Some(v1::Webhook {
                id: id.to_string(),
                url: shown_url,
                events: message.events.clone(),
                confirms,
                created_revision: written.revision.0,
                told_revision: written.revision.0,
                ..v1::Webhook::default()
            }),
            secret: made,
            position: Some(position(&call.node, &written)),
        })
    }

    pub async fn get_webhook(&self, request: Request<v1::GetWebhookRequest>) -> Result<v1::GetWebhookResponse, Error> {
        let call = Call::new(self, request).await?;
        let read = read_status(&call, &call.message.tenant, &call.message.id).await?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::GetWebhookResponse { webhook: Some(to_message(&read.found)), position })
    }

    pub async fn list_webhooks(
        &self,
        request: Request<v1::ListWebhooksRequest>,
    ) -> Result<v1::ListWebhooksResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let source = call.source(&tenant, None).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.events().webhooks(&source, &tenant)?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::ListWebhooksResponse { webhooks: read.found.iter().map(to_message).collect(), position })
    }

    pub async fn delete_webhook(
        &self,
        request: Request<v1::DeleteWebhookRequest>,
    ) -> Result<v1::DeleteWebhookResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id = wire::field("id", &call.message.id)?;
        let command = DeleteWebhook { id };
        let written = call.write(tenant, call.message.options.as_ref(), command).await?;
        Ok(v1::DeleteWebhookResponse { position: Some(position(&call.node, &written)) })
    }

    pub async fn rotate_webhook_secret(
        &self,
        request: Request<v1::RotateWebhookSecretRequest>,
    ) -> Result<v1::RotateWebhookSecretResponse, Error> {
        Box::pin(rotation::rotate(&self.post, &Call::new(self, request).await?)).await
    }

    pub async fn test_webhook(
        &self,
        request: Request<v1::TestWebhookRequest>,
    ) -> Result<v1::TestWebhookResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let Listed { found: WebhookStatus { webhook, .. }, revision } =
            read_status(&call, &call.message.tenant, &call.message.id).await?;
        let secret = self.post.open(cluster(&call)?, &webhook);
        let secret =
            secret.ok_or_else(|| Error::internal("the webhook's secret was encrypted with a different cluster key"))?;
        let unique_key = call.node.process().new_key().to_string();
        let tested = self.post.test(&tenant, &webhook, &secret, &call.admission.actor, &unique_key, revision);
        let (event_id, result) = match tokio::time::timeout_at(call.deadline, tested).await {
            Ok(tested) => tested,
            Err(_) => (String::new(), Err(SendError::Late)),
        };
        let error = result.err().map_or_default(|problem| problem.to_string());
        Ok(v1::TestWebhookResponse { event_id, error })
    }

    pub async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Result<v1::ListDeadLettersResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        // A move renumbers the dead letters, so an earlier token would skip some.
        let arrived = call.node.shards().arrived_at(&tenant).map(|at| format!("\0{}.{at}", call.node.group_id()));
        let list =
            paging::list("dead-letters", &[tenant.as_str(), &(message.id.clone() + &arrived.unwrap_or_default())]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let webhook = read_status(&call, &message.tenant, &message.id).await?.found.webhook.id;
        let source = call.source(&tenant, None).await?;
        let read = call.node.events().dead_letters(&source, &tenant, &webhook, after.as_deref(), max)?;
        let cluster = cluster(&call)?;
        let origins = call.node.events().origins(&tenant, &read.found.items).await?;
        let letters = read.found.items.iter().zip(origins);
        let letters = letters.map(|(letter, (shard, place))| wire::wire_dead_letter(letter, id(cluster, shard, place)));
        Ok(v1::ListDeadLettersResponse {
            dead_letters: letters.collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn redeliver_events(
        &self,
        request: Request<v1::RedeliverEventsRequest>,
    ) -> Result<v1::RedeliverEventsResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id = wire::field("id", &call.message.id)?;
        let revisions = call.message.revisions.iter().copied().map(Revision).collect();
        let command = RedeliverEvents { id, revisions };
        let written = call.write(tenant, call.message.options.as_ref(), command).await?;
        let Redelivered { events } = written.outcome;
        Ok(v1::RedeliverEventsResponse { events, position: Some(position(&call.node, &written)) })
    }
}

/// Parses the format, and refuses the fields that it cannot use.
fn format(message: &v1::CreateWebhookRequest) -> Result<Format, Error> {
    let Ok(format) = Format::try_from(message.format) else {
        let problem = format!("`{}` is not a valid value: see `CreateWebhookRequest.Format`", message.format);
        return Err(error::invalid("format", &problem));
    };
    if format == Format::Slack && !message.secret.is_empty() {
        return Err(error::invalid("secret", "messages to Slack are not signed: omit the field"));
    }
    if format == Format::Slack && message.confirms {
        return Err(error::invalid("confirms", "Slack cannot confirm a grant: omit the field"));
    }
    Ok(format)
}

/// Returns the caller's secret, or else a new one together with its text.
fn given_or_generated(call: &CallContext, given: &str) -> Result<(Secret, String), Error> {
    if given.is_empty() {
        let secret = Secret::generate(call.node.process().secret());
        let text = secret.reveal();
        return Ok((secret, text));
    }
    let secret = given.parse::<Secret>().map_err(|problem| error::invalid("secret", &problem.to_string()))?;
    Ok((secret, String::new()))
}

/// Returns a webhook and its delivery state, or a not-found error.
async fn read_status(call: &CallContext, tenant: &str, id: &str) -> Result<Listed<WebhookStatus>, Error> {
    let tenant: TenantId = wire::tenant(tenant)?;
    let id: WebhookId = wire::field("id", id)?;
    let source = call.source(&tenant, None).await?;
    let read = call.node.events().webhook(&source, &tenant, &id)?;
    let missing = || reason::WEBHOOK_NOT_FOUND.error(format!("webhook `{id}` does not exist: see `webhook list`"));
    Ok(Listed { found: read.found.ok_or_else(missing)?, revision: read.revision })
}

fn to_message(status: &WebhookStatus) -> v1::Webhook {
    wire::wire_webhook(&status.webhook, status.progress, status.letters.len())
}

/// Returns the original cluster id, which exists whenever tenants do.
pub(crate) fn cluster(call: &CallContext) -> Result<ClusterId, Error> {
    call.node.history().original_cluster().ok_or_else(|| error::administer(&AdministerError::NotInitialised))
}
