//! The Explain page: why a check has its decision, and who could have passed it.

mod graph;
mod missing;
mod nearby;
mod steps;
mod timeline;
mod who;

use maud::{Html, html};
use portcullis_service::{Code, Error, Explained, Guarded};
use portcullis_wire::v1::consistency::Mode;
use portcullis_wire::v1::{self, Decision};
use portcullis_wire::wire_timestamp;

use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, Reply, Route, times};

const CHECK: &str = "/ui/explain";
const WHO: &str = "/ui/explain/who";

pub(super) const ROUTES: &[Route] = &[
    Route::get(CHECK, |cx| Box::pin(show(cx))),
    Route::get(WHO, |cx| Box::pin(who::show(cx))),
    Route::get(who::CSV, |cx| Box::pin(who::csv(cx))),
];

async fn show(cx: &Context) -> Outcome {
    let item = item(cx);
    let v1::CheckItem { subject, permission, resource, context } = &item;
    let fields = html! {
        (ui::field("Subject", "subject", subject).placeholder("user:alice").required())
        (ui::field("Permission", "permission", permission).placeholder("view").required())
        (ui::field("Resource", "resource", resource).placeholder("document:plan").required())
        (ui::field(&ui::time_label(cx, "At"), "at", cx.param("at")).placeholder("now, or 2h ago"))
        (ui::zone(cx))
        (ui::field("Context (JSON)", "context", context))
        button.primary { "Explain" }
    };
    let form = ui::search(cx, CHECK, &fields);
    if [subject, permission, resource].iter().any(|value| value.is_empty()) {
        let hint = "You get the decision, and the path that allows it or everything that was tried.";
        return Ok(page(cx, &form, &ui::empty("Enter a subject, a permission and a resource", hint)).into());
    }
    let nearby = Box::pin(nearby::grants(cx, &item)).await;
    match explain(cx, item.clone()).await {
        Ok(found) => Ok(Reply::Guarded(found.map(|found| page(cx, &form, &result(cx, &item, &found, &nearby))))),
        Err(error) => beside_form(error, |problem| page(cx, &form, problem)),
    }
}

/// Returns the check that the form describes.
pub(super) fn item(cx: &Context) -> v1::CheckItem {
    let [subject, permission, resource, context] =
        ["subject", "permission", "resource", "context"].map(|name| cx.param(name).to_owned());
    v1::CheckItem { subject, permission, resource, context }
}

async fn explain(cx: &Context, item: v1::CheckItem) -> Result<Guarded<Explained>, Error> {
    let consistency = times::field(cx, "at")?.map(|span| at(span.start));
    let message =
        v1::ExplainRequest { tenant: cx.tenant.clone(), item: Some(item), consistency, relationships: Vec::new() };
    Box::pin(cx.service.explain_in_steps(cx.request(message))).await
}

fn at(time: portcullis_model::Timestamp) -> v1::Consistency {
    v1::Consistency { mode: Some(Mode::AtExactTime(wire_timestamp(time))) }
}

/// Shows an error that other input would fix below the form, which keeps its values.
pub(super) fn beside_form(error: Error, page: impl FnOnce(&Html) -> Page) -> Outcome {
    match error.details().code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange | Code::ResourceExhausted => {
            Ok(page(&ui::problem(&error)).status(axum::http::StatusCode::BAD_REQUEST).into())
        }
        _ => Err(error),
    }
}

fn page(cx: &Context, form: &Html, body: &Html) -> Page {
    let kept = ["permission", "resource", "context"].map(|name| (name, cx.param(name)));
    let tabs =
        [("Check", CHECK), ("Who could", WHO)].map(|(label, path)| (label, cx.url(path, &kept), cx.path() == path));
    Page::new("Explain", html! { div.stack { (ui::tabs(&tabs)) (form) (body) } })
        .lead("See why access is allowed or denied, now or in the past.")
}

fn result(cx: &Context, item: &v1::CheckItem, explained: &Explained, nearby: &[v1::Grant]) -> Html {
    let found = &explained.response;
    let evaluation = found.evaluation.clone().unwrap_or_default();
    let is_past = evaluation.as_of.is_some();
    let verb = match found.decision() {
        Decision::Allow => {
            if is_past {
                "had"
            } else {
                "has"
            }
        }
        Decision::Conditional => {
            if is_past {
                "may have had"
            } else {
                "may have"
            }
        }
        Decision::Deny | Decision::Unspecified => {
            if is_past {
                "did not have"
            } else {
                "does not have"
            }
        }
    };
    let (tone, word) = verdict(found.decision());
    let verdict = html! {
        p.verdict { strong { (word) } }
        p {
            (ui::id(&item.subject)) " " (verb) " " (ui::id(&item.permission)) " on " (ui::id(&item.resource))
            @if is_past { " at " (ui::time(evaluation.as_of.as_ref())) } "."
            @if !found.missing.is_empty() { " Add to the context: " (found.missing.join(", ")) "." }
        }
        p.small { "Decided by node " (evaluation.node) " at revision " (evaluation.position.unwrap_or_default().revision) "." }
    };
    html! { (ui::notice(tone, &verdict)) (reasons(cx, item, explained)) (nearby::card(cx, nearby, explained)) }
}

pub(super) fn verdict(decision: Decision) -> (Tone, &'static str) {
    match decision {
        Decision::Allow => (Tone::Good, "Allowed"),
        Decision::Conditional => (Tone::Warn, "Conditional"),
        Decision::Deny | Decision::Unspecified => (Tone::Bad, "Denied"),
    }
}

/// Returns the path of a decision, or what is missing and what was tried.
pub(super) fn reasons(cx: &Context, item: &v1::CheckItem, explained: &Explained) -> Html {
    let found = &explained.response;
    let steps = steps::nest(&explained.steps);
    let title = if found.decision() == Decision::Allow { "Path" } else { "What was tried" };
    html! {
        @if found.decision() == Decision::Deny { (missing::card(cx, item, &steps, explained)) }
        (ui::card(title, &graph::draw(cx, &steps::tree(item, found.decision(), &steps))))
        @if found.truncated { (ui::notice(Tone::Info, &html! { "The explanation is too long to show in full. The decision is exact." })) }
        details.card { summary { "Steps as text" } pre.code tabindex="0" { (found.steps.join("\n")) } }
    }
}
