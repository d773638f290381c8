//! The demand of a change to one role or entitlement. It counts as narrowing unless it certainly only widens.
//!
//! A change that changes nothing counts too, because a repeated removal must succeed like the first.

use portcullis_model::{Entitlement, Justification, NarrowingPolicy, Policy, Revision, TenantId};

use super::Demand;
use super::configuration::{covers, widens_role};
use crate::apply::{clamped, context};
use crate::command::UpdateRole;
use crate::configuration::RoleSpec;
use crate::elevation::{PutEntitlement, completes, narrow};
use crate::{Envelope, Read, State};

pub(super) fn of_role<S: State>(
    state: &S,
    tenant: &TenantId,
    update: &UpdateRole,
    elevated_only: Option<bool>,
) -> Read<Demand> {
    let Some(old) = state.role(tenant, &update.id)? else { return Ok(Demand::NARROWS) };
    let was_elevated_only = state.is_elevated_only(tenant, &update.id)?;
    let new = RoleSpec {
        permissions: update.permissions.clone(),
        inherits: update.inherits.clone(),
        elevated_only: elevated_only.unwrap_or(was_elevated_only),
    };
    let keeps_all = old.permissions.iter().all(|one| covers(&new.permissions, one))
        && old.inherits.is_subset(&new.inherits)
        && (was_elevated_only || !new.elevated_only);
    Ok(if keeps_all && widens_role(state, tenant, &update.id, &new)? { Demand::default() } else { Demand::NARROWS })
}

pub(super) fn of_entitlement<S: State>(
    state: &S,
    revision: Revision,
    envelope: &Envelope,
    put: &PutEntitlement,
    strict: Option<bool>,
) -> Read<Demand> {
    if !put.replaces {
        return Ok(Demand::default());
    }
    let Some(old) = state.entitlement(&envelope.tenant, &put.id)? else { return Ok(Demand::NARROWS) };
    let was_strict = state.is_strict(&envelope.tenant, &put.id)?;
    let is_strict = strict.unwrap_or(was_strict);
    let may_widen = if is_strict == was_strict { old.policy != put.policy } else { was_strict };
    if !(may_widen && is_no_stricter(&old.policy, &put.policy)) {
        return Ok(Demand::NARROWS);
    }
    // Even a wider policy can revoke a grant, such as that of a holder who has left the eligible group.
    let context = context(state, revision, envelope, clamped(state, envelope.stamp.into())?);
    let new = Entitlement { policy: put.policy.clone(), modified: revision, ..old.clone() };
    let keeps_grants = narrow(&context, &old, &new, is_strict).is_ok_and(|effects| effects.is_empty());
    Ok(if keeps_grants { Demand::default() } else { Demand::NARROWS })
}

/// Returns whether `new` certainly allows all that `old` does. It names every field, so that a new one breaks the build.
pub(super) fn is_no_stricter(old: &Policy, new: &Policy) -> bool {
    let Policy {
        role,
        scope,
        who,
        duration,
        total_ms,
        steps,
        emergency,
        approve_if,
        deny_if,
        require,
        justification,
        request_ttl_ms,
        holders_max,
        cool_down_ms,
        uses_max,
        keep_alive_ms,
        schedule,
        narrowed,
    } = new;
    // Without steps, the condition is the only way to an approval.
    let keeps_approvals = if steps.is_empty() {
        approve_if.is_none() || (old.steps.is_empty() && *approve_if == old.approve_if)
    } else {
        completes(&old.steps, steps) && (old.approve_if.is_none() || *approve_if == old.approve_if)
    };
    keeps_approvals
        && *role == old.role
        && *scope == old.scope
        && old.who.is_subset(who)
        && duration.least_ms <= old.duration.least_ms
        && duration.usual_ms >= old.duration.usual_ms
        && duration.most_ms >= old.duration.most_ms
        && *total_ms >= old.total_ms
        && (*emergency || !old.emergency)
        && (deny_if.is_none() || *deny_if == old.deny_if)
        && (require.is_none() || *require == old.require)
        && (*justification == Justification::None || *justification == old.justification)
        && *request_ttl_ms >= old.request_ttl_ms
        && holders_max.unwrap_or(u32::MAX) >= old.holders_max.unwrap_or(u32::MAX)
        && *cool_down_ms <= old.cool_down_ms
        && uses_max.unwrap_or(u32::MAX) >= old.uses_max.unwrap_or(u32::MAX)
        && keep_alive_ms.unwrap_or(u64::MAX) >= old.keep_alive_ms.unwrap_or(u64::MAX)
        && (schedule.is_none() || *schedule == old.schedule)
        && (*narrowed == NarrowingPolicy::Keep || *narrowed == old.narrowed)
}
