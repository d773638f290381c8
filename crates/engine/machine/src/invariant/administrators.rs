//! Keeps an administrator of the cluster who can authenticate.
//!
//! API keys are the only credentials that the state knows. A key is a grant in `system` to `api_key:…` on the key's owner. A
//! cluster whose administrators have no keys uses tokens or certificates, and is not affected.

use std::collections::BTreeSet;

use portcullis_model::{
    BuiltInRole, Grant, GrantFilter, GrantId, KeyId, Object, Right, Subject, TenantId, Verified, limit,
};

use crate::command::{Context, Stop};
use crate::elevation::Put;
use crate::invariant::rights;
use crate::{Command, Effect, Read, Refusal, State, old_rules, since};

/// The object type of API keys.
pub(crate) const KEY_TYPE: &str = "api_key";

/// The best API key that any administrator has, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BestKey {
    None,
    Expiring,
    Lasting,
}

/// Refuses a command that leaves no administrator with a key, unless an administrator does so deliberately.
pub(crate) fn check_command<S: State>(
    context: &Context<'_, S>,
    command: &Command,
    effects: &[Effect],
) -> Result<(), Stop> {
    if !loses_last_key(context, effects)? {
        return Ok(());
    }
    let Subject::Object(caller) = &context.actor.caller else { return Err(Refusal::LastAdministratorKey.into()) };
    let has_no_need = matches!(context.actor.verified, Verified::Certificate | Verified::Token)
        && administrators(context, effects)?.contains(caller);
    // A leaked key must be revocable even if it is the last one.
    let is_deliberate = names_its_targets(command, context.is_gated) && administrators(context, &[])?.contains(caller);
    if has_no_need || is_deliberate { Ok(()) } else { Err(Refusal::LastAdministratorKey.into()) }
}

/// Returns whether the effects take away the administrators' last key, or their last key without an expiry.
pub(crate) fn loses_last_key<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Read<bool> {
    if context.version < old_rules::ADMINISTRATOR_KEYS {
        return Ok(false);
    }
    let after = best_key(context, effects)?;
    Ok(after < BestKey::Lasting && after < best_key(context, &[])?)
}

/// Removes the administrators' keys from grants that are about to be revoked.
pub(crate) fn spare_keys<S: State>(context: &Context<'_, S>, grants: &mut Vec<Grant>) -> Read<()> {
    if context.version >= old_rules::ADMINISTRATOR_KEYS {
        let owners = administrators(context, &[])?;
        grants.retain(|grant| !(is_admin_key(grant) && owners.contains(&grant.scope)));
    }
    Ok(())
}

/// A lock is meant to be lifted again, which nobody could do after one on the last key.
fn names_its_targets(command: &Command, is_gated: bool) -> bool {
    matches!(command, Command::RevokeGrants(_))
        || matches!(command, Command::CreateLock(lock) if !(is_gated && is_key(lock.target.as_subject())))
}

fn best_key<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Read<BestKey> {
    let state = context.state;
    let mut best = BestKey::None;
    let locks = rights::locks(state, effects)?;
    for owner in administrators(context, effects)? {
        for key in admin_grants(state, owner, effects)?.iter().filter(|grant| is_admin_key(grant)) {
            let Subject::Object(object) = &key.subject else { continue };
            let mut is_restricted = false;
            let whole_key = if context.is_gated { key_of_secret(&key.subject) } else { None };
            for name in whole_key.iter().chain([object]) {
                is_restricted |=
                    locks.iter().any(|lock| matches!(lock.target.as_subject(), Subject::Object(it) if it == name))
                        || rights::is_deactivated(state, effects, name)?
                        || has_contract(context, effects, name)?;
            }
            if is_restricted {
                continue;
            }
            if key.window.end.is_none() {
                return Ok(BestKey::Lasting);
            }
            best = BestKey::Expiring;
        }
    }
    Ok(best)
}

/// Returns whether a name in `system` has a contract after the effects, and so will be denied one day.
fn has_contract<S: State>(context: &Context<'_, S>, effects: &[Effect], name: &Object) -> Read<bool> {
    let system = TenantId::system();
    let registers = |effect: &Effect| matches!(effect, Effect::Elevation { tenant, put: Put::External(it) } if *tenant == system && it.subject == *name);
    Ok(context.version >= since::BANS_AND_LOCKS
        && (effects.iter().any(registers) || context.state.external(&system, name)?.is_some()))
}

/// Returns the subjects that administer the cluster permanently and are neither locked nor deactivated, after the effects.
fn administrators<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Read<BTreeSet<Object>> {
    let state = context.state;
    let system = TenantId::system();
    let locks = rights::locks(state, effects)?;
    let mut found = BTreeSet::new();
    for grant in admin_grants(state, Right::scope(&system), effects)?.into_iter().filter(rights::is_lasting) {
        if let Subject::Object(subject) = grant.subject
            && !rights::is_deactivated(state, effects, &subject)?
            && !rights::is_locked(context, &locks, effects, &subject, &grant.scope)?
        {
            found.insert(subject);
        }
    }
    Ok(found)
}

/// Returns the live grants of `admin` on a scope of `system`, after the effects.
fn admin_grants<S: State>(state: &S, scope: Object, effects: &[Effect]) -> Read<Vec<Grant>> {
    let system = TenantId::system();
    let filter = GrantFilter { subject: None, role: Some(BuiltInRole::Admin.id()), scope: Some(scope) };
    let mut grants = state.live_grants(&system, &filter, limit::ENDED_BY_FILTER_MAX)?;
    let stored: BTreeSet<GrantId> = grants.iter().map(|grant| grant.id.clone()).collect();
    for effect in effects {
        if let Effect::PutGrant { tenant, grant: changed } = effect
            && *tenant == system
            && stored.contains(&changed.id)
        {
            grants.retain(|grant| grant.id != changed.id);
            grants.push((**changed).clone());
        }
    }
    grants.retain(|grant| grant.state.gives());
    Ok(grants)
}

fn is_admin_key(grant: &Grant) -> bool {
    grant.role == BuiltInRole::Admin.id() && is_key(&grant.subject)
}

/// Returns the object by which a lock, a deactivation or a block names an API key with all its secrets.
pub fn key_object(id: KeyId) -> Object {
    format!("{KEY_TYPE}:{id}").parse().expect("INVARIANT: the id of a key is the key of an object")
}

/// Returns the [`key_object`] of a subject that represents one secret of an API key.
pub fn key_of_secret(secret: &Subject) -> Option<Object> {
    let Subject::Object(object) = secret else { return None };
    if !is_key(secret) {
        return None;
    }
    let (id, _hash) = object.key.as_str().split_once('.')?;
    id.parse().ok().map(key_object)
}

/// Returns whether a subject of `system` represents an API key.
pub(crate) fn is_key(subject: &Subject) -> bool {
    matches!(subject, Subject::Object(key) if key.object_type.as_str() == KEY_TYPE)
}
