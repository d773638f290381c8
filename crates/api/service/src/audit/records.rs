//! `ReadRecords` and `ListRefusedCalls`: the parts of the audit log that a tenant's auditor may read.

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_machine::{Command, Refusal};
use portcullis_model::{Revision, Subject, TenantId};
use portcullis_node::{Evidence, RecordFilter, RefusedCall, Right, SelectedRecord, Since};
use portcullis_wire::v1::audit_record::Verification;
use portcullis_wire::v1::read_records_request::From;
use portcullis_wire::{self as wire, v1};

use crate::call::{CallContext, Caller};
use crate::{Error, Request, Service, Stream, error};

/// The maximum size of the JSON, and of the evidence, in one part of a record.
const PART_BYTES: usize = 512 * 1_024;
/// The size that a message exceeds only if it has a single part.
const MESSAGE_BYTES: usize = 2 * 1_024 * 1_024;
const CALLS_PER_MESSAGE: usize = 200;

impl Service {
    pub async fn read_records(
        &self,
        request: Request<v1::ReadRecordsRequest>,
    ) -> Result<Stream<v1::ReadRecordsResponse>, Error> {
        let default = self.default_tenant(&request, true).await?;
        self.route_records(&request, &request.message.tenant, &default).await?;
        let (caller, message) = Caller::new(self, request).await?;
        let (call, tenant, floor) = scope(caller, &message.tenant, &default).await?;
        call.whole_source_of_now(message.consistency.as_ref()).await?;
        let log = call.node.history().evidence()?;
        if message.evidence && tenant.is_some() {
            let problem = "evidence may contain the changes of several tenants: omit `tenant` or `evidence`";
            return Err(error::invalid("evidence", problem));
        }
        let filter = RecordFilter {
            tenant,
            floor,
            actor: wire::optional("actor", &message.actor)?,
            subject: wire::optional("subject", &message.subject)?,
            command: command(&message.command)?,
        };
        let first = |since| log.first(since).map_err(Error::from);
        let from = first(match message.from {
            None => Since::Index(log.floor().index),
            Some(From::Index(index)) => Since::Index(index),
            Some(From::Revision(revision)) => Since::Revision(Revision(revision)),
            Some(From::Time(time)) => Since::Time(wire::timestamp("time", &time)?),
        })?;
        // An empty range tells a caller where a pruned log begins.
        let mut to = if (message.from, message.to) == (None, Some(0)) { from } else { log.size_of(message.to)? };
        if let Some(until) = &message.until {
            to = to.min(first(Since::Time(wire::timestamp("until", until)?))?);
        }
        if from > to {
            let field = if message.until.is_some() { "until" } else { "to" };
            return Err(error::invalid(field, "the end is before the first requested record: specify a later end"));
        }
        let from = from.max(first(Since::Revision(floor.max(Revision(log.floor().revision.0 + 1))))?).min(to);
        let last = message.last as usize;
        let has_evidence = message.evidence;
        let is_whole = message.whole || has_evidence;
        // The search begins once the stream is polled, so that a long one does not look like a node that fails to respond.
        let steps = stream::try_unfold(None, move |next: Option<u64>| {
            let log = log.clone();
            let filter = filter.clone();
            async move {
                let at = match next {
                    Some(next) if next == to => return Ok(None),
                    Some(next) => next,
                    None if last == 0 => from,
                    None => log.start_of_last(&filter, from..to, last).await?,
                };
                let (found, next) = log.select(&filter, at..to, is_whole).await?;
                let messages = messages(found, has_evidence, next).into_iter().map(Ok::<_, Error>);
                Ok::<_, Error>(Some((stream::iter(messages), Some(next))))
            }
        });
        Ok(call.while_admitted(steps.try_flatten().boxed()))
    }

    pub async fn list_refused_calls(
        &self,
        request: Request<v1::ListRefusedCallsRequest>,
    ) -> Result<Stream<v1::ListRefusedCallsResponse>, Error> {
        let default = self.default_tenant(&request, true).await?;
        self.route_records(&request, &request.message.tenant, &default).await?;
        let (caller, message) = Caller::new(self, request).await?;
        let (call, tenant, floor) = scope(caller, &message.tenant, &default).await?;
        let actor: Option<Subject> = wire::optional("actor", &message.actor)?;
        let actor = actor.map(|actor| actor.to_string());
        let since = message.since.map(|since| wire::timestamp("since", &since)).transpose()?;
        let calls = call.node.auth().refused_calls(|refused| {
            tenant.as_ref().is_none_or(|tenant| *tenant == refused.tenant)
                && refused.revision >= floor
                && since.is_none_or(|since| refused.time >= since)
                && actor
                    .as_ref()
                    .is_none_or(|actor| *actor == refused.caller || refused.on_behalf_of.as_ref() == Some(actor))
        });
        let node = call.node.id().0;
        let messages = stream::iter(calls).map(wire_refused_call).chunks(CALLS_PER_MESSAGE);
        Ok(call.while_admitted(messages.map(move |calls| Ok(v1::ListRefusedCallsResponse { node, calls })).boxed()))
    }
}

impl Service {
    /// Routes a read of records to the selected shard, or else to that of its tenant.
    pub(super) async fn route_records<T>(&self, request: &Request<T>, given: &str, default: &str) -> Result<(), Error> {
        let is_selected = request.headers.contains_key(wire::SHARD_HEADER);
        let home = match (given, default) {
            _ if is_selected => crate::Home::Selected,
            ("", "") => crate::Home::Selected,
            ("", tenant) | (tenant, _) => crate::Home::Tenant(tenant),
        };
        let deadline = crate::call::deadline(request);
        if matches!(home, crate::Home::Tenant(_)) {
            Box::pin(self.learn_of_shards(request, true, deadline)).await?;
        }
        self.route(home, &request.headers, true, deadline).await.map(drop)
    }
}

/// Returns the tenant to read, if it is only one, and the first revision that the caller may see. Only an auditor of
/// the whole cluster sees deleted tenants of the same name.
pub(super) async fn scope(
    caller: Caller,
    given: &str,
    default: &str,
) -> Result<(CallContext, Option<TenantId>, Revision), Error> {
    let tenant: Option<TenantId> = wire::optional("tenant", given)?;
    if let Some(call) = caller.having(&[Right::Audit], &TenantId::system()).await? {
        if let Some(tenant) = &tenant {
            call.require_unlocked(tenant).await?;
        }
        return Ok((call, tenant, Revision::default()));
    }
    let tenant = tenant.map_or_else(|| wire::tenant(default), Ok)?;
    let call = caller.needing(&[Right::Audit], &tenant).await?;
    call.whole_source_of_now(None).await?;
    let missing = || match call.node.shards().residence(&tenant) {
        None if !call.node.is_root() && call.node.process().directory().last_move > Revision::default() => {
            error::denied(format!(
                "tenant `{tenant}` is not in this shard: reading its records from before a move needs `audit` on `system`"
            ))
        }
        _ => error::refused(&Refusal::TenantMissing(tenant.clone())),
    };
    let created = call.node.shards().records_begin(&tenant)?.ok_or_else(missing)?;
    Ok((call, Some(tenant), created))
}

/// Parses a command's name, ignoring case and hyphens.
fn command(given: &str) -> Result<Option<&'static str>, Error> {
    if given.is_empty() {
        return Ok(None);
    }
    let names = Command::names();
    let normalized = given.replace(['-', '_'], "");
    if let Some(name) = names.iter().copied().find(|name| name.eq_ignore_ascii_case(&normalized)) {
        return Ok(Some(name));
    }
    let names = names.into_iter().collect::<Vec<_>>().join(", ");
    Err(error::invalid("command", &format!("`{given}` is not a command of the audit log: use one of {names}")))
}

/// Packs records into at least one message.
fn messages(found: Vec<SelectedRecord>, has_evidence: bool, next_index: u64) -> Vec<v1::ReadRecordsResponse> {
    let mut messages = Vec::new();
    let mut records = Vec::new();
    let mut bytes = 0;
    for part in found.into_iter().flat_map(|selected| parts(selected, has_evidence)) {
        let size = part.leaf.len() + part.json.len() + part.evidence.len();
        if bytes + size > MESSAGE_BYTES && !records.is_empty() {
            messages.push(v1::ReadRecordsResponse { records: std::mem::take(&mut records), next_index: part.index });
            bytes = 0;
        }
        bytes += size;
        records.push(part);
    }
    messages.push(v1::ReadRecordsResponse { records, next_index });
    messages
}

/// Splits a record into parts of limited size.
fn parts(SelectedRecord { leaf, whole }: SelectedRecord, has_evidence: bool) -> Vec<v1::AuditRecord> {
    let (json, verification, evidence) = match whole {
        None => (String::new(), Verification::Unspecified, Vec::new()),
        Some((json, Evidence::Bytes(bytes))) => {
            (json, Verification::Verifiable, if has_evidence { bytes } else { Vec::new() })
        }
        Some((json, Evidence::Erased)) => (json, Verification::Erased, Vec::new()),
        Some((json, Evidence::Secret)) => (json, Verification::Secret, Vec::new()),
    };
    let mut json = json.as_str();
    let mut evidence = evidence.as_slice();
    let mut parts = Vec::new();
    loop {
        let end = (0..=PART_BYTES.min(json.len())).rfind(|end| json.is_char_boundary(*end)).unwrap_or_default();
        let (text, bytes);
        (text, json) = json.split_at(end);
        (bytes, evidence) = evidence.split_at(PART_BYTES.min(evidence.len()));
        let continued = !json.is_empty() || !evidence.is_empty();
        parts.push(v1::AuditRecord {
            index: leaf.index,
            leaf: if parts.is_empty() { super::text(leaf.to_bytes()) } else { String::new() },
            json: text.to_owned(),
            evidence: bytes.to_vec(),
            verification: verification.into(),
            continued,
        });
        if !continued {
            return parts;
        }
    }
}

fn wire_refused_call(call: RefusedCall) -> v1::RefusedCall {
    v1::RefusedCall {
        time: Some(wire::wire_timestamp(call.time)),
        tenant: call.tenant.to_string(),
        caller: call.caller,
        on_behalf_of: call.on_behalf_of.unwrap_or_default(),
        verified: call.verified,
        source: call.source.map_or_default(|source| source.to_string()),
        method: call.method.to_owned(),
        message: call.message,
        suppressed: call.suppressed,
    }
}
