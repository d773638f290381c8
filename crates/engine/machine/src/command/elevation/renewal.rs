//! Renewals under strict entitlements. One that goes beyond the approved time becomes an access request, whose last approval extends
//! the grant. An automatic approval is recorded in the same way, so that narrowing can test it again.

use portcullis_model::{
    AccessRequest, Grant, GrantConstraints, GrantId, RequestId, RequestState, Subject, TenantId, Timestamp, Verdict,
};
use serde::{Deserialize, Serialize};

use super::request::decided;
use super::rules::is_automatic;
use super::{ExtendGrant, Extension, Refusal, ReviewRequest, Sight, StrictRequest, condition, locked};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, Read, State, WriteSet, old_rules};

/// The number of latest renewals whose parties count as those of the grant. It also ends a cycle that an import made.
const RENEWALS_FOLLOWED_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewRenewal {
    pub review: ReviewRequest,
    /// The grant that the request extends.
    pub grant: GrantId,
}

impl ReviewRenewal {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = self.review.write_set(tenant);
        if self.review.verdict == Verdict::Approve {
            write_set.may_add.push(self.review.sight().touch(tenant, &self.grant));
        }
        write_set
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<AccessRequest>>, Stop> {
        self.review.decide_for(context, Some(&self.grant))
    }
}

/// Returns the approved requests to renew a grant, latest first. `state` and `request` read the rows of a request.
pub fn approved_renewals<E>(
    grant: &GrantId,
    state: impl Fn(&RequestId) -> Result<Option<StrictRequest>, E>,
    request: impl Fn(&RequestId) -> Result<Option<AccessRequest>, E>,
) -> Result<Vec<AccessRequest>, E> {
    let mut all = renewals(grant, state, request)?;
    all.retain(|renewal| matches!(renewal.state, RequestState::Approved { .. }));
    Ok(all)
}

fn renewals<E>(
    grant: &GrantId,
    state: impl Fn(&RequestId) -> Result<Option<StrictRequest>, E>,
    request: impl Fn(&RequestId) -> Result<Option<AccessRequest>, E>,
) -> Result<Vec<AccessRequest>, E> {
    let mut all = Vec::new();
    let mut next = state(grant)?.and_then(|first| first.renewal);
    for _ in 0..RENEWALS_FOLLOWED_MAX {
        let Some(id) = next else { break };
        let Some(row) = state(&id)?.filter(|row| row.renews.as_ref() == Some(grant)) else { break };
        all.extend(request(&id)?);
        next = row.renewal;
    }
    Ok(all)
}

/// Extends the grant of a renewal that has its last approval.
pub(super) fn approved<S: State>(
    context: &Context<'_, S>,
    grant: &GrantId,
    request: &AccessRequest,
) -> Result<Vec<Effect>, Stop> {
    let subject = Subject::Object(request.beneficiary.clone());
    let extension = ExtendGrant {
        grant: grant.clone(),
        sight: Sight { subject, role: request.role.clone(), scope: request.scope.clone() },
        how: Extension::Renew(Some(request.duration_ms)),
        identity: request.identity.clone(),
        by_right: true,
    };
    Ok(extension.extend(context, Some(request))?.1)
}

/// Creates a request if renewing the grant until `requested_end` needs approval. It is pending, or approved automatically.
pub(super) fn request_if_needed<S: State>(
    context: &Context<'_, S>,
    extension: &ExtendGrant,
    grant: &Grant,
    terms: &GrantConstraints,
    requested_end: Timestamp,
) -> Result<Option<Decided<Box<AccessRequest>>>, Stop> {
    let Context { state, tenant, clock, revision, .. } = context;
    let approved_end = terms.agreed_end.or(grant.window.end).unwrap_or(Timestamp::MAX);
    let Some(id) = &terms.entitlement else { return Ok(None) };
    if requested_end <= approved_end || !state.is_strict(tenant, id)? {
        return Ok(None);
    }
    let entitlement = state.entitlement(tenant, id)?.ok_or_else(|| Refusal::EntitlementMissing(id.clone()))?;
    let first = state.access_request(tenant, &grant.id)?.ok_or_else(|| Refusal::RequestMissing(grant.id.clone()))?;
    let begins = first.start.unwrap_or_default().max(grant.granted_at.minus_ms(clock.error_ms));
    // The pending review of emergency access covers its renewals. Once that review is done, nothing else would.
    let is_reviewed_later = entitlement.policy.emergency && first.awaits_judgement();
    let mut request = AccessRequest {
        id: RequestId::new(&format!("renewal-{}", revision.0)).expect("INVARIANT: the id matches the grammar"),
        entitlement_version: entitlement.modified,
        // The automatic approval applies to the whole lifetime, or short renewals would add up past it.
        duration_ms: requested_end.0.abs_diff(begins.0),
        start: None,
        reason: context.reason.cloned().or(first.reason.clone()),
        identity: extension.identity.clone(),
        requested_by: context.actor.clone(),
        requested_at: clock.reading,
        // A grant that has ended cannot be restored.
        expires: clock.reading.plus_ms(entitlement.policy.request_ttl_ms).min(approved_end),
        reviews: Vec::new(),
        state: RequestState::Pending,
        created: *revision,
        modified: *revision,
        ..first
    };
    let policy = &entitlement.policy;
    if is_reviewed_later {
        return Ok(None);
    }
    if is_automatic(context, policy, &request, condition::start_of(context, grant))? {
        if context.version < old_rules::LATEST_APPROVAL {
            return Ok(None);
        }
        request.state = RequestState::Approved { at: clock.reading, use_found: None };
    } else if policy.steps.is_empty() {
        return Err(Refusal::NobodyToAsk(id.clone()).into());
    }
    locked::check_person(context, context.actor.person())?;
    if state.access_request(tenant, &request.id)?.is_some() || state.grant(tenant, &request.id)?.is_some() {
        return Err(Refusal::RequestExists(request.id).into());
    }
    let renewed = StrictRequest::of(context, &grant.id)?;
    if request.is_open()
        && let Some(earlier) = last_for_review(context, &renewed)?
        && earlier.is_open()
        && earlier.entitlement_version == entitlement.modified
        && clock.latest() < earlier.expires
    {
        return Err(Refusal::RenewalPending { grant: grant.id.clone(), request: earlier.id }.into());
    }
    request.duration_ms = requested_end.0.abs_diff(clock.earliest().0);
    let renewal = predecessor(context, &renewed, &request)?;
    let effects = vec![
        StrictRequest { renewal: Some(request.id.clone()), ..renewed }.put(context),
        StrictRequest { renews: Some(grant.id.clone()), renewal, ..StrictRequest::of(context, &request.id)? }
            .put(context),
    ];
    Ok(Some(decided(context, request, effects)))
}

/// Returns the latest renewal of a grant that needed a review.
fn last_for_review<S: State>(context: &Context<'_, S>, renewed: &StrictRequest) -> Read<Option<AccessRequest>> {
    let Context { state, tenant, .. } = *context;
    let request = |id: &RequestId| state.access_request(tenant, id);
    if context.version < old_rules::LATEST_APPROVAL {
        return renewed.renewal.as_ref().map_or(Ok(None), request);
    }
    let all = renewals(&renewed.request, |id| state.strict_request(tenant, id), request)?;
    Ok(all.into_iter().find(|renewal| !was_automatic(renewal)))
}

/// Returns the renewal that a new one names, so that their parties can be found. It skips an automatic one that it supersedes, or
/// frequent renewals would push the approvers past [`RENEWALS_FOLLOWED_MAX`].
fn predecessor<S: State>(
    context: &Context<'_, S>,
    renewed: &StrictRequest,
    new: &AccessRequest,
) -> Read<Option<RequestId>> {
    let Some(id) = renewed.renewal.as_ref().filter(|_| context.version >= old_rules::RENEWAL_PARTIES) else {
        return Ok(None);
    };
    if was_automatic(new)
        && let Some(last) = context.state.access_request(context.tenant, id)?
        && was_automatic(&last)
        && last.requester() == new.requester()
    {
        return Ok(StrictRequest::of(context, id)?.renewal);
    }
    Ok(Some(id.clone()))
}

fn was_automatic(renewal: &AccessRequest) -> bool {
    matches!(renewal.state, RequestState::Approved { .. }) && renewal.reviews.is_empty()
}
