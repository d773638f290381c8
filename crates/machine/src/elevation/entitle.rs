use portcullis_model::{
    Alert, AlertRule, Entitlement, EntitlementId, Grant, GrantFilter, GrantState, Justification, Narrowed, Policy,
    Subject, TenantId, limit,
};
use portcullis_schema::Member;
use serde::{Deserialize, Serialize};

use super::membership::{Memberships, Written, lies_within};
use super::{Group, Put, Refusal, condition, eligibility, weakening, wording};
use crate::command::{Context, Decided, Stop, check_subject, revoke};
use crate::{Effect, Outcome, State, Touch, WriteSet, since};

/// Creates or updates an entitlement, which defines who may request a role and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutEntitlement {
    /// Its id.
    pub id: EntitlementId,
    /// What may be requested, and under which rules.
    pub policy: Policy,
    /// Whether this updates an existing entitlement.
    pub replaces: bool,
}

/// Creates or updates an entitlement, and sets whether it is strict. [`PutEntitlement`] keeps that setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteEntitlement {
    /// The entitlement.
    pub put: PutEntitlement,
    /// Whether it is strict.
    pub strict: bool,
}

/// Deletes an entitlement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteEntitlement {
    /// Its id.
    pub id: EntitlementId,
}

/// Covers all grants of the tenant. Changing an entitlement may end or shorten its grants, which are known only at
/// apply time.
pub(super) fn any_grant(tenant: &TenantId) -> Vec<Touch> {
    vec![Touch::Grants(tenant.clone(), GrantFilter::default())]
}

impl WriteEntitlement {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = self.put.write_set(tenant);
        // Readers do not know yet that the entitlement's grants are strict.
        if self.put.replaces && self.strict {
            write_set.may_remove = any_grant(tenant);
        }
        write_set
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        self.put.write(context, Some(self.strict))
    }
}

impl PutEntitlement {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        match (self.replaces, self.policy.narrowed) {
            (false, _) => WriteSet::default(),
            (true, Narrowed::Keep) => {
                WriteSet { may_add: Vec::new(), may_remove: vec![Touch::StrictGrants(tenant.clone())] }
            }
            (true, Narrowed::Revoke) => WriteSet { may_add: Vec::new(), may_remove: any_grant(tenant) },
            (true, Narrowed::Clamp) => WriteSet { may_add: any_grant(tenant), may_remove: any_grant(tenant) },
        }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        self.write(context, None)
    }

    /// Writes the entitlement. A `strict` of `None` keeps the setting.
    pub(super) fn write<S: State>(&self, context: &Context<'_, S>, strict: Option<bool>) -> Result<Decided, Stop> {
        let Context { state, tenant, revision, .. } = context;
        let old = state.entitlement(tenant, &self.id)?;
        match (&old, self.replaces) {
            (Some(_), false) => return Err(Refusal::EntitlementExists(self.id.clone()).into()),
            (None, true) => return Err(Refusal::EntitlementMissing(self.id.clone()).into()),
            (Some(_), true) | (None, false) => {}
        }
        check(context, &self.policy, old.as_ref().map(|old| &old.policy))?;
        let created = old.as_ref().map_or(*revision, |old| old.created);
        let entitlement =
            Box::new(Entitlement { id: self.id.clone(), policy: self.policy.clone(), created, modified: *revision });
        let was_strict = state.is_strict(tenant, &self.id)?;
        let is_strict = strict.unwrap_or(was_strict);
        let mut effects = if old.is_some() { narrow(context, &entitlement, is_strict)? } else { Vec::new() };
        let mut put = |put| effects.push(Effect::Elevation { tenant: (*tenant).clone(), put });
        put(Put::Entitlement(entitlement.clone()));
        if is_strict {
            put(Put::Strict(self.id.clone(), self.policy.role.clone()));
        } else if was_strict {
            put(Put::NotStrict(self.id.clone()));
        }
        let is_weaker =
            was_strict && !is_strict || old.is_some_and(|old| weakening::is_weaker(&old.policy, &self.policy));
        if is_weaker && context.version >= since::STRICT_ENTITLEMENTS {
            let (subject, with) = (context.actor.person().clone(), format!("entitlement:{}", self.id).parse().ok());
            let alert = Box::new(Alert { rule: AlertRule::ApprovalWeakened, subject, with, times: 1 });
            effects.push(Effect::Alert { tenant: (*tenant).clone(), alert });
        }
        Ok((Outcome::Entitlement(entitlement), effects))
    }
}

impl DeleteEntitlement {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: any_grant(tenant) }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let old = context.state.entitlement(context.tenant, &self.id)?;
        let old = old.ok_or_else(|| Refusal::EntitlementMissing(self.id.clone()))?;
        let put = Put::NoEntitlement(self.id.clone());
        let mut effects = vec![Effect::Elevation { tenant: context.tenant.clone(), put }];
        if old.policy.narrowed != Narrowed::Keep {
            effects.extend(revoke(context, holders(context, &self.id)?).1);
        }
        if context.state.is_strict(context.tenant, &self.id)? {
            if old.policy.narrowed == Narrowed::Keep {
                let mut grants = holders(context, &self.id)?;
                grants.retain(|grant| eligibility::is_under(grant, &old));
                effects.extend(eligibility::end(context, &self.id, grants));
            }
            effects.push(Effect::Elevation { tenant: context.tenant.clone(), put: Put::NotStrict(self.id.clone()) });
        }
        Ok((Outcome::Done, effects))
    }
}

/// Refuses a policy that is inconsistent or refers to something that does not exist.
fn check<S: State>(context: &Context<'_, S>, policy: &Policy, old: Option<&Policy>) -> Result<(), Stop> {
    let Context { state, tenant, .. } = context;
    check_policy(context.version, policy, old)?;
    if !state.has_role(tenant, &policy.role)? {
        return Err(crate::Refusal::RoleMissing(policy.role.clone()).into());
    }
    let reviewers = policy.steps.iter().flat_map(|step| &step.alternatives).flat_map(|one| &one.reviewers);
    for subject in policy.who.iter().chain(reviewers) {
        check_subject(context, subject)?;
        check_is_relation(context, subject)?;
    }
    Ok(())
}

/// Validates the parts of a policy that do not depend on the state.
pub(crate) fn check_policy(version: u32, policy: &Policy, old: Option<&Policy>) -> Result<(), Stop> {
    let wrong = |problem: wording::Phrase| Err(Refusal::EntitlementInvalid(problem.text(version)).into());
    let span = policy.duration;
    if !(1..=span.usual_ms).contains(&span.least_ms) || span.usual_ms > span.most_ms {
        return wrong(wording::DURATIONS_UNORDERED);
    }
    if !(span.most_ms..=limit::ELEVATION_MS_MAX).contains(&policy.total_ms) {
        return wrong(wording::TOTAL_OUT_OF_RANGE);
    }
    if policy.request_ttl_ms == 0 || policy.request_ttl_ms > limit::ELEVATION_MS_MAX {
        return wrong(wording::TTL_OUT_OF_RANGE);
    }
    if policy.who.is_empty() {
        return wrong(wording::NO_ELIGIBLE_SUBJECT);
    }
    if policy.who.len() > limit::ENTITLEMENT_ENTRIES_MAX || policy.steps.len() > limit::REVIEW_STEPS_MAX {
        return wrong(wording::TOO_MANY_ENTRIES);
    }
    if policy.holders_max == Some(0) || policy.uses_max == Some(0) {
        return wrong(wording::ZERO_LIMIT);
    }
    if policy.emergency {
        if policy.steps.is_empty() {
            return wrong(wording::EMERGENCY_UNREVIEWED);
        }
        if policy.justification == Justification::None {
            return wrong(wording::EMERGENCY_UNJUSTIFIED);
        }
        if policy.total_ms > limit::EMERGENCY_MS_MAX {
            return wrong(wording::EMERGENCY_TOO_LONG);
        }
    }
    condition::check_all(policy, old, version)?;
    Ok(())
}

/// Refuses a userset of a permission: requesters and reviewers are resolved through relations only.
pub(super) fn check_is_relation<S: State>(context: &Context<'_, S>, subject: &Subject) -> Result<(), Stop> {
    let Subject::Userset { object, relation } = subject else { return Ok(()) };
    let schema = context.state.schema(context.tenant)?;
    let definition = schema.as_ref().and_then(|schema| schema.definition(&object.object_type));
    match definition.and_then(|definition| definition.member(relation.as_str())) {
        Some(Member::Permission(_)) => {
            let (object_type, permission) = (object.object_type.clone(), relation.clone());
            Err(crate::Refusal::NotARelation { object_type, permission }.into())
        }
        Some(Member::Relation(_)) | None => Ok(()),
    }
}

/// Applies the narrowing policy to live grants that the updated entitlement does not cover.
fn narrow<S: State>(context: &Context<'_, S>, entitlement: &Entitlement, is_strict: bool) -> Result<Vec<Effect>, Stop> {
    let policy = &entitlement.policy;
    if policy.narrowed == Narrowed::Keep {
        return if is_strict { end_ineligible(context, entitlement) } else { Ok(Vec::new()) };
    }
    let (mut over, mut effects) = (Vec::new(), Vec::new());
    for mut grant in holders(context, &entitlement.id)? {
        let granted_at = grant.granted_at.minus_ms(context.clock.error_ms);
        let begins = grant.window.start.unwrap_or(granted_at).max(granted_at);
        let latest = begins.plus_ms(policy.total_ms);
        let is_too_long = grant.window.end.is_none_or(|end| end > latest);
        if !is_covered(context, policy, &grant)? || is_too_long && policy.narrowed == Narrowed::Revoke {
            over.push(grant);
        } else if is_too_long {
            let tenant = context.tenant.clone();
            if let Some(mut terms) = context.state.terms(&tenant, &grant.id)? {
                terms.agreed_end = terms.agreed_end.map(|agreed| agreed.min(latest));
                effects.push(Effect::Elevation { tenant: tenant.clone(), put: Put::Terms(Box::new(terms)) });
            }
            grant.window.end = Some(latest);
            grant.modified = context.revision;
            effects.push(Effect::PutGrant { tenant, grant: Box::new(grant) });
        }
    }
    effects.extend(revoke(context, over).1);
    Ok(effects)
}

/// Revokes the grants whose holders could no longer request their role. The other narrowing policies do that anyway.
fn end_ineligible<S: State>(context: &Context<'_, S>, entitlement: &Entitlement) -> Result<Vec<Effect>, Stop> {
    let mut over = Vec::new();
    for grant in holders(context, &entitlement.id)? {
        let Subject::Object(holder) = &grant.subject else { continue };
        let is_eligible = grant.role == entitlement.policy.role
            && eligibility::is_eligible(context, entitlement, holder, &Written::new())?;
        if !is_eligible && eligibility::is_under(&grant, entitlement) {
            over.push(grant);
        }
    }
    Ok(eligibility::end(context, &entitlement.id, over))
}

fn is_covered<S: State>(context: &Context<'_, S>, policy: &Policy, grant: &Grant) -> Result<bool, Stop> {
    let Context { state, tenant, clock, .. } = context;
    let Subject::Object(holder) = &grant.subject else { return Ok(false) };
    Ok(grant.role == policy.role
        && Memberships::of(*state, tenant, holder, *clock)?.is_among(&policy.who)
        && lies_within(*state, tenant, (&grant.scope, &policy.scope), *clock)?)
}

/// Returns the live grants made under an entitlement.
fn holders<S: State>(context: &Context<'_, S>, id: &EntitlementId) -> Result<Vec<Grant>, Stop> {
    let max = limit::ENDED_BY_FILTER_MAX;
    let ids = context.state.grouped(context.tenant, &Group::Entitlement(id.clone()), max + 1)?;
    if ids.len() > max {
        return Err(crate::Refusal::FilterTooWide { max: max as u64 }.into());
    }
    let mut grants = Vec::new();
    for id in ids {
        grants.extend(context.state.grant(context.tenant, &id)?);
    }
    grants.retain(|grant: &Grant| matches!(grant.state, GrantState::Scheduled | GrantState::Active));
    Ok(grants)
}
