//! Elevated-only roles, which can be held only through an access request.
//!
//! Any other grant of such a role is dormant: checks ignore it. It is kept so that it can be inspected, and so that it
//! applies again if the role is unmarked.
//!
//! INVARIANT: a role that inherits an elevated-only role is also elevated-only. Otherwise it would give the same
//! permissions without a request.

use std::collections::BTreeSet;

use portcullis_model::{Clock, Grant, GrantFilter, GrantState, RoleId, TenantId, limit};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal};
use crate::command::{Context, CreateRole, Decided, Stop, UpdateRole};
use crate::outcome::WrittenRole;
use crate::{Effect, State, Touch, WriteSet};

/// Creates or updates a role, and sets whether it is elevated-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRole {
    pub role: RoleContents,
    /// Whether the role can be held only through an access request.
    pub elevated_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoleContents {
    New(CreateRole),
    /// Updates an existing role.
    Changed(UpdateRole),
}

impl WriteRole {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let update = match &self.role {
            RoleContents::New(role) => return role.write_set(tenant),
            RoleContents::Changed(role) => role,
        };
        let mut write_set = update.write_set(tenant);
        let filter = GrantFilter { role: Some(update.id.clone()), ..GrantFilter::default() };
        let grants = if self.elevated_only { &mut write_set.may_remove } else { &mut write_set.may_add };
        grants.push(Touch::Grants(tenant.clone(), filter));
        write_set
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenRole>, Stop> {
        match &self.role {
            RoleContents::New(role) => {
                check_inheritance(context, &role.id, &role.inherits, self.elevated_only)?;
                let (outcome, effects) = role.make(context)?;
                Ok(if self.elevated_only { marked(context, outcome, effects, 0) } else { (outcome, effects) })
            }
            RoleContents::Changed(role) => self.change(context, role),
        }
    }

    fn change<S: State>(&self, context: &Context<'_, S>, role: &UpdateRole) -> Result<Decided<WrittenRole>, Stop> {
        if context.state.is_elevated_only(context.tenant, &role.id)? == self.elevated_only {
            return kept(context, role);
        }
        let (outcome, mut effects) = role.change(context)?;
        check_inheritance(context, &role.id, &role.inherits, self.elevated_only)?;
        let changes = state_changes(context, &role.id, self.elevated_only)?;
        let count = changes.len() as u64;
        effects.extend(changes);
        if self.elevated_only {
            return Ok(marked(context, outcome, effects, count));
        }
        let put = Put::NotElevatedOnly(role.id.clone());
        effects.push(Effect::Elevation { tenant: context.tenant.clone(), put });
        Ok((outcome, effects))
    }
}

/// Returns the effects that make the role's standing grants dormant, or reactivate them.
pub(crate) fn state_changes<S: State>(
    context: &Context<'_, S>,
    role: &RoleId,
    elevated_only: bool,
) -> Result<Vec<Effect>, Stop> {
    let Context { state, tenant, .. } = context;
    let filter = GrantFilter { role: Some(role.clone()), ..GrantFilter::default() };
    let max = limit::ENDED_BY_FILTER_MAX;
    let live = state.live_grants(tenant, &filter, max + 1)?;
    if live.len() > max {
        return Err(Refusal::TooManyGrants { of: role.to_string(), max: max as u64 }.into());
    }
    let mut changes = Vec::new();
    for grant in live {
        if state.terms(tenant, &grant.id)?.is_some_and(|terms| terms.entitlement.is_some()) {
            continue;
        }
        let state = if elevated_only { GrantState::Dormant } else { state_from_window(&grant, context.clock) };
        let grant = Box::new(Grant { state, modified: context.revision, ..grant });
        changes.push(Effect::PutGrant { tenant: (*tenant).clone(), grant });
    }
    Ok(changes)
}

/// Returns the state that a grant's window implies.
fn state_from_window(grant: &Grant, clock: Clock) -> GrantState {
    let waits = grant.window.start.is_some_and(|start| clock.earliest() < start);
    if waits { GrantState::Scheduled } else { GrantState::Active }
}

/// Updates a role without changing whether it is elevated-only.
pub(crate) fn kept<S: State>(context: &Context<'_, S>, role: &UpdateRole) -> Result<Decided<WrittenRole>, Stop> {
    let (outcome, effects) = role.change(context)?;
    let is_marked = context.state.is_elevated_only(context.tenant, &role.id)?;
    check_inheritance(context, &role.id, &role.inherits, is_marked)?;
    Ok(if is_marked { marked(context, outcome, effects, 0) } else { (outcome, effects) })
}

/// Marks the result of a role write as elevated-only. Every write repeats the mark, for readers that see only that
/// change.
fn marked<S>(
    context: &Context<'_, S>,
    outcome: WrittenRole,
    mut effects: Vec<Effect>,
    dormant: u64,
) -> Decided<WrittenRole> {
    let role = outcome.role;
    let put = Put::ElevatedOnly(role.id.clone());
    effects.push(Effect::Elevation { tenant: context.tenant.clone(), put });
    (WrittenRole { role, dormant: Some(dormant) }, effects)
}

/// Returns whether a change's effects mark the role as elevated-only.
pub fn is_elevated_only(effects: &[Effect], role: &RoleId) -> bool {
    let says_so =
        |effect: &Effect| matches!(effect, Effect::Elevation { put: Put::ElevatedOnly(of), .. } if of == role);
    effects.iter().any(says_so)
}

/// Refuses a direct grant of an elevated-only role.
pub(crate) fn check_direct_grant<S: State>(context: &Context<'_, S>, role: &RoleId) -> Result<(), Stop> {
    if context.state.is_elevated_only(context.tenant, role)? {
        return Err(Refusal::ElevatedOnly(role.clone()).into());
    }
    Ok(())
}

/// Refuses a write after which an ordinary role would inherit an elevated-only one.
pub(crate) fn check_inheritance<S: State>(
    context: &Context<'_, S>,
    role: &RoleId,
    inherits: &BTreeSet<RoleId>,
    elevated_only: bool,
) -> Result<(), Stop> {
    let Context { state, tenant, .. } = context;
    if !elevated_only {
        for inherited in inherits {
            if state.is_elevated_only(tenant, inherited)? {
                return Err(Refusal::HeirNotElevatedOnly { role: inherited.clone(), heir: role.clone() }.into());
            }
        }
        return Ok(());
    }
    for heir in state.role_heirs(tenant, role)? {
        if !state.is_elevated_only(tenant, &heir)? {
            return Err(Refusal::HeirNotElevatedOnly { role: role.clone(), heir }.into());
        }
    }
    Ok(())
}
