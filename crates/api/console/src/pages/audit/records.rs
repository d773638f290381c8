//! Searches the audit log, newest first.
//!
//! The log has no index, so a search reads every record in its range. A page first reads only the newest records, which takes the same
//! time in any log. If those do not fill it, the script repeats the request with a time budget for older ones.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use maud::{Html, html};
use portcullis_audit::Leaf;
use portcullis_audit::csv::{LEAF_HEADER, leaf_cells};
use portcullis_machine::Command;
use portcullis_model::Timestamp;
use portcullis_service::audit_export::{join_parts, leaf};
use portcullis_service::{Code, Error, Stream, error};
use portcullis_wire::v1::read_records_request::From;
use portcullis_wire::{v1, wire_timestamp};
use tokio::time::Instant;

use super::{ALERTS, failed, page, tenant, tenant_field};
use crate::pages::download::{self, DEADLINE, unguarded};
use crate::pages::parameters::number;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, times};

/// The number of records that a page reads at first.
const FIRST_WINDOW: u64 = 32;
/// The number of records that a longer search reads between looks at the clock.
const WINDOW: u64 = 500;
/// How long one request searches older records.
const BUDGET: Duration = Duration::from_secs(3);
/// The number of changes that a row names.
const CHANGES_SHOWN: usize = 3;
const FILTERS: [&str; 7] = ["actor", "subject", "command", "since", "until", "all", times::ZONE];

struct Found {
    leaves: Vec<Leaf>,
    /// The index before which older matches may be.
    older: Option<u64>,
    /// The error that ended the search after it had found something.
    stopped: Option<Error>,
}

pub(super) async fn list(cx: &Context) -> Outcome {
    let is_alerts = cx.path() == ALERTS;
    // A URL may spell a command in another case, and the field must still show it.
    let mut names: BTreeSet<&str> = Command::names();
    names.extend(["", cx.param("command")]);
    let commands: Vec<_> = names.into_iter().map(|name| (name, if name.is_empty() { "All" } else { name })).collect();
    let fields = html! {
        @if !is_alerts { (ui::field("Actor", "actor", cx.param("actor")).placeholder("user:alice")) }
        (ui::field("Subject or resource", "subject", cx.param("subject")))
        @if !is_alerts { (ui::field("Command", "command", cx.param("command")).options(&commands)) }
        (ui::field(&ui::time_label(cx, "Since"), "since", cx.param("since")).placeholder("last Tuesday"))
        (ui::field(&ui::time_label(cx, "Until"), "until", cx.param("until")).placeholder("now"))
        (ui::zone(cx))
        (tenant_field(cx))
        button { "Filter" }
    };
    let form = ui::search(cx, cx.path(), &fields);
    let found = match search(cx, is_alerts).await {
        Ok(found) => found,
        Err(error) => return failed(cx, &form, error),
    };
    let csv = cx.url("/ui/audit/records.csv", &FILTERS.map(|name| (name, cx.param(name))));
    let actions = html! { @if !is_alerts { a.button href=(csv) download { "Download CSV" } } };
    Ok(page(cx, &html! { (form) div #records .stack { (results(cx, &found, is_alerts)) } }).actions(actions).into())
}

async fn filter(cx: &Context) -> Result<v1::ReadRecordsRequest, Error> {
    let [actor, subject, command] = ["actor", "subject", "command"].map(|name| cx.param(name).to_owned());
    Ok(v1::ReadRecordsRequest { tenant: tenant(cx).await?, actor, subject, command, ..Default::default() })
}

/// Returns the start of the period, and its exclusive end. A day is included at either end.
fn period(cx: &Context) -> Result<(Option<Timestamp>, Option<Timestamp>), Error> {
    let since = times::field(cx, "since")?.map(|span| span.start);
    // An empty field and `now` are both `None`, but only the empty one starts at the beginning.
    let since = since.or_else(|| (!cx.param("since").is_empty()).then(|| cx.service.wall_time()));
    let until = times::field(cx, "until")?;
    if since.zip(until).is_some_and(|(since, until)| since > until.last()) {
        return Err(error::invalid("until", "the end is before the start: swap them"));
    }
    // Rows show whole seconds, and a time that is copied from one must include it.
    let is_second = |span: times::Span| span.start == span.end && span.end.0 % 1_000 == 0;
    Ok((since, until.map(|span| if is_second(span) { span.end.plus_ms(1_000) } else { span.end })))
}

pub(super) async fn whole(cx: &Context, tenant: &str, index: u64) -> Result<v1::AuditRecord, Error> {
    let from = Some(From::Index(index));
    let to = Some(index.saturating_add(1));
    let message = v1::ReadRecordsRequest { tenant: tenant.to_owned(), from, to, whole: true, ..Default::default() };
    let mut messages = read(cx, message).await?;
    while let Some(mut message) = messages.try_next().await? {
        if let Some(record) = message.records.pop() {
            return Ok(record);
        }
    }
    Err(Error::without_reason(Code::NotFound, format!("record {index} does not belong to tenant `{tenant}`")))
}

async fn read(cx: &Context, message: v1::ReadRecordsRequest) -> Result<Stream<v1::ReadRecordsResponse>, Error> {
    Ok(join_parts(Box::pin(cx.service.read_records(cx.request_within(message, DEADLINE))).await?))
}

/// Returns the index of the first record at or after `time`, by reading an empty range.
async fn index_at(cx: &Context, filter: &v1::ReadRecordsRequest, time: Timestamp) -> Result<u64, Error> {
    let time = wire_timestamp(time);
    end_of(cx, v1::ReadRecordsRequest { from: Some(From::Time(time)), until: Some(time), ..filter.clone() }).await
}

async fn end_of(cx: &Context, empty_range: v1::ReadRecordsRequest) -> Result<u64, Error> {
    Ok(read(cx, empty_range).await?.try_next().await?.unwrap_or_default().next_index)
}

async fn search(cx: &Context, is_alerts: bool) -> Result<Found, Error> {
    let filter = filter(cx).await?;
    let size = ui::PAGE_SIZE as usize;
    let (since, until) = period(cx)?;
    let until = until.unwrap_or(Timestamp::MAX);
    let first = match since {
        Some(since) => index_at(cx, &filter, since).await?,
        None => end_of(cx, v1::ReadRecordsRequest { to: Some(0), ..filter.clone() }).await?,
    };
    let mut end = index_at(cx, &filter, until).await?.min(number(cx, "before")?.unwrap_or(u64::MAX));
    let (window, budget) = if cx.param("deep").is_empty() { (FIRST_WINDOW, Duration::ZERO) } else { (WINDOW, BUDGET) };
    let deadline = Instant::now() + budget;
    let mut leaves = Vec::new();
    let mut stopped = None;
    while end > first && leaves.len() <= size {
        let start = end.saturating_sub(window).max(first);
        let last = if is_alerts { 0 } else { ui::PAGE_SIZE + 1 };
        let message = v1::ReadRecordsRequest { from: Some(From::Index(start)), to: Some(end), last, ..filter.clone() };
        match Box::pin(read_window(cx, message, is_alerts)).await {
            Ok(found) => leaves.extend(found.into_iter().rev()),
            Err(error) if leaves.is_empty() => return Err(error),
            Err(error) => stopped = Some(error),
        }
        end = start;
        if stopped.is_some() || Instant::now() >= deadline {
            break;
        }
    }
    let older = if leaves.len() > size {
        Some(leaves[size - 1].index)
    } else {
        (end > first && stopped.is_none()).then_some(end)
    };
    leaves.truncate(size);
    Ok(Found { leaves, older, stopped })
}

async fn read_window(cx: &Context, message: v1::ReadRecordsRequest, only_alerts: bool) -> Result<Vec<Leaf>, Error> {
    let mut messages = read(cx, message.clone()).await?;
    let mut leaves = Vec::new();
    while let Some(part) = messages.try_next().await? {
        for record in part.records {
            let leaf = leaf(&record.leaf)?;
            leaves.extend(if only_alerts { alerts(cx, &message.tenant, leaf).await? } else { Some(leaf) });
        }
    }
    Ok(leaves)
}

/// Returns the leaf with only its alerts, if it has any.
async fn alerts(cx: &Context, tenant: &str, mut leaf: Leaf) -> Result<Option<Leaf>, Error> {
    // The alert about a weakened entitlement follows the grants that the update ended, and a leaf names only the first changes.
    let may_omit_one = leaf.changed > leaf.changes.len() as u64 && leaf.command.ends_with("Entitlement");
    leaf.changes.retain(|change| change.starts_with("alert "));
    if may_omit_one && Box::pin(whole(cx, tenant, leaf.index)).await?.json.contains(r#"{"kind":"alert""#) {
        leaf.changes = vec!["alert approval-weakened".to_owned()];
    }
    leaf.changed = leaf.changes.len() as u64;
    Ok((leaf.changed > 0).then_some(leaf))
}

fn results(cx: &Context, found: &Found, is_alerts: bool) -> Html {
    let link = |name: &str, value: &str| {
        let before = if name == "deep" { cx.param("before") } else { "" };
        let kept = FILTERS.map(|name| (name, cx.param(name)));
        cx.url(cx.path(), &[&kept[..], &[("before", before), (name, value)][..]].concat())
    };
    let is_short = found.leaves.len() < ui::PAGE_SIZE as usize && found.older.is_some();
    let rows = html! { @for leaf in &found.leaves { (row(cx, leaf)) } };
    html! {
        @if !found.leaves.is_empty() { (ui::card("", &ui::table("Records", &["Time", "Actor", "Command", "Changes", ""], &rows))) }
        @else if found.older.is_none() && !cx.param("before").is_empty() { (ui::empty("No older records match", "")) }
        @else if found.older.is_none() && is_alerts { (ui::empty("No alerts match", "Detection rules raise an alert on suspicious activity, such as emergency access.")) }
        @else if found.older.is_none() { (ui::empty("No records match", "Remove a filter, or choose a longer period.")) }
        @if let Some(error) = &found.stopped { (ui::problem(error)) }
        @if is_short && cx.param("deep").is_empty() {
            p { a href=(link("deep", "yes")) data-load="records" { "Search older records" } }
        } @else {
            @if is_short { p.muted { "Records before number " (found.older.unwrap_or_default()) " have not been searched yet." } }
            nav.row aria-label="Pages" {
                @if !cx.param("before").is_empty() { a.button href=(link("", "")) { "Newest" } }
                @if let Some(older) = found.older { a.button href=(link("before", &older.to_string())) { "Older" } }
            }
        }
    }
}

fn row(cx: &Context, leaf: &Leaf) -> Html {
    let url = cx.url("/ui/audit/record", &[("index", &leaf.index.to_string()), ("all", cx.param("all"))]);
    let more = leaf.changed.saturating_sub(leaf.changes.len().min(CHANGES_SHOWN) as u64);
    html! {
        tr {
            td { (time(leaf)) }
            td { (actor(leaf)) }
            td {
                (leaf.command)
                @if leaf.refused { " " (ui::badge(Tone::Bad, "Refused")) }
                @if leaf.tenant != cx.tenant { div.muted.small { "recorded in " (leaf.tenant) } }
            }
            td.prose {
                @for change in leaf.changes.iter().take(CHANGES_SHOWN) { div { (ui::with_times(change)) } }
                @if more > 0 { div.muted { "and " (more) " more" } }
                @if let Some(reason) = &leaf.reason { div.muted { "Reason: " (reason) } }
            }
            td.nowrap { a href=(url) { "Record " (leaf.index) } }
        }
    }
}

pub(super) fn time(leaf: &Leaf) -> Html {
    ui::time(leaf.time.parse().ok().map(wire_timestamp).as_ref())
}

pub(super) fn actor(leaf: &Leaf) -> Html {
    html! { (ui::id(&leaf.caller)) @if let Some(subject) = &leaf.on_behalf_of { " for " (ui::id(subject)) } }
}

/// Downloads every match, oldest first.
pub(super) async fn csv(cx: &Context) -> Outcome {
    let (since, until) = period(cx)?;
    let from = since.map(|since| From::Time(wire_timestamp(since)));
    let message = v1::ReadRecordsRequest { from, until: until.map(wire_timestamp), ..filter(cx).await? };
    let rows = read(cx, message).await?.map(|part| {
        let rows = part?.records.into_iter().map(|record| leaf(&record.leaf).map(|leaf| leaf_cells(&leaf).to_vec()));
        Ok::<_, Error>(unguarded(rows.collect::<Result<Vec<_>, _>>()?))
    });
    download::csv("audit.csv", &LEAF_HEADER, rows.boxed()).await
}
