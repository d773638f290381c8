use std::collections::BTreeSet;

use portcullis_model::{
    Alert, AlertRule, Entitlement, EntitlementId, GrantFilter, Justification, NarrowingPolicy, Policy, Subject,
    TenantId, limit,
};
use portcullis_schema::Member;
use serde::{Deserialize, Serialize};

use super::close::cancel_outdated;
use super::narrowing::{holders, narrow};
use super::{Put, Refusal, condition, eligibility, keep_approval_rules, weakening};
use crate::command::{Context, Decided, Stop, check_subject, revoke};
use crate::old_rules::wording;
use crate::{Effect, State, Touch, WriteSet, old_rules};

/// Creates or updates an entitlement, which defines who may request a role and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutEntitlement {
    pub id: EntitlementId,
    /// What may be requested, and under which rules.
    pub policy: Policy,
    /// Whether this updates an existing entitlement.
    pub replaces: bool,
}

/// Creates or updates an entitlement, and sets whether it is strict. [`PutEntitlement`] keeps that setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteEntitlement {
    pub put: PutEntitlement,
    pub strict: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteEntitlement {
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

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Entitlement>>, Stop> {
        self.put.write(context, Some(self.strict))
    }
}

impl PutEntitlement {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        match (self.replaces, self.policy.narrowed) {
            (false, _) => WriteSet::default(),
            (true, NarrowingPolicy::Keep) => {
                WriteSet { may_add: Vec::new(), may_remove: vec![Touch::StrictGrants(tenant.clone())] }
            }
            (true, NarrowingPolicy::Revoke) => WriteSet { may_add: Vec::new(), may_remove: any_grant(tenant) },
            (true, NarrowingPolicy::Clamp) => WriteSet { may_add: any_grant(tenant), may_remove: any_grant(tenant) },
        }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Entitlement>>, Stop> {
        self.write(context, None)
    }

    /// Writes the entitlement. A `strict` of `None` keeps the setting.
    pub(crate) fn write<S: State>(
        &self,
        context: &Context<'_, S>,
        strict: Option<bool>,
    ) -> Result<Decided<Box<Entitlement>>, Stop> {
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
        let mut effects = Vec::new();
        if let Some(old) = &old {
            effects.extend(narrow(context, old, &entitlement, is_strict)?);
            effects.extend(keep_approval_rules(context, old)?);
            effects.extend(cancel_outdated(context, &self.id)?);
        }
        let mut put = |put| effects.push(Effect::Elevation { tenant: (*tenant).clone(), put });
        put(Put::Entitlement(entitlement.clone()));
        if is_strict {
            put(Put::Strict(self.id.clone(), self.policy.role.clone()));
        } else if was_strict {
            put(Put::NotStrict(self.id.clone()));
        }
        let is_weaker =
            was_strict && !is_strict || old.is_some_and(|old| weakening::is_weaker(&old.policy, &self.policy));
        if is_weaker && context.version >= old_rules::STRICT_ENTITLEMENTS {
            let subject = context.actor.person().clone();
            let with = format!("entitlement:{}", self.id).parse().ok();
            let alert = Box::new(Alert { rule: AlertRule::ApprovalWeakened, subject, with, times: 1 });
            effects.push(Effect::Alert { tenant: (*tenant).clone(), alert });
        }
        Ok((entitlement, effects))
    }
}

impl DeleteEntitlement {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: any_grant(tenant) }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let old = context.state.entitlement(context.tenant, &self.id)?;
        let old = old.ok_or_else(|| Refusal::EntitlementMissing(self.id.clone()))?;
        let put = Put::NoEntitlement(self.id.clone());
        let mut effects = keep_approval_rules(context, &old)?;
        effects.extend(cancel_outdated(context, &self.id)?);
        effects.push(Effect::Elevation { tenant: context.tenant.clone(), put });
        if old.policy.narrowed != NarrowingPolicy::Keep {
            effects.extend(revoke(context, holders(context, &old)?).1);
        }
        if context.state.is_strict(context.tenant, &self.id)? {
            if old.policy.narrowed == NarrowingPolicy::Keep {
                let mut grants = holders(context, &old)?;
                grants.retain(|grant| eligibility::is_under(grant, &old));
                effects.extend(eligibility::end(context, &self.id, grants));
            }
            effects.push(Effect::Elevation { tenant: context.tenant.clone(), put: Put::NotStrict(self.id.clone()) });
        }
        Ok(((), effects))
    }
}

/// Refuses a policy that is inconsistent or refers to something that does not exist.
fn check<S: State>(context: &Context<'_, S>, policy: &Policy, old: Option<&Policy>) -> Result<(), Stop> {
    // A change of the whole configuration has compiled its conditions, each once.
    check_policy(context.version, policy, if context.end_state.is_some() { Some(policy) } else { old })?;
    // What an update keeps may have been deleted since, which must not prevent it from narrowing access.
    let old = if context.version >= old_rules::UNIFORM_ELEVATION { old } else { None };
    if old.is_none_or(|old| old.role != policy.role) && !context.has_role(&policy.role)? {
        return Err(crate::Refusal::RoleMissing(policy.role.clone()).into());
    }
    let known: BTreeSet<&Subject> = old.into_iter().flat_map(subjects).collect();
    for subject in subjects(policy).filter(|subject| !known.contains(subject)) {
        check_subject(context, subject)?;
        check_is_relation(context, subject)?;
    }
    Ok(())
}

/// Returns the eligible subjects and the reviewers.
fn subjects(policy: &Policy) -> impl Iterator<Item = &Subject> {
    let reviewers = policy.steps.iter().flat_map(|step| &step.alternatives).flat_map(|one| &one.reviewers);
    policy.who.iter().chain(reviewers)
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
    let schema = context.schema()?;
    let definition = schema.as_ref().and_then(|schema| schema.definition(&object.object_type));
    match definition.and_then(|definition| definition.member(relation.as_str())) {
        Some(Member::Permission(_))
            if schema.as_ref().is_none_or(|it| it.sufficient_tuples(&object.object_type, relation).is_none()) =>
        {
            let object_type = object.object_type.clone();
            let permission = relation.clone();
            Err(crate::Refusal::NotARelation { object_type, permission }.into())
        }
        Some(_) | None => Ok(()),
    }
}
