//! OpenFGA's routes below `/stores`, which call its gRPC service in process.

use std::sync::LazyLock;

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use portcullis_openfga::CODE_HEADER;
use portcullis_service::error;
use prost::Message;
use prost_reflect::{DeserializeOptions, DynamicMessage, MethodDescriptor};
use serde_json::{Map, Value};
use tonic::{Code, Status};

use crate::envelope::envelop;
use crate::failure::{Failure, Style};
use crate::{Api, body, transcode};

/// The fields of a request that are in its path and its query.
pub(crate) type Fields = Map<String, Value>;

/// Each route's HTTP method, path below `/stores`, RPC and status. A segment in braces is a field.
const ROUTES: [(&str, &str, &str, StatusCode); 19] = [
    ("POST", "/{store_id}/check", "Check", StatusCode::OK),
    ("POST", "/{store_id}/batch-check", "BatchCheck", StatusCode::OK),
    ("POST", "/{store_id}/list-objects", "ListObjects", StatusCode::OK),
    ("POST", "/{store_id}/streamed-list-objects", "StreamedListObjects", StatusCode::OK),
    ("POST", "/{store_id}/list-users", "ListUsers", StatusCode::OK),
    ("POST", "/{store_id}/expand", "Expand", StatusCode::OK),
    ("POST", "/{store_id}/write", "Write", StatusCode::OK),
    ("POST", "/{store_id}/read", "Read", StatusCode::OK),
    ("GET", "/{store_id}/changes", "ReadChanges", StatusCode::OK),
    ("POST", "/{store_id}/authorization-models", "WriteAuthorizationModel", StatusCode::CREATED),
    ("GET", "/{store_id}/authorization-models", "ReadAuthorizationModels", StatusCode::OK),
    ("GET", "/{store_id}/authorization-models/{id}", "ReadAuthorizationModel", StatusCode::OK),
    ("PUT", "/{store_id}/assertions/{authorization_model_id}", "WriteAssertions", StatusCode::NO_CONTENT),
    ("GET", "/{store_id}/assertions/{authorization_model_id}", "ReadAssertions", StatusCode::OK),
    ("POST", "", "CreateStore", StatusCode::CREATED),
    ("GET", "", "ListStores", StatusCode::OK),
    ("GET", "/{store_id}", "GetStore", StatusCode::OK),
    ("PATCH", "/{store_id}", "UpdateStore", StatusCode::OK),
    ("DELETE", "/{store_id}", "DeleteStore", StatusCode::NO_CONTENT),
];

const PREFIX: &str = "/stores";

/// The RPC of each route.
static METHODS: LazyLock<[MethodDescriptor; ROUTES.len()]> = LazyLock::new(|| {
    let all: Vec<_> =
        portcullis_wire::openfga::pool().services().flat_map(|it| it.methods().collect::<Vec<_>>()).collect();
    ROUTES.map(|(_, _, name, _)| all.iter().find(|it| it.name() == name).expect("INVARIANT: the RPC exists").clone())
});

pub(crate) fn serves(path: &str) -> bool {
    path.strip_prefix(PREFIX).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(crate) async fn call(api: &Api, request: Request) -> Result<Response, Failure> {
    let (rpc, fields, status) = route(&request)?;
    let called = transcode::call_with(api.backend(), rpc, Style::OpenFga, Some(fields), request).await;
    let mut response = called.map_err(|failure| match failure.code() {
        Code::Unimplemented => failure.with_http(StatusCode::NOT_FOUND),
        _ => failure,
    })?;
    if response.status() == StatusCode::OK {
        *response.status_mut() = status;
    }
    if response.status() == StatusCode::NO_CONTENT {
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(CONTENT_TYPE);
    }
    Ok(response)
}

/// Returns a request's RPC, the fields in its URL, and the status of its success.
fn route(request: &Request) -> Result<(&'static MethodDescriptor, Fields, StatusCode), Failure> {
    let path = &request.uri().path()[PREFIX.len()..];
    let mut routes =
        ROUTES.iter().zip(&*METHODS).filter_map(|(route, rpc)| Some((route, rpc, fields(route.1, path)?))).peekable();
    let is_known = routes.peek().is_some();
    let Some((&(.., status), rpc, mut fields)) = routes.find(|((method, ..), ..)| request.method() == *method) else {
        let message = format!("there is no route `{} {PREFIX}{path:.200}`: see OpenFGA's API", request.method());
        let status = if is_known { Status::unimplemented(message) } else { Status::not_found(message) };
        return Err(Failure::from(status).with_http(StatusCode::NOT_FOUND));
    };
    if request.method() == "GET" {
        for (name, value) in form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes()) {
            let field = rpc.input().fields().find(|field| field.name() == name || field.json_name() == name);
            if let Some(field) = field
                && !value.is_empty()
            {
                fields.entry(field.name()).or_insert(value.into());
            }
        }
    }
    Ok((rpc, fields, status))
}

/// Returns the fields in a path, if it matches a pattern.
fn fields(pattern: &str, path: &str) -> Option<Fields> {
    let mut fields = Fields::new();
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        match expected.strip_prefix('{').and_then(|name| name.strip_suffix('}')) {
            Some(name) => drop(fields.insert(name.to_owned(), segment.into())),
            None if expected == segment => {}
            None => return None,
        }
    }
    segments.next().is_none().then_some(fields)
}

/// Converts a body to a gRPC message. As in OpenFGA, unknown fields are ignored and the path overrides the body.
pub(crate) fn request(rpc: &MethodDescriptor, body: &[u8], fields: Fields) -> Result<Vec<u8>, Failure> {
    let malformed = |part, problem: serde_json::Error| Failure::from(error::invalid(part, &problem.to_string()));
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let text = body::json_text(body).trim_ascii();
    // A model has no context, and its rewrites have a limit of their own.
    if rpc.name() != "WriteAuthorizationModel" {
        body::check_nesting(text)?;
    }
    let mut message = Vec::new();
    if !text.is_empty() {
        let mut parser = serde_json::Deserializer::from_slice(text);
        let parsed = DynamicMessage::deserialize_with_options(rpc.input(), &mut parser, &options);
        message = parsed
            .and_then(|parsed| parser.end().map(|()| parsed))
            .map_err(|it| malformed("body", it))?
            .encode_to_vec();
    }
    // An empty segment must not leave the field to the body.
    if let Some((name, _)) = fields.iter().find(|(_, value)| *value == "") {
        return Err(error::invalid(name, "a value is required").into());
    }
    // Of two values of a field in a protobuf message, the later applies.
    let fields = DynamicMessage::deserialize_with_options(rpc.input(), Value::Object(fields), &options);
    message.extend(fields.map_err(|problem| malformed("query", problem))?.encode_to_vec());
    let mut framed = Vec::new();
    envelop(&mut framed, 0, &message);
    Ok(framed)
}

/// Returns the `code` of an error's body.
pub(crate) fn code_name(status: &Status) -> &str {
    let named = status.metadata().get(CODE_HEADER).and_then(|name| name.to_str().ok());
    named.unwrap_or(match status.code() {
        Code::InvalidArgument => "validation_error",
        Code::Unauthenticated => "unauthenticated",
        Code::PermissionDenied => "forbidden",
        Code::NotFound => "undefined_endpoint",
        Code::Unimplemented => "unimplemented",
        Code::Cancelled => "cancelled",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::AlreadyExists => "already_exists",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unavailable => "unavailable",
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => "internal_error",
    })
}
