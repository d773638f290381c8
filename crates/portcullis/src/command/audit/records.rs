//! `portcullis audit tail`, `show` and `refused`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use portcullis_audit::Leaf;
use portcullis_audit::csv::{LEAF_HEADER, leaf_cells};
use portcullis_cli::{Global, Output, connect, output, values};
use portcullis_client::{Client, v1};
use portcullis_model::{ConsistencyToken, Subject, Timestamp};
use portcullis_node::ROOT_GROUP;
use portcullis_service::audit_export::join_parts;
use portcullis_wire::wire_timestamp;
use serde_json::Value;
use v1::audit_record::Verification;
use v1::read_records_request::From;

use crate::command::all_shards::{self, Failures, Shard};
use crate::command::shard::Selection;
use crate::command::{grants, tenant_group};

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
    /// Print whole records, as `audit show` does.
    #[arg(long)]
    records: bool,
    /// Keep printing new entries, until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    shard: Selection,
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
    #[command(flatten)]
    shard: Selection,
}

pub(super) async fn tail(client: &Client, global: &Global, tail: Tail) -> anyhow::Result<()> {
    let Tail { since, until, actor, subject, command, last, records, follow, shard } = tail;
    let is_search = since.is_some() || until.is_some() || actor.is_some() || subject.is_some() || command.is_some();
    let mut request = v1::ReadRecordsRequest {
        tenant: tenant(client, global, &shard).await?,
        from: since.as_deref().map(parse_start).transpose()?,
        until: until.map(wire_timestamp),
        actor: actor.map_or_default(|actor| actor.to_string()),
        subject: subject.map_or_default(|subject| subject.to_string()),
        command: command.unwrap_or_default(),
        last: last.unwrap_or(if is_search { 0 } else { TAIL }),
        whole: records,
        ..Default::default()
    };
    if !follow && let Some(From::Time(start)) = &request.from {
        warn_of_empty_period(portcullis_wire::timestamp("since", start)?, until);
    }
    let shards = shards_to_read(client, &request, &shard, since.as_deref()).await?;
    let client = &match shards.as_slice() {
        [] => shard.client(client).await?,
        [only] => only.client(client),
        [..] => return tail_shards(client, global.output, &shards, request, follow).await,
    };
    if !request.tenant.is_empty() && shard.shard.is_none() {
        mention_other_logs(client).await?;
    }
    // The index of a leaf means nothing in another shard's log.
    let may_move = follow && !request.tenant.is_empty() && shard.shard.is_none();
    let group = async || if may_move { tenant_group(client).await } else { Ok(None) };
    let first_group = group().await?;
    print_header(global.output, records, false);
    loop {
        let next = read(client, request.clone(), |record| print(global.output, &record, None)).await;
        if let (Some(first), Ok(Some(now))) = (first_group, group().await)
            && first != now
        {
            bail!(
                "tenant `{}` was moved to another shard: repeat the command with `--since TIME`, and once with `--shard` for \
                 its last records in the earlier one",
                request.tenant
            );
        }
        let next = next?;
        if !follow {
            return Ok(());
        }
        request.from = Some(From::Index(next));
        request.last = 0;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Without a warning, the empty result would read as evidence that nothing happened.
pub(in crate::command) fn warn_of_empty_period(since: Timestamp, until: Option<Timestamp>) {
    let cause = match until {
        Some(until) if until < since => format!("--until {until} is before --since {since}: swap them"),
        Some(until) if until == since => {
            format!("it starts at {since} and stops before that time: to cover a day, give the next date as --until")
        }
        Some(_) | None if since > values::now() => format!("--since {since} is in the future: give an earlier time"),
        Some(_) | None => return,
    };
    output::warnings(&[format!("the period is empty, because {cause}")]);
}

/// Says so if another shard's log may have more records of the client's tenant.
async fn mention_other_logs(client: &Client) -> anyhow::Result<()> {
    match tenant_group(client).await? {
        Some(ROOT_GROUP) => {}
        Some(_) => eprintln!("note: the root's log shows who changed the rights over this tenant: add --shard root"),
        None if all_shards::list(client, &[]).await.is_ok_and(|shards| shards.len() > 1) => {
            eprintln!("note: the records of a deleted tenant stay in the log of its shard: add --shard");
        }
        None => {}
    }
    Ok(())
}

/// Returns the shards whose logs `tail` reads, or none if the tenant or `--shard` selects the log.
async fn shards_to_read(
    client: &Client,
    request: &v1::ReadRecordsRequest,
    selection: &Selection,
    since: Option<&str>,
) -> anyhow::Result<Vec<Shard>> {
    let token = since.and_then(|since| since.parse::<ConsistencyToken>().ok());
    let since = since.unwrap_or_default();
    if request.tenant.is_empty() && selection.shard.is_none() {
        let mut shards = all_shards::list(client, &["audit"]).await?;
        if shards.len() > 1 && matches!(request.from, Some(From::Index(1..))) {
            bail!("--since: each shard has its own leaf `{since}`: add --shard or --tenant, or give a time");
        }
        if let Some(token) = token
            && shards.len() > 1
        {
            shards.retain(|shard| shard.group == token.group);
            let Some(Shard { name, .. }) = shards.first() else {
                bail!("--since: `{since}` is a token of no current shard: give a time");
            };
            eprintln!("warning: only shard `{name}` is read, which issued the token: give a time to read all shards");
        }
        return Ok(shards);
    }
    let Some(token) = token else { return Ok(Vec::new()) };
    let group = match &selection.shard {
        // A shard can be read while the root, which has the list, is unreachable.
        Some(name) => {
            let shards = all_shards::list(client, &[]).await.unwrap_or_default();
            shards.into_iter().find(|shard| shard.name == *name).map(|shard| shard.group)
        }
        None => tenant_group(client).await?,
    };
    ensure!(
        group.is_none_or(|group| group == token.group),
        "--since: `{since}` is a token of another shard: give one of this shard's writes, or a time"
    );
    Ok(Vec::new())
}

/// Prints the entries of several shards with their names: the last ones in the order of time, and otherwise shard by shard.
async fn tail_shards(
    client: &Client,
    output: Output,
    shards: &[Shard],
    request: v1::ReadRecordsRequest,
    follow: bool,
) -> anyhow::Result<()> {
    print_header(output, request.whole, true);
    let mut last = request.last;
    let mut requests = vec![request; shards.len()];
    loop {
        let mut failures = Failures::default();
        let mut newest = Vec::new();
        for (shard, request) in shards.iter().zip(&mut requests) {
            let each = |record: v1::AuditRecord| {
                if last == 0 {
                    return print(output, &record, Some(&shard.name));
                }
                newest.push((Leaf::from_bytes(record.leaf.as_bytes())?.time.parse::<Timestamp>().ok(), shard, record));
                Ok(())
            };
            match read(&shard.client(client), request.clone(), each).await {
                Ok(next) => request.from = Some(From::Index(next)),
                Err(error) => failures.report(shard, &error),
            }
            request.last = 0;
        }
        newest.sort_by_key(|(time, ..)| *time);
        for (_, shard, record) in &newest[newest.len().saturating_sub(last as usize)..] {
            print(output, record, Some(&shard.name))?;
        }
        failures.finish()?;
        if !follow {
            return Ok(());
        }
        last = 0;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn show(client: &Client, global: &Global, index: u64, shard: &Selection) -> anyhow::Result<()> {
    let tenant = tenant(client, global, shard).await?;
    let client = &shard.client(client).await?;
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
    print_header(global.output, true, false);
    print(global.output, &record, None)
}

/// Prints the refused calls of every node in `--endpoint`.
pub(super) async fn refused(client: &Client, global: &Global, flags: Refused) -> anyhow::Result<()> {
    let request = v1::ListRefusedCallsRequest {
        tenant: tenant(client, global, &flags.shard).await?,
        actor: flags.actor.map_or_default(|actor| actor.to_string()),
        since: flags.since.map(wire_timestamp),
    };
    if let Some(since) = flags.since {
        warn_of_empty_period(since, None);
    }
    let mut unlisted = None;
    let shards = if request.tenant.is_empty() && flags.shard.shard.is_none() {
        all_shards::list(client, &["audit"]).await.unwrap_or_else(|error| {
            unlisted = Some(error);
            vec![all_shards::root()]
        })
    } else {
        // The tenant or the flag selects the shard.
        vec![all_shards::root()]
    };
    flags.shard.client(client).await?;
    let mut calls = Vec::new();
    let mut replicas = BTreeSet::new();
    let mut failed = Vec::new();
    for endpoint in &global.endpoint {
        let node = flags.shard.unverified_client(&connect::client(std::slice::from_ref(endpoint), global)?);
        let list = async |shard: &Shard| {
            shard.client(&node).list_refused_calls(request.clone()).await?.try_collect::<Vec<_>>().await
        };
        for (shard, listed) in shards.iter().zip(join_all(shards.iter().map(list)).await) {
            match listed {
                Ok(messages) if messages.first().is_some_and(|first| replicas.insert((shard.group, first.node))) => {
                    calls.extend(messages.into_iter().flat_map(|message| message.calls));
                }
                Ok(_) => {}
                Err(error) if shards.len() > 1 => {
                    failed.push(format!("shard `{}` at `{endpoint}`: {error}", shard.name));
                }
                Err(error) => failed.push(format!("`{endpoint}`: {error}")),
            }
        }
    }
    calls.sort_by_key(|call| call.time.map(|time| (time.seconds, time.nanos)));
    if failed.len() < global.endpoint.len() * shards.len() {
        let header = ["TIME", "TENANT", "CALLER", "AS", "METHOD", "SUPPRESSED", "ERROR"];
        output::many(global.output, &calls, &header, |call| {
            let v1::RefusedCall { time, tenant, caller, on_behalf_of, method, suppressed, message, .. } = call.clone();
            let time = time.as_ref().map_or_default(grants::time);
            vec![time, tenant, caller, on_behalf_of, method, suppressed.to_string(), message]
        });
    }
    ensure!(failed.is_empty(), "cannot list the refused calls of {}", failed.join("; "));
    unlisted.map_or(Ok(()), |error| Err(error).context("cannot list the shards, so only the root's calls are shown"))
}

/// Passes each record to `each` once its parts are joined, and returns the index at which to continue.
pub(in crate::command) async fn read(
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

/// Returns the first record that matches, without reading the rest.
pub(in crate::command) async fn first(
    client: &Client,
    request: v1::ReadRecordsRequest,
) -> anyhow::Result<Option<v1::AuditRecord>> {
    let mut messages = join_parts(client.read_records(request).await?.err_into::<anyhow::Error>().boxed());
    while let Some(message) = messages.try_next().await? {
        if let Some(record) = message.records.into_iter().next() {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// Returns the tenant to read. Only the flag, and not the environment, narrows the log for an auditor of the cluster.
async fn tenant(client: &Client, global: &Global, shard: &Selection) -> anyhow::Result<String> {
    if shard.shard.is_some() && !global.has_tenant_flag {
        return Ok(String::new());
    }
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
    if let Ok(token) = since.parse::<ConsistencyToken>() {
        return Ok(From::Revision(token.revision.0));
    }
    let time = values::time(since).map_err(|cause| {
        anyhow!("`{since}` is not a leaf index, token or time: use a number, a write's consistency token, or a time; {cause}")
    })?;
    Ok(From::Time(wire_timestamp(time)))
}

fn print_header(output: Output, is_whole: bool, names_shards: bool) {
    let more = is_whole.then_some("record").into_iter().chain(names_shards.then_some("shard"));
    match output {
        Output::Csv => output::csv_row(&LEAF_HEADER.into_iter().chain(more).collect::<Vec<_>>()),
        Output::Json | Output::Table => {}
    }
}

/// Prints a record, with the name of its shard if several are read.
fn print(output: Output, record: &v1::AuditRecord, shard: Option<&str>) -> anyhow::Result<()> {
    let leaf = Leaf::from_bytes(record.leaf.as_bytes())?;
    let whole = Some(record.json.as_str()).filter(|json| !json.is_empty());
    let headline = || shard.map_or_else(|| words(&leaf), |shard| format!("{shard}  {}", words(&leaf)));
    match (output, whole) {
        (Output::Json, _) => {
            let json = whole.unwrap_or(record.leaf.as_str());
            // The field is spliced in, so that the others keep their order and spelling.
            match shard.zip(json.strip_prefix('{')) {
                Some((shard, fields)) => output::line(format!("{{\"shard\":{},{fields}", Value::from(shard))),
                None => output::line(json),
            }
        }
        (Output::Csv, _) => {
            output::csv_row(
                &leaf_cells(&leaf).iter().map(String::as_str).chain(whole).chain(shard).collect::<Vec<_>>(),
            );
        }
        (Output::Table, None) => output::line(headline()),
        (Output::Table, Some(json)) => {
            let parsed = portcullis_audit::record::parse(json)?;
            output::line(headline());
            print_whole(&leaf, &parsed, record.verification());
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
    output::line(format!("revision {}, authenticated by: {}", leaf.revision, leaf.verified));
    if leaf.refused {
        output::line(format!("request: {}\nrefusal: {}", text(&record["request"]), text(&record["refusal"])));
    } else if let Some(metadata) = record.pointer("/request/Annotated/metadata") {
        output::line(format!("metadata: {}", text(metadata)));
    }
    let has_before = record["beforeRecorded"].as_bool().unwrap_or_default();
    for change in record["changes"].as_array().into_iter().flatten() {
        let tenant = change.get("tenant").map_or_default(|tenant| format!(" in {}", text(tenant)));
        let removed = change.get("removed").map_or_default(|id| format!(", removed: {}", text(id)));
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
    let whom = leaf.on_behalf_of.as_ref().map_or_default(|whom| format!(" for {whom}"));
    let reason = leaf.reason.as_ref().map_or_default(|reason| format!(" ({reason})"));
    let revision = leaf.revision;
    output::inline(&format!(
        "{index}  revision {revision}  {time}  {tenant}  {caller}{whom}  {command}  {changes}{reason}"
    ))
    .into_owned()
}
