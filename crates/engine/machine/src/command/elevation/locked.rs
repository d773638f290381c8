//! Locks in elevation. Locked access cannot be granted or extended, and a locked subject cannot request or approve.
//! A deactivation counts as a lock on its subject. It can always give up its own access.

use portcullis_model::{Actor, Clock, Lock, Object, Subject, TenantId, Verified};

use super::Refusal;
use crate::command::{Context, Stop};
use crate::membership::Graph;
use crate::{LockSet, Read, State, old_rules};

/// Returns whether a lock or a deactivation in the tenant covers a holder or a scope, for comparison with other lock rules.
pub fn is_access_locked<S: State>(
    state: &S,
    tenant: &TenantId,
    clock: Clock,
    holder: &Subject,
    scope: &Object,
) -> Read<bool> {
    let actor = Actor { caller: holder.clone(), on_behalf_of: None, verified: Verified::Assumed };
    let context = Context::outside(state, state.active_version()?, tenant, &actor, clock);
    match check_holder_and_scope(&context, holder, scope) {
        Ok(()) => Ok(false),
        Err(Stop::Refused(_)) => Ok(true),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

/// Refuses the command if a lock covers `who`.
pub(super) fn check_person<S: State>(context: &Context<'_, S>, who: &Subject) -> Result<(), Stop> {
    check(context, &*context.state.locks(context.tenant)?, who)
}

/// Refuses a change to another subject's request or grant by a party to it that is locked. It needs no right, so the
/// suspension of the caller's rights does not stop it.
pub(super) fn check_party<S: State>(context: &Context<'_, S>) -> Result<(), Stop> {
    if context.version < crate::old_rules::LOCKED_PARTIES {
        Ok(())
    } else {
        check_person(context, context.actor.person())
    }
}

/// Refuses to grant or extend access if a lock covers its holder or scope.
pub(super) fn check_holder_and_scope<S: State>(
    context: &Context<'_, S>,
    holder: &Subject,
    scope: &Object,
) -> Result<(), Stop> {
    let locks = context.state.locks(context.tenant)?;
    if locks.is_empty() {
        return check(context, &locks, holder);
    }
    let lock = if context.version < old_rules::MEMBERSHIP_BOUNDS {
        old_rules::locks::on_scope(context, &locks, scope)?
    } else {
        Graph::of(context)?.lock_on_resource(&locks, scope)?
    };
    match lock {
        Some(lock) => Err(refusal(lock)),
        None => check(context, &locks, holder),
    }
}

fn check<S: State>(context: &Context<'_, S>, locks: &LockSet, who: &Subject) -> Result<(), Stop> {
    if let Subject::Object(subject) = who
        && context.state.deactivation(context.tenant, subject)?.is_some()
    {
        return Err(crate::Refusal::Deactivated(subject.clone()).into());
    }
    if locks.is_empty() {
        return Ok(());
    }
    let lock = match who {
        Subject::Object(object) if context.version < old_rules::MEMBERSHIP_BOUNDS => {
            old_rules::locks::on_holder(context, locks, object)?
        }
        Subject::Object(object) => Graph::of(context)?.lock_on_subject(locks, object)?,
        Subject::Userset { .. } | Subject::Wildcard(_) => locks.on(who).next(),
    };
    lock.map_or(Ok(()), |lock| Err(refusal(lock)))
}

fn refusal(lock: &Lock) -> Stop {
    Refusal::Locked { lock: lock.id.clone(), target: lock.target.clone() }.into()
}
