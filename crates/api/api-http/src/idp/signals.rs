//! The endpoint to which a transmitter pushes Security Event Tokens (RFC 8935).

use axum::body::Body;
use axum::http::header::CONTENT_LANGUAGE;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use portcullis_service::{SignalRequest, error};
use serde_json::json;

use super::{Rejection, SIGNALS};
use crate::tenant::split_tenant;
use crate::{Api, body};

pub(super) async fn call(api: &Api, head: Parts, body: Body) -> Result<Response, Rejection> {
    if head.method != Method::POST {
        return Ok(super::method_not_allowed(&head, "POST"));
    }
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(error::invalid("query", "this route has no parameters: omit them").into());
    }
    body::content_type(&head.headers, &["application/secevent+jwt"])
        .map_err(|failure| failure.with_http(StatusCode::BAD_REQUEST))?;
    let (body, _charge) = api.budget.read(&head.headers, body).await?;
    let message = SignalRequest {
        tenant: super::tenant(&head)?,
        transmitter: split_tenant(head.uri.path()).1[SIGNALS.len()..].to_owned(),
        token: String::from_utf8_lossy(body.trim_ascii()).into_owned(),
    };
    api.service.receive_signal(super::request(head, message)?).await?;
    Ok(StatusCode::ACCEPTED.into_response())
}

#[expect(clippy::needless_pass_by_value, reason = "both protocols have the same signature")]
pub(super) fn rejected(rejection: Rejection) -> Response {
    let code = rejection.name.as_deref().unwrap_or(match rejection.failure.http {
        StatusCode::UNAUTHORIZED => "authentication_failed",
        StatusCode::FORBIDDEN => "access_denied",
        status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => "temporarily_unavailable",
        _ => "invalid_request",
    });
    let mut response = rejection.respond_with(&json!({"err": code, "description": rejection.failure.message()}));
    response.headers_mut().insert(CONTENT_LANGUAGE, HeaderValue::from_static("en"));
    response
}
