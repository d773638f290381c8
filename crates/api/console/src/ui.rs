//! The components that pages are built from. `assets/components.css` styles them.

mod form;
mod value;

use std::ops::Range;

use maud::{Html, html};
use portcullis_service::Error;

use crate::{Context, wording};
pub(crate) use form::{confirm, field, form, hidden, search, submit, time_label, zone};
pub(crate) use value::{
    actor, countdown, duration, grant_end, grant_state, grant_state_text, id, ids, in_force, time, time_text,
    with_times,
};

/// The number of rows on a page of a list.
pub(crate) const PAGE_SIZE: u32 = 25;

/// The colour of a component. Its text must say the same.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Neutral,
    Info,
    Good,
    Warn,
    Bad,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Info => "info",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

pub(crate) fn card(title: &str, body: &Html) -> Html {
    html! { section.card { @if !title.is_empty() { h2 { (title) } } (body) } }
}

/// Returns a table. An empty heading marks the column of buttons.
pub(crate) fn table(label: &str, headings: &[&str], rows: &Html) -> Html {
    html! {
        div.table role="group" aria-label=(label) tabindex="0" {
            table {
                thead { tr {
                    @for heading in headings {
                        th scope="col" { @if heading.is_empty() { span.sr-only { "Actions" } } @else { (heading) } }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

/// Returns the links to the first and the next page of the list whose token is in the query's field `param`.
pub(crate) fn pager(cx: &Context, param: &str, next_token: &str) -> Html {
    let is_first = cx.param(param).is_empty();
    html! {
        @if !is_first || !next_token.is_empty() {
            div.pager {
                @if !is_first { a.button.small href=(cx.url_with(param, "")) { "First page" } }
                @if !next_token.is_empty() { a.button.small rel="next" href=(cx.url_with(param, next_token)) { "Next page" } }
            }
        }
    }
}

/// Returns the position in a list of `total` rows, and links to the pages around it. The query's field `param` is the offset.
pub(crate) fn offset_pager(cx: &Context, param: &str, shown: Range<usize>, total: usize) -> Html {
    open_ended_pager(cx, param, shown, total, false)
}

/// Like [`offset_pager`], but does not show a total that is only a lower bound.
pub(crate) fn open_ended_pager(
    cx: &Context,
    param: &str,
    shown: Range<usize>,
    total: usize,
    is_lower_bound: bool,
) -> Html {
    let link = |skip: usize| cx.url_with(param, &if skip == 0 { String::new() } else { skip.to_string() });
    let previous_end = if is_lower_bound { shown.start } else { shown.start.min(total) };
    html! {
        @if shown.start > 0 || shown.end < total {
            div.pager {
                span.muted.small {
                    @if shown.start < total { (shown.start + 1) "–" (shown.end.min(total)) @if !is_lower_bound { " of " (total) } }
                    @else { "This page is past the end of the list." }
                }
                @if shown.start > 0 { a.button.small rel="prev" href=(link(previous_end.saturating_sub(shown.len()))) { "Previous page" } }
                @if shown.end < total { a.button.small rel="next" href=(link(shown.end)) { "Next page" } }
            }
        }
    }
}

pub(crate) fn is_empty(html: &Html) -> bool {
    html.clone().into_string().is_empty()
}

/// Returns labelled values, without those that are empty.
pub(crate) fn facts(facts: &[(&str, Html)]) -> Html {
    html! { dl.facts { @for (label, value) in facts { @if !is_empty(value) { div { dt { (label) } dd { (value) } } } } } }
}

/// Returns links to sibling views: each has a label, a URL, and whether it is the current one.
pub(crate) fn tabs(tabs: &[(&str, String, bool)]) -> Html {
    html! {
        nav.tabs aria-label="Views" {
            @for (label, url, is_current) in tabs { a href=(url) aria-current=[is_current.then_some("page")] { (label) } }
        }
    }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Html {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

pub(crate) fn notice(tone: Tone, body: &Html) -> Html {
    html! { div class={ "notice " (tone.class()) } { (body) } }
}

pub(crate) fn empty(title: &str, hint: &str) -> Html {
    html! { div.empty { strong { (title) } @if !hint.is_empty() { p.muted { (prose(hint)) } } } }
}

pub(crate) fn problem(error: &Error) -> Html {
    let (field, problem) = wording::parts(error);
    html! {
        div.notice.bad role="alert" data-field=[field.as_ref().map(|field| &field.name)] {
            @if let Some(field) = &field { strong data-field-label { (field.label) } ": " (clause(&problem)) } @else { (prose(&problem)) }
        }
    }
}

/// Returns a message as a sentence, with the text between backticks as code.
pub(crate) fn prose(text: &str) -> Html {
    let begins_with_name = text.split(' ').next().is_some_and(|word| word.trim_end_matches(':').contains(':'));
    let mut text = text.to_owned();
    if !begins_with_name && let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    clause(&text)
}

/// Like [`prose`], for the rest of a sentence.
fn clause(text: &str) -> Html {
    html! {
        @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (with_times(part)) } }
        @if !text.ends_with(['.', '?', '…']) { "." }
    }
}

/// Returns the notice for a write that may or may not have been applied.
pub(crate) fn unknown_outcome() -> Html {
    html! {
        div.notice.warn role="alert" {
            strong { "The outcome is unknown." }
            " The change may or may not have been made. Send the form again unchanged to find out; it takes effect at most once."
        }
    }
}
