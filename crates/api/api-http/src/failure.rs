//! Encodes a gRPC status as an HTTP error, in the form that Connect, SpiceDB's gateway or OpenFGA uses.

use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use portcullis_service::Error;
use portcullis_service::reason::Reason;
use prost::Message;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::metadata::copy_metadata;
use crate::methods::AUTHZED;

/// The conventions of a route for errors and for JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    Connect,
    Gateway,
    OpenFga,
}

#[derive(Debug)]
pub(crate) struct Failure {
    status: Status,
    pub(crate) http: StatusCode,
}

impl Failure {
    pub(crate) fn new(reason: Reason, message: String) -> Self {
        reason.error(message).into()
    }

    /// Replaces the HTTP status that follows from the code.
    pub(crate) fn with_http(self, http: StatusCode) -> Self {
        Self { http, ..self }
    }

    /// Returns the gRPC code under which a call with this result is counted.
    pub(crate) fn code_of(result: &Result<Response, Self>) -> tonic::Code {
        result.as_ref().map_or_else(|failure| failure.status.code(), |_| tonic::Code::Ok)
    }

    pub(crate) fn code(&self) -> Code {
        self.status.code()
    }

    pub(crate) fn message(&self) -> &str {
        self.status.message()
    }

    pub(crate) fn respond(self, style: Style) -> Response {
        self.respond_with(&self.to_json(style))
    }

    /// Builds a response with this status and metadata, and the given body.
    pub(crate) fn respond_with(&self, body: &Value) -> Response {
        let mut response = crate::json(body.to_string());
        *response.status_mut() = self.http;
        copy_metadata(self.status.metadata().as_ref(), response.headers_mut());
        if self.http == StatusCode::TOO_MANY_REQUESTS
            && let Some(delay) = self.status.get_details_retry_info().and_then(|info| info.retry_delay)
        {
            response.headers_mut().insert(RETRY_AFTER, (delay.as_secs() + 1).into());
        }
        if self.http == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }

    /// Returns the last message of a stream that ends with this error.
    pub(crate) fn to_stream_end(&self, style: Style) -> Value {
        match style {
            Style::OpenFga => {
                json!({"error": {"code": self.status.code() as i32, "message": self.message(), "details": []}})
            }
            Style::Connect | Style::Gateway => json!({"error": self.to_json(style)}),
        }
    }

    pub(crate) fn to_json(&self, style: Style) -> Value {
        if style == Style::OpenFga {
            return json!({"code": crate::openfga::code_name(&self.status), "message": self.message()});
        }
        let details = tonic_types::Status::decode(self.status.details()).unwrap_or_default().details;
        let details = details.iter().map(|detail| detail_json(&detail.type_url, &detail.value, style));
        let code = match style {
            Style::Connect => json!(described(self.status.code()).0),
            Style::Gateway | Style::OpenFga => json!(self.status.code() as i32),
        };
        json!({"code": code, "message": self.message(), "details": details.collect::<Vec<_>>()})
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let http = StatusCode::from_u16(described(status.code()).1).expect("INVARIANT: the table has valid statuses");
        Self { status, http }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        portcullis_api_grpc::to_status(error).into()
    }
}

fn detail_json(url: &str, value: &[u8], style: Style) -> Value {
    let name = url.rsplit('/').next().unwrap_or_default();
    let decoded = AUTHZED.get_message_by_name(name).and_then(|message| DynamicMessage::decode(message, value).ok());
    let mut fields = decoded.and_then(|decoded| serde_json::to_value(decoded).ok()).unwrap_or_else(|| json!({}));
    match style {
        Style::Connect => json!({"type": name, "value": STANDARD_NO_PAD.encode(value), "debug": fields}),
        Style::Gateway | Style::OpenFga => {
            fields["@type"] = url.into();
            fields
        }
    }
}

/// Returns Connect's name of a code, and the HTTP status, on which both protocols agree.
fn described(code: Code) -> (&'static str, u16) {
    match code {
        Code::Cancelled => ("canceled", 499),
        Code::Ok | Code::Unknown => ("unknown", 500),
        Code::InvalidArgument => ("invalid_argument", 400),
        Code::DeadlineExceeded => ("deadline_exceeded", 504),
        Code::NotFound => ("not_found", 404),
        Code::AlreadyExists => ("already_exists", 409),
        Code::PermissionDenied => ("permission_denied", 403),
        Code::ResourceExhausted => ("resource_exhausted", 429),
        Code::FailedPrecondition => ("failed_precondition", 400),
        Code::Aborted => ("aborted", 409),
        Code::OutOfRange => ("out_of_range", 400),
        Code::Unimplemented => ("unimplemented", 501),
        Code::Internal => ("internal", 500),
        Code::Unavailable => ("unavailable", 503),
        Code::DataLoss => ("data_loss", 500),
        Code::Unauthenticated => ("unauthenticated", 401),
    }
}
