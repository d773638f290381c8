//! Writes. Once any attempt may have been applied, a later attempt that changed nothing does not make the write a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use portcullis_wire::v1::relationship_update::Operation;
use portcullis_wire::v1::{TransferLeaderRequest, WriteRelationshipsRequest};
use tonic::transport::Channel;
use tonic::{ConnectError, Request, Response, Status};

use crate::client::Client;
use crate::diagnosis::{ConnectionProblem, LastProblem};
use crate::error::{Error, Kind, is_connect_error};
use crate::failover::Policy;
use crate::rpc::{NODE_TOO_OLD, Retry};

const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
/// A write to `system` was applied, and some shard may not have it yet.
const SHARD_UNCONFIRMED: &str = "SHARD_UNCONFIRMED";

impl Client {
    /// Like [`Client::call`], for a write.
    pub(crate) async fn write<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        self.write_with(message, method, Policy::UNARY).await
    }

    /// Like [`Client::write`], for a removal. It is repeated until the [removal timeout](Client::with_removal_timeout).
    pub(crate) async fn remove<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        self.write_with(message, method, Policy { is_removal: true, ..Policy::UNARY }).await
    }

    /// Like [`Client::write`], for a write whose outcome is not stored under an idempotency key. Another attempt is made only after
    /// one that changed nothing.
    pub(crate) async fn write_once<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        self.write_with(message, method, Policy { is_repeatable: false, ..Policy::UNARY }).await
    }

    async fn write_with<M, R, F, Fut>(&self, message: M, method: F, policy: Policy) -> Result<R, Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        // An attempt is counted when it starts, so that one abandoned at its deadline stays counted.
        let uncertain = &AtomicUsize::new(0);
        let method = &method;
        let counted = |channel, mut request: Request<M>| async move {
            uncertain.fetch_add(1, Ordering::Relaxed);
            let troubles = request.extensions_mut().remove::<Arc<LastProblem>>();
            let mut result = method(channel, request).await;
            if result.is_err() && troubles.is_some_and(|troubles| troubles.has_refused_all()) {
                result = Err(Status::from_error(Box::new(ConnectError(Box::new(ConnectionProblem::WantsTls)))));
            }
            if result.as_ref().is_err_and(changed_nothing) {
                uncertain.fetch_sub(1, Ordering::Relaxed);
            }
            result
        };
        let policy = Policy { is_write: true, ..policy };
        let result = self.call_with(&message, &counted, policy).await.map(|(_, response)| response);
        result.map_err(|error| {
            if uncertain.load(Ordering::Relaxed) > 0 { after_uncertain_attempt(error, policy) } else { error }
        })
    }
}

/// A write of relationships is a removal if any is deleted, or is touched with a caveat or an expiration.
pub(crate) fn retry_of_updates(message: &WriteRelationshipsRequest, declared: Retry) -> Retry {
    let is_removal = message.updates.iter().any(|update| match update.operation() {
        Operation::Delete => true,
        Operation::Touch => update.relationship.ends_with(']'),
        Operation::Create | Operation::Unspecified => false,
    });
    if is_removal { Retry::Removal } else { declared }
}

/// A second transfer to any voter could hand the leadership back, but one to a named voter changes nothing.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "every method's rule has this signature")]
pub(crate) fn retry_of_transfer(message: &TransferLeaderRequest, declared: Retry) -> Retry {
    if message.to == 0 { declared } else { Retry::Plain }
}

/// Returns whether the attempt was never sent or was rejected by a node.
pub(crate) fn changed_nothing(status: &Status) -> bool {
    let error = Error::answered(status);
    is_connect_error(status)
        || !matches!(error.kind(), Kind::Unavailable | Kind::Internal)
        || !matches!(
            error.reason(),
            "" | OUTCOME_UNKNOWN | SHARD_UNCONFIRMED | "DEADLINE_EXCEEDED" | "UNEXPECTED_OUTCOME"
        )
}

/// Returns the error for a write of which some attempt may have been applied.
fn after_uncertain_attempt(last: Error, policy: Policy) -> Error {
    // A refusal by the state machine is the outcome stored under the idempotency key. Quotas, load, permissions and the
    // node's version are checked before that.
    let stands = match last.kind() {
        Kind::Invalid | Kind::NotFound | Kind::AlreadyExists | Kind::Internal => true,
        Kind::Refused => !matches!(last.reason(), "PERMISSION_DENIED" | "UNAUTHENTICATED" | NODE_TOO_OLD),
        Kind::TooMuch | Kind::Unavailable => matches!(last.reason(), OUTCOME_UNKNOWN | SHARD_UNCONFIRMED),
    };
    if stands {
        return last;
    }
    let remedy = if policy.is_repeatable { "or retry with the same idempotency key" } else { "before you repeat it" };
    let message = format!(
        "the outcome is unknown: an attempt may have been applied, so read the state {remedy}; the last attempt ended with: {last}"
    );
    Error::Answered {
        kind: Kind::Unavailable,
        reason: OUTCOME_UNKNOWN.to_owned(),
        message,
        retry_after: last.retry_after(),
    }
}
