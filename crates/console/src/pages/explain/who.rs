//! Draws who had a permission during a period, with one bar for each interval and path.

use futures::{StreamExt, TryStreamExt, stream};
use maud::{Markup, html};
use portcullis_model::Timestamp;
use portcullis_service::Error;
use portcullis_service::error::Cause;
use portcullis_wire::{self as wire, v1, wire_timestamp};

use super::{CHECK, WHO, at, beside_form, page};
use crate::pages::access::name_link;
use crate::pages::parameters::{now, offset, timestamp};
use crate::ui::{self, Tone};
use crate::{Context, Outcome};

const DEFAULT_PERIOD_MS: u64 = 3_600_000;
/// The width of the timeline in the units of its drawing.
const WIDTH: i64 = 1_000;
/// The width of the shortest bar, so that a moment of access is visible.
const BAR_MIN: i64 = 5;

#[derive(Clone, Copy)]
struct Period {
    from: Timestamp,
    until: Timestamp,
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let fields = html! {
        (ui::field("Permission", "permission", cx.param("permission")).placeholder("view").required())
        (ui::field("Resource", "resource", cx.param("resource")).placeholder("document:plan").required())
        (ui::field("From", "from", cx.param("from")).placeholder("1h ago"))
        (ui::field("Until", "until", cx.param("until")).placeholder("now"))
        (ui::field("Subject type", "type", cx.param("type")).placeholder("all"))
        (ui::field("Context (JSON)", "context", cx.param("context")))
        button.primary { "Show" }
    };
    let form = ui::search(cx, WHO, &fields);
    if cx.param("permission").is_empty() || cx.param("resource").is_empty() {
        let hint = "You get every subject that had the permission, when, and through which path.";
        return Ok(page(cx, &form, &ui::empty("Enter a permission and a resource", hint)).into());
    }
    match result(cx).await {
        Ok(body) => Ok(page(cx, &form, &body).into()),
        Err(error) => beside_form(error, |problem| page(cx, &form, problem)),
    }
}

async fn result(cx: &Context) -> Result<Markup, Error> {
    let last = timestamp(cx, "until")?;
    let skip = offset(cx)?;
    let size = ui::PAGE_SIZE as usize;
    let until = last.unwrap_or_else(|| now(cx));
    let mut period = Period { from: timestamp(cx, "from")?.unwrap_or(until.minus_ms(DEFAULT_PERIOD_MS)), until };
    let message = |from| v1::LookupPastSubjectsRequest {
        tenant: cx.tenant.clone(),
        permission: cx.param("permission").to_owned(),
        resource: cx.param("resource").to_owned(),
        subject_type: cx.param("type").to_owned(),
        context: cx.param("context").to_owned(),
        first: Some(at(from)),
        last: last.map(at),
    };
    let mut parts = Box::pin(cx.service.lookup_past_subjects(cx.request(message(period.from)))).await;
    let begins = parts.as_ref().err().and_then(history_start).filter(|begins| *begins <= until);
    if let Some(begins) = begins {
        period.from = begins;
        parts = Box::pin(cx.service.lookup_past_subjects(cx.request(message(begins)))).await;
    }
    let parts = parts?;
    let mut intervals = parts.map_ok(|part| stream::iter(part.subjects).map(Ok::<_, Error>)).try_flatten().boxed();
    let mut found = Vec::new();
    let mut seen = 0;
    while found.len() <= size
        && let Some(one) = intervals.try_next().await?
    {
        found.extend((seen >= skip).then_some(one));
        seen += 1;
    }
    let has_more = found.len() > size;
    found.truncate(size);
    found.sort_by(|one, other| name(one).cmp(name(other)));
    // Later pages keep the period, which would otherwise move with the clock.
    let link = |skip: usize| {
        let from = period.from.to_string();
        let until = period.until.to_string();
        let skip = skip.to_string();
        let kept = ["permission", "resource", "type", "context"].map(|name| (name, cx.param(name)));
        cx.url(WHO, &[&kept[..], &[("from", &*from), ("until", &*until), ("skip", &*skip)][..]].concat())
    };
    Ok(html! {
        @if begins.is_some() {
            (ui::notice(Tone::Info, &html! { "The retained history begins at " (ui::time(Some(&wire_timestamp(period.from)))) ", so this period does too." }))
        }
        @if found.is_empty() { (ui::empty("No subject had this permission", "Try a longer period, or check the resource's spelling.")) }
        @else { (ui::card("Who could", &draw(cx, &found, period))) }
        @if skip > 0 || has_more {
            nav.row aria-label="Pages" {
                @if skip > 0 { a.button href=(link(skip.saturating_sub(size))) { "Previous" } }
                @if has_more { a.button href=(link(skip + size)) { "Next" } }
            }
        }
    })
}

fn history_start(error: &Error) -> Option<Timestamp> {
    if let Some(Cause::HistoryBegins(begins)) = error.details().cause { Some(begins) } else { None }
}

fn name(one: &v1::PastSubject) -> &str {
    one.subject.as_ref().map_or("", |found| &found.subject)
}

fn draw(cx: &Context, found: &[v1::PastSubject], period: Period) -> Markup {
    html! {
        div.timeline {
            div.axis { (ui::time(Some(&wire_timestamp(period.from)))) (ui::time(Some(&wire_timestamp(period.until)))) }
            @for intervals in found.chunk_by(|one, other| name(one) == name(other)) {
                details {
                    summary {
                        (ui::id(name(&intervals[0])))
                        svg viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true" {
                            @for one in intervals { (bar(one, period)) }
                        }
                    }
                    ul { @for one in intervals { li { (describe(cx, one, period)) } } }
                }
            }
            p.muted.small { "Open a row for its times and paths. An amber bar depends on a caveat." }
        }
    }
}

fn time(timestamp: Option<&v1::Moment>) -> Option<Timestamp> {
    wire::timestamp("time", timestamp?.time.as_ref()?).ok()
}

fn bar(one: &v1::PastSubject, Period { from, until }: Period) -> Markup {
    let position =
        |time: Timestamp| ((time.0 - from.0).saturating_mul(WIDTH) / (until.0 - from.0).max(1)).clamp(0, WIDTH);
    let start = time(one.since.as_ref()).map_or(0, position).min(WIDTH - BAR_MIN);
    let end = time(one.until.as_ref()).map_or(WIDTH, position);
    let is_conditional = one.subject.as_ref().is_some_and(|found| !found.missing.is_empty());
    html! { rect.depends[is_conditional] x=(start) width=((end - start).max(BAR_MIN)) height="10" {} }
}

fn describe(cx: &Context, one: &v1::PastSubject, period: Period) -> Markup {
    let since = time(one.since.as_ref());
    let until = time(one.until.as_ref());
    let at = since.unwrap_or(period.from).to_string();
    let subject = one.subject.clone().unwrap_or_default();
    let check_params = ["permission", "resource", "context"].map(|name| (name, cx.param(name)));
    let explain = cx.url(CHECK, &[&check_params[..], &[("subject", name(one)), ("at", &*at)][..]].concat());
    html! {
        p {
            "From " @if let Some(since) = since { (ui::time(Some(&wire_timestamp(since)))) } @else { "before the period" }
            " until " @if let Some(until) = until { (ui::time(Some(&wire_timestamp(until)))) } @else { "the end of the period" } ". "
            @if !subject.missing.is_empty() { "Depends on " (subject.missing.join(", ")) ". " }
            @if !name(one).ends_with(":*") { a href=(explain) { "Explain" } }
        }
        @if !subject.excluded.is_empty() {
            p {
                "Except " @for excluded in subject.excluded.iter().take(ui::PAGE_SIZE as usize) { (name_link(cx, &excluded.subject)) " " }
                @if subject.excluded.len() > ui::PAGE_SIZE as usize { "and others" }
            }
        }
        pre.code tabindex="0" { (one.steps.join("\n")) @if one.truncated { "\n…" } }
    }
}
