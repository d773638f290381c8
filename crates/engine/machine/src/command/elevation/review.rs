use portcullis_model::{
    AccessRequest, Entitlement, Grant, GrantId, Object, RequestId, RequestState, Review, RoleId, Step, Subject,
    TenantId, Timestamp, Verdict,
};
use serde::{Deserialize, Serialize};

use super::approval::{ApprovalStatus, approval_status, steps_of, unapproved_step};
use super::relay::is_relay;
use super::request::decided;
use super::rules::check_impersonator;
use super::{Memberships, Refusal, RequestTerms, Sight, StrictRequest, holding, locked, narrowing, renewal, strict};
use crate::command::{Context, Decided, Stop};
use crate::invariant::{admission, restriction};
use crate::membership::is_among;
use crate::{Effect, Read, State, Touch, WriteSet, old_rules};

/// Approves or denies a request. The last approval creates the grant in the same commit. Emergency access is granted
/// immediately, so its use is reviewed afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewRequest {
    pub request: RequestId,
    /// The beneficiary, copied from the request.
    pub beneficiary: Object,
    /// The role, copied from the request.
    pub role: RoleId,
    /// The scope, copied from the request.
    pub scope: Object,
    pub verdict: Verdict,
    /// A shorter duration than requested, in milliseconds.
    pub shorter_ms: Option<u64>,
}

/// A request that has just received a review.
struct Conclusion<'a, 'b, S> {
    context: &'a Context<'b, S>,
    entitlement: Option<&'a Entitlement>,
    request: &'a AccessRequest,
    terms: RequestTerms,
    /// The grant that the request renews.
    renews: Option<&'a GrantId>,
}

impl ReviewRequest {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        // A duration shortens the grant of emergency access, which changes it in place.
        let declares = |verdict| self.verdict == verdict || self.shorter_ms.is_some();
        let add = declares(Verdict::Approve).then(|| self.sight().touch(tenant, &self.request));
        let remove = declares(Verdict::Deny).then(|| Touch::Grant(tenant.clone(), self.request.clone()));
        WriteSet { may_add: Vec::from_iter(add), may_remove: Vec::from_iter(remove) }
    }

    pub(super) fn sight(&self) -> Sight {
        Sight { subject: Subject::Object(self.beneficiary.clone()), role: self.role.clone(), scope: self.scope.clone() }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<AccessRequest>>, Stop> {
        self.decide_for(context, None)
    }

    /// Reviews a request for a new grant, or for the renewal of the grant `renews`.
    pub(super) fn decide_for<S: State>(
        &self,
        context: &Context<'_, S>,
        renews: Option<&GrantId>,
    ) -> Result<Decided<Box<AccessRequest>>, Stop> {
        let mut request = open(context, &self.request)?;
        let strict_state = StrictRequest::of(context, &self.request)?;
        if (&request.beneficiary, &request.role, &request.scope) != (&self.beneficiary, &self.role, &self.scope)
            || strict_state.renews.as_ref() != renews
        {
            return Err(Refusal::RequestDiffers(self.request.clone()).into());
        }
        let is_judgement = request.awaits_judgement();
        check_time(context, &request, self.verdict)?;
        let entitlement = Self::entitlement(context, &request)?;
        let stored = RequestTerms::of(context, &self.request)?;
        let steps = steps_of(&request, entitlement.as_ref(), Some(&stored));
        let awaited = current_step(steps, &request);
        let limit_ms = stored.limit_ms(&request);
        let is_strict = self.verdict == Verdict::Approve && stored.is_strict(context, &request)?;
        let binds_permissions = is_strict
            || self.verdict == Verdict::Approve && !is_judgement && context.version >= old_rules::APPROVED_PERMISSIONS;
        let recorded =
            binds_permissions.then(|| strict::discard_outgrown(context, &mut request, strict_state)).transpose()?;
        if is_strict {
            strict::revalidate(context, &mut request, steps)?;
        }
        if self.verdict == Verdict::Approve && context.version >= old_rules::ADMISSION {
            discard_restricted(context, &mut request, is_strict)?;
        }
        let review = self.review(context, &request, steps, awaited)?;
        if is_strict && let Some(who) = strict::approved_already(context, &request, context.actor, context.groups)? {
            return Err(Refusal::CallerApproved { who, request: request.id }.into());
        }
        request.reviews.push(review);
        if let Some(shorter) = self.shorter_ms {
            request.duration_ms = request.duration_ms.min(shorter.max(1));
        }
        request.modified = context.revision;
        // A discarded approval keeps its limit, and a duration sets one even if it does not shorten the request.
        let mut terms = stored.clone();
        let limited = terms.limit(context, &request, limit_ms.into_iter().chain(self.shorter_ms).min());
        let conclusion = Conclusion { context, entitlement: entitlement.as_ref(), request: &request, terms, renews };
        let (state, mut effects) = self.conclude(&conclusion, steps)?;
        // Only a further approval reads the record. Strict entitlements have always stored it.
        if is_strict || state == RequestState::Pending {
            effects.extend(recorded);
        }
        effects.extend(limited);
        Ok(decided(context, AccessRequest { state, ..request }, effects))
    }

    /// Returns the request's new state and the effects on its grant.
    ///
    /// INVARIANT: a denial never creates or extends a grant, and an approval never revokes one. The earlier reviews can call for that
    /// only if they were imported, or if an edit before cluster version 10 lowered their thresholds.
    fn conclude<S: State>(
        &self,
        conclusion: &Conclusion<'_, '_, S>,
        steps: &[Step],
    ) -> Result<(RequestState, Vec<Effect>), Stop> {
        let Conclusion { context, request, .. } = *conclusion;
        let status = self.approval_status(steps, request);
        let corrected = match (self.verdict, status) {
            (Verdict::Deny, ApprovalStatus::Agreed) => ApprovalStatus::Waits(0),
            (Verdict::Approve, ApprovalStatus::Refused) if request.awaits_judgement() => {
                unapproved_step(steps, &request.reviews).map_or(ApprovalStatus::Agreed, ApprovalStatus::Waits)
            }
            _ => return conclusion.of(status, self.shorter_ms.is_some()),
        };
        // An older entry keeps its result if it touched no grant. Otherwise it stopped the node.
        if context.version < old_rules::UNIFORM_ELEVATION {
            let (state, effects) = conclusion.of(status, false)?;
            if effects.is_empty() {
                return Ok((state, effects));
            }
        }
        conclusion.of(corrected, self.shorter_ms.is_some())
    }

    /// Returns the request's entitlement, which must be unchanged. Emergency access is reviewed even if its entitlement
    /// was changed or deleted.
    fn entitlement<S: State>(context: &Context<'_, S>, request: &AccessRequest) -> Result<Option<Entitlement>, Stop> {
        let found = context.state.entitlement(context.tenant, &request.entitlement)?;
        if request.awaits_judgement() {
            return Ok(found);
        }
        match found.filter(|found| found.modified == request.entitlement_version) {
            None => Err(Refusal::EntitlementChanged(request.entitlement.clone()).into()),
            found => Ok(found),
        }
    }

    /// Returns the request's approval status after this review. With no steps left for an emergency access, any
    /// permitted review decides it.
    fn approval_status(&self, steps: &[Step], request: &AccessRequest) -> ApprovalStatus {
        match self.verdict {
            Verdict::Approve if steps.is_empty() => ApprovalStatus::Agreed,
            Verdict::Deny if steps.is_empty() => ApprovalStatus::Refused,
            Verdict::Approve | Verdict::Deny => approval_status(steps, &request.reviews),
        }
    }

    /// Builds the review, if the caller is a reviewer of the current step and has not reviewed the request yet. If discarded
    /// approvals have reopened an earlier step, a reviewer of the step that was `awaited` until now is accepted too.
    fn review<S: State>(
        &self,
        context: &Context<'_, S>,
        request: &AccessRequest,
        steps: &[Step],
        awaited: usize,
    ) -> Result<Review, Stop> {
        let Context { clock, actor, .. } = context;
        let who = actor.person().clone();
        let id = || request.id.clone();
        let requested_by = &request.requested_by;
        let beneficiary = Subject::Object(request.beneficiary.clone());
        // Self-review is refused whether the request or the review is made directly or on behalf of another subject.
        let is_own = [&beneficiary, requested_by.person()].into_iter().any(|own| *own == who || *own == actor.caller)
            || requested_by.caller == who;
        if is_own {
            return Err(Refusal::OwnRequest { who, request: id() }.into());
        }
        let approves_own = self.verdict == Verdict::Approve && requested_by.caller == actor.caller;
        if approves_own && restriction::applies(context) && !is_relay(context, actor, context.groups, request)? {
            return Err(Refusal::OwnRequest { who: actor.caller.clone(), request: id() }.into());
        }
        if request.reviews.iter().any(|review| *review.by.person() == who) {
            return Err(Refusal::ReviewedAlready { who, request: id() }.into());
        }
        locked::check_person(context, &who)?;
        super::contract_end(context, &who)?;
        check_impersonator(context)?;
        let current = current_step(steps, request);
        let mut step_index = current;
        let mut counts_for = matching_rules(context, &who, steps.get(current))?;
        if counts_for.is_empty() && awaited != current {
            step_index = awaited;
            counts_for = matching_rules(context, &who, steps.get(awaited))?;
        }
        if let Some(step) = steps.get(current)
            && counts_for.is_empty()
        {
            return Err(Refusal::NotReviewer { who, request: id(), asked: step.to_string() }.into());
        }
        Ok(Review {
            by: (*actor).clone(),
            at: clock.reading,
            verdict: self.verdict,
            reason: context.reason.cloned(),
            step: u32::try_from(step_index).expect("INVARIANT: there are few steps"),
            counts_for,
            shortened: self.shorter_ms.is_some_and(|shorter| shorter < request.duration_ms),
        })
    }
}

impl<S: State> Conclusion<'_, '_, S> {
    /// Returns the state and the effects that follow from an approval status. `limits` means that the review gave a duration.
    fn of(&self, status: ApprovalStatus, limits: bool) -> Result<(RequestState, Vec<Effect>), Stop> {
        let Self { context, request, .. } = *self;
        let at = context.clock.reading;
        if let RequestState::Approved { at, .. } = request.state {
            return self.of_emergency(at, status, limits);
        }
        Ok(match (status, self.entitlement) {
            (ApprovalStatus::Agreed, Some(entitlement)) => {
                let effects = match self.renews {
                    None => holding::grant_reviewed(context, entitlement, request, &self.terms)?,
                    Some(grant) => renewal::approved(context, grant, request)?,
                };
                (RequestState::Approved { at, use_found: None }, effects)
            }
            (ApprovalStatus::Refused, _) => (RequestState::Denied { at }, Vec::new()),
            (ApprovalStatus::Waits(_) | ApprovalStatus::Agreed, _) => (RequestState::Pending, Vec::new()),
        })
    }

    /// A denial revokes the grant of emergency access if it is still live, and a duration shortens it.
    fn of_emergency(
        &self,
        at: Timestamp,
        status: ApprovalStatus,
        limits: bool,
    ) -> Result<(RequestState, Vec<Effect>), Stop> {
        let Self { context, request, .. } = *self;
        let verdict = match status {
            ApprovalStatus::Waits(_) => None,
            ApprovalStatus::Agreed => Some(Verdict::Approve),
            ApprovalStatus::Refused => Some(Verdict::Deny),
        };
        let limit_ms =
            if limits && context.version >= old_rules::UNIFORM_ELEVATION { self.terms.limit_ms(request) } else { None };
        let live = context.state.grant(context.tenant, &request.id)?.filter(|grant| grant.state.is_live());
        let effects = match (live, limit_ms) {
            (Some(grant), _) if verdict == Some(Verdict::Deny) => crate::command::revoke(context, vec![grant]).1,
            (Some(grant), Some(_)) if !is_for(request, &grant) => {
                return Err(crate::Refusal::GrantDiffers(grant.id).into());
            }
            (Some(grant), Some(limit_ms)) => narrowing::shorten(context, &grant, limit_ms)?,
            (Some(_) | None, _) => Vec::new(),
        };
        Ok((RequestState::Approved { at, use_found: Some(verdict) }, effects))
    }
}

/// Returns the effects of a request's last approval, by any reviewer.
pub(super) fn last_approval<S: State>(context: &Context<'_, S>, id: &RequestId) -> Result<Vec<Effect>, Stop> {
    let request = open(context, id)?;
    check_time(context, &request, Verdict::Approve)?;
    let entitlement = ReviewRequest::entitlement(context, &request)?;
    let renews = StrictRequest::of(context, id)?.renews;
    let terms = RequestTerms::of(context, id)?;
    let conclusion =
        Conclusion { context, entitlement: entitlement.as_ref(), request: &request, terms, renews: renews.as_ref() };
    let (state, effects) = conclusion.of(ApprovalStatus::Agreed, false)?;
    Ok(decided(context, AccessRequest { state, ..request }, effects).1)
}

/// Refuses a review after the request's deadline, and an approval of emergency access before its start. A denial then only
/// revokes the booking, and a booking that has ended will never be used.
fn check_time<S: State>(context: &Context<'_, S>, request: &AccessRequest, verdict: Verdict) -> Result<(), Stop> {
    let Context { state, tenant, clock, .. } = *context;
    if !request.awaits_judgement() {
        if clock.latest() >= request.expires {
            return Err(Refusal::RequestExpired { request: request.id.clone(), expires: request.expires }.into());
        }
    } else if verdict == Verdict::Approve
        && context.version >= old_rules::EMERGENCY_START
        && let Some(grant) = state.grant(tenant, &request.id)?.filter(|grant| grant.state.is_live())
        && let Some(start) = grant.window.start.filter(|start| clock.earliest() < *start)
    {
        let what = format!("has not started yet: approve its use after {start}, or deny it now");
        return Err(Refusal::NoSuchTerm { grant: grant.id, what }.into());
    }
    Ok(())
}

/// Discards the approvals whose authors are restricted, before another is added.
fn discard_restricted<S: State>(context: &Context<'_, S>, request: &mut AccessRequest, is_strict: bool) -> Read<()> {
    for review in std::mem::take(&mut request.reviews) {
        if review.verdict == Verdict::Deny
            || admission::restricted_approver(context, &request.id, &review.by, is_strict)?.is_none()
        {
            request.reviews.push(review);
        }
    }
    Ok(())
}

/// Returns whether a grant has the subject, role and scope of a request.
pub(crate) fn is_for(request: &AccessRequest, grant: &Grant) -> bool {
    matches!(&grant.subject, Subject::Object(holder) if *holder == request.beneficiary)
        && (&grant.role, &grant.scope) == (&request.role, &request.scope)
}

fn current_step(steps: &[Step], request: &AccessRequest) -> usize {
    match approval_status(steps, &request.reviews) {
        ApprovalStatus::Waits(step_index) => step_index,
        ApprovalStatus::Agreed | ApprovalStatus::Refused => 0,
    }
}

/// Returns the positions of the step's approval rules that name `who` as a reviewer.
pub(super) fn matching_rules<S: State>(
    context: &Context<'_, S>,
    who: &Subject,
    step: Option<&Step>,
) -> Result<Vec<u32>, Stop> {
    if context.version < crate::old_rules::MEMBERSHIP_BOUNDS
        && let Subject::Object(who) = who
    {
        // Too many groups refused the command even without a rule.
        Memberships::of(context.state, context.tenant, who, context.clock)?;
    }
    let mut matching = Vec::new();
    for (position, rule) in (0..).zip(step.into_iter().flat_map(|step| &step.alternatives)) {
        if is_among(context, who, &rule.reviewers)? {
            matching.push(position);
        }
    }
    Ok(matching)
}

/// Returns a request that awaits approval, or a review of its emergency use.
pub(super) fn open<S: State>(context: &Context<'_, S>, id: &RequestId) -> Result<AccessRequest, Stop> {
    let request = context.state.access_request(context.tenant, id)?;
    let request = request.ok_or_else(|| Refusal::RequestMissing(id.clone()))?;
    if request.is_open() {
        return Ok(request);
    }
    let state = request.state.name().to_owned();
    Err(Refusal::RequestClosed { request: id.clone(), state }.into())
}
