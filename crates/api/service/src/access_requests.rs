//! `portcullis.v1.AccessRequests`.

mod details;
pub(crate) mod queue;
pub(crate) mod shown;

use std::num::NonZeroU64;

use portcullis_machine::elevation::{
    CloseRequest, RequestAccess, RequestWithKeepAlive, RetractReview, ReviewRenewal, ReviewRequest,
};
use portcullis_machine::{IdempotencyRecordKey, Operation, PLACEHOLDER_ID};
use portcullis_model::{
    AccessRequest, Close, EntitlementId, Object, RequestFilter, RequestId, RequestState, RoleId, Subject, TenantId,
};
use portcullis_node::{Concern, Right, Source, Written};
use portcullis_wire::{self as wire, v1};

use crate::auth::hide_existence::LOCKED;
use crate::call::{Call, CallContext, check_dry_run, position};
use crate::{Code, Error, Request, Service, credentials, entitlements, error, paging, reason};
pub(crate) use details::Details;
use queue::Selection;

/// The default of `CreateAccessRequestWithKeepAliveRequest.keep_alive`.
const KEEP_ALIVE: wire::Duration = wire::Duration { seconds: 8, nanos: 0 };

impl Service {
    pub async fn create_access_request(
        &self,
        request: Request<v1::CreateAccessRequestRequest>,
    ) -> Result<v1::CreateAccessRequestResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        match create(&call, &tenant, None).await {
            Ok(answer) => Ok(answer),
            Err(error) => Err(call.hide_existence(&tenant, error).await),
        }
    }

    pub async fn create_access_request_with_keep_alive(
        &self,
        request: Request<v1::CreateAccessRequestWithKeepAliveRequest>,
    ) -> Result<v1::CreateAccessRequestResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let keep_alive = message.keep_alive.unwrap_or(KEEP_ALIVE);
        let keep_alive_ms = wire::duration_ms("keep_alive", &keep_alive)?;
        let v1::CreateAccessRequestWithKeepAliveRequest {
            id,
            entitlement,
            scope,
            duration,
            ticket,
            session,
            options,
            ..
        } = message;
        let call = call.with(v1::CreateAccessRequestRequest {
            id,
            entitlement,
            scope,
            duration,
            ticket,
            session,
            options,
            ..v1::CreateAccessRequestRequest::default()
        });
        match create(&call, &tenant, Some(keep_alive_ms)).await {
            Ok(answer) => Ok(answer),
            Err(error) => Err(call.hide_existence(&tenant, error).await),
        }
    }

    pub async fn get_access_request(
        &self,
        request: Request<v1::GetAccessRequestRequest>,
    ) -> Result<v1::GetAccessRequestResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let (source, found) = readable(&call, &tenant).await?;
        let position = Some(wire::position(call.node.group_id(), source.revision()));
        let request = Some(Details::new(&call.node, &source, &tenant).of(&found)?);
        let gained = Some(Box::pin(shown::gained(&call, &source, &tenant, &found)).await?);
        Ok(v1::GetAccessRequestResponse { request, position, gained })
    }

    pub async fn list_access_requests(
        &self,
        request: Request<v1::ListAccessRequestsRequest>,
    ) -> Result<v1::ListAccessRequestsResponse, Error> {
        let call = Call::new(self, request).await?;
        let Page { tenant, source, requests, next_page_token } = page(&call).await?;
        let mut details = Details::new(&call.node, &source, &tenant);
        let show = |request: &AccessRequest| {
            if call.message.to_review { details.of(request) } else { Ok(wire::wire_access_request(request)) }
        };
        Ok(v1::ListAccessRequestsResponse {
            requests: requests.iter().map(show).collect::<Result<_, _>>()?,
            next_page_token,
            position: Some(wire::position(call.node.group_id(), source.revision())),
        })
    }

    pub async fn review_access_request(
        &self,
        request: Request<v1::ReviewAccessRequestRequest>,
    ) -> Result<v1::ReviewAccessRequestResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        call.hiding_unreadable(&message.tenant, &message.id, review(&call, &message).await).await
    }

    pub async fn retract_review(
        &self,
        request: Request<v1::RetractReviewRequest>,
    ) -> Result<v1::RetractReviewResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let step = RetractReview { request: wire::field("id", &message.id)? };
        let written = call.write(tenant, message.options.as_ref(), step).await;
        let written = call.hiding_unreadable(&message.tenant, &message.id, written).await?;
        let (request, position) = decided(&call, &written);
        Ok(v1::RetractReviewResponse { request, position })
    }

    pub async fn withdraw_access_request(
        &self,
        request: Request<v1::WithdrawAccessRequestRequest>,
    ) -> Result<v1::WithdrawAccessRequestResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id: RequestId = wire::field("id", &call.message.id)?;
        call.check_concerned(&tenant, Concern::Access(&id)).await?;
        let step = close(id, Close::Withdraw);
        match call.write(tenant.clone(), call.message.options.as_ref(), step).await {
            Ok(written) => {
                let (request, position) = decided(&call, &written);
                Ok(v1::WithdrawAccessRequestResponse { request, position })
            }
            Err(error) => Err(call.hide_existence(&tenant, error).await),
        }
    }

    pub async fn cancel_access_request(
        &self,
        request: Request<v1::CancelAccessRequestRequest>,
    ) -> Result<v1::CancelAccessRequestResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id: RequestId = wire::field("id", &call.message.id)?;
        let written =
            call.write(tenant.clone(), call.message.options.as_ref(), close(id.clone(), Close::Cancel)).await?;
        let (request, position) = decided(&call, &written);
        let request = if call.may_see(&tenant, &id).await { request } else { request.map(state_only) };
        Ok(v1::CancelAccessRequestResponse { request, position })
    }
}

/// A page of requests in the order of their IDs, and where it was read.
struct Page {
    tenant: TenantId,
    source: Source,
    requests: Vec<AccessRequest>,
    next_page_token: String,
}

async fn page(call: &Call<v1::ListAccessRequestsRequest>) -> Result<Page, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant)?;
    let selection = Selection::parse(call, &tenant).await?;
    let flags = format!("{} {} {}", message.state, message.mine, message.to_review);
    let list = paging::list("access-requests", &[tenant.as_str(), &message.entitlement, &flags]);
    let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
    let source = call.source(&tenant, message.consistency.as_ref()).await?;
    call.require_tenant(&source, &tenant).await?;
    let (requests, next) = selection.read(call, &source, &tenant, after.as_deref(), max)?;
    Ok(Page { tenant, source, requests, next_page_token: paging::token(&list, next.as_deref()) })
}

/// Reads a request that the caller may see, and returns it with its source.
async fn readable(
    call: &Call<v1::GetAccessRequestRequest>,
    tenant: &TenantId,
) -> Result<(Source, AccessRequest), Error> {
    let id: RequestId = wire::field("id", &call.message.id)?;
    let sees_all = call.has(&[Right::Read], tenant).await?;
    let source = call.source(tenant, call.message.consistency.as_ref()).await?;
    let found = call.node.reads().access_request(&source, tenant, &id)?.found;
    let found = found.filter(|request| sees_all || is_party(call, tenant, request));
    Ok((source, found.ok_or_else(|| missing(&id))?))
}

/// Returns whether a caller may read a request without the right `read`.
fn is_party(call: &CallContext, tenant: &TenantId, request: &AccessRequest) -> bool {
    let who = call.admission.actor.person();
    RequestFilter { of: Some(who.clone()), ..RequestFilter::default() }.matches(request)
        || call.node.reads().reviewer(tenant, who).is_ok_and(|reviewer| reviewer.may_read(request))
}

async fn review(
    call: &CallContext,
    message: &v1::ReviewAccessRequestRequest,
) -> Result<v1::ReviewAccessRequestResponse, Error> {
    let tenant = wire::tenant(&message.tenant)?;
    let id: RequestId = wire::field("id", &message.id)?;
    let verdict = wire::verdict(message.verdict)?;
    let shorter_ms = wire::optional_ms("duration", message.duration.as_ref())?;
    let source = call.source(&tenant, None).await?;
    let found = call.node.reads().access_request(&source, &tenant, &id)?.found;
    let AccessRequest { id, beneficiary, role, scope, reviews, entitlement, modified, duration_ms, .. } =
        found.ok_or_else(|| missing(&id))?;
    let is_strict = call.node.reads().is_strict(&source, &tenant, &entitlement)?;
    let renews = call.node.reads().renewed_by(&source, &tenant, &id)?;
    let review = ReviewRequest { request: id, beneficiary, role, scope, verdict, shorter_ms };
    let step = match renews {
        None => review.proposal(),
        Some(grant) => Box::new(ReviewRenewal { review, grant }).proposal(),
    };
    let written = call.write(tenant.clone(), message.options.as_ref(), step).await?;
    let usable_for = usable_for(call, &tenant, &written).await;
    // A retry is answered with the first outcome, which may be older than the reviews that were read.
    let is_newer = modified < written.outcome.modified;
    let mut warnings = if is_newer { details::discarded(&reviews, &written.outcome, is_strict) } else { Vec::new() };
    if let Some(problem) = details::not_shorter(shorter_ms, duration_ms) {
        warnings.push(format!(
            "{problem}, so it limits only renewals: an approval with the permissions' digest refuses this"
        ));
    }
    let (request, position) = decided(call, &written);
    Ok(v1::ReviewAccessRequestResponse { request, position, usable_for, warnings })
}

/// Creates an access request, or previews it if `validate_only` is set.
async fn create(
    call: &Call<v1::CreateAccessRequestRequest>,
    tenant: &TenantId,
    keep_alive_ms: Option<NonZeroU64>,
) -> Result<v1::CreateAccessRequestResponse, Error> {
    let message = &call.message;
    let request_access = parse_request(call, tenant).await?;
    if message.validate_only {
        check_dry_run(message.options.as_ref())?;
        return preview(call, tenant, &request_access).await;
    }
    let is_named = !message.id.is_empty();
    let step = match keep_alive_ms {
        None => Box::new(request_access).proposal(),
        Some(keep_alive_ms) => Box::new(RequestWithKeepAlive { request: request_access, keep_alive_ms }).proposal(),
    };
    let command = step.proposal().generating_id(!is_named);
    let written = call.write(tenant.clone(), message.options.as_ref(), command).await?;
    let usable_for = usable_for(call, tenant, &written).await;
    let (request, position) = decided(call, &written);
    Ok(v1::CreateAccessRequestResponse { request, position, usable_for, ..v1::CreateAccessRequestResponse::default() })
}

/// Parses the request and fills in the role and default scope from the entitlement.
async fn parse_request(call: &Call<v1::CreateAccessRequestRequest>, tenant: &TenantId) -> Result<RequestAccess, Error> {
    let message = &call.message;
    let id = if message.id.is_empty() { PLACEHOLDER_ID } else { &message.id };
    let id: RequestId = wire::field("id", id)?;
    let entitlement: EntitlementId = wire::field("entitlement", &message.entitlement)?;
    let scope = wire::optional("scope", &message.scope)?;
    let beneficiary: Option<Object> = wire::optional("beneficiary", &message.beneficiary)?;
    let beneficiary = beneficiary.or_else(|| call.person()).ok_or_else(|| {
        let who = call.admission.actor.person();
        error::invalid(
            "beneficiary",
            &format!("`{who}` is not a single subject: specify the subject that should receive the role"),
        )
    })?;
    call.check_beneficiary(&Subject::Object(beneficiary.clone()))?;
    credentials::check_is_no_key(tenant, Some(&id), "beneficiary", &Subject::Object(beneficiary.clone()))?;
    let (role, whole_scope) = role_and_scope(call, tenant, &entitlement).await?;
    Ok(RequestAccess {
        id,
        entitlement,
        beneficiary,
        role,
        scope: scope.unwrap_or(whole_scope),
        duration_ms: wire::optional_ms("duration", message.duration.as_ref())?,
        start: message.start.as_ref().map(|start| wire::timestamp("start", start)).transpose()?,
        ticket: wire::optional("ticket", &message.ticket)?,
        identity: call.admission.identity(),
        session: wire::optional("session", &message.session)?,
    })
}

/// Returns the entitlement's role and scope, which the command repeats. A retry takes them from the request that it created,
/// because an edit of the entitlement would otherwise make it another command.
async fn role_and_scope(
    call: &Call<v1::CreateAccessRequestRequest>,
    tenant: &TenantId,
    entitlement: &EntitlementId,
) -> Result<(RoleId, Object), Error> {
    let key = wire::idempotency_key(call.message.options.as_ref())?;
    let source = call.source(tenant, None).await?;
    // A retry must find its first request even if the entitlement has changed since.
    if !call.message.validate_only
        && let Some(key) = key
    {
        let key = IdempotencyRecordKey { tenant: tenant.clone(), caller: call.admission.actor.caller.clone(), key };
        if let Some(first) = call.node.reads().requested_with(&key)? {
            return Ok((first.role, first.scope));
        }
    }
    call.check_concerned(tenant, Concern::Entitlement(entitlement)).await?;
    let found = call.node.reads().entitlement(&source, tenant, entitlement)?;
    let policy = found.found.ok_or_else(|| entitlements::missing(entitlement))?.policy;
    Ok((policy.role, policy.scope))
}

async fn preview(
    call: &Call<v1::CreateAccessRequestRequest>,
    tenant: &TenantId,
    request_access: &RequestAccess,
) -> Result<v1::CreateAccessRequestResponse, Error> {
    let reason = wire::reason(call.message.options.as_ref())?;
    let caller = (&call.admission.actor, call.admission.token_groups(), call.admission.other_party());
    let preview = call.node.reads().preview(tenant, caller, reason.as_ref(), request_access)?;
    let sees_all = call.has(&[Right::Read], tenant).await?;
    let objection = |refusal: &portcullis_machine::Refusal| {
        let (locked, unnamed) = LOCKED;
        let reason = refusal.reason();
        let message = if reason == locked && !sees_all { unnamed.to_owned() } else { refusal.to_string() };
        v1::Objection { reason: reason.to_owned(), message }
    };
    let mut objections: Vec<_> = preview.objections.iter().map(objection).collect();
    let command = Box::new(request_access.clone()).proposal().generating_id(call.message.id.is_empty());
    let mut write = call.write_request(tenant.clone(), call.message.options.as_ref(), command).await?.untyped();
    if call.admission.other_party().is_some() {
        write.add_parties(&call.admission).map_err(|problem| error::write(&problem))?;
    }
    let mut request = preview.request.as_ref().map(wire::wire_access_request);
    match call.node.metering().check_storage(&write) {
        Ok(()) => {}
        Err(portcullis_node::WriteError::OverQuota(over)) => {
            objections.push(v1::Objection { reason: "QUOTA_EXCEEDED".to_owned(), message: over.to_string() });
            request = None;
        }
        Err(problem) => return Err(error::write(&problem)),
    }
    Ok(v1::CreateAccessRequestResponse {
        request,
        objections,
        reviewers: preview.reviewers.iter().map(ToString::to_string).collect(),
        position: None,
        usable_for: None,
    })
}

/// Returns the usable window of the grant that a write created for a request, if it did and the grant can be read.
async fn usable_for(
    call: &CallContext,
    tenant: &TenantId,
    written: &Written<Box<AccessRequest>>,
) -> Option<wire::Duration> {
    let request = &written.outcome;
    if !matches!(request.state, RequestState::Approved { .. }) {
        return None;
    }
    let source = call.source_after(tenant, written.revision).await.ok()?;
    let grant = call
        .node
        .reads()
        .grant(&source, tenant, &request.id)
        .ok()?
        .found
        .filter(|grant| grant.created == written.revision)?;
    let terms = call.node.reads().terms(&source, tenant, &request.id).ok()?.found;
    call.node.usable_ms(&grant, terms.as_ref()).map(wire::wire_duration)
}

fn close(request: RequestId, how: Close) -> CloseRequest {
    CloseRequest { request, how }
}

type Decided = (Option<v1::AccessRequest>, Option<v1::Position>);

fn decided(call: &CallContext, written: &Written<Box<AccessRequest>>) -> Decided {
    (Some(wire::wire_access_request(&written.outcome)), Some(position(&call.node, written)))
}

/// Reduces a request to what a caller that changed it may know without `read`.
pub(crate) fn state_only(request: v1::AccessRequest) -> v1::AccessRequest {
    v1::AccessRequest { id: request.id, state: request.state, ..v1::AccessRequest::default() }
}

pub(crate) fn missing(id: &RequestId) -> Error {
    reason::REQUEST_NOT_FOUND.error(format!("request `{id}` does not exist: see `request list`"))
}

impl CallContext {
    /// Replaces the refusal of a review or a retraction with the error for a missing request, unless the caller may read the request.
    ///
    /// The step is attempted first, because the retry of a retraction succeeds although its caller may no longer read the request.
    async fn hiding_unreadable<T>(&self, tenant: &str, id: &str, result: Result<T, Error>) -> Result<T, Error> {
        let Err(error) = result else { return result };
        // A step with an unknown outcome may have succeeded.
        if matches!(error.details().code, Code::Unavailable | Code::DeadlineExceeded | Code::Unauthenticated) {
            return Err(error);
        }
        let (tenant, id): (TenantId, RequestId) = (wire::tenant(tenant)?, wire::field("id", id)?);
        if self.has(&[Right::Read], &tenant).await? {
            return Err(error);
        }
        let source = self.source(&tenant, None).await?;
        let found = self.node.reads().access_request(&source, &tenant, &id)?.found;
        Err(if found.is_some_and(|request| is_party(self, &tenant, &request)) { error } else { missing(&id) })
    }

    /// Refuses an agent's request or renewal for another subject. A request does not record the agent's user. So the user could
    /// approve one for a third party, and one for the user would escape the locks on the user's token groups.
    pub(crate) fn check_beneficiary(&self, beneficiary: &Subject) -> Result<(), Error> {
        if self.admission.other_party().is_none() || beneficiary == self.admission.actor.person() {
            return Ok(());
        }
        Err(self.denied(format!(
            "a token that a user delegated to an agent may request or renew access only for the agent, not for \
             `{beneficiary}`: use a credential of your own"
        )))
    }

    /// Returns the caller, or the subject that it acts for, unless that is a userset or wildcard.
    pub(crate) fn person(&self) -> Option<Object> {
        match self.admission.actor.person() {
            Subject::Object(object) => Some(object.clone()),
            Subject::Userset { .. } | Subject::Wildcard(_) => None,
        }
    }
}
