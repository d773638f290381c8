//! Who had a permission during a period, by which path and with whose approval, as a page or a CSV file.

use maud::html;
use portcullis_model::Timestamp;
use portcullis_service::error::{self, Cause};
use portcullis_service::spreadsheet::caller_text;
use portcullis_service::{Error, GrantSource, PastAccess};
use portcullis_wire::v1::access_request::Use;
use portcullis_wire::{v1, wire_timestamp};

use super::timeline::{self, Period, name, time};
use super::{WHO, at, beside_form, page};
use crate::pages::{download, parameters};
use crate::ui::{self, Tone};
use crate::{Context, Outcome, times, wording};

pub(super) const CSV: &str = "/ui/explain/who.csv";
const DEFAULT_PERIOD_MS: u64 = 3_600_000;

struct Answer {
    /// The start that was asked for. The period begins later if the history does.
    asked_from: Timestamp,
    period: Period,
    found: Vec<PastAccess>,
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let fields = html! {
        (ui::field("Permission", "permission", cx.param("permission")).placeholder("view").required())
        (ui::field("Resource", "resource", cx.param("resource")).placeholder("document:plan").required())
        (ui::field(&ui::time_label(cx, "From"), "from", cx.param("from")).placeholder("1h ago"))
        (ui::field(&ui::time_label(cx, "Until"), "until", cx.param("until")).placeholder("now"))
        (ui::zone(cx))
        (ui::field("Subject type", "type", cx.param("type")).placeholder("all"))
        (ui::field("Context (JSON)", "context", cx.param("context")))
        button.primary { "Show" }
    };
    let form = ui::search(cx, WHO, &fields);
    if cx.param("permission").is_empty() || cx.param("resource").is_empty() {
        let hint = "You get every subject that had the permission, when, through which path, and who approved it. For one whole \
                    day, enter it as both From and Until, such as `last Tuesday`.";
        return Ok(page(cx, &form, &ui::empty("Enter a permission and a resource", hint)).into());
    }
    let shown = parameters::page(cx, "skip", ui::PAGE_SIZE)?;
    let Answer { asked_from, period, found } = match ask(cx).await {
        Ok(answer) => answer,
        Err(error) => return beside_form(error, |problem| page(cx, &form, problem)),
    };
    let subjects: Vec<&[PastAccess]> = found.chunk_by(|one, other| name(one) == name(other)).collect();
    // Other pages and the file keep the period, which would otherwise move with the clock.
    let link = |path: &str, skip: usize| {
        let [from, until] = [asked_from, period.until].map(|time| time.to_string());
        let skip = if skip == 0 { String::new() } else { skip.to_string() };
        let kept = ["permission", "resource", "type", "context", times::ZONE].map(|name| (name, cx.param(name)));
        cx.url(path, &[&kept[..], &[("from", &*from), ("until", &*until), ("skip", &*skip)][..]].concat())
    };
    let [from, until] = [period.from, period.until].map(|time| ui::time(Some(&wire_timestamp(time))));
    let body = html! {
        @if period.from > asked_from { (ui::notice(Tone::Warn, &ui::prose(&wording::short_history(period.from)))) }
        p { "Subjects with this permission from " (from) " until " (until) ": " strong { (subjects.len()) } }
        @if subjects.is_empty() { (ui::empty("No subject had this permission", "Try a longer period, or check the resource's spelling.")) }
        @else { (ui::card("Who could", &timeline::draw(cx, subjects.iter().skip(shown.start).take(shown.len()).copied(), period))) }
        @if shown.start > 0 || shown.end < subjects.len() {
            nav.row aria-label="Pages" {
                @if shown.start > 0 { a.button href=(link(WHO, shown.start.saturating_sub(shown.len()))) { "Previous" } }
                @if shown.end < subjects.len() { a.button href=(link(WHO, shown.end)) { "Next" } }
            }
        }
    };
    Ok(page(cx, &form, &body).actions(html! { a.button href=(link(CSV, 0)) download { "Download CSV" } }).into())
}

pub(super) async fn csv(cx: &Context) -> Outcome {
    const HEADER: [&str; 14] = [
        "subject",
        "permission",
        "resource",
        "from",
        "until",
        "depends on",
        "except",
        "path",
        "grants",
        "granted by",
        "requests",
        "approvers",
        "period from",
        "period until",
    ];
    let Answer { period, found, .. } = ask(cx).await?;
    let cells = |access: &PastAccess| {
        let PastAccess { interval, grants, .. } = access;
        let subject = interval.subject.clone().unwrap_or_default();
        let steps = interval.steps.iter().map(|step| step.trim()).chain(interval.truncated.then_some("…"));
        let each = |cell: fn(&GrantSource) -> Vec<String>| {
            grants.iter().flat_map(|source| cell(source)).collect::<Vec<_>>().join("; ")
        };
        vec![
            subject.subject,
            cx.param("permission").to_owned(),
            cx.param("resource").to_owned(),
            time(interval.since.as_ref()).unwrap_or(period.from).to_string(),
            time(interval.until.as_ref()).unwrap_or(period.until).to_string(),
            subject.missing.join("; "),
            subject.excluded.into_iter().map(|one| one.subject).collect::<Vec<_>>().join("; "),
            steps.collect::<Vec<_>>().join("; "),
            each(|source| vec![source.grant.id.clone()]),
            each(|source| vec![caller_text(source.grant.granted_by.as_ref())]),
            each(|source| source.requests.iter().map(|request| request.id.clone() + emergency(request)).collect()),
            each(|source| {
                source.requests.iter().flat_map(timeline::approvers).map(|by| caller_text(Some(by))).collect()
            }),
            period.from.to_string(),
            period.until.to_string(),
        ]
    };
    let rows = found.iter().map(cells).collect();
    download::csv_of("who-could.csv", &HEADER, rows).await
}

/// Returns the note that tells emergency access, which has no approvers, from a request that needed none.
fn emergency(request: &v1::AccessRequest) -> &'static str {
    match request.r#use() {
        Use::Unspecified => "",
        Use::ToReview => " (emergency: not reviewed)",
        Use::Right => " (emergency: justified)",
        Use::Wrong => " (emergency: not justified)",
    }
}

async fn ask(cx: &Context) -> Result<Answer, Error> {
    let now = cx.service.wall_time();
    let typed_until = times::field(cx, "until")?;
    // Today ends now.
    let last = typed_until.map(times::Span::last).filter(|last| *last < now);
    let until = last.unwrap_or(now);
    let asked_from = match (times::field(cx, "from")?, typed_until) {
        (Some(span), _) => span.start,
        (None, _) if !cx.param("from").is_empty() => now,
        (None, Some(day)) if day.start < day.end => day.start,
        (None, _) => until.minus_ms(DEFAULT_PERIOD_MS),
    };
    if asked_from > until {
        return Err(error::invalid("from", "the start is after the end, or in the future: give an earlier time"));
    }
    let lookup = |from: Timestamp| {
        let message = v1::LookupPastSubjectsRequest {
            tenant: cx.tenant.clone(),
            permission: cx.param("permission").to_owned(),
            resource: cx.param("resource").to_owned(),
            subject_type: cx.param("type").to_owned(),
            context: cx.param("context").to_owned(),
            first: (from < until).then(|| at(from)),
            last: last.map(at),
            include_grants: true,
        };
        Box::pin(cx.service.lookup_past_access(cx.request_within(message, download::DEADLINE)))
    };
    let mut from = asked_from;
    let mut found = lookup(from).await;
    if let Some(begins) = found.as_ref().err().and_then(history_start).filter(|begins| *begins <= until) {
        from = begins;
        found = lookup(from).await;
    }
    Ok(Answer { asked_from, period: Period { from, until }, found: found? })
}

fn history_start(error: &Error) -> Option<Timestamp> {
    if let Some(Cause::HistoryBegins(begins)) = error.details().cause { Some(begins) } else { None }
}
