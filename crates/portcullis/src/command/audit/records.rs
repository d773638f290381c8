//! `portcullis audit tail`, `show` and `refused`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use portcullis_audit::Leaf;
use portcullis_audit::csv::{LEAF_HEADER, leaf_cells};
use portcullis_cli::{Global, Output, connect, output, values};
use portcullis_client::{Client, v1};
use portcullis_model::{Subject, Timestamp};
use portcullis_service::audit_export::join_parts;
use portcullis_wire::wire_timestamp;
use serde_json::Value;
use v1::audit_record::Verification;
use v1::read_records_request::From;

use crate::command::{grants, token};

/// Number of entries that `tail` prints by default.
const TAIL: u32 = 10;
/// Poll interval of `tail --follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `portcullis audit tail`.
#[derive(Args, Debug)]
pub(crate) struct Tail {
    /// Starting point: a leaf index, a write's consistency token, or a time such as `2026-12-01T09:00:00Z`.
    #[arg(long, value_name = "INDEX|TOKEN|TIME")]
    since: Option<String>,
    /// Time to stop before.
    #[arg(long, value_name = "TIME", value_parser = values::time, conflicts_with = "follow")]
    until: Option<Timestamp>,
    /// Caller, or the subject that it acted for.
    #[arg(long, value_name = "SUBJECT")]
    actor: Option<Subject>,
    /// Subject or object that the command names or changes.
    #[arg(long, value_name = "SUBJECT")]
    subject: Option<Subject>,
    /// Command, such as `CreateGrant`.
    #[arg(long, value_name = "NAME")]
    command: Option<String>,
    /// Number of entries, counted from the end. Default: 10, or all that match the options above.
    #[arg(long, short = 'n', value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    last: Option<u32>,
    /// Whole records, as `audit show` prints them.
    #[arg(long)]
    records: bool,
    /// Continuous output of new entries, until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
}

/// `portcullis audit refused`.
#[derive(Args, Debug)]
pub(crate) struct Refused {
    /// Caller, or the subject that it tried to act for.
    #[arg(long, value_name = "SUBJECT")]
    actor: Option<Subject>,
    /// Earliest time, such as `2026-12-01T09:00:00Z`.
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    since: Option<Timestamp>,
}

pub(super) async fn tail(client: &Client, global: &Global, tail: Tail) -> anyhow::Result<()> {
    let Tail { since, until, actor, subject, command, last, records, follow } = tail;
    let is_search = since.is_some() || until.is_some() || actor.is_some() || subject.is_some() || command.is_some();
    let mut request = v1::ReadRecordsRequest {
        tenant: tenant(client, global).await?,
        from: since.as_deref().map(parse_start).transpose()?,
        until: until.map(wire_timestamp),
        actor: actor.map(|actor| actor.to_string()).unwrap_or_default(),
        subject: subject.map(|subject| subject.to_string()).unwrap_or_default(),
        command: command.unwrap_or_default(),
        last: last.unwrap_or(if is_search { 0 } else { TAIL }),
        whole: records,
        ..Default::default()
    };
    print_header(global.output, records);
    loop {
        let next = read(client, request.clone(), |record| print(global.output, &record)).await?;
        if !follow {
            return Ok(());
        }
        request.from = Some(From::Index(next));
        request.last = 0;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn show(client: &Client, global: &Global, index: u64) -> anyhow::Result<()> {
    let tenant = tenant(client, global).await?;
    let from = Some(From::Index(index));
    let to = Some(index.saturating_add(1));
    let request = v1::ReadRecordsRequest { tenant, from, to, whole: true, ..Default::default() };
    let mut found = None;
    let keep = |record| {
        found = Some(record);
        Ok(())
    };
    read(client, request, keep).await.with_context(|| format!("cannot read record {index}"))?;
    let record = found.with_context(|| format!("record {index} does not belong to this tenant: see `audit tail`"))?;
    print_header(global.output, true);
    print(global.output, &record)
}

/// Prints the refused calls of every node in `--endpoint`.
pub(super) async fn refused(client: &Client, global: &Global, flags: Refused) -> anyhow::Result<()> {
    let request = v1::ListRefusedCallsRequest {
        tenant: tenant(client, global).await?,
        actor: flags.actor.map(|actor| actor.to_string()).unwrap_or_default(),
        since: flags.since.map(wire_timestamp),
    };
    let mut calls = Vec::new();
    let mut nodes = BTreeSet::new();
    let mut failed = Vec::new();
    for endpoint in &global.endpoint {
        let node = connect::client(std::slice::from_ref(endpoint), global)?;
        let listed = async { node.list_refused_calls(request.clone()).await?.try_collect::<Vec<_>>().await };
        match listed.await {
            Ok(messages) if messages.first().is_some_and(|first| nodes.insert(first.node)) => {
                calls.extend(messages.into_iter().flat_map(|message| message.calls));
            }
            Ok(_) => {}
            Err(error) => failed.push(format!("`{endpoint}`: {error}")),
        }
    }
    calls.sort_by_key(|call| call.time.map(|time| (time.seconds, time.nanos)));
    if failed.len() < global.endpoint.len() {
        let header = ["TIME", "TENANT", "CALLER", "AS", "METHOD", "SUPPRESSED", "ERROR"];
        output::many(global.output, &calls, &header, |call| {
            let v1::RefusedCall { time, tenant, caller, on_behalf_of, method, suppressed, message, .. } = call.clone();
            let time = time.as_ref().map(grants::time).unwrap_or_default();
            vec![time, tenant, caller, on_behalf_of, method, suppressed.to_string(), message]
        });
    }
    ensure!(failed.is_empty(), "cannot list the refused calls of {}", failed.join("; "));
    Ok(())
}

/// Passes each record to `each` once its parts are joined, and returns the index at which to continue.
async fn read(
    client: &Client,
    request: v1::ReadRecordsRequest,
    mut each: impl FnMut(v1::AuditRecord) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let mut messages = join_parts(client.read_records(request).await?.err_into::<anyhow::Error>().boxed());
    let mut next = 0;
    while let Some(message) = messages.try_next().await? {
        message.records.into_iter().try_for_each(&mut each)?;
        next = message.next_index;
    }
    Ok(next)
}

/// Returns the tenant to read. Only the flag, and not the environment, narrows the log for an auditor of the cluster.
async fn tenant(client: &Client, global: &Global) -> anyhow::Result<String> {
    if global.has_tenant_flag || global.tenant.is_empty() {
        return Ok(global.tenant.clone());
    }
    let caller = client.who_am_i(v1::WhoAmIRequest { tenant: "system".to_owned() }).await;
    let reads_all = match caller {
        Ok(caller) => caller.rights.iter().any(|right| right == "audit"),
        Err(error) if error.reason() == "PERMISSION_DENIED" => false,
        Err(error) => return Err(error.into()),
    };
    Ok(if reads_all { String::new() } else { global.tenant.clone() })
}

/// Parses the starting point of `tail`.
fn parse_start(since: &str) -> anyhow::Result<From> {
    if let Ok(index) = since.parse::<u64>() {
        values::warn_of_unix_time(index, "a leaf index");
        return Ok(From::Index(index));
    }
    if let Ok(token) = token(since) {
        return Ok(From::Revision(token.revision.0));
    }
    let time = values::time(since).map_err(|cause| {
        anyhow!("`{since}` is not a leaf index, token or time: use a number, a write's consistency token, or a time; {cause}")
    })?;
    Ok(From::Time(wire_timestamp(time)))
}

fn print_header(output: Output, is_whole: bool) {
    match output {
        Output::Csv if is_whole => output::csv_row(&[&LEAF_HEADER[..], &["record"][..]].concat()),
        Output::Csv => output::csv_row(&LEAF_HEADER),
        Output::Json | Output::Table => {}
    }
}

fn print(output: Output, record: &v1::AuditRecord) -> anyhow::Result<()> {
    let leaf = Leaf::from_bytes(record.leaf.as_bytes())?;
    let whole = Some(record.json.as_str()).filter(|json| !json.is_empty());
    match (output, whole) {
        (Output::Json, _) => output::line(whole.unwrap_or(record.leaf.as_str())),
        (Output::Csv, _) => {
            output::csv_row(&leaf_cells(&leaf).iter().map(String::as_str).chain(whole).collect::<Vec<_>>());
        }
        (Output::Table, None) => output::line(words(&leaf)),
        (Output::Table, Some(json)) => {
            print_whole(&leaf, &portcullis_audit::record::parse(json)?, record.verification());
        }
    }
    Ok(())
}

fn print_whole(leaf: &Leaf, record: &Value, verification: Verification) {
    let text = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        // Names have no control characters, so only free text is quoted.
        Value::String(text) if !text.contains(char::is_control) => text.clone(),
        value => value.to_string(),
    };
    output::line(words(leaf));
    output::line(format!("revision {}, authenticated by: {}", leaf.revision, leaf.verified));
    if leaf.refused {
        output::line(format!("request: {}\nrefusal: {}", text(&record["request"]), text(&record["refusal"])));
    }
    let has_before = record["beforeRecorded"].as_bool().unwrap_or_default();
    for change in record["changes"].as_array().into_iter().flatten() {
        let tenant = change.get("tenant").map(|tenant| format!(" in {}", text(tenant))).unwrap_or_default();
        let removed = change.get("removed").map(|id| format!(", removed: {}", text(id))).unwrap_or_default();
        output::line(format!("{}{tenant}{removed}", text(&change["kind"])));
        output::line(format!("  before: {}", if has_before { text(&change["before"]) } else { "unknown".to_owned() }));
        output::line(format!("  after:  {}", text(&change["after"])));
    }
    match verification {
        Verification::Erased => output::line("an erasure has modified this record, so it no longer matches its leaf"),
        Verification::Secret => output::line("a secret is left out of this record, so it does not match its leaf"),
        Verification::Verifiable | Verification::Unspecified => {}
    }
}

fn words(leaf: &Leaf) -> String {
    let [index, time, tenant, caller, _, command, changes, _] = leaf_cells(leaf);
    let whom = leaf.on_behalf_of.as_ref().map(|whom| format!(" for {whom}")).unwrap_or_default();
    let reason = leaf.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    output::inline(&format!("{index}  {time}  {tenant}  {caller}{whom}  {command}  {changes}{reason}")).into_owned()
}
