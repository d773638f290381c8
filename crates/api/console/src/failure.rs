//! Shows an error as a page or, for the script, as a fragment that goes into the form.

use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use maud::{Html, html};
use portcullis_service::{Code, Error};

use crate::context::KEY;
use crate::cookies::random_token;
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{Context, HOME, Page, Prefix, layout};

/// Marks a response as a fragment. Its value is the form's next idempotency key, or empty to keep the present one.
const FRAGMENT: &str = "portcullis-fragment";

pub(crate) fn signed_in(cx: &Context, error: &Error) -> Response {
    let is_unknown = cx.visit.is_post() && cx.unavailable.is_none() && is_unknown(error);
    let shown = if is_unknown { ui::unknown_outcome() } else { ui::problem(error) };
    let (status, title) = describe(error);
    if cx.visit.is_scripted() {
        // The cluster remembers a refusal under its key, so a corrected form needs a new one.
        let is_settled = status.is_client_error() && cx.visit.is_post();
        return fragment(status, shown, &if is_settled { random_token() } else { String::new() });
    }
    let is_repeatable = cx.visit.is_post() && status.is_server_error() && cx.visit.form.find(KEY).is_some();
    let body = html! {
        (shown)
        div.row {
            @if is_repeatable {
                form method="post" action=(cx.visit.url(cx.visit.target(), &[])) {
                    @for (name, value) in cx.visit.form.pairs() { (ui::hidden(name, value)) }
                    (ui::submit("Send again", Tone::Info))
                }
            } @else if status.is_server_error() {
                a.button.primary href=(cx.visit.url(cx.visit.target(), &[])) { "Try again" }
            }
            @if status == StatusCode::SERVICE_UNAVAILABLE {
                a.button href=(cx.url("/ui/cluster", &[])) { "See the cluster" }
            } @else if error.details().reason.as_deref() == Some("TENANT_NOT_FOUND") {
                a.button href=(cx.visit.url("/ui/tenants", &[])) { "Switch tenant" }
            } @else {
                a.button href=(cx.url(HOME, &[])) { "Go to My access" }
            }
        }
    };
    layout::signed_in(cx, &Page::new(if is_unknown { "Outcome unknown" } else { title }, body).status(status))
}

pub(crate) fn signed_out(prefix: &Prefix, visit: Option<&Visit>, error: &Error) -> Response {
    let (status, title) = describe(error);
    if visit.is_some_and(Visit::is_scripted) {
        return fragment(status, ui::problem(error), "");
    }
    let body = html! { (ui::problem(error)) a.button href=(prefix.before(HOME)) { "Start again" } };
    layout::signed_out(prefix, None, &Page::new(title, body).status(status))
}

pub(crate) fn fragment(status: StatusCode, content: Html, next_key: &str) -> Response {
    let mut response = layout::respond(status, content);
    response.headers_mut().insert(FRAGMENT, HeaderValue::try_from(next_key).expect("INVARIANT: a key is printable"));
    response
}

fn is_unknown(error: &Error) -> bool {
    let details = error.details();
    matches!(details.code, Code::DeadlineExceeded | Code::Internal)
        || matches!(details.reason.as_deref(), Some("OUTCOME_UNKNOWN" | "NODE_FAILED"))
}

fn describe(error: &Error) -> (StatusCode, &'static str) {
    match error.details().code {
        Code::InvalidArgument | Code::OutOfRange => (StatusCode::BAD_REQUEST, "Invalid request"),
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "Sign-in failed"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "Not permitted"),
        Code::NotFound => (StatusCode::NOT_FOUND, "Not found"),
        Code::AlreadyExists | Code::FailedPrecondition => (StatusCode::CONFLICT, "Refused"),
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "Limit reached"),
        Code::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "Internal error"),
        Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "Unavailable"),
        Code::DeadlineExceeded => (StatusCode::GATEWAY_TIMEOUT, "Timed out"),
    }
}
