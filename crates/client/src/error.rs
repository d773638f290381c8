//! Call errors.

use std::time::Duration;

use tonic::{Code, ConnectError, Status};
use tonic_types::StatusExt;

use crate::tls::TlsError;
use crate::too_large;

/// The category of an error, which determines how a caller should handle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The request is invalid and must be corrected.
    Invalid,
    /// A referenced item does not exist.
    NotFound,
    /// The item already exists.
    AlreadyExists,
    /// The current state does not allow the request, or the caller is not authenticated or authorized.
    Refused,
    /// A limit was exceeded (gRPC `RESOURCE_EXHAUSTED`). Reduce the size or rate of requests.
    TooMuch,
    /// No node responded in time. A check has no decision; a write may or may not have been applied.
    Unavailable,
    /// The node failed unexpectedly.
    Internal,
}

/// The reason a call failed.
///
/// The upper-case names here and on each method are values of [`Error::reason`]. `docs/reference/errors.md` lists all
/// of them, with remedies. A method that returns a stream may report an error as an item of that stream.
///
/// # Common errors
///
/// Any call can fail with:
///
/// - [`Error::Unreachable`], or another error of [`Kind::Unavailable`] such as `NO_LEADER` or `NOT_FRESH`, if no node
///   serves it before the timeout.
/// - `UNAUTHENTICATED` or `PERMISSION_DENIED`. In self-service calls, a caller without the right `read` gets the latter
///   instead of a reason that would reveal what exists.
/// - `INVALID_FIELD`, `MESSAGE_TOO_LARGE` or `HEADERS_TOO_LARGE` if the request is malformed.
/// - `TENANT_NOT_FOUND` or `TENANT_IMPORTING` if its tenant is not usable.
/// - `QUOTA_EXCEEDED`, `TENANT_CROWDED` or `CONNECTION_CROWDED` at a limit. See [`Error::retry_after`].
///
/// A read at a given token or time can also fail with `TOKEN_OF_OTHER_GROUP`, `REVISION_LOST`,
/// `REVISION_NOT_RETAINED`, `TIME_NOT_RETAINED` or `TIME_NOT_OVER`.
///
/// A write can also fail with:
///
/// - `OUTCOME_UNKNOWN` if it may have been applied. Read the state, or retry with the same idempotency key. Set that
///   key in the request, because a key that the client generates covers only one call.
/// - `PRECONDITION_FAILED`, `IDEMPOTENCY_KEY_REUSED` or `ACK_TOO_EARLY` because of its write options.
/// - `TOO_MANY_PENDING` or `DISK_RESERVE` if it adds data while the cluster is backlogged or short of disk space.
///
/// # Evaluation errors
///
/// A denial is not an error. A check or a lookup can fail with:
///
/// - `PERMISSION_NOT_FOUND` if neither the schema nor a role names the permission.
/// - `CAVEAT_EVALUATION_FAILED` if a caveat cannot be evaluated with the given context.
/// - `EXCLUSION_CYCLE` if the decision depends on a cycle through an exclusion.
/// - `DEPTH_EXCEEDED`, `VISITED_EXCEEDED` or `NESTING_EXCEEDED` at a limit of the evaluator.
/// - `ANSWER_CHANGING` if the decision still depends on a pending write or an expiring grant at the deadline.
/// - [`Error::TooOld`] if a decision arrives after the maximum decision age. Streamed lookups have no such limit.
///
/// # Schema errors
///
/// Writing a relationship can fail with:
///
/// - `TYPE_NOT_FOUND`, `RELATION_NOT_FOUND`, `NOT_A_RELATION`, `SUBJECT_NOT_ALLOWED` or `CAVEAT_CONTEXT_INVALID` if the
///   schema does not allow it.
/// - `SCHEMA_REQUIRED` or `PARENT_NOT_OBJECT` if a tenant without a schema cannot store it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The cluster refused the call or could not serve it.
    #[error("{message}")]
    Answered {
        /// The error category.
        kind: Kind,
        /// The documented, machine-readable reason.
        reason: String,
        /// The human-readable message.
        message: String,
        /// The delay after which a retry may succeed, if the node gave one.
        retry_after: Option<Duration>,
    },
    /// No node could be reached before the deadline.
    #[error("no node could be reached at {endpoints} within {waited:?}: {last}")]
    Unreachable {
        /// The endpoints, separated by commas.
        endpoints: String,
        /// How long the client tried.
        waited: Duration,
        /// The error of the last attempt.
        last: String,
    },
    /// The decision arrived too late to be acted on.
    #[error("the decision is {age:?} old and the maximum age is {most:?}: retry the request")]
    TooOld {
        /// An upper bound on the time since the request was sent.
        age: Duration,
        /// The maximum decision age.
        most: Duration,
    },
}

impl Error {
    /// Returns the error category.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Answered { kind, .. } => *kind,
            Self::Unreachable { .. } | Self::TooOld { .. } => Kind::Unavailable,
        }
    }

    /// Returns the documented reason, or an empty string if no node gave one.
    pub fn reason(&self) -> &str {
        match self {
            Self::Answered { reason, .. } => reason,
            Self::Unreachable { .. } | Self::TooOld { .. } => "",
        }
    }

    /// Returns the delay after which a retry may succeed, if a node gave one. The client has already retried transient
    /// errors.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Answered { retry_after, .. } => *retry_after,
            Self::Unreachable { .. } | Self::TooOld { .. } => None,
        }
    }

    pub(crate) fn answered(status: &Status) -> Self {
        // A stream learns of such a refusal only with its first message.
        let refusal = too_large::refusal_in(status);
        let status = refusal.as_ref().unwrap_or(status);
        let reason = status.get_details_error_info().map_or_default(|info| info.reason);
        let kind = match status.code() {
            _ if is_transport_error(status) => Kind::Unavailable,
            Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => Kind::Invalid,
            Code::NotFound => Kind::NotFound,
            Code::AlreadyExists => Kind::AlreadyExists,
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated | Code::Aborted => Kind::Refused,
            Code::ResourceExhausted => Kind::TooMuch,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Kind::Unavailable,
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => Kind::Internal,
        };
        let retry_after = status.get_details_retry_info().and_then(|info| info.retry_delay);
        let message = match (status.message(), status.code()) {
            ("", Code::Unimplemented) => {
                "the endpoint does not serve this call: give a node's client address, not its peer address, or upgrade the node".to_owned()
            }
            ("", code) => format!("the endpoint answered with the gRPC status {code:?} and no message"),
            (message, _) => message.to_owned(),
        };
        Self::Answered { kind, reason, message, retry_after }
    }
}

/// Returns whether the status was generated locally from a broken connection rather than sent by a node. Its code then
/// describes the connection, not the call: a connection that a node closes because of too many cancelled calls reports
/// `ResourceExhausted`, whatever the call's outcome.
pub(crate) fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Returns whether no connection could be opened, so that the request was never sent.
pub(crate) fn is_connect_error(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes.any(<dyn std::error::Error>::is::<ConnectError>)
}

/// Formats a status message together with its root cause.
pub(crate) fn in_words(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    match causes.last().map(ToString::to_string) {
        Some(cause) if cause != status.message() => format!("{}: {cause}", status.message()),
        Some(_) | None => status.message().to_owned(),
    }
}

/// The reason the options are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// An endpoint is malformed.
    #[error("`{0}` is not an endpoint: give `host:port`")]
    Endpoint(String),
    /// No endpoint was given.
    #[error("there is no endpoint: give at least one `host:port`")]
    NoEndpoints,
    /// The TLS configuration is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A credential or certificate was given without TLS, where an eavesdropper could steal a credential.
    #[error("a credential is sent over TLS only: give the nodes' certificate authorities with `--ca-file`")]
    CredentialWithoutTls,
    /// The credential contains invalid characters.
    #[error("the credential contains characters that are not valid in an API key or token: copy it again")]
    Credential,
    /// The caller's name cannot be sent in a header.
    #[error("`{0}` cannot be sent as the caller's name")]
    RunAs(String),
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_connection_error_is_not_treated_as_a_node_response() {
        let mut status = Status::resource_exhausted("too much");
        assert_eq!(Error::answered(&status).kind(), Kind::TooMuch);
        status.set_source(Arc::new(std::io::Error::other("the connection was closed")));
        assert_eq!(Error::answered(&status).kind(), Kind::Unavailable);
    }
}
