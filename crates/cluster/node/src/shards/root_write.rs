//! Writes to `system` by a call that another shard has authorized, such as the revocation of an offboarded subject's keys.

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::Acked;
use portcullis_machine::{Precondition, Refusal};
use portcullis_model::{IdempotencyKey, Subject, TenantId};
use portcullis_storage::ROOT_GROUP;
use tokio::time::Instant;

use super::{Reply, Request, ShardError};
use crate::facets::Shards;
use crate::write::propose::{InForce, WriteError, Written};
use crate::write::write_request::WriteRequest;

impl<'n> Shards<'n> {
    /// Has the root execute a write. Its result names a revision of this shard at which the copy includes it.
    pub(crate) fn write_at_root(
        self,
        mut write_request: WriteRequest,
        in_force: InForce,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<Written, WriteError>> {
        async move {
            self.require_same_history(deadline).await?;
            write_request.preconditions = self.translate(write_request.preconditions)?;
            write_request.idempotency_key.get_or_insert_with(|| self.node.process.new_key());
            let reply = self.call(ROOT_GROUP, Request::Write(Box::new(write_request), in_force), deadline).await?;
            let Reply::Wrote(result, position) = reply else { return Err(ShardError::UnexpectedReply.into()) };
            if matches!(*result, Ok(_) | Err(Refusal::RightsChanged(_))) {
                self.await_own_copy(position, deadline).await?;
            }
            let revision = self.node.visible();
            match *result {
                Ok(outcome) => Ok(Written { revision, outcome, acked: Acked::Everywhere { after_commit: None } }),
                Err(refusal) => Err(WriteError::Refused { revision, refusal }),
            }
        }
        .boxed()
    }

    /// Waits until this replica of a shard has copied every change that the root acknowledged before the call.
    pub fn catch_up(self, deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            self.require_same_history(deadline).await?;
            let Reply::Head(position) = self.call(ROOT_GROUP, Request::Head, deadline).await? else {
                return Err(ShardError::UnexpectedReply);
            };
            self.await_own_copy(position, deadline).await
        }
        .boxed()
    }

    /// Waits until every shard has copied every change that the root acknowledged before the call.
    pub fn await_all(self, deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            if self.exist().await? {
                self.call(ROOT_GROUP, Request::AwaitAll, deadline).await?;
            }
            Ok(())
        }
        .boxed()
    }

    /// Returns whether the root would answer a caller's write to `system` under this key with an earlier result.
    pub fn is_recorded(
        self,
        caller: Subject,
        key: IdempotencyKey,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<bool, ShardError>> {
        async move {
            Ok(self.call(ROOT_GROUP, Request::IsRecorded(caller, key), deadline).await? == Reply::IsRecorded(true))
        }
        .boxed()
    }

    /// Replaces this shard's revisions with the root's.
    fn translate(self, preconditions: Vec<Precondition>) -> Result<Vec<Precondition>, WriteError> {
        let failed = |error: &dyn std::fmt::Display| WriteError::Failed(error.to_string());
        let rows = self.node.reader.present().map_err(|error| failed(&error))?;
        let (progress, reduced) = rows.copied_rights().map_err(|error| failed(&error))?;
        let position = progress.ok_or_else(|| failed(&"the shard is not initialised"))?.position;
        let mut translated = Vec::new();
        for precondition in preconditions {
            match precondition {
                Precondition::RightsSince(authorized_at) if reduced > authorized_at => {
                    return Err(WriteError::Refused { revision: reduced, refusal: Refusal::RightsChanged(reduced) });
                }
                // No right was lost between the authorization and this position.
                Precondition::RightsSince(_) => translated.push(Precondition::RightsSince(position)),
                Precondition::Guards(_) => return Err(failed(&"only the tenant's own shard can evaluate a guard")),
                Precondition::Observed(observed) if observed.tenant == TenantId::system() => {
                    return Err(failed(&"it depends on rows of `system`, which only the root can compare"));
                }
                // They are about a tenant of this shard, and were tested just now. Two logs have no common order, and token
                // groups must not leave the shard.
                Precondition::NotSuspended(_)
                | Precondition::TokenGroups(_)
                | Precondition::Observed(_)
                | Precondition::HoldingsSince(..)
                | Precondition::TenantCreatedBy(_) => {}
                Precondition::AgentUser(mut user) => {
                    user.groups.clear();
                    translated.push(Precondition::AgentUser(user));
                }
                Precondition::Exists(_) | Precondition::Missing(_) | Precondition::At(..) | Precondition::OnlyAdds => {
                    translated.push(precondition);
                }
            }
        }
        Ok(translated)
    }

    pub(super) async fn write_for_shard(
        self,
        request: WriteRequest,
        in_force: InForce,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let node = self.node;
        let (result, revision) = match node.writes().write_until(request, in_force, deadline).await {
            Ok(written) => (Ok(written.outcome), written.revision),
            Err(WriteError::Refused { revision, refusal }) => (Err(refusal), revision),
            Err(WriteError::Unknown(why)) => return Err(ShardError::Unknown(why)),
            Err(WriteError::Unconfirmed(shards)) => return Err(ShardError::Unconfirmed(shards)),
            Err(error) => return Err(self.unreachable(ROOT_GROUP, &error)),
        };
        let reached = node.group.wait_published(revision.0, deadline).await;
        reached.map_err(|error| ShardError::unknown(&error))?;
        let head = node.reader.shard_head().map_err(|error| ShardError::unknown(&error))?;
        Ok(Reply::Wrote(Box::new(result), head.unwrap_or_default()))
    }
}

impl ShardError {
    /// Keeps what a write's error says about its effect.
    pub(super) fn of_write(error: WriteError) -> Self {
        match error {
            WriteError::Unknown(why) => Self::Unknown(why),
            WriteError::UnexpectedOutcome => Self::unknown(&error),
            WriteError::Unconfirmed(shards) => Self::Unconfirmed(shards),
            WriteError::Refused { .. }
            | WriteError::NoLeader
            | WriteError::NoCluster
            | WriteError::LowDisk(_)
            | WriteError::ClockDeviates(_)
            | WriteError::TooManyPending(_)
            | WriteError::OverQuota(_)
            | WriteError::Crowded(_)
            | WriteError::AckTooEarly
            | WriteError::RightLost(_)
            | WriteError::RightsChanging
            | WriteError::GuardChanging
            | WriteError::Unproven(_)
            | WriteError::Unreachable(_)
            | WriteError::Failed(_) => Self::failed(&error),
        }
    }
}

impl From<ShardError> for WriteError {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::Unconfirmed(shards) => Self::Unconfirmed(shards),
            ShardError::Failed(why) => Self::Failed(why),
            // An attempt may have arrived although its reply did not.
            ShardError::Unreachable { .. } | ShardError::Unknown(_) | ShardError::UnexpectedReply => {
                Self::Unknown(error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::Unconfirmed;

    #[test]
    fn only_a_write_without_effect_is_reported_as_failed() {
        let relayed = |error| WriteError::from(ShardError::of_write(error));
        let shards = Unconfirmed { shards: vec!["eu".to_owned()], refusal: None };
        assert!(matches!(relayed(WriteError::Unconfirmed(shards)), WriteError::Unconfirmed(_)));
        assert!(matches!(relayed(WriteError::Unknown("timed out".to_owned())), WriteError::Unknown(_)));
        assert!(matches!(relayed(WriteError::UnexpectedOutcome), WriteError::Unknown(_)));
        assert!(matches!(relayed(WriteError::NoLeader), WriteError::Failed(_)));
    }
}
