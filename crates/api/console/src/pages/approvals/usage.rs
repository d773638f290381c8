//! What the decision log has recorded about the use of one grant.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryStreamExt;
use maud::{Html, html};
use portcullis_service::Error;
use portcullis_service::spreadsheet::{ONE_OF_SEVERAL, gap_text, recording_text};
use portcullis_wire::{self as wire, v1};
use tokio::time::{Instant, timeout_at};

use super::{card, review};
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page};

pub(super) const PATH: &str = "/ui/approvals/use";
/// How long a page waits for the nodes. It then shows what it has, and says so.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The same for a request's page, which has the controls that end the access.
const CARD_TIMEOUT: Duration = Duration::from_secs(2);
/// The most rows in a table, and the most gaps that are listed.
const ROWS_MAX: usize = 500;
const GAPS_MAX: usize = 20;

#[derive(Default)]
struct Usage {
    gaps: Vec<v1::DecisionGap>,
    rules: Vec<v1::RecordingRules>,
    attempts: Table,
    filters: Table,
    is_partial: bool,
}

#[derive(Default)]
struct Table {
    /// By resource, permission and subject.
    rows: BTreeMap<(String, String, String), Row>,
    total: u64,
    /// The checks that found no room in `rows`.
    others: u64,
}

struct Row {
    count: u64,
    first: Option<wire::Timestamp>,
    last: Option<wire::Timestamp>,
}

pub(super) fn url(cx: &Context, grant: &str, review: &str) -> String {
    cx.url(PATH, &[("grant", grant), ("review", review)])
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let [request, grant, review] = ["request", "grant", "review"].map(|name| cx.param(name).to_owned());
    let (title, flags, back) = if request.is_empty() {
        let flags = format!("--grant {} --access-review {}", cx.required("grant")?, cx.required("review")?);
        (format!("grant {grant}"), flags, cx.url(review::PATH, &[("id", &review)]))
    } else {
        (format!("request {request}"), format!("--request {request}"), card::url(cx, &request))
    };
    let message = v1::ListDecisionsRequest { request, grant, access_review: review, ..Default::default() };
    let body = ui::card("", &read(cx, message, TIMEOUT).await?.render(cx, &flags));
    Ok(Page::new(format!("Recorded use of {title}"), body).back("Back", back).into())
}

/// A failure is part of the card, because it must not keep the reviewer from deciding.
pub(super) async fn of_request(cx: &Context, id: &str) -> Html {
    let message = v1::ListDecisionsRequest { request: id.to_owned(), ..Default::default() };
    let body = match read(cx, message, CARD_TIMEOUT).await {
        Ok(usage) => html! {
            (usage.render(cx, &format!("--request {id}")))
            @if usage.is_partial { p { a.button href=(cx.url(PATH, &[("request", id)])) { "Search longer" } } }
        },
        Err(error) => ui::problem(&error),
    };
    html! { div #used { (ui::card("Recorded use", &body)) } }
}

async fn read(cx: &Context, mut message: v1::ListDecisionsRequest, timeout: Duration) -> Result<Usage, Error> {
    let deadline = Instant::now() + timeout;
    message.tenant.clone_from(&cx.tenant);
    let mut messages = Box::pin(cx.service.list_decisions(cx.request(message))).await?;
    let mut usage = Usage::default();
    loop {
        let Ok(message) = timeout_at(deadline, messages.try_next()).await else {
            return Ok(Usage { is_partial: true, ..usage });
        };
        let Some(message) = message? else { return Ok(usage) };
        usage.gaps.extend(message.gaps);
        usage.rules.extend(message.rules);
        for decision in message.decisions {
            let table = if decision.purpose.is_empty() { &mut usage.attempts } else { &mut usage.filters };
            table.add(decision);
        }
    }
}

impl Usage {
    /// `flags` select the same decisions on the command line.
    fn render(&self, cx: &Context, flags: &str) -> Html {
        let Self { gaps, rules, attempts, filters, is_partial } = self;
        let missing = html! {
            strong { "Some use may be missing." }
            ul.plain {
                @if *is_partial { li { "The search took too long, and was stopped." } }
                @for gap in gaps.iter().take(GAPS_MAX) { li { (ui::prose(&gap_text(gap))) } }
                @if gaps.len() > GAPS_MAX { li { "And " (gaps.len() - GAPS_MAX) " more gaps." } }
            }
        };
        html! {
            @if *is_partial || !gaps.is_empty() { (ui::notice(Tone::Warn, &missing)) }
            @if attempts.total == 0 { p { "No use was recorded. That does not show that there was none." } }
            @else { (attempts.render("Allowed checks")) }
            @if filters.total > 0 {
                details {
                    summary { "Checks that only filtered a list: " (filters.total) }
                    (filters.render("Filtering checks"))
                }
            }
            p.muted.small {
                @for line in recording_text(rules) { (ui::prose(&line)) " " }
                (ui::prose(ONE_OF_SEVERAL))
                " Lookups are never recorded. For every entry, run " code { "portcullis --tenant " (cx.tenant) " audit decisions list " (flags) } "."
            }
        }
    }
}

impl Table {
    fn add(&mut self, v1::LoggedDecision { resource, permission, subject, time, .. }: v1::LoggedDecision) {
        self.total += 1;
        let key = (resource, permission, subject);
        if self.rows.len() == ROWS_MAX && !self.rows.contains_key(&key) {
            self.others += 1;
            return;
        }
        let row = self.rows.entry(key).or_insert(Row { count: 0, first: time, last: time });
        row.count += 1;
        row.last = time;
    }

    fn render(&self, label: &str) -> Html {
        let rows = html! {
            @for ((resource, permission, subject), row) in &self.rows {
                tr {
                    td { (ui::id(resource)) } td { (ui::id(permission)) } td { (ui::id(subject)) } td { (row.count) }
                    td.nowrap { (ui::time(row.first.as_ref())) } td.nowrap { (ui::time(row.last.as_ref())) }
                }
            }
        };
        html! {
            (ui::table(label, &["Resource", "Permission", "Subject", "Checks", "First", "Last"], &rows))
            @if self.others > 0 { p { "Later checks that are not in this table: " strong { (self.others) } } }
        }
    }
}
