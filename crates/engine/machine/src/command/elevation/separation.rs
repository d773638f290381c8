//! Separation of duty: no subject holds more roles of a set than the set allows (ANSI INCITS 359, static and dynamic).
//!
//! INVARIANT: every constraint holds for every subject at every revision. Commands that grant roles are checked at
//! apply time, so concurrent writers cannot jointly violate one. Separated roles are granted only to individual
//! subjects, because group membership changes without a grant.

use std::collections::BTreeSet;

use portcullis_model::{
    Clock, Grant, GrantFilter, Object, Role, RoleId, Separation, SeparationId, SeparationKind, Subject, TenantId,
    Timestamp, limit,
};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet, since};

/// Creates a separation-of-duty constraint. Refused if a subject already violates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateSeparation {
    pub id: SeparationId,
    pub roles: BTreeSet<RoleId>,
    /// The number of these roles that one subject may hold.
    pub max: u32,
    pub kind: SeparationKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteSeparation {
    pub id: SeparationId,
}

impl CreateSeparation {
    /// Empty, because no access changes.
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(super) fn write_set(&self, _: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let known = context.state.separations(context.tenant)?;
        if known.iter().any(|set| set.id == self.id) {
            return Err(Refusal::SeparationExists(self.id.clone()).into());
        }
        let set = self.validate(context, known.len())?;
        check_holders(context, std::slice::from_ref(&set))?;
        Ok(((), vec![effect(context, Put::Separation(Box::new(set)))]))
    }

    /// Checks the separation itself, beside a number of others.
    pub(crate) fn validate<S: State>(&self, context: &Context<'_, S>, others: usize) -> Result<Separation, Stop> {
        let Self { id, roles, max, kind } = self.clone();
        if others >= limit::SEPARATIONS_MAX {
            let what = super::wording::SEPARATIONS.text(context.version);
            let given = others as u64 + 1;
            return Err(crate::Refusal::TooMany { what, given, max: limit::SEPARATIONS_MAX as u64 }.into());
        }
        if roles.len() > limit::SEPARATED_ROLES_MAX || max == 0 || roles.len() <= max as usize {
            return Err(Refusal::SeparationInvalid { roles: roles.len() as u64, max: u64::from(max) }.into());
        }
        for role in &roles {
            if !context.has_role(role)? {
                return Err(crate::Refusal::RoleMissing(role.clone()).into());
            }
        }
        Ok(Separation { id, roles, most: max, kind, created: context.revision })
    }
}

/// Refuses separations that the live grants violate.
pub(crate) fn check_holders<S: State>(context: &Context<'_, S>, sets: &[Separation]) -> Result<(), Stop> {
    for role in with_heirs(context, sets.iter().flat_map(|set| &set.roles).cloned())? {
        for grant in granted(context, &GrantFilter { role: Some(role), ..GrantFilter::default() })? {
            enforce(context, sets, &grant, &[])?;
        }
    }
    Ok(())
}

impl DeleteSeparation {
    /// Empty, because no access changes.
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(super) fn write_set(&self, _: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if !context.state.separations(context.tenant)?.iter().any(|set| set.id == self.id) {
            return Err(Refusal::SeparationMissing(self.id.clone()).into());
        }
        Ok(((), vec![effect(context, Put::NoSeparation(self.id.clone()))]))
    }
}

fn effect<S>(context: &Context<'_, S>, put: Put) -> Effect {
    Effect::Elevation { tenant: context.tenant.clone(), put }
}

/// Refuses a grant that would violate a separation.
pub(crate) fn check_grant<S: State>(context: &Context<'_, S>, grant: &Grant) -> Result<(), Stop> {
    enforce(context, &context.state.separations(context.tenant)?, grant, &[])
}

/// Like [`check_grant`], for a grant that may be over, and that is written together with the live grants `beside`.
pub(crate) fn check_grant_beside<S: State>(
    context: &Context<'_, S>,
    grant: &Grant,
    beside: &[Grant],
) -> Result<(), Stop> {
    if is_over(grant, context.clock) {
        return Ok(());
    }
    enforce(context, &context.state.separations(context.tenant)?, grant, beside)
}

/// Refuses an update by which a role would begin to inherit a separated role while it has live grants.
pub(crate) fn check_role<S: State>(context: &Context<'_, S>, role: &Role) -> Result<(), Stop> {
    let sets = context.state.separations(context.tenant)?;
    if sets.is_empty() {
        return Ok(());
    }
    let mut gained = included(context, role.inherits.iter().cloned())?;
    if context.version >= since::UNIFORM_ELEVATION {
        gained = &gained - &included(context, [role.id.clone()])?;
    }
    let Some(set) = sets.into_iter().find(|set| !set.roles.is_disjoint(&gained)) else { return Ok(()) };
    for affected_role in with_heirs(context, [role.id.clone()])? {
        let filter = GrantFilter { role: Some(affected_role), ..GrantFilter::default() };
        if let Some(grant) = context.state.live_grants(context.tenant, &filter, 1)?.pop() {
            return Err(Refusal::SeparatedRoleHeld { set: set.id, role: role.id.clone(), grant: grant.id }.into());
        }
    }
    Ok(())
}

/// Returns whether a subject holds a role of a separation, and so is limited by it.
pub(crate) fn separates<S: State>(context: &Context<'_, S>, id: &SeparationId, who: &Object) -> Result<bool, Stop> {
    let filter = GrantFilter { subject: Some(Subject::Object(who.clone())), ..GrantFilter::default() };
    let granted_roles = included(context, granted(context, &filter)?.into_iter().map(|grant| grant.role))?;
    Ok(context
        .state
        .separations(context.tenant)?
        .iter()
        .any(|set| set.id == *id && !set.roles.is_disjoint(&granted_roles)))
}

fn enforce<S: State>(
    context: &Context<'_, S>,
    sets: &[Separation],
    grant: &Grant,
    beside: &[Grant],
) -> Result<(), Stop> {
    if sets.is_empty() {
        return Ok(());
    }
    let given = included(context, [grant.role.clone()])?;
    let Some(first) = sets.iter().find(|set| !set.roles.is_disjoint(&given)) else { return Ok(()) };
    if !matches!(grant.subject, Subject::Object(_)) {
        let set = first.id.clone();
        let role = grant.role.clone();
        let who = grant.subject.clone();
        return Err(Refusal::SeparatedFromGroups { set, role, who }.into());
    }
    let mut grant_roles = vec![(grant.clone(), given)];
    let stored = granted(context, &GrantFilter { subject: Some(grant.subject.clone()), ..GrantFilter::default() })?;
    let beside = beside.iter().filter(|other| other.subject == grant.subject && !is_over(other, context.clock));
    for other in stored.into_iter().chain(beside.cloned()) {
        if other.id != grant.id {
            let roles = included(context, [other.role.clone()])?;
            grant_roles.push((other, roles));
        }
    }
    for set in sets {
        let together = grant_roles
            .iter()
            .filter(|(grant, _)| set.kind == SeparationKind::Static || begins_with(grant, &grant_roles[0].0));
        let instants: Vec<Option<Timestamp>> = match set.kind {
            SeparationKind::Static => vec![None],
            SeparationKind::Dynamic => together.map(|(grant, _)| Some(begin(grant))).collect(),
        };
        for instant in instants {
            let counts = grant_roles.iter().filter(|(grant, _)| instant.is_none_or(|instant| holds_at(grant, instant)));
            let roles: BTreeSet<&RoleId> = counts.flat_map(|(_, roles)| roles.intersection(&set.roles)).collect();
            if roles.len() > set.most as usize {
                let roles = roles.into_iter().cloned().collect();
                let (set, who, max) = (set.id.clone(), grant.subject.clone(), u64::from(set.most));
                return Err(Refusal::Separated { set, who, roles, max }.into());
            }
        }
    }
    Ok(())
}

/// Returns the matching live grants that have not expired.
fn granted<S: State>(context: &Context<'_, S>, filter: &GrantFilter) -> Result<Vec<Grant>, Stop> {
    let max = limit::ENDED_BY_FILTER_MAX;
    let mut found = context.state.live_grants(context.tenant, filter, max + 1)?;
    if found.len() > max {
        return Err(crate::Refusal::FilterTooWide { max: max as u64 }.into());
    }
    found.retain(|grant| {
        !is_over(grant, context.clock) && !context.end_state.is_some_and(|end| end.has_ended(&grant.id))
    });
    Ok(found)
}

fn is_over(grant: &Grant, clock: Clock) -> bool {
    grant.window.end.is_some_and(|end| end <= clock.earliest())
}

fn begin(grant: &Grant) -> Timestamp {
    grant.window.start.unwrap_or(Timestamp::MIN)
}

fn holds_at(grant: &Grant, instant: Timestamp) -> bool {
    begin(grant) <= instant && grant.window.end.is_none_or(|end| instant < end)
}

/// Returns whether `grant` starts while `other` is valid. In any set of overlapping grants, the last to start does so
/// for all the others.
fn begins_with(grant: &Grant, other: &Grant) -> bool {
    holds_at(other, begin(grant))
}

/// Returns the roles and all roles that they inherit.
fn included<S: State>(
    context: &Context<'_, S>,
    roles: impl IntoIterator<Item = RoleId>,
) -> Result<BTreeSet<RoleId>, Stop> {
    closure(roles, |role| Ok(context.role_parents(role)?))
}

/// Returns the roles and all roles that inherit them.
fn with_heirs<S: State>(
    context: &Context<'_, S>,
    roles: impl IntoIterator<Item = RoleId>,
) -> Result<BTreeSet<RoleId>, Stop> {
    closure(roles, |role| Ok(context.role_heirs(role)?))
}

fn closure(
    roles: impl IntoIterator<Item = RoleId>,
    next: impl Fn(&RoleId) -> Result<Vec<RoleId>, Stop>,
) -> Result<BTreeSet<RoleId>, Stop> {
    let mut ahead: Vec<RoleId> = roles.into_iter().collect();
    let mut known = BTreeSet::new();
    while let Some(role) = ahead.pop() {
        if !known.contains(&role) {
            ahead.extend(next(&role)?);
            known.insert(role);
        }
    }
    Ok(known)
}
