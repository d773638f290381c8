//! Rules for callers' rights, which are the roles, grants and relationships of the `system` tenant. Also detects
//! commands that reduce access, which invalidate earlier authorization results.

use std::collections::BTreeSet;

use portcullis_model::{
    BuiltInRole, Grant, GrantFilter, GrantId, Object, Relationship, Right, RoleId, Subject, TenantId, limit,
};

use crate::command::{Context, Stop};
use crate::membership::{Containers, Graph};
use crate::openfga::Exclusions;
use crate::{Direction, Effect, LockSet, Read, Refusal, State, old_rules};

/// Returns the tenants in which the effects may reduce access. In `system`, that means callers' rights.
pub(crate) fn reduced_in<S: State>(state: &S, tenant: &TenantId, effects: &[Effect]) -> Read<BTreeSet<TenantId>> {
    let system = TenantId::system();
    let mut reduced: BTreeSet<&TenantId> =
        effects.iter().filter_map(|effect| reduced_tenant(effect, &system)).collect();
    if !reduced.contains(tenant) && additions_reduce_access(state, tenant, effects)? {
        reduced.insert(tenant);
    }
    Ok(reduced.into_iter().cloned().collect())
}

/// Returns the tenant in which an effect may reduce access, regardless of the state.
fn reduced_tenant<'a>(effect: &'a Effect, system: &'a TenantId) -> Option<&'a TenantId> {
    // Route rules are no holdings, and `Precondition::HoldingsSince` notices a deleted tenant by itself.
    let is_exempt = matches!(effect, Effect::PutRoute { .. } | Effect::DeleteRoute { .. } | Effect::DropTenant(_));
    let description = effect.describe();
    (description.direction == Direction::MayRemove && !is_exempt).then(|| description.tenant.unwrap_or(system))
}

/// Returns whether added relationships may reduce access: by extending what a lock covers, by matching a permission's
/// exclusion, or by narrowing an existing relationship.
fn additions_reduce_access<S: State>(state: &S, tenant: &TenantId, effects: &[Effect]) -> Read<bool> {
    if added(tenant, effects).next().is_none() {
        return Ok(false);
    }
    let locks = state.locks(tenant)?;
    let containers = Containers::for_locks(state, tenant, &locks)?;
    if added(tenant, effects).any(|relationship| containers.may_extend(&locks, relationship)) {
        return Ok(true);
    }
    // Without a schema there are no exclusions, caveats or expirations.
    let exclusions = Exclusions::of(state, tenant)?;
    if !exclusions.has_schema() || is_system(tenant) {
        return Ok(false);
    }
    let mut relations = BTreeSet::new();
    for relationship in added(tenant, effects) {
        if relations.insert((&relationship.resource.object_type, &relationship.relation))
            && exclusions.takes_away(state, tenant, relationship)?
        {
            return Ok(true);
        }
    }
    for effect in effects {
        if let Effect::PutTuple { tuple, .. } = effect
            && state.has_relationship(tenant, &tuple.relationship)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn added<'a>(tenant: &TenantId, effects: &'a [Effect]) -> impl Iterator<Item = &'a Relationship> {
    effects.iter().filter_map(Effect::written).filter(move |(of, _)| *of == tenant).map(|(_, added)| added)
}

/// Returns the existing locks of `system`, and those that the effects add.
pub(crate) fn locks<S: State>(state: &S, effects: &[Effect]) -> Read<LockSet> {
    let new = effects.iter().filter_map(|effect| {
        if let Effect::PutLock { tenant, lock } = effect
            && is_system(tenant)
        {
            Some((**lock).clone())
        } else {
            None
        }
    });
    Ok(state.locks(&TenantId::system())?.iter().cloned().chain(new).collect())
}

/// Returns whether one of the locks of `system` may cover a subject or the scope of its rights, after the effects.
pub(crate) fn is_locked<S: State>(
    context: &Context<'_, S>,
    locks: &LockSet,
    effects: &[Effect],
    subject: &Object,
    scope: &Object,
) -> Read<bool> {
    let state = context.state;
    let system = TenantId::system();
    if locks.is_empty() {
        return Ok(false);
    }
    if context.version < old_rules::MEMBERSHIP_BOUNDS {
        return old_rules::locks::Locked { state, locks, added: added(&system, effects).collect() }
            .covers(subject, scope);
    }
    let graph = Graph::stored(context, &system)?.after(effects);
    Ok(graph.lock_on_subject(locks, subject)?.is_some() || graph.lock_on_resource(locks, scope)?.is_some())
}

/// Returns whether a subject is deactivated in `system`, or the effects deactivate it.
pub(crate) fn is_deactivated<S: State>(state: &S, effects: &[Effect], subject: &Object) -> Read<bool> {
    Ok(newly_deactivated(effects).any(|new| new == subject)
        || state.deactivation(&TenantId::system(), subject)?.is_some())
}

fn newly_deactivated(effects: &[Effect]) -> impl Iterator<Item = &Object> {
    effects.iter().filter_map(|effect| {
        if let Effect::PutDeactivation { tenant, deactivation } = effect
            && is_system(tenant)
        {
            Some(&deactivation.subject)
        } else {
            None
        }
    })
}

/// Refuses effects that end the last permanent cluster administrator grant, or lock out all holders of one.
pub(crate) fn check_last_administrator<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Result<(), Stop> {
    let state = context.state;
    let changed = effects.iter().filter_map(|effect| {
        if let Effect::PutGrant { tenant, grant } = effect
            && is_system(tenant)
        {
            Some(grant)
        } else {
            None
        }
    });
    // A grant that gains an end time, for example from a contract, stops being permanent.
    let ended = changed.filter(|grant| !grant.state.gives() || !is_lasting(grant));
    let ended: BTreeSet<&GrantId> = ended.map(|grant| &grant.id).collect();
    let locks = locks(state, effects)?;
    if ended.is_empty() && locks.is_empty() && newly_deactivated(effects).next().is_none() {
        return Ok(());
    }
    let filter = GrantFilter {
        subject: None,
        role: Some(BuiltInRole::Admin.id()),
        scope: Some(Right::scope(&TenantId::system())),
    };
    let mut others = state.live_grants(&TenantId::system(), &filter, limit::ENDED_BY_FILTER_MAX)?;
    others.retain(is_lasting);
    let were = others.len();
    others.retain(|grant| !ended.contains(&grant.id));
    match (others.is_empty(), others.len() == were) {
        (true, false) => return Err(Refusal::LastAdministrator.into()),
        // There was no administrator before either, so this cluster does not authenticate callers.
        (true, true) => return Ok(()),
        (false, _) => {}
    }
    for Grant { subject, scope, .. } in &others {
        let Subject::Object(subject) = subject else { continue };
        if !is_deactivated(state, effects, subject)? && !is_locked(context, &locks, effects, subject, scope)? {
            return Ok(());
        }
    }
    Err(Refusal::AdministratorsLocked.into())
}

/// Refuses to change a built-in role.
pub(crate) fn check_role<S>(context: &Context<'_, S>, role: &RoleId) -> Result<(), Stop> {
    if context.version >= old_rules::CALLERS && is_system(context.tenant) && BuiltInRole::named(role).is_some() {
        return Err(Refusal::RoleBuiltIn(role.clone()).into());
    }
    Ok(())
}

/// Returns whether a grant makes a subject a permanent cluster administrator. Grants to groups are excluded, because a
/// group may be empty.
pub(crate) fn is_lasting(grant: &Grant) -> bool {
    grant.role == BuiltInRole::Admin.id()
        && grant.scope == Right::scope(&TenantId::system())
        && matches!(grant.subject, Subject::Object(_))
        && grant.window.start.is_none()
        && grant.window.end.is_none()
}

fn is_system(tenant: &TenantId) -> bool {
    *tenant == TenantId::system()
}
