//! Forward-auth for nginx, ingress-nginx, Traefik and Caddy. `docs/integrate/gateways.md` describes it.
//!
//! A proxy copies its client's headers into the call, and Caddy also its query. Only the path is certainly the proxy's own.
//!
//! INVARIANT: the tenant, the names of the headers and the kind of credential come from the path, with no fallback to a
//! header. A header is read only if a proxy that works at all with that path has replaced it. The exception is
//! `traceparent`, which has no influence on the decision.

use std::pin::pin;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use portcullis_model::TenantId;
use portcullis_service::{
    CheckRouteRequest, Forwarded, Guarded, PREFLIGHT_HEADERS, Rejection, SUBJECT_HEADER, UserCredential, error,
    is_override, reason,
};
use portcullis_transport::{ConnectionInfo, MeasuredCall, decide_until_current};

use crate::Api;

/// The path under which calls are counted.
const METHOD: &str = "/forward-auth/check";
/// The header with the proxy's own credential, because `Authorization` has its client's.
const PROXY_CREDENTIAL: &str = "portcullis-gateway-authorization";

/// The headers in which a proxy describes its client's request.
struct Convention {
    host: &'static str,
    method: &'static str,
    target: &'static str,
    certificate: &'static str,
}

const ORIGINAL: Convention = Convention {
    host: "x-original-host",
    method: "x-original-method",
    target: "x-original-uri",
    certificate: "x-original-client-cert",
};
const FORWARDED: Convention = Convention {
    host: "x-forwarded-host",
    method: "x-forwarded-method",
    target: "x-forwarded-uri",
    certificate: "x-forwarded-tls-client-cert",
};

/// The header in which ingress-nginx sends the scheme, the client's `Host` and the target.
const INGRESS_URL: &str = "x-original-url";

#[derive(Clone, Copy)]
pub(crate) struct Endpoint {
    convention: &'static Convention,
    uses_certificate: bool,
    is_ingress: bool,
}

impl Endpoint {
    /// Parses `/forward-auth/PROXY` and `/forward-auth/PROXY/certificate`.
    pub(crate) fn of(path: &str) -> Option<Self> {
        let rest = path.strip_prefix("/forward-auth/")?;
        let proxy = rest.strip_suffix("/certificate");
        let convention = match proxy.unwrap_or(rest) {
            "nginx" => &ORIGINAL,
            "ingress-nginx" if proxy.is_none() => &ORIGINAL,
            "traefik" | "caddy" => &FORWARDED,
            _ => return None,
        };
        Some(Self { convention, uses_certificate: proxy.is_some(), is_ingress: rest == "ingress-nginx" })
    }
}

/// Returns the name under which the calls are counted.
pub fn forward_auth_method() -> portcullis_wire::MethodName {
    portcullis_wire::MethodName { service: "forward-auth".to_owned(), method: "check".to_owned(), streams: false }
}

/// Answers a call with any method. Its query and its body are the client's, and are ignored.
pub(crate) async fn call(api: &Api, endpoint: Endpoint, tenant: Option<&TenantId>, request: Request) -> Response {
    let (head, _) = request.into_parts();
    let measured = MeasuredCall::begin(METHOD, &head.headers);
    let code = |checked: &Result<Guarded<String>, Rejection>| match checked.as_ref().err().map(|why| why.status) {
        None | Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => tonic::Code::Ok,
        Some(StatusCode::TOO_MANY_REQUESTS) => tonic::Code::ResourceExhausted,
        Some(StatusCode::SERVICE_UNAVAILABLE) => tonic::Code::Unavailable,
        Some(_) => tonic::Code::FailedPrecondition,
    };
    match measured.run(pin!(check(api, endpoint, tenant, head)), code).await {
        Ok(subject) => subject.map(|subject| [(SUBJECT_HEADER, subject)]).into_response(),
        Err(rejection) => {
            let challenge = (rejection.status == StatusCode::UNAUTHORIZED).then_some([(WWW_AUTHENTICATE, "Bearer")]);
            (rejection.status, challenge, rejection.body()).into_response()
        }
    }
}

async fn check(
    api: &Api,
    Endpoint { convention, uses_certificate, is_ingress }: Endpoint,
    tenant: Option<&TenantId>,
    mut head: Parts,
) -> Result<Guarded<String>, Rejection> {
    let given = &head.headers;
    let connection = head.extensions.remove::<ConnectionInfo>();
    // `Origin` is the client's. A page cannot set the required headers without a preflight, which is never granted.
    let admitted = api.hosts.admit_host(given);
    admitted.map_err(|failure| reason::HOST_NOT_ALLOWED.error(failure.message().to_owned()))?;
    let required = |name: &'static str| {
        single(given, name)
            .ok_or_else(|| error::invalid(name, "the header is missing or repeated: have the proxy set it"))
    };
    let (host, target) = if is_ingress {
        split_url(required(INGRESS_URL)?)
    } else {
        (required(convention.host)?, required(convention.target)?)
    };
    // nginx chooses the backend by the host in an absolute target, but ingress-nginx reports the `Host` header. A client
    // that sets this header itself can only have its request denied.
    let has_other_host =
        is_ingress && given.get_all(convention.host).iter().any(|own| !is_same_host(own.as_bytes(), host));
    let mut of_client = given.keys().filter(|name| !is_ingress || *name != INGRESS_URL);
    let forwarded = Forwarded {
        host,
        method: required(convention.method)?,
        target,
        has_override: has_other_host || of_client.any(|name| is_override(name.as_str().as_bytes())),
        has_preflight_headers: PREFLIGHT_HEADERS.into_iter().all(|name| given.contains_key(name)),
        credential: if uses_certificate {
            UserCredential::Certificate(single(given, convention.certificate).unwrap_or_default())
        } else {
            UserCredential::Token(single(given, AUTHORIZATION.as_str()).unwrap_or_default())
        },
    };
    // A proxy with a certificate does not set this header, so it would be the client's, with the tenant of the client's key.
    let mut headers = HeaderMap::new();
    if connection.as_ref().is_none_or(|connection| connection.certificate.is_none()) {
        let credential = single(given, PROXY_CREDENTIAL).and_then(|value| HeaderValue::from_bytes(value).ok());
        headers.extend(credential.map(|credential| (AUTHORIZATION, credential)));
    }
    let headers = Arc::new(headers);
    let decide = || {
        let message = CheckRouteRequest { tenant: tenant.map_or_default(ToString::to_string) };
        let request =
            portcullis_service::Request { headers: Arc::clone(&headers), connection: connection.clone(), message };
        api.service.check_route(request, &forwarded)
    };
    decide_until_current(decide, Guarded::may_send).await
}

/// Returns the authority and the target of a URL, without normalizing either. Both are empty if it is not a URL.
fn split_url(url: &[u8]) -> (&[u8], &[u8]) {
    let rest = url.strip_prefix(b"https://").or_else(|| url.strip_prefix(b"http://")).unwrap_or_default();
    rest.split_at(rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len()))
}

/// Returns whether an authority is a host name, with or without a final dot and a port.
fn is_same_host(name: &[u8], authority: &[u8]) -> bool {
    authority.split_at_checked(name.len()).is_some_and(|(start, rest)| {
        start.eq_ignore_ascii_case(name) && matches!(rest, [] | [b'.'] | [b':', ..] | [b'.', b':', ..])
    })
}

/// Returns a header's value, unless it has none or several.
fn single<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?;
    if values.next().is_some() {
        return None;
    }
    Some(first.as_bytes())
}
