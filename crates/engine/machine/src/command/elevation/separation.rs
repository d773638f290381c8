//! Separation of duty: no subject holds more roles of a set than the set allows (ANSI INCITS 359, static and dynamic).
//!
//! INVARIANT: every constraint holds for every subject at every revision. Commands that grant roles are checked at
//! apply time, so concurrent writers cannot jointly violate one. Separated roles are granted only to individual
//! subjects, because group membership changes without a grant.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use portcullis_model::{
    Clock, Grant, GrantFilter, Object, Role, RoleId, Separation, SeparationId, SeparationKind, Subject, TenantId,
    Timestamp, limit,
};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet, old_rules};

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
            let what = crate::old_rules::wording::SEPARATIONS.text(context.version);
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
    let mut inherited = Inherited::default();
    let mut tested: BTreeMap<Subject, Conflicts> = BTreeMap::new();
    for role in with_heirs(context, sets.iter().flat_map(|set| &set.roles).cloned())? {
        for grant in granted(context, &GrantFilter { role: Some(role), ..GrantFilter::default() })? {
            // A subject is tested again only to refuse the grant, so the refusal is still that of the first such grant.
            let passes = tested.get(&grant.subject).is_some_and(|conflicts| {
                conflicts.range(begin(&grant)..).next().is_none_or(|instant| !holds_at(&grant, *instant))
            });
            if !passes && let Some(conflicts) = enforce(context, sets, &grant, &[], &mut inherited)? {
                tested.insert(grant.subject, conflicts);
            }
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
    enforce(context, &context.state.separations(context.tenant)?, grant, &[], &mut Inherited::default()).map(drop)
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
    enforce(context, &context.state.separations(context.tenant)?, grant, beside, &mut Inherited::default()).map(drop)
}

/// Refuses an update by which a role would begin to inherit a separated role while it has live grants.
pub(crate) fn check_role<S: State>(context: &Context<'_, S>, role: &Role) -> Result<(), Stop> {
    let sets = context.state.separations(context.tenant)?;
    if sets.is_empty() {
        return Ok(());
    }
    let mut gained = included(context, role.inherits.iter().cloned())?;
    if context.version >= old_rules::UNIFORM_ELEVATION {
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

/// The starts of a subject's grants at which it holds too many roles of a dynamic separation.
type Conflicts = BTreeSet<Timestamp>;

/// A grant, with its role and all that the role inherits.
type Held = (Grant, Rc<BTreeSet<RoleId>>);

/// Remembers [`included`] for single roles.
#[derive(Default)]
struct Inherited(BTreeMap<RoleId, Rc<BTreeSet<RoleId>>>);

impl Inherited {
    fn of<S: State>(&mut self, context: &Context<'_, S>, role: &RoleId) -> Result<Rc<BTreeSet<RoleId>>, Stop> {
        if let Some(known) = self.0.get(role) {
            return Ok(Rc::clone(known));
        }
        let roles = Rc::new(included(context, [role.clone()])?);
        self.0.insert(role.clone(), Rc::clone(&roles));
        Ok(roles)
    }
}

/// Refuses a grant that violates a separation. Returns its subject's conflicts at other times, unless its role is not separated.
fn enforce<S: State>(
    context: &Context<'_, S>,
    sets: &[Separation],
    grant: &Grant,
    beside: &[Grant],
    inherited: &mut Inherited,
) -> Result<Option<Conflicts>, Stop> {
    if sets.is_empty() {
        return Ok(None);
    }
    let given = inherited.of(context, &grant.role)?;
    let Some(first) = sets.iter().find(|set| !set.roles.is_disjoint(&given)) else { return Ok(None) };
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
            let roles = inherited.of(context, &other.role)?;
            grant_roles.push((other, roles));
        }
    }
    let mut elsewhere = Conflicts::new();
    for set in sets {
        let instant = match set.kind {
            SeparationKind::Static => None,
            SeparationKind::Dynamic => {
                let conflicts = conflicts(set, &grant_roles);
                let mut starts = grant_roles.iter().map(|(other, _)| begin(other));
                let Some(start) = starts.find(|start| holds_at(grant, *start) && conflicts.contains(start)) else {
                    elsewhere.extend(conflicts);
                    continue;
                };
                Some(start)
            }
        };
        let counts = grant_roles.iter().filter(|(grant, _)| instant.is_none_or(|instant| holds_at(grant, instant)));
        let roles: BTreeSet<&RoleId> = counts.flat_map(|(_, roles)| roles.intersection(&set.roles)).collect();
        if roles.len() > set.most as usize {
            let roles = roles.into_iter().cloned().collect();
            let who = grant.subject.clone();
            return Err(Refusal::Separated { set: set.id.clone(), who, roles, max: u64::from(set.most) }.into());
        }
    }
    Ok(Some(elsewhere))
}

/// Only starts need testing: in any set of overlapping grants, the last to start does so while all the others are valid.
fn conflicts(set: &Separation, held: &[Held]) -> Conflicts {
    let mut by_start: Vec<&Held> = held.iter().collect();
    by_start.sort_by_key(|(grant, _)| begin(grant));
    // For each role that is held, the grant that ends last.
    let mut longest: BTreeMap<&RoleId, &Grant> = BTreeMap::new();
    let mut conflicts = Conflicts::new();
    for (grant, roles) in by_start {
        for role in roles.intersection(&set.roles) {
            let known = longest.entry(role).or_insert(grant);
            if known.window.end.is_some_and(|end| grant.window.end.is_none_or(|other| end < other)) {
                *known = grant;
            }
        }
        longest.retain(|_, known| holds_at(known, begin(grant)));
        if longest.len() > set.most as usize {
            conflicts.insert(begin(grant));
        }
    }
    conflicts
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
