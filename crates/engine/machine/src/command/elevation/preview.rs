//! Dry runs of requests.

use std::collections::BTreeSet;

use portcullis_model::{AccessRequest, Actor, Clock, Object, Reason, RequestState, Subject, TenantId};

use super::rules::note;
use super::{Refusal, RequestAccess};
use crate::command::{Context, Parties};
use crate::invariant::admission;
use crate::{Read, State};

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

/// Evaluates a request without changing the state.
pub fn preview<S: State>(
    state: &S,
    tenant: &TenantId,
    (actor, groups): (&Actor, &[Object]),
    clock: Clock,
    reason: Option<&Reason>,
    command: &RequestAccess,
) -> Read<Preview> {
    let version = state.active_version()?;
    let clock = crate::apply::clamped(state, clock)?;
    let context = Context { groups, reason, ..Context::outside(state, version, tenant, actor, clock) };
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
