//! The removals that a later change would have made in the restored state, and did not have to make in its own.
//!
//! After an accident has removed access, revoking that access changes nothing, or is refused. Undoing the accident must not undo
//! the revocation too.

use std::collections::BTreeSet;

use portcullis_model::{Entitlement, GrantId, Object, Qualifier, Relationship, Subject, Tuple};

use super::{Force, Reapplication, is_left_out, unless_refused};
use crate::command::offboarding::departure::{Departure, has_marks};
use crate::command::{Context, Update, revoke};
use crate::elevation::{self, Put};
use crate::idp::IdpCommand;
use crate::old_rules::offboarding::Kept;
use crate::{Change, Command, Effect, Outcome, Read, Refusal, RefusalKind, State, Touch};

/// Stands for no limit. An accident may have removed more than one command can.
pub(super) const ALL: usize = u32::MAX as usize;

/// Returns the effects that `change` would also have had in the restored `state`. Not all of them need be removals.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only what a command can end as a consequence needs more than the general rule"
)]
pub(super) fn unmet<S: State>(state: &S, change: &Change) -> Read<Vec<Effect>> {
    if !has_intent(change) || !state.has_tenant(&change.tenant)? {
        return Ok(Vec::new());
    }
    // An id that the restored state lacks too is a mistake, which the caller was told of.
    if let Err(Refusal::GrantMissing(id)) = &change.result
        && state.grant(&change.tenant, id)?.is_none()
    {
        return Ok(Vec::new());
    }
    let original = Reapplication { revision: change.revision, at: change.at, actor: change.actor.clone() };
    let context = Context { reason: change.reason.as_ref(), ..original.context(state, &change.tenant) };
    let mut effects = named(&context, change)?;
    effects.extend(decided_again(&context, change)?);
    effects.extend(implied(&context, change)?);
    let mut grants: BTreeSet<GrantId> = BTreeSet::new();
    let mut relationships: BTreeSet<Relationship> = BTreeSet::new();
    let mut requests = BTreeSet::new();
    let mut terms = BTreeSet::new();
    let mut entitlements = BTreeSet::new();
    let mut is_new = |effect: &Effect| match effect {
        Effect::Elevation { put: Put::Request(request), .. } => requests.insert(request.id.clone()),
        Effect::Elevation { put: Put::Terms(new), .. } => terms.insert(new.grant.clone()),
        Effect::Elevation { put: Put::NoEntitlement(id), .. } => entitlements.insert(id.clone()),
        Effect::PutGrant { grant, .. } => grants.insert(grant.id.clone()),
        Effect::DeleteRelationship { relationship, .. } => relationships.insert(relationship.clone()),
        Effect::PutTuple { tuple, .. } if tuple.qualifier.is_kept() => relationships.insert(tuple.relationship.clone()),
        _ => true,
    };
    for effect in &change.effects {
        is_new(effect);
    }
    effects.retain(is_new);
    if let Some(leaving) = leaving(&change.command)
        && has_marks(&context)
    {
        return as_departure(&context, leaving, effects);
    }
    // On the restored state, the command would have kept the paths of locks, or been refused.
    if let Some((object, links)) = change.command.request(&change.tenant).object {
        let kept = Kept::of(&context, object, links)?;
        effects
            .retain(|it| !matches!(it, Effect::DeleteRelationship { relationship, .. } if kept.contains(relationship)));
    }
    Ok(effects)
}

/// Returns the subject that a command offboards, or the SCIM group that it deletes.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other command marks relationships")]
fn leaving(command: &Command) -> Option<&Object> {
    match command {
        Command::OffboardSubject(it) => Some(&it.subject),
        Command::OffboardKeepingLinks(it) => Some(&it.offboarding.subject),
        Command::Idp(step) if let IdpCommand::Deprovision(it) = &**step => Some(&it.object),
        _ => None,
    }
}

/// Replaces the deletions of a leaving subject's relationships by what its departure does to them.
fn as_departure<S: State>(context: &Context<'_, S>, leaving: &Object, effects: Vec<Effect>) -> Read<Vec<Effect>> {
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for effect in effects {
        let Effect::DeleteRelationship { tenant, relationship } = &effect else {
            others.push(effect);
            continue;
        };
        let is_own =
            matches!(&relationship.subject, Subject::Object(it) | Subject::Userset { object: it, .. } if it == leaving);
        match context.state.qualifier(tenant, relationship)? {
            Some(qualifier) if qualifier.is_kept() => {}
            Some(qualifier) if is_own => own.push(Tuple { relationship: relationship.clone(), qualifier }),
            Some(_) | None => others.push(effect),
        }
    }
    others.extend(Departure::new(context, leaving)?.end(own)?);
    Ok(others)
}

/// A refusal counts only if the caller asked for a removal, and was told that there was nothing to remove.
fn has_intent(change: &Change) -> bool {
    let is_removal = change.command.is_declared_removal();
    let is_intended = match &change.result {
        Ok(_) => !matches!(change.command, Command::CreateGrant(_)),
        // The refusal is about one part, and the others may give access.
        Err(_) if matches!(change.command, Command::ApplyConfiguration(_)) => false,
        Err(refusal) => is_removal && found_nothing(refusal),
    };
    // Any write to a tenant can end access as a consequence. Other commands declare it.
    let is_about_access = is_removal || !change.command.is_system_command();
    is_intended && is_about_access && change.repeats.is_none() && !is_left_out(&change.command)
}

fn found_nothing(refusal: &Refusal) -> bool {
    use elevation::Refusal::{AccessReview, GrantOver, NotInRole, NotReviewed, RequestClosed};
    refusal.kind() == RefusalKind::NotFound
        || matches!(refusal, Refusal::Elevation(refusal) if matches!(
            **refusal,
            GrantOver(_)
                | NotInRole { .. }
                | NotReviewed { .. }
                | RequestClosed { .. }
                | AccessReview(elevation::access_review::Refusal::GrantOver(_))
        ))
}

/// Returns the effects on each item that the command names. Deciding the command would fail on a single item that is newer than
/// the restored state, or on the limit of a filter.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only what a command can end as a consequence needs more than the general rule"
)]
fn named<S: State>(context: &Context<'_, S>, change: &Change) -> Read<Vec<Effect>> {
    let Context { state, tenant, .. } = *context;
    let delete = |relationship| Effect::DeleteRelationship { tenant: tenant.clone(), relationship };
    let mut effects = Vec::new();
    let mut grants = Vec::new();
    let written: BTreeSet<&Relationship> =
        change.effects.iter().filter_map(Effect::written).map(|(_, relationship)| relationship).collect();
    let mut updated = BTreeSet::new();
    for update in change.command.updates().iter().rev().filter(|update| updated.insert(update.relationship())) {
        let relationship = update.relationship();
        let restored = state.qualifier(tenant, relationship)?;
        let tuple = match update {
            Update::Delete(_) => {
                effects.extend(restored.map(|_| delete(relationship.clone())));
                continue;
            }
            Update::Touch(_) => relationship.clone().into(),
            Update::TouchQualified(tuple) => (**tuple).clone(),
            Update::CreateIfAbsent(tuple) if restored.as_ref().is_none_or(Qualifier::is_kept) => (**tuple).clone(),
            Update::Create(_) | Update::CreateQualified(_) | Update::CreateIfAbsent(_) => continue,
        };
        if change.result.is_ok() && restored.as_ref() != Some(&tuple.qualifier) && !written.contains(relationship) {
            effects.push(Effect::put(tenant.clone(), tuple));
        }
    }
    if let Command::DeleteRole(role) = &change.command
        && change.result.is_err()
        && state.has_role(tenant, &role.id)?
    {
        effects.push(Effect::DeleteRole { tenant: tenant.clone(), role: role.id.clone() });
    }
    let request = change.command.request(tenant);
    if request.force == Force::Certain && !is_partial(change) {
        for touch in request.selected {
            match touch {
                Touch::Grant(_, id) => grants.extend(state.grant(tenant, &id)?.filter(|grant| grant.state.is_live())),
                Touch::Grants(_, filter) => grants.extend(state.live_grants(tenant, &filter, ALL)?),
                Touch::UsersetGrants(_, object) => grants.extend(state.userset_grants(tenant, &object, ALL)?),
                Touch::Relationships(_, filter) => {
                    let found = if let Command::ReplaceSubjects(_) = change.command {
                        state.unmarked(tenant, &filter, ALL)?.into_iter().map(|tuple| tuple.relationship).collect()
                    } else {
                        state.relationships(tenant, &filter, ALL)?
                    };
                    effects.extend(found.into_iter().filter(|one| !updated.contains(one)).map(delete));
                }
                _ => {}
            }
        }
    }
    effects.extend(revoke(context, grants).1);
    Ok(effects)
}

/// Whether the caller was told that more remains.
fn is_partial(change: &Change) -> bool {
    match &change.result {
        Ok(Outcome::Deleted { more, .. }) => *more,
        Ok(outcome) => outcome.offboarded().is_some_and(|ended| ended.more),
        Err(_) => false,
    }
}

/// Returns what the command decides in the restored state. Of a command that did change something, that is only its consequences
/// for other records, such as the grants of a role that becomes elevated-only.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only what a command can end as a consequence needs more than the general rule"
)]
fn decided_again<S: State>(context: &Context<'_, S>, change: &Change) -> Read<Vec<Effect>> {
    let is_named = matches!(
        change.command,
        Command::WriteRelationships(_) | Command::ReplaceSubjects(_) | Command::WriteTuples(_) | Command::DeleteRole(_)
    );
    if is_named || is_partial(change) {
        return Ok(Vec::new());
    }
    let decided = match &change.command {
        // Its digest is of another state.
        Command::ApplyConfiguration(change) => Ok((Outcome::Done, change.consequences(context)?)),
        command => command.decide(context),
    };
    let mut effects = unless_refused(decided.map(|(_, effects)| effects))?;
    let has = |expected: &Effect| {
        change.effects.iter().any(|had| std::mem::discriminant(had) == std::mem::discriminant(expected))
    };
    let had_effect =
        change.effects.iter().any(|effect| !matches!(effect, Effect::Remember { .. } | Effect::Forget { .. }));
    effects.retain(|effect| match effect {
        Effect::PutGrant { .. }
        | Effect::DeleteRelationship { .. }
        | Effect::Elevation { put: Put::Request(_) | Put::Terms(_) | Put::NoEntitlement(_), .. } => true,
        Effect::PutDeactivation { .. } => !has(effect),
        _ => !had_effect,
    });
    Ok(effects)
}

/// Returns what the change's roles and entitlements do to the restored grants. They are reapplied even if the restored state refuses
/// the command, because it lacks a role or a type that was added later.
#[expect(clippy::wildcard_enum_match_arm, reason = "roles are marked and entitlements written by one effect")]
fn implied<S: State>(context: &Context<'_, S>, change: &Change) -> Read<Vec<Effect>> {
    let Context { state, tenant, .. } = *context;
    let puts = || {
        change.effects.iter().filter_map(|effect| match effect {
            Effect::Elevation { tenant: of, put } if of == tenant => Some(put),
            _ => None,
        })
    };
    let strict: BTreeSet<_> =
        puts().filter_map(|put| if let Put::Strict(id, _) = put { Some(id) } else { None }).collect();
    let mut effects = Vec::new();
    for put in puts() {
        match put {
            Put::ElevatedOnly(role) if !state.is_elevated_only(tenant, role)? => {
                effects.extend(unless_refused(elevation::state_changes(context, role, true))?);
            }
            Put::Entitlement(later) if later.created != later.modified => {
                let Some(restored) = state.entitlement(tenant, &later.id)? else { continue };
                let new = Entitlement { created: restored.created, ..Entitlement::clone(later) };
                effects.extend(unless_refused(elevation::narrow(
                    context,
                    &restored,
                    &new,
                    strict.contains(&later.id),
                ))?);
            }
            _ => {}
        }
    }
    Ok(effects)
}
