//! The AuthZEN Authorization API 1.0. `docs/integrate/http-api.md` describes the mapping.

mod evaluate;
mod page;
mod query;
mod search;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use portcullis_service::TENANT_HEADER;
use portcullis_transport::{ConnectionInfo, decide_until_current, may_send_response};
use serde_json::json;

use crate::failure::Failure;
use crate::{Api, JSON, body, transcode};
use query::Query;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Evaluation,
    Evaluations,
    SearchSubject,
    SearchResource,
    SearchAction,
}

/// Each endpoint with its path and its name in the discovery document.
const ENDPOINTS: [(Endpoint, &str, &str); 5] = [
    (Endpoint::Evaluation, "/access/v1/evaluation", "access_evaluation_endpoint"),
    (Endpoint::Evaluations, "/access/v1/evaluations", "access_evaluations_endpoint"),
    (Endpoint::SearchSubject, "/access/v1/search/subject", "search_subject_endpoint"),
    (Endpoint::SearchResource, "/access/v1/search/resource", "search_resource_endpoint"),
    (Endpoint::SearchAction, "/access/v1/search/action", "search_action_endpoint"),
];

/// A request without its message.
pub(crate) type Caller = portcullis_service::Request<()>;

impl Endpoint {
    pub(crate) fn of(path: &str) -> Option<Self> {
        ENDPOINTS.iter().find(|(_, known, _)| *known == path).map(|(endpoint, ..)| *endpoint)
    }

    pub(crate) fn path(self) -> &'static str {
        ENDPOINTS.iter().find(|(endpoint, ..)| *endpoint == self).map_or("", |(_, path, _)| path)
    }
}

/// Returns the names under which the calls of AuthZEN are counted: the parts of their paths.
pub fn authzen_methods() -> impl Iterator<Item = portcullis_wire::MethodName> {
    ENDPOINTS.into_iter().filter_map(|(_, path, _)| {
        let (service, method) = path[1..].rsplit_once('/')?;
        Some(portcullis_wire::MethodName { service: service.to_owned(), method: method.to_owned(), streams: false })
    })
}

pub(crate) async fn call(api: &Api, endpoint: Endpoint, request: Request) -> Result<Response, Failure> {
    let (mut head, body) = request.into_parts();
    body::content_type(&head.headers, &[JSON]).map_err(|failure| failure.with_http(StatusCode::BAD_REQUEST))?;
    transcode::convert_timeout(&mut head.headers)?;
    let (body, _charge) = api.budget.read(&head.headers, body).await?;
    let caller = Caller { headers: head.headers.into(), connection: head.extensions.remove(), message: () };
    let decide = || decide(api, endpoint, caller.clone(), body.clone());
    decide_until_current(decide, |response: &Response| may_send_response(response.extensions())).await
}

async fn decide(api: &Api, endpoint: Endpoint, caller: Caller, body: Bytes) -> Result<Response, Failure> {
    let service = &api.service;
    let size = body.len();
    // Only the native request outlives the conversion, because it is much smaller than the parsed JSON.
    match endpoint {
        Endpoint::Evaluation | Endpoint::Evaluations => {
            let plan = move || evaluate::Plan::of(&Query::parse(&body)?, endpoint == Endpoint::Evaluations);
            api.budget.convert(size, plan).await?.run(service, caller).await
        }
        Endpoint::SearchSubject => {
            let lookup = api.budget.convert(size, move || search::subject_lookup(&Query::parse(&body)?)).await?;
            Box::pin(search::subjects(service, caller, lookup)).await
        }
        Endpoint::SearchResource => {
            let lookup = api.budget.convert(size, move || search::resource_lookup(&Query::parse(&body)?)).await?;
            Box::pin(search::resources(service, caller, lookup)).await
        }
        Endpoint::SearchAction => {
            let lookup =
                api.budget.convert(size, move || search::action_lookup(&Query::parse_without_action(&body)?)).await?;
            Box::pin(search::actions(service, caller, lookup)).await
        }
    }
}

/// Returns the metadata of the decision point that the request addresses.
pub(crate) fn discovery(host: &Authority, request: &Request) -> Response {
    let has_tls = request.extensions().get::<ConnectionInfo>().is_some() || was_https(request.headers());
    let scheme = if has_tls { "https" } else { "http" };
    let tenant = request.headers().get(TENANT_HEADER).and_then(|tenant| tenant.to_str().ok());
    let base = format!("{scheme}://{host}{}", tenant.map_or_default(|tenant| format!("/t/{tenant}")));
    let mut document = json!({"policy_decision_point": base});
    for (_, path, name) in ENDPOINTS {
        document[name] = format!("{base}{path}").into();
    }
    crate::json(document.to_string())
}

/// Returns whether the first proxy reports that its client used TLS. A client that lies changes only its own response.
fn was_https(headers: &HeaderMap) -> bool {
    let first = |name| headers.get(name).and_then(|value| value.to_str().ok()?.split(',').next()).unwrap_or_default();
    let standard = first("forwarded").split(';').filter_map(|pair| pair.trim().split_once('='));
    let standard = standard.filter(|(name, _)| name.eq_ignore_ascii_case("proto")).map(|(_, value)| value);
    standard
        .chain([first("x-forwarded-proto")])
        .any(|scheme| scheme.trim_matches([' ', '"']).eq_ignore_ascii_case("https"))
}

fn with<T>(caller: Caller, message: T) -> portcullis_service::Request<T> {
    portcullis_service::Request { headers: caller.headers, connection: caller.connection, message }
}
