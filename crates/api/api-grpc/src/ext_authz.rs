//! Envoy's external authorization service. `docs/integrate/gateways.md` describes it.
//!
//! The metadata of the call and the context extensions come from Envoy's configuration. Everything else in the message
//! comes from Envoy's client.

use futures::future::BoxFuture;
use portcullis_service::{
    CheckRouteRequest, Code, Error, Forwarded, Guarded, PREFLIGHT_HEADERS, Rejection, Request, SUBJECT_HEADER, Service,
    TENANT_HEADER, UserCredential, error, is_override,
};
use portcullis_transport::{InlineMethod, InlineRequest, grpc_response};
use portcullis_wire::MethodName;
use portcullis_wire::envoy::authorization_server::SERVICE_NAME;
use portcullis_wire::envoy::{self, CheckRequest, CheckResponse, Entry, HeaderValueOption};
use portcullis_wire::rpc::{Method, One};
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::service::Routes;

use crate::inline::{self, Answered};
use crate::router::{Router, add_method};
use crate::status;

const PATH: &str = crate::INLINE_PATHS[2];
/// The context extension that selects the user's credential.
const CREDENTIAL_KEY: &str = "portcullis-credential";

pub(crate) struct ExtAuthz(pub(crate) Service);

/// Returns the name under which the calls are counted.
pub fn ext_authz_method() -> MethodName {
    MethodName { service: SERVICE_NAME.to_owned(), method: "Check".to_owned(), streams: false }
}

pub(crate) fn add_to(routes: Routes, service: &Service) -> Routes {
    let mut methods = Router::new(service.clone());
    add_method!(methods, Method::<One<CheckRequest>, One<CheckResponse>>::new(PATH, None), |service, request| {
        respond(service, request).await.map(grpc_response)
    });
    methods.add_to(routes, &[PATH])
}

impl InlineMethod for ExtAuthz {
    fn serves(&self, path: &str, _: &HeaderMap) -> bool {
        path == PATH
    }

    fn call(&self, request: InlineRequest) -> Answered<'_> {
        Box::pin(async move { respond(&self.0, inline::decoded(request)?).await.map(inline::encoded) })
    }
}

fn respond(service: &Service, request: Request<CheckRequest>) -> BoxFuture<'_, Result<Guarded<CheckResponse>, Status>> {
    Box::pin(async move {
        match check(service, request).await {
            Ok(subject) => Ok(subject.map(allowed)),
            // Envoy can retry only a failed call at another node.
            Err(rejection) if rejection.error.details().code == Code::Unavailable => Err(status::of(rejection.error)),
            Err(rejection) if rejection.is_of_node() => Err(Status::unavailable(rejection.body())),
            Err(rejection) => Ok(Guarded::denial(denied(&rejection))),
        }
    })
}

async fn check(service: &Service, request: Request<CheckRequest>) -> Result<Guarded<String>, Rejection> {
    let Request { headers, connection, message } = request;
    let attributes = message.attributes.unwrap_or_default();
    let Some(http) = attributes.request.as_ref().and_then(|request| request.http.as_ref()) else {
        let problem = "a value is required: use Envoy's HTTP filter, not its network filter";
        return Err(error::invalid("attributes.request.http", problem).into());
    };
    let (tenant, uses_certificate) = settings(&attributes.context_extensions)?;
    let raw = http.header_map.iter().flat_map(|map| &map.headers).map(|header| (&header.key, &header.raw_value));
    let mut authorization = None;
    let mut has_override = false;
    let mut preflight = [false; 2];
    for (name, value) in http.headers.iter().map(|header| (&header.key, &header.value)).chain(raw) {
        if name.eq_ignore_ascii_case(b"authorization") {
            // The application might read the other one of two tokens.
            authorization = Some(if authorization.is_some() { &[][..] } else { &value[..] });
        }
        has_override |= is_override(name);
        for (is_seen, known) in preflight.iter_mut().zip(PREFLIGHT_HEADERS) {
            *is_seen |= name.eq_ignore_ascii_case(known.as_bytes());
        }
    }
    let credential = if uses_certificate {
        UserCredential::Certificate(attributes.source.as_ref().map_or(&[][..], |peer| &peer.certificate[..]))
    } else {
        UserCredential::Token(authorization.unwrap_or_default())
    };
    let forwarded = Forwarded {
        host: &http.host,
        method: &http.method,
        target: &http.path,
        has_override,
        has_preflight_headers: preflight == [true; 2],
        credential,
    };
    service.check_route(Request { headers, connection, message: CheckRouteRequest { tenant } }, &forwarded).await
}

/// Returns the tenant, and whether the user is identified by its certificate.
fn settings(extensions: &[Entry]) -> Result<(String, bool), Error> {
    let mut tenant = String::new();
    let mut uses_certificate = false;
    for Entry { key, value } in extensions.iter().filter(|entry| entry.key.starts_with(b"portcullis")) {
        match (&*String::from_utf8_lossy(key), &*String::from_utf8_lossy(value)) {
            (TENANT_HEADER, value) => value.clone_into(&mut tenant),
            (CREDENTIAL_KEY, value @ ("token" | "certificate")) => uses_certificate = value == "certificate",
            (key, value) => {
                let problem = format!(
                    "`{key:.40}: {value:.40}` is not known: set `{TENANT_HEADER}`, or `{CREDENTIAL_KEY}` to `token` or \
                     `certificate`"
                );
                return Err(error::invalid("context_extensions", &problem));
            }
        }
    }
    Ok((tenant, uses_certificate))
}

fn allowed(subject: String) -> CheckResponse {
    let ok_response =
        Some(envoy::OkHttpResponse { headers: vec![HeaderValueOption::overwrite(SUBJECT_HEADER, subject)] });
    CheckResponse { status: Some(envoy::Status::default()), denied_response: None, ok_response }
}

/// Envoy reads the decision from `status` alone, and takes an absent one for an allow.
fn denied(rejection: &Rejection) -> CheckResponse {
    let is_unauthenticated = rejection.error.details().code == Code::Unauthenticated;
    let mut headers = vec![
        HeaderValueOption::overwrite("content-type", "text/plain; charset=utf-8"),
        HeaderValueOption::overwrite("x-content-type-options", "nosniff"),
        HeaderValueOption::overwrite("cache-control", "no-store"),
    ];
    if is_unauthenticated {
        headers.push(HeaderValueOption::overwrite("www-authenticate", "Bearer"));
    }
    let code = if is_unauthenticated { tonic::Code::Unauthenticated } else { tonic::Code::PermissionDenied };
    let status = Some(envoy::Status { code: rejection.status.as_u16().into(), message: String::new() });
    CheckResponse {
        status: Some(envoy::Status { code: code as i32, message: rejection.error.to_string() }),
        denied_response: Some(envoy::DeniedHttpResponse { status, headers, body: rejection.body() }),
        ok_response: None,
    }
}
