use portcullis_model::{
    AccessRequest, Entitlement, GrantFilter, Object, RequestId, RequestState, Review, RoleId, Step, Subject, TenantId,
    Verdict,
};
use serde::{Deserialize, Serialize};

use super::approval::{ApprovalStatus, standing};
use super::request::decided;
use super::{Memberships, Refusal, Sight, holding, locked};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, Touch, WriteSet, restriction};

/// The permission, granted in `system` on `entitlement:TENANT/ID`, that makes a caller a trusted relay for an entitlement.
const RELAY: &str = "entitlement#relay";

/// Approves or denies a request. The last approval creates the grant in the same commit. Emergency access is granted
/// immediately, so its use is reviewed afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewRequest {
    /// The request.
    pub request: RequestId,
    /// The beneficiary, copied from the request.
    pub beneficiary: Object,
    /// The role, copied from the request.
    pub role: RoleId,
    /// The scope, copied from the request.
    pub scope: Object,
    /// The reviewer's verdict.
    pub verdict: Verdict,
    /// A shorter duration than requested, in milliseconds.
    pub shorter_ms: Option<u64>,
}

impl ReviewRequest {
    pub(super) fn footprint(&self, tenant: &TenantId) -> WriteSet {
        let subject = Subject::Object(self.beneficiary.clone());
        let sight = Sight { subject, role: self.role.clone(), scope: self.scope.clone() };
        match self.verdict {
            Verdict::Approve => WriteSet { may_add: vec![sight.touch(tenant, &self.request)], may_remove: Vec::new() },
            Verdict::Deny => {
                let touch = Touch::Grant(tenant.clone(), self.request.clone());
                WriteSet { may_add: Vec::new(), may_remove: vec![touch] }
            }
        }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let clock = context.clock;
        let mut request = open(context, &self.request)?;
        if (&request.beneficiary, &request.role, &request.scope) != (&self.beneficiary, &self.role, &self.scope) {
            return Err(Refusal::RequestDiffers(self.request.clone()).into());
        }
        let is_judgement = request.awaits_judgement();
        if !is_judgement && clock.latest() >= request.expires {
            let (request, expires) = (request.id, request.expires);
            return Err(Refusal::RequestExpired { request, expires }.into());
        }
        let entitlement = Self::entitlement(context, &request)?;
        let steps = entitlement.as_ref().map(|entitlement| entitlement.policy.steps.as_slice()).unwrap_or_default();
        request.reviews.push(self.review(context, &request, steps)?);
        if let Some(shorter) = self.shorter_ms {
            request.duration_ms = request.duration_ms.min(shorter.max(1));
        }
        request.modified = context.revision;
        let (standing, at) = (self.standing(steps, &request), clock.reading);
        let effects = match (standing, entitlement) {
            (ApprovalStatus::Waits(_), _) => Vec::new(),
            (ApprovalStatus::Agreed, Some(entitlement)) if !is_judgement => {
                let effects = holding::grant(context, &entitlement, &request)?;
                request.state = RequestState::Approved { at, use_found: None };
                effects
            }
            (ApprovalStatus::Refused, _) if !is_judgement => {
                request.state = RequestState::Denied { at };
                Vec::new()
            }
            (ApprovalStatus::Agreed, _) => {
                request.state = judged(&request, Verdict::Approve);
                Vec::new()
            }
            (ApprovalStatus::Refused, _) => {
                request.state = judged(&request, Verdict::Deny);
                self.revoke(context)?
            }
        };
        Ok(decided(context, request, effects))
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
    fn standing(&self, steps: &[Step], request: &AccessRequest) -> ApprovalStatus {
        match self.verdict {
            Verdict::Approve if steps.is_empty() => ApprovalStatus::Agreed,
            Verdict::Deny if steps.is_empty() => ApprovalStatus::Refused,
            Verdict::Approve | Verdict::Deny => standing(steps, &request.reviews),
        }
    }

    /// Builds the review, if the caller is a reviewer of the current step and has not reviewed the request yet.
    fn review<S: State>(
        &self,
        context: &Context<'_, S>,
        request: &AccessRequest,
        steps: &[Step],
    ) -> Result<Review, Stop> {
        let Context { state, tenant, clock, actor, .. } = context;
        let who = actor.person().clone();
        let id = || request.id.clone();
        let asked_by = &request.requested_by;
        let beneficiary = Subject::Object(request.beneficiary.clone());
        // Self-review is refused whether the request or the review is made directly or on behalf of another subject.
        let is_own = [&beneficiary, asked_by.person()].into_iter().any(|own| *own == who || *own == actor.caller)
            || asked_by.caller == who;
        if is_own {
            return Err(Refusal::OwnRequest { who, request: id() }.into());
        }
        let approves_own = self.verdict == Verdict::Approve && asked_by.caller == actor.caller;
        if approves_own && restriction::applies(context) && !is_relay(context, request)? {
            return Err(Refusal::OwnRequest { who: actor.caller.clone(), request: id() }.into());
        }
        if request.reviews.iter().any(|review| *review.by.person() == who) {
            return Err(Refusal::ReviewedAlready { who, request: id() }.into());
        }
        locked::check_person(context, &who)?;
        super::contract_end(context, &who)?;
        let nth = match standing(steps, &request.reviews) {
            ApprovalStatus::Waits(nth) => nth,
            ApprovalStatus::Agreed | ApprovalStatus::Refused => 0,
        };
        let memberships = match &who {
            Subject::Object(object) => Some(Memberships::of(*state, tenant, object, *clock)?),
            Subject::Userset { .. } | Subject::Wildcard(_) => None,
        };
        let is_in = |reviewers| memberships.as_ref().is_some_and(|groups| groups.is_among(reviewers));
        let asked = steps.get(nth);
        let alternatives = (0..).zip(asked.into_iter().flat_map(|step| &step.alternatives));
        let counts_for: Vec<u32> =
            alternatives.filter(|(_, one)| is_in(&one.reviewers)).map(|(place, _)| place).collect();
        if let Some(step) = asked
            && counts_for.is_empty()
        {
            return Err(Refusal::NotReviewer { who, request: id(), asked: step.to_string() }.into());
        }
        Ok(Review {
            by: (*actor).clone(),
            at: clock.reading,
            verdict: self.verdict,
            reason: context.reason.cloned(),
            step: u32::try_from(nth).expect("INVARIANT: there are few steps"),
            counts_for,
            shortened: self.shorter_ms.is_some_and(|shorter| shorter < request.duration_ms),
        })
    }

    /// Revokes the emergency grant if it is still live.
    fn revoke<S: State>(&self, context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
        let grant = context.state.grant(context.tenant, &self.request)?;
        let live = grant.into_iter().filter(|grant| grant.state.is_live()).collect();
        Ok(crate::command::revoke(context, live).1)
    }
}

/// Returns whether the caller may pass on both a request and its approvals, as a chat bot does.
fn is_relay<S: State>(context: &Context<'_, S>, request: &AccessRequest) -> Result<bool, Stop> {
    let Context { state, tenant, clock, actor, .. } = context;
    let Ok(scope) = format!("entitlement:{tenant}/{}", request.entitlement).parse() else { return Ok(false) };
    let Some(created) = state.tenant(tenant)?.map(|tenant| tenant.created) else { return Ok(false) };
    let system = TenantId::system();
    let filter = GrantFilter { subject: Some(actor.caller.clone()), role: None, scope: Some(scope) };
    for grant in state.live_grants(&system, &filter, portcullis_model::limit::ENDED_BY_FILTER_MAX)? {
        // An older grant was meant for a deleted tenant of the same name.
        let is_valid =
            grant.created > created && grant.state.gives() && grant.window.end.is_none_or(|end| clock.latest() < end);
        let role = state.role(&system, &grant.role)?;
        if is_valid && role.is_some_and(|role| role.permissions.iter().any(|named| named.to_string() == RELAY)) {
            return Ok(true);
        }
    }
    Ok(false)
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

fn judged(request: &AccessRequest, verdict: Verdict) -> RequestState {
    match request.state {
        RequestState::Approved { at, .. } => RequestState::Approved { at, use_found: Some(Some(verdict)) },
        ref other => other.clone(),
    }
}
