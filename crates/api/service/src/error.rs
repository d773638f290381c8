//! Maps errors to what callers receive in any protocol: a code, a machine-readable reason and a human-readable message.

use std::collections::HashMap;
use std::time::Duration;

use portcullis_identity::limiter::TooMany;
use portcullis_machine::{Refusal, RefusalKind};
use portcullis_model::{ConsistencyToken, TypeName};
use portcullis_node::{
    AdministerError, CheckError, DecideError, LookbackError, OverQuota, Overloaded, RightsError, ViewError, WatchError,
    WriteError,
};
use portcullis_webhook::send::SendError;
use portcullis_wire::{Domain, FieldError};

use crate::reason;

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The metadata key that holds the token from which to resume a watch.
const TOKEN: &str = "token";

#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct Error(Box<Details>);

/// The contents of an [`Error`], which an adapter encodes for its protocol.
#[derive(Debug)]
pub struct Details {
    pub code: Code,
    /// The reason, as listed in `docs/reference/errors.md`. Internal errors have none.
    pub reason: Option<String>,
    /// The API that defines the reason.
    pub domain: &'static str,
    /// The problem and its remedy, for people.
    pub message: String,
    /// Machine-readable values that belong to the reason.
    pub metadata: HashMap<String, String>,
    pub retry_after: Option<Duration>,
    /// Whether an automatic retry could apply a write a second time.
    pub is_retry_unsafe: bool,
    pub field: Option<FieldError>,
    /// The leader's client address, where a retry is most likely to succeed.
    pub leader: Option<String>,
    /// The typed cause, for adapters that report it in their own terms.
    pub cause: Option<Cause>,
}

/// The class of an error. Each has the meaning of the `google.rpc.Code` of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    InvalidArgument,
    DeadlineExceeded,
    NotFound,
    AlreadyExists,
    PermissionDenied,
    ResourceExhausted,
    FailedPrecondition,
    OutOfRange,
    Internal,
    Unavailable,
    Unauthenticated,
}

/// The cause of an error in the caller's own query or write, as opposed to one in authorizing the caller.
#[derive(Debug)]
pub enum Cause {
    /// The state machine refused the write, or would have.
    Refused(Refusal),
    TypeUnknown(TypeName),
    PermissionUnknown(TypeName, String),
    TooDeep,
    Caveat,
    /// The requested time is before this one, at which the retained history begins.
    HistoryBegins(portcullis_model::Timestamp),
    /// The adapter failed to receive a streamed request message. It gets its own error back.
    Receive(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    /// For a reason of another domain, or one that is passed on. [`reason`] declares the others.
    pub fn new(code: Code, reason: &str, message: String) -> Self {
        Self::without_reason(code, message).with(|details| {
            details.reason = Some(reason.to_owned());
            details.retry_after = (code == Code::Unavailable).then_some(RETRY_AFTER);
        })
    }

    pub fn without_reason(code: Code, message: impl Into<String>) -> Self {
        Self(Box::new(Details {
            code,
            reason: None,
            domain: Domain::NAME,
            message: message.into(),
            metadata: HashMap::new(),
            retry_after: None,
            is_retry_unsafe: false,
            field: None,
            leader: None,
            cause: None,
        }))
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::without_reason(Code::Internal, message)
    }

    pub fn with(mut self, change: impl FnOnce(&mut Details)) -> Self {
        change(&mut self.0);
        self
    }

    pub fn details(&self) -> &Details {
        &self.0
    }

    pub fn into_details(self) -> Details {
        *self.0
    }
}

impl From<FieldError> for Error {
    fn from(error: FieldError) -> Self {
        field(error)
    }
}

/// Implements `From` for errors that mean the same in every call. A `WriteError` does not: a retry is safe only with a key.
macro_rules! convert {
    ($($source:ty => $convert:ident,)*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Self {
                $convert(&error)
            }
        }
    )*};
}

convert! {
    AdministerError => administer,
    DecideError => decide,
    LookbackError => lookback,
    Overloaded => crowded,
    RightsError => rights,
    ViewError => view,
    WatchError => watch,
}

fn over_quota(over: &OverQuota) -> Error {
    let about =
        [("tenant", over.tenant.to_string()), ("quota", over.quota.to_string()), ("most", over.max.to_string())];
    reason::QUOTA_EXCEEDED.error(over.to_string()).with(|details| {
        details.metadata = about.map(|(name, value)| (name.to_owned(), value)).into();
        details.retry_after = over.wait;
    })
}

/// The tenant has too many concurrent requests.
pub(crate) fn crowded(crowded: &Overloaded) -> Error {
    let error = reason::TENANT_CROWDED.error(crowded.to_string());
    error.with(|details| details.retry_after = Some(RETRY_AFTER))
}

pub fn field(error: FieldError) -> Error {
    reason::INVALID_FIELD.error(error.to_string()).with(|details| details.field = Some(error))
}

pub fn invalid(name: &str, problem: &str) -> Error {
    field(FieldError::new(name, problem))
}

pub(crate) fn too_many(what: &str, given: usize, max: usize) -> Error {
    let message = format!("{given} {what} exceed the limit of {max}: split the request");
    reason::TOO_MANY.error(message)
}

pub(crate) fn tls_required(so: &str) -> Error {
    let message = format!("this cluster does not use TLS, so {so}: create a cluster with `--tls`");
    reason::TLS_REQUIRED.error(message)
}

pub(crate) fn webhook_url(problem: &SendError) -> Error {
    reason::WEBHOOK_URL_FORBIDDEN.error(problem.to_string())
}

pub(crate) fn unauthenticated(why: String) -> Error {
    reason::UNAUTHENTICATED.error(why)
}

pub(crate) fn too_many_failures(problem: &TooMany) -> Error {
    let error = reason::TOO_MANY_FAILURES.error(problem.to_string());
    error.with(|details| details.retry_after = Some(problem.wait))
}

pub(crate) fn rights(error: &RightsError) -> Error {
    let message = error.to_string();
    match error {
        RightsError::KeyUnknown(_) | RightsError::Outdated(_) | RightsError::Expired(_) => unauthenticated(message),
        RightsError::Missing { .. }
        | RightsError::KeyNarrow { .. }
        | RightsError::Delegated(_)
        | RightsError::Locked(..)
        | RightsError::Suspended(..) => denied(message),
        // Permissions are stored in the `system` tenant, which exists as soon as the cluster is initialized.
        RightsError::Undecided(DecideError::Check(CheckError::TenantMissing(_))) => {
            administer(&AdministerError::NotInitialised)
        }
        RightsError::Undecided(error) => decide(error),
        RightsError::Shard(error) => error.clone().into(),
    }
}

/// A query has no results, and names a type that the schema lacks.
pub(crate) fn type_unknown(object_type: &TypeName) -> Error {
    let message = format!("the schema has no definition `{object_type}`: correct the type, or add a definition");
    reason::TYPE_NOT_FOUND.error(message)
}

pub(crate) fn denied(message: String) -> Error {
    reason::PERMISSION_DENIED.error(message)
}

/// Converts the error of a write for which the caller gave no idempotency key. The write failed or has an unknown
/// outcome.
pub(crate) fn write(error: &WriteError) -> Error {
    let converted = keyed_write(error);
    if matches!(error, WriteError::Unknown(_) | WriteError::Unconfirmed(_)) {
        without_retry(converted)
    } else {
        converted
    }
}

/// Returns whether a write failed because its premises changed.
pub(crate) fn is_contended(error: &Error) -> bool {
    error.details().reason.as_deref() == Some("RIGHTS_CHANGING")
}

/// Forbids an automatic retry, which would apply the write a second time.
fn without_retry(error: Error) -> Error {
    error.with(|details| details.is_retry_unsafe = true)
}

/// Like [`write`], for a write that the caller can safely retry.
pub(crate) fn keyed_write(error: &WriteError) -> Error {
    let message = error.to_string();
    match error {
        WriteError::Refused { refusal, .. } => {
            refused(refusal).with(|details| details.cause = Some(Cause::Refused(refusal.clone())))
        }
        WriteError::LowDisk(_) => reason::DISK_RESERVE.error(message),
        WriteError::AckTooEarly => reason::ACK_TOO_EARLY.error(message),
        WriteError::TooManyPending(_) => reason::TOO_MANY_PENDING.error(message),
        WriteError::OverQuota(over) => over_quota(over),
        WriteError::Crowded(error) => crowded(error),
        WriteError::ClockDeviates(_) => reason::CLOCK_DEVIATES.error(message),
        WriteError::NoLeader | WriteError::NoCluster => reason::NO_LEADER.error(message),
        WriteError::Unknown(_) => reason::OUTCOME_UNKNOWN.error(message),
        WriteError::Unconfirmed(unconfirmed) => reason::SHARD_UNCONFIRMED
            .error(message)
            .with(|details| details.metadata = [("shards".to_owned(), unconfirmed.shards.join(","))].into()),
        WriteError::UnexpectedOutcome => reason::UNEXPECTED_OUTCOME.error(message),
        WriteError::RightLost(_) => denied(message),
        WriteError::RightsChanging => reason::RIGHTS_CHANGING.error(message),
        WriteError::GuardChanging => reason::ANSWER_CHANGING.error(message),
        WriteError::Unproven(error) => view(error),
        WriteError::Unreachable(_) => reason::SHARD_UNREACHABLE.error(message),
        WriteError::Failed(_) => reason::NODE_FAILED.error(message),
    }
}

pub(crate) fn refused(refusal: &Refusal) -> Error {
    let code = match refusal.kind() {
        _ if matches!(refusal, Refusal::Shard(portcullis_machine::shard::Refusal::Moving(_))) => Code::Unavailable,
        RefusalKind::NotFound => Code::NotFound,
        RefusalKind::AlreadyExists => Code::AlreadyExists,
        RefusalKind::FailedPrecondition => Code::FailedPrecondition,
        RefusalKind::InvalidArgument => Code::InvalidArgument,
        RefusalKind::ResourceExhausted => Code::ResourceExhausted,
        RefusalKind::NotAllowed => Code::PermissionDenied,
        RefusalKind::Internal => Code::Internal,
    };
    reason::named(code, refusal.reason(), refusal.to_string())
}

pub(crate) fn view(error: &ViewError) -> Error {
    let message = error.to_string();
    match error {
        ViewError::NotFresh(_) => reason::NOT_FRESH.error(message),
        ViewError::OtherGroup { .. } => reason::TOKEN_OF_OTHER_GROUP.error(message),
        ViewError::Lost { .. } => reason::REVISION_LOST.error(message),
        ViewError::Moving(_) => reason::TENANT_MOVING.error(message),
        // After a move, callers need no new code: they read the current state, as for any history that is gone.
        ViewError::NotRetained { .. } | ViewError::Moved { is_time: false, .. } => {
            reason::REVISION_NOT_RETAINED.error(message)
        }
        ViewError::Pruned { .. } => reason::CHANGES_PRUNED.error(message),
        ViewError::TimeNotOver { .. } => reason::TIME_NOT_OVER.error(message),
        ViewError::TimeNotRetained { begins, .. } | ViewError::Moved { at: begins, .. } => {
            reason::TIME_NOT_RETAINED.error(message).with(|details| details.cause = Some(Cause::HistoryBegins(*begins)))
        }
        ViewError::TimeNotSettled { .. } => reason::TIME_NOT_SETTLED.error(message),
        ViewError::PastTooLarge(_) => reason::PAST_TOO_LARGE.error(message),
        ViewError::PartlyErased(_) => reason::ERASURE_INCOMPLETE.error(message),
        ViewError::TenantDeleted(_) => reason::TENANT_NOT_FOUND.error(message),
        ViewError::Late => reason::DEADLINE_EXCEEDED.error(message),
        ViewError::Failed => reason::NODE_FAILED.error(message),
        ViewError::Stopping => reason::NODE_STOPPING.error(message),
    }
}

pub(crate) fn decide(error: &DecideError) -> Error {
    match error {
        DecideError::View(error) => view(error),
        DecideError::Check(error) => check(error),
        DecideError::OverQuota(over) => over_quota(over),
        DecideError::Crowded(error) => crowded(error),
    }
}

pub(crate) fn lookback(error: &LookbackError) -> Error {
    match error {
        LookbackError::Decide(error) => decide(error),
        LookbackError::Backwards { .. } => invalid("last", &error.to_string()),
        LookbackError::TenantDeleted { .. } => reason::TENANT_NOT_FOUND.error(error.to_string()),
        LookbackError::TooLong { .. } => reason::PAST_TOO_LONG.error(error.to_string()),
    }
}

pub(crate) fn check(error: &CheckError) -> Error {
    reason::named(check_code(error), error.reason(), error.to_string())
}

fn check_code(error: &CheckError) -> Code {
    match error {
        CheckError::Candidate { error, .. } => check_code(error),
        CheckError::TenantMissing(_) | CheckError::ModelMissing(_) => Code::NotFound,
        CheckError::DepthExceeded { .. } | CheckError::VisitedExceeded { .. } | CheckError::NestingExceeded { .. } => {
            Code::ResourceExhausted
        }
        CheckError::PermissionUnknown { .. } | CheckError::ExclusionCycle | CheckError::TenantImporting(_) => {
            Code::FailedPrecondition
        }
        CheckError::Caveat { .. } | CheckError::Contextual(_) | CheckError::ContextMissing(_) => Code::InvalidArgument,
        CheckError::DeadlineExceeded => Code::DeadlineExceeded,
        CheckError::Undecided | CheckError::Overtaken | CheckError::Unreadable | CheckError::TenantMoving(_) => {
            Code::Unavailable
        }
    }
}

pub(crate) fn watch(error: &WatchError) -> Error {
    let message = error.to_string();
    match error {
        WatchError::View(error) => view(error),
        WatchError::TenantMissing(_) | WatchError::TenantRecreated { .. } => reason::TENANT_NOT_FOUND.error(message),
        WatchError::Stale { .. } => reason::NOT_FRESH.error(message),
        WatchError::OverQuota(over) => over_quota(over),
        WatchError::TooMany { .. } => reason::TOO_MANY_WATCHERS.error(message),
    }
}

/// Converts the error that ends a watch. All events up to `delivered` were delivered.
pub(crate) fn watch_ended(error: &WatchError, delivered: ConsistencyToken) -> Error {
    resumable(watch(error), delivered)
}

pub(crate) fn watch_stopped(delivered: ConsistencyToken) -> Error {
    let message = "the node is stopping: resume the watch on another node".to_owned();
    resumable(reason::NODE_STOPPING.error(message), delivered)
}

pub(crate) fn watcher_too_slow(patience: Duration, delivered: ConsistencyToken) -> Error {
    let message = format!(
        "the client read no events for {patience:?}: resume the watch from `{delivered}`, and read faster or use a \
     narrower filter"
    );
    resumable(reason::WATCHER_TOO_SLOW.error(message), delivered)
}

fn resumable(error: Error, delivered: ConsistencyToken) -> Error {
    error.with(|details| details.metadata = HashMap::from([(TOKEN.to_owned(), delivered.to_string())]))
}

/// Converts the error of a cluster change that failed or has an unknown outcome.
pub(crate) fn administer(error: &AdministerError) -> Error {
    let message = error.to_string();
    match error {
        AdministerError::NotInitialised => reason::NOT_INITIALISED.error(message),
        AdministerError::Initialised => reason::ALREADY_INITIALISED.error(message),
        AdministerError::Refused(_) => reason::CLUSTER_CHANGE_REFUSED.error(message),
        AdministerError::NoLeader | AdministerError::NoCluster => reason::NO_LEADER.error(message),
        AdministerError::Unknown(_) => without_retry(reason::OUTCOME_UNKNOWN.error(message)),
    }
}
