//! Keeps an authenticated caller from lifting or weakening a restriction on itself.
//!
//! The rule reads a command's effects, so it covers every command that can produce them. It applies to the caller, its key,
//! the groups in its token, the subject that it acts for, and an agent's user.
//! Unauthenticated callers are exempt, because they can choose any name.

use portcullis_model::{Lock, LockId, Object, SeparationId, Subject};
use serde::{Deserialize, Serialize};

use super::admission;
use crate::command::{Context, Stop};
use crate::elevation::{self, Put};
use crate::membership::Graph;
use crate::{Effect, LockSet, Refusal, State, inert_effect, old_rules};

/// Something that limits a subject's access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restriction {
    /// A lock on the subject or on one of its groups.
    Lock(LockId),
    /// The contract of an external subject.
    Contract,
    RiskScore,
    /// The time before which the subject's credentials are invalid.
    NotBefore,
    /// A separation of duty over a role that the subject holds.
    Separation(SeparationId),
    Deactivation,
}

impl std::fmt::Display for Restriction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Lock(id) => write!(f, "lock `{id}`"),
            Self::Contract => f.write_str("its contract"),
            Self::Deactivation => f.write_str("its deactivation"),
            Self::RiskScore => f.write_str("its risk score"),
            Self::NotBefore => f.write_str("its not-before time"),
            Self::Separation(id) => write!(f, "separation `{id}`"),
        }
    }
}

/// Returns whether the rules against self-service apply to a command.
pub(crate) fn applies<S>(context: &Context<'_, S>) -> bool {
    admission::is_authenticated(context.actor) && context.version >= old_rules::NO_SELF_SERVICE
}

/// Refuses effects that weaken a restriction on the actor.
pub(crate) fn check<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Result<(), Stop> {
    if !applies(context) {
        return Ok(());
    }
    for (who, groups) in admission::names(context, context.actor, context.groups) {
        let is_key = ![&context.actor.caller, context.actor.person()].contains(&&Subject::Object(who.clone()));
        if is_key && !context.is_gated {
            continue;
        }
        let refuse = |restriction| Err(Refusal::OwnRestriction { who: who.clone(), restriction }.into());
        for effect in effects {
            if let Some(restriction) = weakened(context, &who, groups, effect)? {
                return refuse(restriction);
            }
        }
        // The caller may also have a credential without these groups, so it must stay covered either way.
        for groups in [&[][..]].into_iter().chain((!groups.is_empty()).then_some(groups)) {
            if let Some(lock) = left_lock(context, &who, groups, effects)? {
                return refuse(Restriction::Lock(lock));
            }
        }
    }
    Ok(())
}

fn weakened<S: State>(
    context: &Context<'_, S>,
    who: &Object,
    groups: &[Object],
    effect: &Effect,
) -> Result<Option<Restriction>, Stop> {
    let state = context.state;
    Ok(match effect {
        Effect::DeleteLock { tenant, id, .. } => match state.lock(tenant, id)? {
            Some(lock) if is_imposed(context, &lock, who) => {
                is_covered(context, &lock, who, groups)?.then_some(Restriction::Lock(lock.id))
            }
            Some(_) | None => None,
        },
        Effect::DeleteDeactivation { subject, .. } if subject == who => Some(Restriction::Deactivation),
        Effect::Elevation { put: Put::NoExternal(subject), .. } if subject == who => Some(Restriction::Contract),
        Effect::Elevation { tenant, put: Put::External(new) } if new.subject == *who => state
            .external(tenant, who)?
            .filter(|old| new.until > old.until || new.sponsor != old.sponsor)
            .map(|_| Restriction::Contract),
        Effect::Elevation { put: Put::NoSeparation(id), .. } => {
            elevation::separates(context, id, who)?.then(|| Restriction::Separation(id.clone()))
        }
        // An unknown score satisfies no condition, so any first score may give access.
        Effect::PutRisk { tenant, risk } if risk.subject == *who => {
            state.risk(tenant, who)?.is_none_or(|old| risk.score < old.score).then_some(Restriction::RiskScore)
        }
        Effect::DeleteRisk { subject, .. } if subject == who => Some(Restriction::RiskScore),
        Effect::PutNotBefore { subject, time } if subject == who => {
            state.not_before(who)?.filter(|old| time < old).map(|_| Restriction::NotBefore)
        }
        Effect::EraseSubject { subject, .. } if subject == who => {
            state.not_before(who)?.map(|_| Restriction::NotBefore)
        }
        Effect::PutTenant(_)
        | Effect::DropTenant(_)
        | Effect::PutRole { .. }
        | Effect::DeleteRole { .. }
        | Effect::PutGrant { .. }
        | Effect::PutRelationship { .. }
        | Effect::DeleteRelationship { .. }
        | Effect::PutTuple { .. }
        | Effect::PutSchema { .. }
        | Effect::Trust(_)
        | Effect::PutQuotas { .. }
        | Effect::PutNotBefore { .. }
        | Effect::Elevation { .. }
        | Effect::PutLock { .. }
        | Effect::Webhook { .. }
        | Effect::EraseSubject { .. }
        | Effect::PutRisk { .. }
        | Effect::DeleteRisk { .. }
        | Effect::PutDeactivation { .. }
        | Effect::DeleteDeactivation { .. }
        | Effect::Import { .. }
        | Effect::PutRoute { .. }
        | Effect::DeleteRoute { .. }
        | Effect::Idp { .. }
        | Effect::Move { .. }
        | Effect::OpenFga { .. }
        | inert_effect!() => None,
    })
}

/// Returns whether a lock may cover the subject.
fn is_covered<S: State>(context: &Context<'_, S>, lock: &Lock, who: &Object, groups: &[Object]) -> Result<bool, Stop> {
    if context.version < old_rules::MEMBERSHIP_BOUNDS && groups.is_empty() {
        return Ok(
            old_rules::locks::groups(context.state, context.tenant, who, &[])?.contains(lock.target.as_subject())
        );
    }
    let locks = LockSet::from_iter([lock.clone()]);
    Ok(Graph::of(context)?.with_token_groups(groups).lock_on_subject(&locks, who)?.is_some())
}

/// Returns a lock that covers the subject through a group which the effects take it out of.
fn left_lock<S: State>(
    context: &Context<'_, S>,
    who: &Object,
    groups: &[Object],
    effects: &[Effect],
) -> Result<Option<LockId>, Stop> {
    let changes_groups = |effect: &Effect| {
        matches!(
            effect,
            Effect::PutRelationship { .. }
                | Effect::PutTuple { .. }
                | Effect::DeleteRelationship { .. }
                | Effect::PutSchema { .. }
        )
    };
    if !effects.iter().any(changes_groups) {
        return Ok(None);
    }
    let locks = context.state.locks(context.tenant)?;
    if locks.userset_kinds().next().is_none() {
        return Ok(None);
    }
    let counts =
        |lock: &Lock| matches!(lock.target.as_subject(), Subject::Userset { .. }) && is_imposed(context, lock, who);
    if context.version < old_rules::MEMBERSHIP_BOUNDS && groups.is_empty() {
        let locks: Vec<Lock> = locks.iter().filter(|lock| counts(lock)).cloned().collect();
        return if locks.is_empty() { Ok(None) } else { old_rules::locks::left_lock(context, &locks, who, effects) };
    }
    let graph = Graph::of(context)?.with_token_groups(groups);
    Ok(graph.lock_left(&locks, &counts, who, effects)?.map(|lock| lock.id.clone()))
}

/// Returns whether another actor made the lock. An administrator who locks a whole team must be able to undo that.
fn is_imposed<S>(context: &Context<'_, S>, lock: &Lock, who: &Object) -> bool {
    // Users share an agent, and a lock does not record for which of them it was made.
    context.agent_user.is_some_and(|user| user.subject == *who)
        || lock.locked_by.caller != context.actor.caller
        || lock.locked_by.person() != context.actor.person()
}
