use portcullis_model::{
    Entitlement, EntitlementId, Grant, GrantFilter, GrantState, Justification, Narrowed, Policy, Subject, TenantId,
    limit,
};
use portcullis_schema::Member;
use serde::{Deserialize, Serialize};

use super::membership::{Memberships, lies_within};
use super::{Group, Put, Refusal, condition};
use crate::command::{Context, Decided, Stop, check_subject, revoke};
use crate::{Effect, Outcome, State, Touch, WriteSet};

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

/// Deletes an entitlement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteEntitlement {
    /// Its id.
    pub id: EntitlementId,
}

/// Covers all grants of the tenant. Changing an entitlement may end or shorten its grants, which are known only at
/// apply time.
fn any_grant(tenant: &TenantId) -> Vec<Touch> {
    vec![Touch::Grants(tenant.clone(), GrantFilter::default())]
}

impl PutEntitlement {
    pub(super) fn footprint(&self, tenant: &TenantId) -> WriteSet {
        match (self.replaces, self.policy.narrowed) {
            (false, _) | (true, Narrowed::Keep) => WriteSet::default(),
            (true, Narrowed::Revoke) => WriteSet { may_add: Vec::new(), may_remove: any_grant(tenant) },
            (true, Narrowed::Clamp) => WriteSet { may_add: any_grant(tenant), may_remove: any_grant(tenant) },
        }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, revision, .. } = context;
        let old = state.entitlement(tenant, &self.id)?;
        match (&old, self.replaces) {
            (Some(_), false) => return Err(Refusal::EntitlementExists(self.id.clone()).into()),
            (None, true) => return Err(Refusal::EntitlementMissing(self.id.clone()).into()),
            (Some(_), true) | (None, false) => {}
        }
        check(context, &self.policy)?;
        let created = old.as_ref().map_or(*revision, |old| old.created);
        let entitlement =
            Box::new(Entitlement { id: self.id.clone(), policy: self.policy.clone(), created, modified: *revision });
        let mut effects = if old.is_some() { narrow(context, &entitlement)? } else { Vec::new() };
        let put = Put::Entitlement(entitlement.clone());
        effects.push(Effect::Elevation { tenant: (*tenant).clone(), put });
        Ok((Outcome::Entitlement(entitlement), effects))
    }
}

impl DeleteEntitlement {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn footprint(&self, tenant: &TenantId) -> WriteSet {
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
        Ok((Outcome::Done, effects))
    }
}

/// Refuses a policy that is inconsistent or refers to something that does not exist.
fn check<S: State>(context: &Context<'_, S>, policy: &Policy) -> Result<(), Stop> {
    let Context { state, tenant, .. } = context;
    let wrong = |problem: &str| Err(Refusal::EntitlementInvalid(problem.to_owned()).into());
    let span = policy.duration;
    if !(1..=span.usual_ms).contains(&span.least_ms) || span.usual_ms > span.most_ms {
        return wrong(
            "the shortest, the usual and the longest time have to follow each other, from one millisecond on",
        );
    }
    if !(span.most_ms..=limit::ELEVATION_MS_MAX).contains(&policy.total_ms) {
        return wrong("all the time with renewals is at least the longest time of one, and 366 days at the most");
    }
    if policy.request_ttl_ms == 0 || policy.request_ttl_ms > limit::ELEVATION_MS_MAX {
        return wrong("a request waits for a millisecond at least, and for 366 days at the most");
    }
    if policy.who.is_empty() {
        return wrong("it names nobody who may ask: give at least one subject");
    }
    if policy.who.len() > limit::ENTITLEMENT_ENTRIES_MAX || policy.steps.len() > limit::REVIEW_STEPS_MAX {
        return wrong("it names more than 100 who may ask, or has more than 10 steps of review: use groups");
    }
    if policy.holders_max == Some(0) || policy.uses_max == Some(0) {
        return wrong("nobody could hold it, or use it: give at least 1");
    }
    if policy.emergency {
        if policy.steps.is_empty() {
            return wrong("emergency access is reviewed after its use: say by whom");
        }
        if policy.justification == Justification::None {
            return wrong("emergency access asks for a reason at least");
        }
        if policy.total_ms > limit::EMERGENCY_MS_MAX {
            return wrong("emergency access lasts for 4 hours at the most, with renewals");
        }
    }
    condition::check_all(policy, context.version)?;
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
fn narrow<S: State>(context: &Context<'_, S>, entitlement: &Entitlement) -> Result<Vec<Effect>, Stop> {
    let policy = &entitlement.policy;
    if policy.narrowed == Narrowed::Keep {
        return Ok(Vec::new());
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

fn is_covered<S: State>(context: &Context<'_, S>, policy: &Policy, grant: &Grant) -> Result<bool, Stop> {
    let Context { state, tenant, clock, .. } = context;
    let Subject::Object(holder) = &grant.subject else { return Ok(false) };
    Ok(grant.role == policy.role
        && Memberships::of(*state, tenant, holder, *clock)?.is_among(&policy.who)
        && lies_within(*state, tenant, (&grant.scope, &policy.scope), *clock)?)
}

/// Returns the live grants made under an entitlement.
fn holders<S: State>(context: &Context<'_, S>, id: &EntitlementId) -> Result<Vec<Grant>, Stop> {
    let most = limit::ENDED_BY_FILTER_MAX;
    let ids = context.state.grouped(context.tenant, &Group::Entitlement(id.clone()), most + 1)?;
    if ids.len() > most {
        return Err(crate::Refusal::FilterTooWide { most: most as u64 }.into());
    }
    let mut grants = Vec::new();
    for id in ids {
        grants.extend(context.state.grant(context.tenant, &id)?);
    }
    grants.retain(|grant: &Grant| matches!(grant.state, GrantState::Scheduled | GrantState::Active));
    Ok(grants)
}
