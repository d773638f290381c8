//! Refuses a write whose caller was locked or deactivated between its authorization and its commit.
//!
//! Whether a lock suspends a right depends on the evaluator, so the state machine detects only that it may have. The node then
//! authorizes the caller again and retries. Revocations that cannot concern the caller cause no retry, so a stream of them
//! does not starve writers.

use portcullis_model::{Lock, Object, Revision, Subject, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Stop};
use crate::membership::Graph;
use crate::{LockSet, Refusal, State, old_rules};

/// The condition that nothing has suspended a subject's rights over a tenant since a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotSuspended {
    /// The tenant that the rights apply to.
    pub tenant: TenantId,
    /// The holder of the rights.
    pub subject: Object,
    /// The revision at which the subject was authorized.
    pub since: Revision,
    /// Whether the subject was authorized despite a lock, so that being in a locked group is no news.
    pub is_exempt: bool,
}

impl NotSuspended {
    pub(crate) fn check<S: State>(&self, context: &Context<'_, S>) -> Result<(), Stop> {
        match self.last_change(context)? {
            Some(changed) if changed > self.since => Err(Refusal::RightsChanged(changed).into()),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the last revision at which the subject may have become locked or deactivated.
    fn last_change<S: State>(&self, context: &Context<'_, S>) -> Result<Option<Revision>, Stop> {
        let Self { tenant, subject, since, is_exempt } = self;
        let state = context.state;
        // Every lock, deactivation and addition to a locked group counts as a reduction.
        let reduced = state.holdings_reduced(tenant)?;
        if reduced <= *since {
            return Ok(None);
        }
        let is_on_group = |lock: &Lock| matches!(lock.target.as_subject(), Subject::Userset { .. });
        let locks = state.locks(tenant)?;
        if !is_exempt && locks.one_of_each_kind().any(is_on_group) && self.is_locked(context, &locks)? {
            return Ok(Some(reduced));
        }
        let deactivated = state.deactivation(tenant, subject)?.map(|deactivation| deactivation.created);
        let on_groups = locks.userset_kinds().flat_map(|(.., of_kind)| of_kind.iter());
        Ok(locks
            .on(&Subject::Object(subject.clone()))
            .chain(on_groups)
            .map(|lock| lock.created)
            .chain(deactivated)
            .max())
    }

    fn is_locked<S: State>(&self, context: &Context<'_, S>, locks: &LockSet) -> Result<bool, Stop> {
        let Self { tenant, subject, .. } = self;
        if context.version < old_rules::MEMBERSHIP_BOUNDS {
            return old_rules::locks::may_suspend(context.state, tenant, subject, locks);
        }
        let names = super::admission::names(context, context.actor, context.groups);
        let found = names.into_iter().find(|(who, _)| context.is_gated && who == subject);
        let groups = found.map_or_default(|(_, groups)| groups);
        Ok(Graph::stored(context, tenant)?.with_token_groups(groups).lock_on_subject(locks, subject)?.is_some())
    }
}
