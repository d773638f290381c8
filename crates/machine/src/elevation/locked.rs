//! Locks in elevation. Locked access cannot be granted or extended, and a locked subject cannot request or approve.
//! A deactivation counts as a lock on its subject. Relinquishing is always allowed.

use portcullis_model::{Lock, Object, Subject};

use super::Refusal;
use super::membership::{Memberships, above};
use crate::State;
use crate::command::{Context, Stop};

/// Refuses the command if a lock covers `who`.
pub(super) fn check_person<S: State>(context: &Context<'_, S>, who: &Subject) -> Result<(), Stop> {
    check(context, &context.state.locks(context.tenant)?, who)
}

/// Refuses to grant or extend access if a lock covers its holder or scope.
pub(super) fn check_held<S: State>(context: &Context<'_, S>, holder: &Subject, scope: &Object) -> Result<(), Stop> {
    let Context { state, tenant, clock, .. } = context;
    let locks = state.locks(tenant)?;
    if locks.is_empty() {
        return check(context, &locks, holder);
    }
    let scopes = above(*state, tenant, scope, *clock)?;
    let is_above = |lock: &Lock| matches!(lock.target.as_subject(), Subject::Object(object) if scopes.contains(object));
    match locks.iter().find(|lock| is_above(lock)) {
        Some(lock) => Err(refusal(lock)),
        None => check(context, &locks, holder),
    }
}

fn check<S: State>(context: &Context<'_, S>, locks: &[Lock], who: &Subject) -> Result<(), Stop> {
    if let Subject::Object(subject) = who
        && context.state.deactivation(context.tenant, subject)?.is_some()
    {
        return Err(crate::Refusal::Deactivated(subject.clone()).into());
    }
    if locks.is_empty() {
        return Ok(());
    }
    let Context { state, tenant, clock, .. } = context;
    let groups = match who {
        Subject::Object(object) => Some(Memberships::of(*state, tenant, object, *clock)?),
        Subject::Userset { .. } | Subject::Wildcard(_) => None,
    };
    let covers = |lock: &&Lock| {
        let target = lock.target.as_subject();
        target == who || groups.as_ref().is_some_and(|groups| groups.has(target))
    };
    locks.iter().find(covers).map_or(Ok(()), |lock| Err(refusal(lock)))
}

fn refusal(lock: &Lock) -> Stop {
    Refusal::Locked { lock: lock.id.clone(), target: lock.target.clone() }.into()
}
