//! Dry runs of requests and reviews.

use std::collections::BTreeSet;

use portcullis_model::{
    AccessRequest, AccessReviewId, Actor, Clock, Object, Reason, RequestId, RequestState, ReviewOutcome, Subject,
    TenantId, Verdict, Verified,
};

use super::access_review::DecideReview;
use super::review::{last_approval, open};
use super::rules::note;
use super::{Elevation, Refusal, RequestAccess, ReviewRenewal, ReviewRequest, StrictRequest};
use crate::command::{Context, Parties, Stop};
use crate::invariant::admission;
use crate::{Command, Read, State};

/// The result of a dry run of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    /// All violated rules. The request would be refused with the first.
    pub objections: Vec<crate::Refusal>,
    /// The resulting request; `None` if it would be refused.
    pub request: Option<AccessRequest>,
    /// The reviewers of the first step.
    pub reviewers: Vec<Subject>,
}

/// A review to try.
#[derive(Clone, Copy, Debug)]
pub enum ReviewOf<'a> {
    Request(&'a RequestId, Verdict),
    /// A decision in an access review, about no grant in particular.
    Access(&'a AccessReviewId),
}

/// Evaluates a request without changing the state.
pub fn preview<S: State>(
    state: &S,
    tenant: &TenantId,
    (actor, groups, agent_user): (&Actor, &[Object], Option<&crate::Party>),
    clock: Clock,
    reason: Option<&Reason>,
    command: &RequestAccess,
) -> Read<Preview> {
    let context = Context { groups, agent_user, reason, ..present(state, tenant, actor, clock)? };
    let mut objections = Vec::new();
    let Some(entitlement) = note(command.entitlement(&context), &mut objections)? else {
        return Ok(Preview { objections, ..Preview::default() });
    };
    let (request, effects) = command.attempt(&context, &entitlement, None, &mut objections)?;
    if objections.iter().all(|objection| objection.reason() != "LOCKED") {
        note(admission::check(&context, Parties::Everyone, &effects), &mut objections)?;
    }
    let is_denied = matches!(request.state, RequestState::Denied { .. });
    // Alone, the condition has the request recorded as denied. Beside other objections, it would go unmentioned.
    if is_denied
        && !objections.is_empty()
        && let Some(condition) = entitlement.policy.deny_if.as_ref()
    {
        let entitlement = entitlement.id.clone();
        let condition = format!("not ({condition})");
        objections.push(Refusal::RequirementNotMet { entitlement, condition, problem: String::new() }.into());
    }
    let rules = entitlement.policy.steps.first().into_iter().flat_map(|step| &step.alternatives);
    let reviewers: BTreeSet<&Subject> = rules.flat_map(|rule| &rule.reviewers).collect();
    Ok(Preview {
        request: objections.is_empty().then_some(request),
        objections,
        reviewers: reviewers.into_iter().cloned().collect(),
    })
}

/// Returns the refusal that a caller's review would get now.
pub fn preview_review<S: State>(
    state: &S,
    tenant: &TenantId,
    (actor, groups): (&Actor, &[Object]),
    clock: Clock,
    review: ReviewOf<'_>,
) -> Read<Option<crate::Refusal>> {
    let memberships = crate::membership::Cache::default();
    let context = Context { groups, memberships: Some(&memberships), ..present(state, tenant, actor, clock)? };
    refusal(try_review(&context, review))
}

/// Returns the refusal that the last approval of a request would get now, from any reviewer.
pub fn preview_last_approval<S: State>(
    state: &S,
    tenant: &TenantId,
    clock: Clock,
    request: &AccessRequest,
) -> Read<Option<crate::Refusal>> {
    // No restriction covers a wildcard. Locks in `system` count only if callers are authenticated.
    let reviewer = Actor {
        caller: Subject::Wildcard(request.beneficiary.object_type.clone()),
        on_behalf_of: None,
        verified: if admission::is_authenticated(&request.requested_by) { Verified::Token } else { Verified::Assumed },
    };
    let context = present(state, tenant, &reviewer, clock)?;
    let effects = last_approval(&context, &request.id);
    refusal(effects.and_then(|effects| admission::check(&context, Parties::Everyone, &effects)))
}

fn try_review<S: State>(context: &Context<'_, S>, review: ReviewOf<'_>) -> Result<(), Stop> {
    let command = Command::Elevate(match review {
        ReviewOf::Request(id, verdict) => {
            let AccessRequest { beneficiary, role, scope, .. } = open(context, id)?;
            let review = ReviewRequest { request: id.clone(), beneficiary, role, scope, verdict, shorter_ms: None };
            match StrictRequest::of(context, id)?.renews {
                None => Elevation::Review(review),
                Some(grant) => Elevation::ReviewRenewal(Box::new(ReviewRenewal { review, grant })),
            }
        }
        ReviewOf::Access(id) => Elevation::DecideReview(DecideReview {
            review: id.clone(),
            grants: BTreeSet::new(),
            fate: ReviewOutcome::Keep,
        }),
    });
    let (_, effects) = command.decide(context)?;
    admission::check(context, command.declaration().parties, &effects)
}

fn present<'a, S: State>(state: &'a S, tenant: &'a TenantId, actor: &'a Actor, clock: Clock) -> Read<Context<'a, S>> {
    Ok(Context::outside(state, state.active_version()?, tenant, actor, crate::apply::clamped(state, clock)?))
}

fn refusal(result: Result<(), Stop>) -> Read<Option<crate::Refusal>> {
    let mut refusals = Vec::new();
    note(result, &mut refusals)?;
    Ok(refusals.pop())
}
