//! Takes a request through the checks that all pages share: its origin, its session and its CSRF token.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, CACHE_CONTROL};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use portcullis_model::limit;
use portcullis_service::SessionUser;
use portcullis_service::{Code, Error, error};

use crate::session::{self, Session};
use crate::visit::Visit;
use crate::{Console, Context, Outcome, Prefix, assets, failure, notices, pages, sign_in};

/// The largest form of a verified user: a message in which every byte is percent-encoded.
const FORM_BYTES_MAX: usize = 3 * limit::MESSAGE_BYTES_MAX;
/// The largest form of any other visitor.
const UNVERIFIED_FORM_BYTES_MAX: usize = 32 * 1_024;
/// The one page that is shown when the session cannot be verified.
const CLUSTER: &str = "/ui/cluster";
/// The pages that are about the whole cluster, whichever tenant is selected.
const ROOT_PAGES: [&str; 4] = [CLUSTER, "/ui/cluster/backup", "/ui/tenants", "/ui/access/keys"];

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with the console's own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(crate) async fn serve(State(console): State<Arc<Console>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let mut response = if [Method::GET, Method::HEAD, Method::POST].contains(&head.method) {
        match Prefix::of(&console, &head.headers) {
            Ok(prefix) => {
                let answered = Box::pin(answer(console, head, prefix.clone(), body)).await;
                answered.unwrap_or_else(|error| failure::signed_out(&prefix, None, &error))
            }
            Err(error) => failure::signed_out(&Prefix::default(), None, &error),
        }
    } else {
        (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET, HEAD, POST")]).into_response()
    };
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

async fn answer(console: Arc<Console>, head: Parts, prefix: Prefix, body: Body) -> Result<Response, Error> {
    if let Some(asset) = assets::find(&head.uri) {
        return Ok(asset);
    }
    check_origin(&console, &head)?;
    let mut visit = Visit::new(console, head, prefix)?;
    portcullis_wire::tenant(visit.query.get("tenant")).map_err(error::field)?;
    if let Some(step) = sign_in::SessionAction::of(&visit) {
        visit.receive(body, UNVERIFIED_FORM_BYTES_MAX).await?;
        return Ok(step.run(&visit).await);
    }
    let Some(session) = Session::read(&visit) else { return Ok(sign_in::require(&visit, None)) };
    let verified = match verify(&visit, &session).await {
        Err(error) if session::has_ended(&error) => return Ok(sign_in::require(&visit, Some(&error))),
        verified => verified,
    };
    let mut cx = Context::new(visit, session, verified);
    let received =
        cx.visit.receive(body, if cx.unavailable.is_none() { FORM_BYTES_MAX } else { UNVERIFIED_FORM_BYTES_MAX }).await;
    // The cluster page is needed most during an outage.
    if let Some(error) = cx.unavailable.as_ref()
        && cx.path() != CLUSTER
    {
        return Ok(failure::signed_in(&cx, error));
    }
    // Reading them would take a page of the root to the tenant's shard, and a download has no place for them.
    if !cx.visit.is_post() && !ROOT_PAGES.contains(&cx.path()) && !cx.path().contains('.') {
        cx.notices = Box::pin(notices::read(&cx)).await;
    }
    Ok(match run(&cx, received).await {
        Ok(reply) => reply.respond(&cx),
        Err(error) if error.details().code == Code::Unauthenticated => sign_in::require(&cx.visit, Some(&error)),
        Err(error) => failure::signed_in(&cx, &error),
    })
}

/// Verifies the session in the shard that has the page's data, which takes the request there.
async fn verify(visit: &Visit, session: &Session) -> Result<SessionUser, Error> {
    let tenant = visit.query.get("tenant");
    let service = &visit.console.service;
    if !(service.is_sharded() && ROOT_PAGES.contains(&visit.head.uri.path())) {
        return session.verify(visit, tenant).await;
    }
    let user = session.verify(visit, "system").await?;
    Ok(SessionUser { tenant: portcullis_wire::tenant(tenant).map_err(error::field)?.to_string(), ..user })
}

async fn run(cx: &Context, received: Result<(), Error>) -> Outcome {
    received?;
    cx.session.check_csrf(&cx.visit)?;
    let missing =
        || Error::without_reason(Code::NotFound, format!("there is no page `{:.200}`: check the link", cx.path()));
    pages::find(cx.visit.is_post(), cx.path()).ok_or_else(missing)?(cx).await
}

/// Refuses unknown host names, and everything that another site asks for except a link to a page.
fn check_origin(console: &Console, head: &Parts) -> Result<(), Error> {
    let is = |name: &str, values: &[&str]| {
        head.headers.get(name).is_none_or(|given| values.iter().any(|value| given == value))
    };
    let is_link = head.method != Method::POST && is("sec-fetch-dest", &["document"]);
    let is_foreign = !is_link && !is("sec-fetch-site", &["same-origin", "none"]);
    let refusal = console.listener.refusal(&head.headers);
    let refusal =
        refusal.or_else(|| is_foreign.then(|| "other sites may only link to the console: open it directly".to_owned()));
    refusal.map_or(Ok(()), |why| Err(Error::without_reason(Code::PermissionDenied, why)))
}
