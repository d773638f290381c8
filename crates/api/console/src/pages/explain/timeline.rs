//! Draws who had a permission during a period, with one bar for each interval.

use maud::{Html, html};
use portcullis_model::Timestamp;
use portcullis_service::spreadsheet::decisions;
use portcullis_service::{GrantSource, PastAccess, Statement, paths};
use portcullis_wire::v1::access_request::Use;
use portcullis_wire::{self as wire, v1, wire_timestamp};

use super::CHECK;
use crate::pages::access::{name_link, record_link};
use crate::pages::approvals::card;
use crate::{Context, ui};

/// The width of the timeline in the units of its drawing.
const WIDTH: i64 = 1_000;
/// The width of the shortest bar, so that a moment of access is visible.
const BAR_MIN: i64 = 5;
/// The most relationships and grants that a sentence names.
const WAYS_MAX: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Period {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
}

/// `subjects` are the intervals of one subject after another.
pub(super) fn draw<'a>(cx: &Context, subjects: impl Iterator<Item = &'a [PastAccess]>, period: Period) -> Html {
    html! {
        div.timeline {
            div.axis { (ui::time(Some(&wire_timestamp(period.from)))) (ui::time(Some(&wire_timestamp(period.until)))) }
            @for intervals in subjects {
                details open {
                    summary {
                        (ui::id(name(&intervals[0])))
                        svg viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true" {
                            @for one in intervals { (bar(&one.interval, period)) }
                        }
                    }
                    ul { @for one in intervals { li { (describe(cx, one, period)) } } }
                }
            }
            p.muted.small { "An amber bar depends on a caveat or on the groups in a token, or its check fails." }
        }
    }
}

pub(super) fn name(one: &PastAccess) -> &str {
    one.interval.subject.as_ref().map_or("", |found| &found.subject)
}

pub(super) fn time(moment: Option<&v1::Moment>) -> Option<Timestamp> {
    wire::timestamp("time", moment?.time.as_ref()?).ok()
}

/// Returns who approved a request before its access began. Emergency access is reviewed only afterwards.
pub(super) fn approvers(request: &v1::AccessRequest) -> impl Iterator<Item = &v1::Actor> {
    decisions(request, v1::Verdict::Approve).filter_map(|review| review.by.as_ref())
}

fn bar(one: &v1::PastSubject, Period { from, until }: Period) -> Html {
    let position =
        |time: Timestamp| ((time.0 - from.0).saturating_mul(WIDTH) / (until.0 - from.0).max(1)).clamp(0, WIDTH);
    let start = time(one.since.as_ref()).map_or(0, position).min(WIDTH - BAR_MIN);
    let end = time(one.until.as_ref()).map_or(WIDTH, position);
    let is_conditional = one.subject.as_ref().is_some_and(|found| !found.missing.is_empty());
    html! { rect.depends[is_conditional] x=(start) width=((end - start).max(BAR_MIN)) height="10" {} }
}

fn describe(cx: &Context, access: &PastAccess, period: Period) -> Html {
    let one = &access.interval;
    let since = time(one.since.as_ref());
    let until = time(one.until.as_ref());
    let at = since.unwrap_or(period.from).to_string();
    let subject = one.subject.clone().unwrap_or_default();
    let check_params = ["permission", "resource", "context"].map(|name| (name, cx.param(name)));
    let explain = cx.url(CHECK, &[&check_params[..], &[("subject", name(access)), ("at", &*at)][..]].concat());
    html! {
        p {
            "From " @if let Some(since) = since { (ui::time(Some(&wire_timestamp(since)))) } @else { "before the period" }
            " until " @if let Some(until) = until { (ui::time(Some(&wire_timestamp(until)))) } @else { "the end of the period" } ". "
            @if !subject.missing.is_empty() { "Depends on " (subject.missing.join(", ")) ". " }
            @if !name(access).ends_with(":*") { a href=(explain) { "Explain" } }
        }
        @if !subject.excluded.is_empty() {
            p {
                "Except " @for excluded in subject.excluded.iter().take(ui::PAGE_SIZE as usize) { (name_link(cx, &excluded.subject)) " " }
                @if subject.excluded.len() > ui::PAGE_SIZE as usize { "and others" }
            }
        }
        (how(access))
        @for source in &access.grants { (origin(cx, source)) }
        details {
            summary.muted.small { "Evaluation steps" }
            pre.code.wrapped { @for step in &one.steps { (ui::with_times(step)) "\n" } @if one.truncated { "…" } }
        }
    }
}

/// Says in a sentence which relationships and grants gave the access.
fn how(access: &PastAccess) -> Html {
    let through = |holder: &str| html! { @if holder != name(access) { " through " (ui::id(holder)) } };
    let way = |statement: &Statement| match statement {
        Statement::Has { userset, subject, .. } => {
            let (object, relation) = userset.split_once('#')?;
            Some(html! { "as " (ui::id(relation)) " of " (ui::id(object)) (through(subject)) })
        }
        Statement::Grant { grant, .. } => Some(
            html! { "with the role " (ui::id(grant.role.as_str())) " on " (ui::id(&grant.scope)) (through(&grant.subject)) },
        ),
        Statement::Itself(object) => Some(html! { "by being " (ui::id(object)) }),
        _ => None,
    };
    let ways: Vec<Html> = paths(&access.steps).filter_map(way).collect();
    html! {
        @if !ways.is_empty() {
            p {
                "Had access "
                @for (index, way) in ways.iter().take(WAYS_MAX).enumerate() { @if index > 0 { ", and " } (way) }
                @if ways.len() > WAYS_MAX { ", and in " (ways.len() - WAYS_MAX) " more ways" }
                "."
            }
        }
    }
}

fn origin(cx: &Context, GrantSource { grant, requests }: &GrantSource) -> Html {
    html! {
        @if requests.is_empty() {
            p { "Grant " (record_link(cx, "grant", &grant.id)) " was given without a request by " (ui::actor(grant.granted_by.as_ref())) "." }
        }
        @for (index, request) in requests.iter().enumerate() {
            p {
                a href=(card::url(cx, &request.id)) { @if index == 0 { "Request " } @else { "Renewal " } (request.id) }
                @match request.r#use() {
                    Use::Unspecified if request.reviews.is_empty() => " was approved by its entitlement, without a reviewer",
                    Use::Unspecified => {
                        " was approved by "
                        @for (index, by) in approvers(request).enumerate() { @if index > 0 { " and " } (ui::actor(Some(by))) }
                    },
                    Use::ToReview => " was emergency access, whose review is not complete",
                    Use::Right => " was emergency access, later found justified",
                    Use::Wrong => " was emergency access, later found not justified",
                }
                "."
            }
        }
    }
}
