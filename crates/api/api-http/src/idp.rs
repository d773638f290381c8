//! The routes that identity providers call. Their protocols have their own methods, parameters and errors.

mod scim;
mod signals;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::response::Response;
use portcullis_service::{Error, TENANT_HEADER, reason};
use portcullis_transport::MeasuredCall;
use serde_json::Value;

use crate::Api;
use crate::failure::Failure;
use crate::tenant::{split_tenant, two_tenants};

const SCIM: &str = "/scim/v2";
const SIGNALS: &str = "/ssf/";

/// A failed request, with the name that its protocol has for the problem.
struct Rejection {
    failure: Failure,
    name: Option<String>,
}

/// Returns the names under which the calls of identity providers are counted.
pub fn idp_methods() -> [portcullis_wire::MethodName; 2] {
    [("scim", "v2"), ("ssf", "push")].map(|(service, method)| portcullis_wire::MethodName {
        service: service.to_owned(),
        method: method.to_owned(),
        streams: false,
    })
}

/// Returns whether a path, without its tenant, is one of these routes.
pub(crate) fn serves(path: &str) -> bool {
    path.starts_with(SIGNALS) || path.strip_prefix(SCIM).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(crate) async fn call(api: &Api, host: &Authority, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let is_scim = split_tenant(head.uri.path()).1.starts_with(SCIM);
    let measured = MeasuredCall::begin(if is_scim { SCIM } else { "/ssf/push" }, &head.headers);
    let mut answer = Box::pin(async {
        if is_scim { scim::call(api, host, head, body).await } else { signals::call(api, head, body).await }
    });
    let code =
        |result: &Result<Response, Rejection>| result.as_ref().map_or_else(|it| it.failure.code(), |_| tonic::Code::Ok);
    measured.run(answer.as_mut(), code).await.unwrap_or_else(if is_scim { scim::rejected } else { signals::rejected })
}

/// Returns the tenant in the path, or an empty string.
fn tenant(head: &Parts) -> Result<String, Failure> {
    let Some(tenant) = split_tenant(head.uri.path()).0 else { return Ok(String::new()) };
    match head.headers.get_all(TENANT_HEADER).iter().find(|other| *other != tenant) {
        Some(other) => Err(two_tenants(tenant.as_bytes(), other.as_bytes())),
        None => Ok(tenant.to_owned()),
    }
}

fn request<T>(mut head: Parts, message: T) -> Result<portcullis_service::Request<T>, Failure> {
    crate::transcode::convert_timeout(&mut head.headers)?;
    Ok(portcullis_service::Request { headers: head.headers.into(), connection: head.extensions.remove(), message })
}

fn method_not_allowed(head: &Parts, allowed: &'static str) -> Response {
    let message = format!("this route does not accept {}: use {allowed}", head.method);
    let failure = Failure::new(reason::METHOD_NOT_ALLOWED, message);
    let rejection = failure.with_http(StatusCode::METHOD_NOT_ALLOWED).into();
    let is_scim = split_tenant(head.uri.path()).1.starts_with(SCIM);
    let mut response = if is_scim { scim::rejected(rejection) } else { signals::rejected(rejection) };
    response.headers_mut().insert(axum::http::header::ALLOW, axum::http::HeaderValue::from_static(allowed));
    response
}

impl Rejection {
    fn respond_with(&self, body: &Value) -> Response {
        let mut response = self.failure.respond_with(body);
        if [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&self.failure.http) {
            response.headers_mut().insert(RETRY_AFTER, 1.into());
        }
        response
    }
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        Self { failure, name: None }
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        let names = [portcullis_service::SCIM_TYPE, portcullis_service::SIGNAL_ERROR];
        Self { name: names.iter().find_map(|name| error.details().metadata.get(*name).cloned()), failure: error.into() }
    }
}
