//! Runs the governance reports, for a page or for a CSV file.

use futures::{StreamExt, TryStreamExt};
use maud::{Html, html};
use portcullis_service::{Error, Guarded, Stream, error};
use portcullis_wire::v1;
use v1::report_access_request::About;

use super::{REPORTS, failed, page};
use crate::pages::access::restrictions;
use crate::pages::download::{self, DEADLINE, Rows, unguarded};
use crate::pages::parameters::offset;
use crate::ui::{self, time_text as time};
use crate::{Context, Outcome, Reply};

/// A report: its name in URLs, its title, its description, and the label and example of its argument.
type Kind = (&'static str, &'static str, &'static str, Option<(&'static str, &'static str)>);

static KINDS: [Kind; 6] = [
    ("standing", "Standing access", "Grants that never expire and did not come from a request.", None),
    ("elevated", "Requested access", "Live grants that came from access requests.", None),
    ("orphans", "Orphans", "Records that refer to something missing, such as grants to empty groups.", None),
    ("unused", "Unused", "Roles, entitlements and API keys that have not been used.", Some(("Unused for", "90d"))),
    ("subject", "Access of a subject", "Every permission that a subject has.", Some(("Subject", "user:alice"))),
    (
        "resource",
        "Access to a resource",
        "Every subject that has a permission on it.",
        Some(("Resource", "document:plan")),
    ),
];

struct Report {
    columns: &'static [&'static str],
    rows: Stream<Guarded<Rows>>,
}

pub(super) async fn show(cx: &Context) -> Outcome {
    if cx.param("report").is_empty() {
        let cards = html! {
            div.grid.reports { @for kind in &KINDS { (ui::card(kind.1, &html! { p.muted { (kind.2) } (form(cx, kind, "")) })) } }
        };
        return Ok(page(cx, &cards).into());
    }
    let kind = kind(cx)?;
    let heading = html! {
        div { h2 { (kind.1) } p.muted { (kind.2) } }
        @if kind.3.is_some() { (form(cx, kind, cx.param("about"))) }
    };
    let csv = cx.url("/ui/audit/report.csv", &[("report", kind.0), ("about", cx.param("about"))]);
    match one_page(cx, kind).await {
        Ok(table) => Ok(Reply::Guarded(table.map(|table| {
            page(cx, &html! { (heading) (table) }).actions(html! { a.button href=(csv) download { "Download CSV" } })
        }))),
        Err(error) => failed(cx, &heading, error),
    }
}

pub(super) async fn csv(cx: &Context) -> Outcome {
    let kind = kind(cx)?;
    let Report { columns, rows } = Box::pin(run(cx, kind)).await?;
    let header: Vec<String> = columns.iter().map(|name| name.to_lowercase()).collect();
    download::csv(&format!("{}.csv", kind.0), &header.iter().map(String::as_str).collect::<Vec<_>>(), rows).await
}

fn kind(cx: &Context) -> Result<&'static Kind, Error> {
    let name = cx.param("report");
    let unknown = || error::invalid("report", &format!("`{name}` is not a report: choose one on the Reports tab"));
    KINDS.iter().find(|kind| kind.0 == name).ok_or_else(unknown)
}

fn form(cx: &Context, (name, title, _, argument): &Kind, value: &str) -> Html {
    let fields = html! {
        (ui::hidden("report", name))
        @if let Some((label, example)) = argument { (ui::field(label, "about", value).placeholder(example).required()) }
        button { "Run" span.sr-only { " " (title) } }
    };
    ui::search(cx, REPORTS, &fields)
}

async fn one_page(cx: &Context, kind: &Kind) -> Result<Guarded<Html>, Error> {
    let Report { columns, mut rows } = Box::pin(run(cx, kind)).await?;
    let about = cx.param("about");
    let is_of_access = matches!(kind.0, "subject" | "resource");
    let locked = if is_of_access { Box::pin(restrictions(cx, about)).await? } else { Html::default() };
    let skip = offset(cx)?;
    let end = skip.saturating_add(ui::PAGE_SIZE as usize);
    let mut seen = 0;
    let mut parts = Vec::new();
    while seen <= end
        && let Some(part) = rows.try_next().await?
    {
        parts.push(part.map(|rows| {
            let first = seen;
            seen += rows.len();
            rows.into_iter().take(end - first).skip(skip.saturating_sub(first)).collect::<Rows>()
        }));
    }
    let next = if seen > end { end.to_string() } else { String::new() };
    Ok(Guarded::all(parts).map(|parts| {
        let rows = html! { @for row in parts.iter().flatten() { tr { @for cell in row { td.prose { (ui::with_times(cell)) } } } } };
        html! {
            (locked)
            @if kind.0 == "subject" {
                p.muted { "The report omits access that a lock denies. " a href=(cx.url("/ui/access", &[("q", about)])) { "See all access, with its source" } "." }
            } @else if is_of_access {
                p.muted { "The report omits access that a lock denies, also a lock on a parent. " a href=(cx.url("/ui/access/locks", &[])) { "See the locks" } "." }
            }
            @if seen == 0 && !ui::is_empty(&locked) { (ui::empty("No access is in force", "A lock or a deactivation applies, as shown above.")) }
            @else if seen == 0 && is_of_access { (ui::empty("No access is in force", "There is none, or locks deny all of it.")) }
            @else if seen == 0 { (ui::empty("Nothing to report", "No record matches.")) }
            @else if seen <= skip { (ui::empty("This page is past the end of the report", "")) }
            @else { (ui::card("", &ui::table(kind.1, columns, &rows))) }
            (ui::pager(cx, "skip", &next))
        }
    }))
}

async fn run(cx: &Context, kind: &Kind) -> Result<Report, Error> {
    let tenant = cx.tenant.clone();
    let service = &cx.service;
    let about = match kind.0 {
        "standing" | "elevated" => {
            let rows = live_grants(cx, kind.0 == "elevated").await?.into_iter().map(grant_row).collect();
            let rows = futures::stream::iter([Ok(unguarded(rows))]).boxed();
            return Ok(Report {
                columns: &["Subject", "Role", "Scope", "Since", "End", "Reason", "ID", "State"],
                rows,
            });
        }
        "orphans" => {
            let message = v1::ReportOrphansRequest { tenant, consistency: None };
            return Ok(findings(service.report_orphans(cx.request_within(message, DEADLINE)).await?));
        }
        "unused" => {
            let period = cx.duration("about").map_err(|error| about_is("period", error))?;
            let message = v1::ReportUnusedRequest { tenant, period };
            return Ok(findings(service.report_unused(cx.request_within(message, DEADLINE)).await?));
        }
        "subject" => About::Subject(cx.param("about").to_owned()),
        _ => About::Resource(cx.param("about").to_owned()),
    };
    let columns: &[&str] =
        if kind.0 == "subject" { &["Resource", "Permission"] } else { &["Subject", "Permission", "Path"] };
    let message = v1::ReportAccessRequest { tenant, about: Some(about), ..Default::default() };
    let parts = service.report_access(cx.request_within(message, DEADLINE)).await?;
    Ok(Report { columns, rows: parts.map_ok(|part| part.map(access_rows)).boxed() })
}

/// Lists the grants that came from requests, or the permanent ones that did not, at one revision.
async fn live_grants(cx: &Context, requested_only: bool) -> Result<Vec<v1::Grant>, Error> {
    let mut message = v1::ListGrantsRequest {
        tenant: cx.tenant.clone(),
        requested_only,
        standing_only: !requested_only,
        permanent_only: !requested_only,
        ..Default::default()
    };
    let mut grants = Vec::new();
    loop {
        let page = Box::pin(cx.service.list_grants(cx.request_within(message.clone(), DEADLINE))).await?;
        grants.extend(page.grants);
        if page.next_page_token.is_empty() {
            return Ok(grants);
        }
        message.page_token = page.next_page_token;
        let mode = page.position.map(|position| v1::consistency::Mode::AtExact(position.token));
        message.consistency.get_or_insert(v1::Consistency { mode });
        tokio::task::yield_now().await;
    }
}

/// Attributes an error in the one argument of a report to the field that it stands for.
fn about_is(name: &str, error: Error) -> Error {
    error.details().field.as_ref().map(|field| error::invalid(name, &field.problem)).unwrap_or(error)
}

fn grant_row(grant: v1::Grant) -> Vec<String> {
    let since = time(grant.granted_at.as_ref());
    let end = time(grant.end.as_ref());
    let state = ui::grant_state_text(&grant).1.to_owned();
    vec![grant.subject, grant.role, grant.scope, since, end, grant.reason, grant.id, state]
}

fn findings(parts: Stream<v1::ReportFindingsResponse>) -> Report {
    let row = |one: v1::ReportFinding| vec![one.kind, one.id, one.problem, time(one.last_used_at.as_ref())];
    let rows = parts.map_ok(move |part| unguarded(part.findings.into_iter().map(row).collect())).boxed();
    Report { columns: &["Kind", "ID", "Problem", "Last used"], rows }
}

fn access_rows(v1::ReportAccessResponse { permission, resources, subjects, .. }: v1::ReportAccessResponse) -> Rows {
    let resources = resources.iter().map(|one| vec![conditional(&one.resource, &one.missing), permission.clone()]);
    let subjects = subjects.into_iter().map(|one| {
        let found = one.subject.unwrap_or_default();
        let excluded: Vec<String> = found.excluded.iter().map(|one| conditional(&one.subject, &one.missing)).collect();
        let except = if excluded.is_empty() { String::new() } else { format!(" except {}", excluded.join(", ")) };
        let path: Vec<&str> = one.steps.iter().map(|step| step.trim()).chain(one.truncated.then_some("…")).collect();
        vec![conditional(&found.subject, &found.missing) + &except, permission.clone(), path.join("; ")]
    });
    resources.chain(subjects).collect()
}

fn conditional(name: &str, missing: &[String]) -> String {
    if missing.is_empty() { name.to_owned() } else { format!("{name} (depends on {})", missing.join(", ")) }
}
