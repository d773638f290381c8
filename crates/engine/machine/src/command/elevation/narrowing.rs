//! Applies an entitlement's narrowing policy to the live grants that it no longer covers.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    AccessRequest, Entitlement, Grant, GrantConstraints, NarrowingPolicy, RequestState, Subject, Timestamp, limit,
};

use super::period::{Period, over_capacity};
use super::rules::{Allowance, Case, Occasion, request_of};
use super::{Group, Put, approved_renewals, eligibility};
use crate::command::{Context, Stop, revoke};
use crate::{Effect, Read, State, old_rules};

/// A grant that stays, as the new policy allows it.
struct Kept {
    grant: Grant,
    terms: GrantConstraints,
    is_changed: bool,
}

/// Returns the effects of replacing `old` with `new` on the grants that were made under it.
pub(crate) fn narrow<S: State>(
    context: &Context<'_, S>,
    old: &Entitlement,
    new: &Entitlement,
    is_strict: bool,
) -> Result<Vec<Effect>, Stop> {
    if new.policy.narrowed == NarrowingPolicy::Keep {
        return if is_strict { end_ineligible(context, new) } else { Ok(Vec::new()) };
    }
    let mut grants = holders(context, new)?;
    if context.version < old_rules::UNIFORM_ELEVATION {
        return old_rules::narrowing::narrow(context, &new.policy, grants);
    }
    let clock = context.clock;
    // These have expired, and must not be recorded as revoked.
    grants.retain(|grant| grant.window.end.is_none_or(|end| clock.earliest() < end));
    grants.sort_by_key(|grant| (Period::of(grant, None, clock).begins, grant.created));
    let mut kept = Vec::new();
    let mut over = Vec::new();
    let mut periods: BTreeMap<Subject, Vec<Period>> = BTreeMap::new();
    for grant in grants {
        let earlier = periods.entry(grant.subject.clone()).or_default();
        match covered(context, old, new, &grant, earlier)? {
            Some(one) => {
                earlier.push(Period::of(&one.grant, Some(&one.terms), clock));
                kept.push(one);
            }
            None => over.push(grant),
        }
    }
    let surplus = surplus(context, new, &kept);
    let mut effects = Vec::new();
    for (position, one) in kept.into_iter().enumerate() {
        if surplus.contains(&position) {
            over.push(one.grant);
        } else if one.is_changed {
            effects.extend(changed(context, one.grant, one.terms));
        }
    }
    effects.extend(revoke(context, over).1);
    Ok(effects)
}

/// Returns what the new policy leaves of a grant, or `None` if the grant must be revoked.
fn covered<S: State>(
    context: &Context<'_, S>,
    old: &Entitlement,
    new: &Entitlement,
    grant: &Grant,
    earlier: &[Period],
) -> Read<Option<Kept>> {
    let (Some(request), Some(terms)) = (request_of(context, grant)?, context.state.terms(context.tenant, &grant.id)?)
    else {
        return Ok(None);
    };
    let period = Period::of(grant, Some(&terms), context.clock);
    let approval = latest_approval(context, &request, period)?;
    // As in a renewal, the other rules see the first reason with the latest claims.
    let request = AccessRequest {
        entitlement_version: approval.entitlement_version,
        reason: request.reason.clone().or(approval.reason.clone()),
        identity: approval.identity.clone(),
        requested_at: approval.requested_at,
        ..request
    };
    let was_covered = old.policy.narrowed != NarrowingPolicy::Keep || request.entitlement_version == old.modified;
    let occasion =
        Occasion::Narrowing { grant, approval: &approval, covered_by: was_covered.then_some(&old.policy), earlier };
    let assessment = Case { context, entitlement: new, request: &request, period, occasion }.assess()?;
    if !assessment.objections.is_empty() {
        return Ok(None);
    }
    let mut allowance = assessment.allowance;
    // The start of a grant is known only within the clock's error.
    if period.ends <= allowance.ends.plus_ms(context.clock.error_ms) && new.policy.narrowed == NarrowingPolicy::Revoke {
        allowance.ends = period.ends;
    }
    let (clamped, constrained) = clamped(context, grant, &terms, allowance);
    let is_changed = (&clamped, &constrained) != (grant, &terms);
    let stays = !is_changed || new.policy.narrowed == NarrowingPolicy::Clamp;
    Ok(stays.then_some(Kept { grant: clamped, terms: constrained, is_changed }))
}

/// Returns the approved request by which a grant lasts until the end of its period. Time that was added without a request rests on
/// the approval before it.
fn latest_approval<S: State>(context: &Context<'_, S>, first: &AccessRequest, period: Period) -> Read<AccessRequest> {
    let Context { state, tenant, .. } = *context;
    if context.version < old_rules::LATEST_APPROVAL {
        return Ok(first.clone());
    }
    let renewals =
        approved_renewals(&first.id, |id| state.strict_request(tenant, id), |id| state.access_request(tenant, id))?;
    // A reviewer may have shortened a renewal so much that it added no time.
    let reaches_end = |request: &&AccessRequest| {
        let RequestState::Approved { at, .. } = request.state else { return false };
        period.ends <= request.start.unwrap_or(at).max(at).plus_ms(request.duration_ms)
    };
    Ok(renewals.iter().chain([first]).find(reaches_end).or(renewals.first()).unwrap_or(first).clone())
}

/// Returns a grant and its constraints, tightened to an allowance.
fn clamped<S>(
    context: &Context<'_, S>,
    grant: &Grant,
    terms: &GrantConstraints,
    allowance: Allowance,
) -> (Grant, GrantConstraints) {
    let period = Period::of(grant, Some(terms), context.clock);
    let mut clamped = grant.clone();
    let mut constrained = terms.clone();
    let mut ends = period.ends.min(allowance.ends);
    allowance.constrain(&mut constrained, ends);
    if let Some(ms) = constrained.keep_alive_ms.filter(|ms| Some(*ms) != terms.keep_alive_ms) {
        ends = ends.min(period.begins.max(context.clock.earliest()).plus_ms(ms.get()));
    }
    clamped.window.end = Some(grant.window.end.map_or(ends, |end| end.min(ends)));
    (clamped, constrained)
}

/// Returns the positions of the grants for which the limit on holders leaves no place. Earlier grants keep theirs.
fn surplus<S>(context: &Context<'_, S>, entitlement: &Entitlement, kept: &[Kept]) -> BTreeSet<usize> {
    let Some(max) = entitlement.policy.holders_max else { return BTreeSet::new() };
    let future = Period { begins: context.clock.reading, ends: Timestamp::MAX };
    let rest = |one: &Kept| Period::of(&one.grant, Some(&one.terms), context.clock).within(future);
    let (positions, periods): (Vec<usize>, Vec<_>) = kept
        .iter()
        .enumerate()
        .filter_map(|(position, one)| Some((position, (&one.grant.subject, rest(one)?))))
        .unzip();
    over_capacity(&periods, max as usize).into_iter().filter_map(|index| positions.get(index).copied()).collect()
}

/// Shortens a live grant, and its renewals, to a total duration in milliseconds.
pub(super) fn shorten<S: State>(context: &Context<'_, S>, grant: &Grant, total_ms: u64) -> Read<Vec<Effect>> {
    let Some(terms) = context.state.terms(context.tenant, &grant.id)? else { return Ok(Vec::new()) };
    let ends = Period::of(grant, None, context.clock).begins.plus_ms(total_ms);
    let (clamped, mut constrained) =
        clamped(context, grant, &terms, Allowance { ends, keep_alive_ms: None, uses_max: None });
    if let Some(renewal) = &mut constrained.renewal {
        renewal.latest = renewal.latest.min(ends);
    }
    let is_changed = (&clamped, &constrained) != (grant, &terms);
    Ok(if is_changed { changed(context, clamped, constrained).into() } else { Vec::new() })
}

fn changed<S>(context: &Context<'_, S>, grant: Grant, terms: GrantConstraints) -> [Effect; 2] {
    let tenant = context.tenant.clone();
    let grant = Box::new(Grant { modified: context.revision, ..grant });
    [Effect::Elevation { tenant: tenant.clone(), put: Put::Terms(Box::new(terms)) }, Effect::PutGrant { tenant, grant }]
}

/// Revokes the grants whose holders could no longer request their role. The other narrowing policies do that anyway.
fn end_ineligible<S: State>(context: &Context<'_, S>, entitlement: &Entitlement) -> Result<Vec<Effect>, Stop> {
    let mut over = Vec::new();
    for grant in holders(context, entitlement)? {
        let Subject::Object(holder) = &grant.subject else { continue };
        let is_eligible =
            grant.role == entitlement.policy.role && eligibility::is_eligible(context, entitlement, holder)?;
        if !is_eligible && eligibility::is_under(&grant, entitlement) {
            over.push(grant);
        }
    }
    Ok(eligibility::end(context, &entitlement.id, over))
}

/// Returns the live grants made under an entitlement. Up to version 9, that includes those of a deleted one with the same id.
pub(super) fn holders<S: State>(context: &Context<'_, S>, entitlement: &Entitlement) -> Result<Vec<Grant>, Stop> {
    let is_v9 = context.version < old_rules::UNIFORM_ELEVATION;
    let max = limit::ENDED_BY_FILTER_MAX;
    let ids = context.state.grouped(context.tenant, &Group::Entitlement(entitlement.id.clone()), max + 1)?;
    if ids.len() > max {
        return Err(crate::Refusal::FilterTooWide { max: max as u64 }.into());
    }
    let mut grants = Vec::new();
    for id in ids {
        grants.extend(context.state.grant(context.tenant, &id)?);
    }
    grants.retain(|grant: &Grant| grant.state.gives() && (is_v9 || eligibility::is_under(grant, entitlement)));
    Ok(grants)
}
