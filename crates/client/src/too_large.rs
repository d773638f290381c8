//! Refusals of a request for its size, before any gRPC service has seen it.
//!
//! They have an HTTP status and no gRPC status, so tonic reports them as `UNKNOWN` or `INTERNAL`, like an outage. But every node would
//! repeat them, and nothing was applied.

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// Beyond four times its limit on headers, a node closes the connection instead of answering.
const CREDENTIAL_BYTES_MAX: usize = 48 * 1_024;

/// Returns the meaning of a status that stands for the HTTP status 413 or 431.
pub(crate) fn refusal_in(status: &Status) -> Option<Status> {
    if !matches!(status.code(), Code::Unknown | Code::Internal) || status.get_details_error_info().is_some() {
        return None;
    }
    // tonic keeps the HTTP status only in its message, which depends on whether the response has a body.
    let prefixes = ["mapped from HTTP status code ", "while receiving response with status: "];
    match prefixes.iter().find_map(|prefix| status.message().split_once(prefix)?.1.get(..3))? {
        "413" => Some(refusal(
            "MESSAGE_TOO_LARGE",
            "the request is too large for a proxy or load balancer (HTTP status 413): send less at a time, or raise the proxy's limit, \
             such as nginx's `client_max_body_size` of 1 MiB",
        )),
        "431" => Some(headers()),
        _ => None,
    }
}

/// Fails for a credential that is so large that sending it would fail the connection's other calls.
pub(crate) fn check_credential(bytes: usize) -> Result<(), Status> {
    if bytes > CREDENTIAL_BYTES_MAX { Err(headers()) } else { Ok(()) }
}

fn headers() -> Status {
    refusal(
        "HEADERS_TOO_LARGE",
        "the request's headers, which include the token, are too large: a node accepts 16 KiB, and a proxy may accept less; use a \
         token with fewer groups or claims",
    )
}

fn refusal(reason: &str, message: &str) -> Status {
    let details = ErrorDetails::with_error_info(reason, "portcullis", std::collections::HashMap::new());
    Status::with_error_details(Code::ResourceExhausted, message, details)
}
