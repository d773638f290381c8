//! The routes of SCIM 2.0 (RFC 7644). `docs/integrate/identity-providers.md` lists them.

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, IF_MATCH, LOCATION};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use portcullis_scim::{Kind, Query, discovery};
use portcullis_service::{Error, ScimOperation as Operation, ScimRequest, ScimResponse, reason};
use portcullis_transport::ConnectionInfo;
use serde_json::{Value, json};

use super::{Rejection, SCIM};
use crate::failure::Failure;
use crate::tenant::split_tenant;
use crate::{Api, JSON, body};

const SCIM_JSON: &str = "application/scim+json";

enum Route {
    Operation(Operation),
    /// A list whose parameters are in the body.
    Search(Option<Kind>),
    Discovery(String),
    /// The path exists, and has only these methods.
    Only(&'static str),
}

pub(super) async fn call(api: &Api, host: &Authority, head: Parts, body: Body) -> Result<Response, Rejection> {
    let whole = head.uri.path();
    let path = &split_tenant(head.uri.path()).1[SCIM.len()..];
    let base = format!("{}://{host}{}", scheme(&head), &whole[..whole.len() - path.len()]);
    let route = Route::of(&head.method, path, &base)?;
    let mut query = Query::default();
    let is_search = matches!(route, Route::Search(_));
    for (name, value) in form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()) {
        query.set(&name, &value).map_err(Error::from)?;
    }
    let (operation, document) = match route {
        Route::Operation(operation) => (operation, None),
        Route::Search(kind) => (Operation::List(kind), None),
        Route::Discovery(document) => (Operation::Authorize, Some(document)),
        Route::Only(allowed) => return Ok(super::method_not_allowed(&head, allowed)),
    };
    // Lists of schemas ignore paging, but must not seem to have applied a filter (RFC 7644, section 4).
    if !matches!(operation, Operation::List(_)) && (document.is_none() || query.filter.is_some()) {
        query.check_single().map_err(Error::from)?;
    }
    if head.headers.get(IF_MATCH).is_some_and(|tags| tags != "*") {
        let message = "resources have no entity tags: omit `If-Match`, and use PATCH to change single attributes";
        let failure = Failure::new(reason::PRECONDITION_FAILED, message.to_owned());
        return Err(failure.with_http(StatusCode::PRECONDITION_FAILED).into());
    }
    if [Method::POST, Method::PUT, Method::PATCH].contains(&head.method) {
        body::content_type(&head.headers, &[SCIM_JSON, JSON])?;
    }
    let (body, _charge) = api.budget.read(&head.headers, body).await?;
    if is_search {
        let body = body.clone();
        let parsed = api.budget.convert(body.len(), move || query.set_from_body(&body).map(|()| query)).await;
        query = parsed.map_err(Error::from)?;
    }
    let is_creation = matches!(operation, Operation::Create(_));
    let message = ScimRequest { tenant: super::tenant(&head)?, base, operation, query, body };
    let ScimResponse { location, body } = api.service.scim(super::request(head, message)?).await?;
    let Some(body) = body.or(document) else { return Ok(StatusCode::NO_CONTENT.into_response()) };
    let status = if is_creation { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = (status, [(CONTENT_TYPE, SCIM_JSON)], body).into_response();
    response.headers_mut().extend(location.and_then(|url| Some((LOCATION, HeaderValue::try_from(url).ok()?))));
    Ok(response)
}

/// Returns the scheme that the client used, which differs from the listener's behind a proxy that ends TLS.
fn scheme(head: &Parts) -> &'static str {
    let is_forwarded = head.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    if is_forwarded || head.extensions.get::<ConnectionInfo>().is_some() { "https" } else { "http" }
}

impl Route {
    fn of(method: &Method, path: &str, base: &str) -> Result<Self, Failure> {
        let path = percent_decode_str(path.trim_matches('/')).decode_utf8_lossy();
        let (collection, id) = path.split_once('/').map_or((&*path, None), |(first, id)| (first, Some(id)));
        let missing = || {
            let message = format!("there is no route `/{path:.200}`: see `/ResourceTypes` and `/Schemas`");
            Failure::new(reason::ROUTE_NOT_FOUND, message)
        };
        let only = |expected: &'static str, route| if method == expected { route } else { Self::Only(expected) };
        let described = |all: Vec<Value>| {
            if let Some(id) = id {
                return all.iter().find(|one| one["id"] == id).map(Value::to_string).ok_or_else(missing);
            }
            let count = all.len() as u64;
            let texts = all.iter().map(Value::to_string).collect::<Vec<_>>();
            Ok(portcullis_scim::list(&texts.join(","), count, 0, count))
        };
        Ok(match (collection.to_ascii_lowercase().as_str(), id) {
            ("users", id) => Self::resource(method, Kind::User, id),
            ("groups", id) => Self::resource(method, Kind::Group, id),
            ("", None) => only("GET", Self::Operation(Operation::List(None))),
            (".search", None) => only("POST", Self::Search(None)),
            ("serviceproviderconfig", None) => {
                only("GET", Self::Discovery(discovery::service_provider_config(base).to_string()))
            }
            ("resourcetypes", _) => only("GET", Self::Discovery(described(discovery::resource_types(base))?)),
            ("schemas", _) => only("GET", Self::Discovery(described(discovery::schemas(base))?)),
            ("bulk" | "me", None) => {
                let message = format!("`/{collection}` is not supported: use `/Users` and `/Groups`");
                return Err(Failure::new(reason::ROUTE_NOT_FOUND, message).with_http(StatusCode::NOT_IMPLEMENTED));
            }
            _ => return Err(missing()),
        })
    }

    fn resource(method: &Method, kind: Kind, id: Option<&str>) -> Self {
        Self::Operation(match (method.as_str(), id) {
            ("GET", None) => Operation::List(Some(kind)),
            ("POST", None) => Operation::Create(kind),
            (_, None) => return Self::Only("GET, POST"),
            ("POST", Some(".search")) => return Self::Search(Some(kind)),
            ("GET", Some(id)) => Operation::Get(kind, id.to_owned()),
            ("PUT", Some(id)) => Operation::Replace(kind, id.to_owned()),
            ("PATCH", Some(id)) => Operation::Patch(kind, id.to_owned()),
            ("DELETE", Some(id)) => Operation::Delete(kind, id.to_owned()),
            (_, Some(_)) => return Self::Only("GET, PUT, PATCH, DELETE"),
        })
    }
}

#[expect(clippy::needless_pass_by_value, reason = "both protocols have the same signature")]
pub(super) fn rejected(rejection: Rejection) -> Response {
    let status = rejection.failure.http;
    let mut error = json!({
        "schemas": ["urn:ietf:params:scim:api:messages:2.0:Error"],
        "status": status.as_str(),
        "detail": rejection.failure.message(),
    });
    if let Some(name) = rejection.name.as_deref().or((status == StatusCode::CONFLICT).then_some("uniqueness")) {
        error["scimType"] = name.into();
    }
    let mut response = rejection.respond_with(&error);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(SCIM_JSON));
    response
}
