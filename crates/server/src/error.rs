//! Maps errors to what callers receive: a gRPC code, a machine-readable reason and a human-readable message.

use std::collections::HashMap;
use std::time::Duration;

use portcullis_identity::limiter::TooMany;
use portcullis_machine::{Refusal, RefusalKind};
use portcullis_model::Token;
use portcullis_node::{
    AdministerError, CheckError, DecideError, LookbackError, OverQuota, Overloaded, RightsError, ViewError, WatchError,
    WriteError,
};
use portcullis_webhook::send::SendError;
use portcullis_wire::{Domain, FieldError};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// The suggested retry delay after `UNAVAILABLE`.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The `ErrorInfo` key that holds the token from which to resume a watch.
const TOKEN: &str = "token";

pub(crate) fn status(code: Code, reason: &str, message: String) -> Status {
    status_with(code, reason, message, HashMap::new())
}

fn status_with(code: Code, reason: &str, message: String, metadata: HashMap<String, String>) -> Status {
    let retry_after = (code == Code::Unavailable).then_some(RETRY_AFTER);
    status_until(retry_after, code, reason, message, metadata)
}

/// Builds a status with an optional retry delay.
fn status_until(
    retry_after: Option<Duration>,
    code: Code,
    reason: &str,
    message: String,
    metadata: HashMap<String, String>,
) -> Status {
    let mut details = ErrorDetails::with_error_info(reason, Domain::NAME, metadata);
    if retry_after.is_some() {
        details.set_retry_info(retry_after);
    }
    Status::with_error_details(code, message, details)
}

/// The tenant has exhausted a quota.
fn over_quota(over: &OverQuota) -> Status {
    let about =
        [("tenant", over.tenant.to_string()), ("quota", over.quota.to_string()), ("most", over.most.to_string())];
    let metadata = about.map(|(name, value)| (name.to_owned(), value)).into();
    status_until(over.wait, Code::ResourceExhausted, "QUOTA_EXCEEDED", over.to_string(), metadata)
}

/// The tenant has too many concurrent requests.
pub(crate) fn crowded(crowded: &Overloaded) -> Status {
    let (code, message) = (Code::ResourceExhausted, crowded.to_string());
    status_until(Some(RETRY_AFTER), code, "TENANT_CROWDED", message, HashMap::new())
}

/// A request field is invalid.
pub(crate) fn field(error: FieldError) -> Status {
    let message = error.to_string();
    let mut details = ErrorDetails::with_error_info("INVALID_FIELD", Domain::NAME, HashMap::new());
    details.add_bad_request_violation(error.field, error.problem);
    Status::with_error_details(Code::InvalidArgument, message, details)
}

/// The request field `name` is invalid.
pub(crate) fn invalid(name: &str, problem: &str) -> Status {
    field(FieldError::new(name, problem))
}

/// A request has too many items.
pub(crate) fn too_many(what: &str, given: usize, most: usize) -> Status {
    let message = format!("{given} {what} exceed the limit of {most}: split the request");
    status(Code::ResourceExhausted, "TOO_MANY", message)
}

/// The named resource does not exist.
pub(crate) fn not_found(reason: &str, message: String) -> Status {
    status(Code::NotFound, reason, message)
}

/// The operation requires a cluster with TLS.
pub(crate) fn tls_required(so: &str) -> Status {
    let message = format!("this cluster does not use TLS, so {so}: create a cluster with `--tls`");
    status(Code::FailedPrecondition, "TLS_REQUIRED", message)
}

/// The webhook URL is not a permitted destination.
pub(crate) fn webhook_url(problem: &SendError) -> Status {
    status(Code::InvalidArgument, "WEBHOOK_URL_FORBIDDEN", problem.to_string())
}

/// The caller is not authenticated.
pub(crate) fn unauthenticated(why: String) -> Status {
    status(Code::Unauthenticated, "UNAUTHENTICATED", why)
}

/// An address has had too many authentication failures.
pub(crate) fn too_many_failures(problem: &TooMany) -> Status {
    let mut details = ErrorDetails::with_error_info("TOO_MANY_FAILURES", Domain::NAME, HashMap::new());
    details.set_retry_info(Some(problem.wait));
    Status::with_error_details(Code::ResourceExhausted, problem.to_string(), details)
}

/// Converts an authentication or authorization failure.
pub(crate) fn rights(error: &RightsError) -> Status {
    let message = error.to_string();
    match error {
        RightsError::KeyUnknown(_) | RightsError::Outdated(_) | RightsError::Expired(_) => unauthenticated(message),
        RightsError::Missing { .. }
        | RightsError::KeyNarrow { .. }
        | RightsError::Locked(..)
        | RightsError::Suspended(..) => denied(message),
        // Permissions are stored in the `system` tenant, which exists as soon as the cluster is initialized.
        RightsError::Undecided(DecideError::Check(CheckError::TenantMissing(_))) => {
            administer(&AdministerError::NotInitialised)
        }
        RightsError::Undecided(error) => decide(error),
    }
}

/// The caller lacks a required permission.
pub(crate) fn denied(message: String) -> Status {
    status(Code::PermissionDenied, "PERMISSION_DENIED", message)
}

/// Converts the error of a write for which the caller gave no idempotency key. The write failed or has an unknown
/// outcome.
pub(crate) fn write(error: &WriteError) -> Status {
    let status = keyed_write(error);
    if matches!(error, WriteError::Unknown(_)) { without_retry(status) } else { status }
}

/// Stops gRPC's own retry policy, which would apply the write a second time. A negative pushback means "do not retry" (gRFC A6).
fn without_retry(mut status: Status) -> Status {
    status.metadata_mut().insert("grpc-retry-pushback-ms", MetadataValue::from_static("-1"));
    status
}

/// Like [`write`], for a write that the caller can safely retry.
pub(crate) fn keyed_write(error: &WriteError) -> Status {
    let message = error.to_string();
    match error {
        WriteError::Refused { refusal, .. } => refused(refusal),
        WriteError::LowDisk(_) => status(Code::ResourceExhausted, "DISK_RESERVE", message),
        WriteError::AckTooEarly => status(Code::InvalidArgument, "ACK_TOO_EARLY", message),
        WriteError::TooManyPending(_) => status(Code::ResourceExhausted, "TOO_MANY_PENDING", message),
        WriteError::OverQuota(over) => over_quota(over),
        WriteError::Crowded(error) => crowded(error),
        WriteError::ClockDeviates(_) => status(Code::Unavailable, "CLOCK_DEVIATES", message),
        WriteError::NoLeader | WriteError::NoCluster => status(Code::Unavailable, "NO_LEADER", message),
        WriteError::Unknown(_) => status(Code::Unavailable, "OUTCOME_UNKNOWN", message),
        WriteError::RightLost(_) => denied(message),
        WriteError::RightsChanging => status(Code::Unavailable, "RIGHTS_CHANGING", message),
        WriteError::Failed(_) => status(Code::Unavailable, "NODE_FAILED", message),
    }
}

pub(crate) fn refused(refusal: &Refusal) -> Status {
    let code = match refusal.kind() {
        RefusalKind::NotFound => Code::NotFound,
        RefusalKind::AlreadyExists => Code::AlreadyExists,
        RefusalKind::FailedPrecondition => Code::FailedPrecondition,
        RefusalKind::InvalidArgument => Code::InvalidArgument,
        RefusalKind::ResourceExhausted => Code::ResourceExhausted,
        RefusalKind::NotAllowed => Code::PermissionDenied,
    };
    status(code, refusal.reason(), refusal.to_string())
}

/// Converts the error of a read that this node cannot serve.
pub(crate) fn view(error: &ViewError) -> Status {
    let message = error.to_string();
    match error {
        ViewError::NotFresh(_) => status(Code::Unavailable, "NOT_FRESH", message),
        ViewError::OtherGroup { .. } => status(Code::InvalidArgument, "TOKEN_OF_OTHER_GROUP", message),
        ViewError::NotRetained { .. } => status(Code::OutOfRange, "REVISION_NOT_RETAINED", message),
        ViewError::TimeNotOver { .. } => status(Code::OutOfRange, "TIME_NOT_OVER", message),
        ViewError::TimeNotRetained { .. } => status(Code::OutOfRange, "TIME_NOT_RETAINED", message),
        ViewError::TimeNotSettled { .. } => status(Code::Unavailable, "TIME_NOT_SETTLED", message),
        ViewError::PastTooLarge(_) => status(Code::ResourceExhausted, "PAST_TOO_LARGE", message),
        ViewError::Late => status(Code::DeadlineExceeded, "DEADLINE_EXCEEDED", message),
        ViewError::Failed => status(Code::Unavailable, "NODE_FAILED", message),
        ViewError::Stopping => status(Code::Unavailable, "NODE_STOPPING", message),
    }
}

/// Converts the error of a failed check request.
pub(crate) fn decide(error: &DecideError) -> Status {
    match error {
        DecideError::View(error) => view(error),
        DecideError::Check(error) => check(error),
        DecideError::OverQuota(over) => over_quota(over),
        DecideError::Crowded(error) => crowded(error),
    }
}

/// Converts the error of a historical subject lookup.
pub(crate) fn lookback(error: &LookbackError) -> Status {
    match error {
        LookbackError::Decide(error) => decide(error),
        LookbackError::Backwards { .. } => invalid("last", &error.to_string()),
        LookbackError::TenantDeleted { .. } => not_found("TENANT_NOT_FOUND", error.to_string()),
        LookbackError::TooLong { .. } => status(Code::ResourceExhausted, "PAST_TOO_LONG", error.to_string()),
    }
}

/// Converts an evaluation error.
pub(crate) fn check(error: &CheckError) -> Status {
    let code = match error {
        CheckError::TenantMissing(_) => Code::NotFound,
        CheckError::DepthExceeded { .. } | CheckError::VisitedExceeded { .. } | CheckError::NestingExceeded { .. } => {
            Code::ResourceExhausted
        }
        CheckError::PermissionUnknown { .. } | CheckError::ExclusionCycle => Code::FailedPrecondition,
        CheckError::Caveat { .. } => Code::InvalidArgument,
        CheckError::DeadlineExceeded => Code::DeadlineExceeded,
        CheckError::Undecided | CheckError::Overtaken | CheckError::Unreadable => Code::Unavailable,
    };
    status(code, error.reason(), error.to_string())
}

/// Converts the error of a watch that fails to start.
pub(crate) fn watch(error: &WatchError) -> Status {
    let message = error.to_string();
    match error {
        WatchError::View(error) => view(error),
        WatchError::TenantMissing(_) => not_found("TENANT_NOT_FOUND", message),
        WatchError::Stale { .. } => status(Code::Unavailable, "NOT_FRESH", message),
        WatchError::OverQuota(over) => over_quota(over),
        WatchError::TooMany { .. } => status(Code::ResourceExhausted, "TOO_MANY_WATCHERS", message),
    }
}

/// Converts the error that ends a watch. All events up to `told` were delivered.
pub(crate) fn watch_ended(error: &WatchError, told: Token) -> Status {
    resumable(&watch(error), told)
}

/// Ends a watch because the node is stopping.
pub(crate) fn watch_stopped(told: Token) -> Status {
    let message = "the node is stopping: resume the watch on another node".to_owned();
    resumable(&status(Code::Unavailable, "NODE_STOPPING", message), told)
}

/// Ends a watch because the client has stopped reading.
pub(crate) fn watcher_too_slow(patience: Duration, told: Token) -> Status {
    let message = format!(
        "the client read no events for {patience:?}: resume the watch from `{told}`, and read faster or use a \
     narrower filter"
    );
    resumable(&status(Code::ResourceExhausted, "WATCHER_TOO_SLOW", message), told)
}

/// Adds the resume token to a status.
fn resumable(status: &Status, told: Token) -> Status {
    let reason = status.get_details_error_info().map(|info| info.reason).unwrap_or_default();
    let metadata = HashMap::from([(TOKEN.to_owned(), told.to_string())]);
    status_with(status.code(), &reason, status.message().to_owned(), metadata)
}

/// Converts the error of a cluster change that failed or has an unknown outcome.
pub(crate) fn administer(error: &AdministerError) -> Status {
    let message = error.to_string();
    match error {
        AdministerError::NotInitialised => status(Code::Unavailable, "NOT_INITIALISED", message),
        AdministerError::Initialised => status(Code::AlreadyExists, "ALREADY_INITIALISED", message),
        AdministerError::Refused(_) => status(Code::FailedPrecondition, "CLUSTER_CHANGE_REFUSED", message),
        AdministerError::NoLeader | AdministerError::NoCluster => status(Code::Unavailable, "NO_LEADER", message),
        AdministerError::Unknown(_) => without_retry(status(Code::Unavailable, "OUTCOME_UNKNOWN", message)),
    }
}

/// The leader returned an outcome of the wrong type for a write.
pub(crate) fn unexpected(outcome: &portcullis_machine::Outcome) -> Status {
    tracing::error!(?outcome, "a write returned an outcome of an unexpected type");
    status(
        Code::Internal,
        "UNEXPECTED_OUTCOME",
        "the write was applied, but returned an outcome of an unexpected type".to_owned(),
    )
}

#[cfg(test)]
mod tests {
    /// The source files that define error reasons.
    const SOURCES: [&str; 8] = [
        include_str!("error.rs"),
        include_str!("serving/answer.rs"),
        include_str!("serving/http2.rs"),
        include_str!("serving/request.rs"),
        include_str!("../../machine/src/refusal.rs"),
        include_str!("../../machine/src/elevation/refusal.rs"),
        include_str!("../../machine/src/witnessed.rs"),
        include_str!("../../node/src/read/check.rs"),
    ];
    const DOCUMENTED: &str = include_str!("../../../docs/errors.md");

    #[test]
    fn every_reason_is_documented() {
        let is_reason = |word: &&str| word.len() > 4 && word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
        let reasons: Vec<&str> = SOURCES.iter().flat_map(|source| source.split('"')).filter(is_reason).collect();
        assert!(reasons.len() > 30, "too few reasons found in the sources: {reasons:?}");
        for reason in reasons {
            assert!(DOCUMENTED.contains(&format!("| `{reason}` |")), "docs/errors.md does not document {reason}");
        }
    }
}
