//! `Tenants.ExportTenant` and `Tenants.ImportTenant`.

pub(crate) mod format;
mod idp;
pub(crate) mod json;

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_machine::Operation;
use portcullis_machine::command::{BeginImport, CreateWebhook, ImportRecords};
use portcullis_machine::import::{Content, Record, WEIGHT_MAX};
use portcullis_machine::outcome::Imported;
use portcullis_model::{EventKind, TenantId, limit};
use portcullis_webhook::Secret;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, position};
use crate::relay::relay;
use crate::{Error, Request, Service, Stream, error, reason};

/// The size of the records in a message or a command, which only a single record exceeds.
const BATCH_BYTES: usize = 256 * 1_024;
/// The maximum number of exports that a node streams at once. Each holds a database snapshot.
pub(crate) const STREAMS_MAX: usize = 4;
/// The longest record that fits in a request.
pub const RECORD_BYTES_MAX: usize = limit::MESSAGE_BYTES_MAX - 2 * limit::REASON_BYTES_MAX;

impl Service {
    pub async fn export_tenant(
        &self,
        request: Request<v1::ExportTenantRequest>,
    ) -> Result<Stream<v1::ExportTenantResponse>, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        let id = movable(&message.id)?;
        let permit = Arc::clone(&self.backups.tenant_exports).try_acquire_owned().map_err(|_| {
            let message = format!("this node is already streaming {STREAMS_MAX} exports: wait, or use another node");
            reason::TOO_MANY_EXPORTS.error(message)
        })?;
        let export = call.node.reads().export_tenant(id, call.deadline).await;
        let export = export.map_err(|problem| call.record_failure(error::decide(&problem)))?;
        let position = Some(wire::position(call.node.group_id(), export.revision()));
        let first = v1::ExportTenantResponse { records: Vec::new(), position };
        let pages = stream::try_unfold((export, permit), |(export, permit)| async move {
            let (export, records) = export.read().await?;
            let messages = stream::iter(messages(&records)?).map(Ok::<_, Error>);
            Ok::<_, Error>((!records.is_empty()).then_some((messages, (export, permit))))
        });
        let messages = stream::iter([Ok(first)]).chain(pages.try_flatten()).boxed();
        Ok(call.while_admitted(relay(messages, self.stopped.clone(), reason::EXPORT_INTERRUPTED)))
    }

    pub async fn import_tenant(
        &self,
        request: Request<v1::ImportTenantRequest>,
    ) -> Result<v1::ImportTenantResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let id = movable(&message.id)?;
        call.require_unlocked(&id).await?;
        let checksum = message.checksum.as_slice().try_into();
        let checksum = checksum.map_err(|_| error::invalid("checksum", "give the 32 bytes of the export's SHA-256"))?;
        let content = Content { checksum, records: message.total_records };
        let options = v1::WriteOptions { reason: message.reason, ..v1::WriteOptions::default() };
        if message.records.is_empty() {
            if message.offset != 0 {
                return Err(error::invalid("offset", "a request without records begins the import: omit the field"));
            }
            if call.node.process().directory().shards().next().is_some() {
                // An export does not name a shard, and the root may be in a region where the tenant must not be.
                let source = call.source(&id, None).await?;
                if call.node.reads().tenant(&source, &id)?.found.is_none() {
                    let remedy = format!("run `tenant create {id} --shard NAME` first, where NAME may be `root`");
                    let problem = format!("tenant `{id}` does not exist, and the cluster has shards: {remedy}");
                    return Err(reason::TENANT_NOT_FOUND.error(problem));
                }
            }
            return Ok(write(&call, TenantId::system(), &options, BeginImport { id, content }).await?.0);
        }
        let mut response = v1::ImportTenantResponse::default();
        let mut offset = message.offset;
        for mut records in batches(&message.records)? {
            let count = records.len() as u64;
            let mut secrets = Vec::new();
            for record in &mut records {
                if let Record::Webhook(webhook) = record {
                    secrets.push(self.new_webhook_secret(&call, webhook)?);
                }
            }
            let command = ImportRecords { content, offset, records };
            let is_new;
            (response, is_new) = write(&call, id.clone(), &options, command).await?;
            if is_new {
                response.webhook_secrets = secrets;
            }
            offset = offset.saturating_add(count);
        }
        Ok(response)
    }

    /// Validates a webhook as its creation would, and gives it a secret.
    fn new_webhook_secret(&self, call: &CallContext, webhook: &mut CreateWebhook) -> Result<v1::WebhookSecret, Error> {
        let CreateWebhook { id, url, events, confirms, sealed_secret } = webhook;
        if *confirms && !events.is_empty() && !events.contains(&EventKind::GrantCreated) {
            let problem = format!("webhook `{id}` confirms grants, so it must subscribe to `grant.created`");
            return Err(error::invalid("records", &problem));
        }
        self.post.sender().check(url).map_err(|problem| error::webhook_url(&problem))?;
        let secret = Secret::generate(call.node.process().secret());
        *sealed_secret = self.post.seal(crate::webhooks::cluster(call)?, secret.as_bytes());
        Ok(v1::WebhookSecret { webhook: id.to_string(), secret: secret.reveal() })
    }
}

/// Parses the ID of a tenant that can be exported and imported.
fn movable(id: &str) -> Result<TenantId, Error> {
    let id: TenantId = wire::field("id", id)?;
    if id == TenantId::system() {
        let problem = "`system` holds this cluster's rights and API keys, and cannot be moved: use `backup create`";
        return Err(error::invalid("id", problem));
    }
    Ok(id)
}

/// Executes a command of an import. Also returns whether it added records.
async fn write(
    call: &CallContext,
    tenant: TenantId,
    options: &v1::WriteOptions,
    command: impl Operation<Output = Imported>,
) -> Result<(v1::ImportTenantResponse, bool), Error> {
    let mut request = call.write_request(tenant, Some(options), command).await?;
    // The key covers a leader change.
    request.idempotency_key = Some(call.node.process().new_key());
    let written = call.execute(request).await.map_err(|problem| call.record_failure(error::write(&problem)))?;
    let Imported { records, added } = written.outcome;
    let position = Some(position(&call.node, &written));
    Ok((v1::ImportTenantResponse { imported_records: records, webhook_secrets: Vec::new(), position }, added > 0))
}

/// Parses records and divides them into commands.
fn batches(lines: &[String]) -> Result<Vec<Vec<Record>>, Error> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut weight = 0;
    let mut bytes = 0;
    for (index, line) in lines.iter().enumerate() {
        let record = format::from_line(line)
            .map_err(|problem| error::invalid(&format!("records[{index}]"), &problem.to_string()))?;
        weight += record.weight();
        bytes += line.len();
        if !batch.is_empty() && (weight > WEIGHT_MAX || bytes > BATCH_BYTES || !record.can_follow(&batch)) {
            batches.push(std::mem::take(&mut batch));
            weight = record.weight();
            bytes = line.len();
        }
        batch.push(record);
    }
    batches.push(batch);
    Ok(batches)
}

fn messages(records: &[Record]) -> Result<Vec<v1::ExportTenantResponse>, Error> {
    let mut messages = Vec::<v1::ExportTenantResponse>::new();
    let mut bytes = 0;
    for record in records {
        let line = format::to_line(record);
        if line.len() > RECORD_BYTES_MAX {
            let kind = record.kind().name();
            let key = record.key();
            let length = line.len();
            let message =
                format!("{kind} `{key}` takes {length} bytes, and an import accepts {RECORD_BYTES_MAX}: shorten it");
            return Err(reason::TOO_MANY.error(message));
        }
        bytes += line.len();
        if bytes <= BATCH_BYTES
            && let Some(message) = messages.last_mut()
        {
            message.records.push(line);
        } else {
            bytes = line.len();
            messages.push(v1::ExportTenantResponse { records: vec![line], position: None });
        }
    }
    Ok(messages)
}
