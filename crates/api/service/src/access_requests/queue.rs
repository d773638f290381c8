//! Selects access requests, orders them by age, and tells whether each can still be approved.

use portcullis_machine::Demand;
use portcullis_machine::elevation::ReviewOf;
use portcullis_model::{AccessRequest, Object, RequestFilter, RequestState, Subject, TenantId, Verdict};
use portcullis_node::{Node, OverQuota, RequestsByAge, Right, Source, ViewError};
use portcullis_wire::{self as wire, v1};

use super::shown::permissions_digest;
use super::{Details, Page, page, readable};
use crate::{Call, CallContext, Error, Request, Service, error, grants};

/// The maximum number of requests that are sorted for one page.
const SORTED_MAX: usize = 100_000;

/// A request with its details, as it stands for the caller.
pub struct ApprovalStatus {
    pub request: v1::AccessRequest,
    /// Why an open request cannot be approved now, or why a cancelled one could not have been.
    pub obstacle: Option<Obstacle>,
    /// Whether the request awaits the caller's review.
    pub awaits_caller: bool,
}

/// The refusal that a request's last approval would get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its entitlement was changed or deleted.
    EntitlementChanged,
    /// It renews a grant that has ended.
    GrantEnded,
    /// Its deadline has passed, which the leader has not recorded yet.
    Expired,
    /// Its beneficiary or requester has left the eligible groups, and may return.
    NotEligible,
    /// Its role was deleted, and may be created again.
    RoleMissing,
    /// A lock or a deactivation covers its beneficiary, its requester or its scope.
    Locked,
    /// Any other rule, such as the limit on holders.
    Other { reason: &'static str, message: String },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RequestOrder {
    OldestFirst,
    NewestFirst,
}

pub struct RequestPage {
    pub requests: Vec<ApprovalStatus>,
    /// The number of requests on all pages.
    pub total: usize,
    /// Whether `total` is only a lower bound, because the requests on later pages were not counted.
    pub is_lower_bound: bool,
}

/// The requests that a `ListAccessRequestsRequest` asks for, among those that its caller may see.
pub(super) struct Selection {
    filter: RequestFilter,
    state: Option<v1::access_request::State>,
    to_review: bool,
}

impl Service {
    pub async fn get_approval_status(
        &self,
        request: Request<v1::GetAccessRequestRequest>,
    ) -> Result<v1::GetApprovalStatusResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let (source, found) = readable(&call, &tenant).await?;
        Ok(v1::GetApprovalStatusResponse {
            status: Some(status(&mut Details::new(&call.node, &source, &tenant), &found, false)?.into()),
            position: Some(wire::position(call.node.group_id(), source.revision())),
        })
    }

    pub async fn list_approval_statuses(
        &self,
        request: Request<v1::ListAccessRequestsRequest>,
    ) -> Result<v1::ListApprovalStatusesResponse, Error> {
        let call = Call::new(self, request).await?;
        let Page { tenant, source, requests, next_page_token } = page(&call).await?;
        let mut details = Details::new(&call.node, &source, &tenant);
        let statuses = requests.iter().map(|one| status(&mut details, one, false).map(Into::into));
        Ok(v1::ListApprovalStatusesResponse {
            statuses: statuses.collect::<Result<_, _>>()?,
            next_page_token,
            position: Some(wire::position(call.node.group_id(), source.revision())),
        })
    }

    /// Returns the grant that an approved request created or renewed, to a caller that may see the request.
    pub async fn grant_of_request(
        &self,
        request: Request<v1::GetAccessRequestRequest>,
    ) -> Result<Option<v1::Grant>, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let (source, found) = readable(&call, &tenant).await?;
        if !matches!(found.state, RequestState::Approved { .. }) {
            return Ok(None);
        }
        let id = call.node.reads().renewed_by(&source, &tenant, &found.id)?.unwrap_or(found.id);
        let grant = call.node.reads().grant(&source, &tenant, &id)?.found;
        Ok(grants::shown(&call, &source, &tenant, grant.as_slice()).await?.pop())
    }

    /// Like [`Service::get_approval_status`], as a value.
    pub async fn approval_status_for_caller(
        &self,
        request: Request<v1::GetAccessRequestRequest>,
    ) -> Result<ApprovalStatus, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let (source, found) = readable(&call, &tenant).await?;
        let awaits_caller = awaits(&call, &tenant, &found)?;
        status(&mut Details::new(&call.node, &source, &tenant), &found, awaits_caller)
    }

    /// Like [`Service::list_access_requests`], but ordered by age across all pages. Returns `page_size` requests after the first
    /// `skip`. With `of`, which requires `read`, only those of that requester or beneficiary that are open.
    pub async fn list_requests_by_age(
        &self,
        request: Request<v1::ListAccessRequestsRequest>,
        of: Option<Object>,
        order: RequestOrder,
        skip: usize,
    ) -> Result<RequestPage, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let mut selection = Selection::parse(&call, &tenant).await?;
        if let Some(of) = of {
            call.require(&[Right::Read], &tenant).await?;
            selection.filter = RequestFilter { of: Some(Subject::Object(of)), open: true, ..selection.filter };
        }
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let size = call.message.page_size as usize;
        let mut details = Details::new(&call.node, &source, &tenant);
        if order == RequestOrder::NewestFirst
            && let Some(list) = selection.by_age()
        {
            let found = call.node.reads().newest_requests(&source, &tenant, list, skip, size + 1)?.found;
            let requests = found.iter().take(size).map(|request| status(&mut details, request, false));
            return Ok(RequestPage {
                requests: requests.collect::<Result<_, _>>()?,
                total: if found.is_empty() { 0 } else { skip + found.len() },
                is_lower_bound: found.len() > size || (found.is_empty() && skip > 0),
            });
        }
        let (mut found, _) = selection.read(&call, &source, &tenant, None, SORTED_MAX + 1)?;
        if found.len() > SORTED_MAX {
            return Err(error::too_many("requests", found.len(), SORTED_MAX));
        }
        // The requests of one import share their revision.
        found.sort_by_key(|request| (request.requested_at, request.created));
        if order == RequestOrder::NewestFirst {
            found.reverse();
        }
        let page = found.iter().skip(skip).take(size);
        let requests = page.map(|request| status(&mut details, request, selection.to_review));
        Ok(RequestPage { requests: requests.collect::<Result<_, _>>()?, total: found.len(), is_lower_bound: false })
    }
}

impl Selection {
    pub(super) async fn parse(call: &Call<v1::ListAccessRequestsRequest>, tenant: &TenantId) -> Result<Self, Error> {
        let message = &call.message;
        let state = wire::wanted_state(message.state)?;
        let only_own = message.mine || !message.to_review && !call.has(&[Right::Read], tenant).await?;
        let filter = RequestFilter {
            entitlement: wire::optional("entitlement", &message.entitlement)?,
            of: only_own.then(|| call.admission.actor.person().clone()),
            open: message.to_review || state == Some(v1::access_request::State::Pending),
        };
        Ok(Self { filter, state, to_review: message.to_review })
    }

    /// Returns the index that has exactly these requests, if there is one.
    fn by_age(&self) -> Option<RequestsByAge<'_>> {
        let RequestFilter { entitlement: None, of: Some(person), open: false } = &self.filter else { return None };
        match self.state {
            None => Some(RequestsByAge::Of(person)),
            Some(v1::access_request::State::Cancelled) => Some(RequestsByAge::CancelledOf(person)),
            Some(_) => None,
        }
    }

    /// Returns a page in the order of IDs, and the position of the next one.
    pub(super) fn read(
        &self,
        call: &CallContext,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<(Vec<AccessRequest>, Option<Vec<u8>>), Error> {
        let reads = call.node.reads();
        let reviewer = self.to_review.then(|| reads.reviewer(tenant, call.admission.actor.person())).transpose()?;
        let is_selected = |request: &AccessRequest| {
            self.state.is_none_or(|state| wire::wire_access_request(request).state() == state)
                // A request that cannot be examined stays listed, and its review reports the error.
                && (!self.to_review || awaits(call, tenant, request).unwrap_or(true))
        };
        let page =
            reads.access_requests(source, tenant, (&self.filter, reviewer.as_ref()), &is_selected, after, max)?;
        Ok((page.found.items, page.found.next))
    }
}

impl Obstacle {
    /// Returns whether the request can never be approved.
    pub fn is_final(&self) -> bool {
        match self {
            Self::EntitlementChanged | Self::GrantEnded | Self::Expired => true,
            Self::NotEligible | Self::RoleMissing | Self::Locked | Self::Other { .. } => false,
        }
    }

    /// Returns the error reason that stands for the obstacle, and its message. A lock is not named, because that needs `read`.
    fn objection(self) -> v1::Objection {
        let (reason, message) = match &self {
            Self::EntitlementChanged => {
                ("ENTITLEMENT_CHANGED", "its entitlement was changed or deleted: make a new request")
            }
            Self::GrantEnded => ("GRANT_ENDED", "the grant that it would renew has ended: make a new request"),
            Self::Expired => ("REQUEST_EXPIRED", "its time for a decision has passed: make a new request"),
            Self::NotEligible => {
                ("NOT_ENTITLED", "its beneficiary or requester is no longer eligible for the entitlement")
            }
            Self::RoleMissing => ("ROLE_NOT_FOUND", "its role no longer exists"),
            Self::Locked => ("LOCKED", "its beneficiary, requester or scope is locked or deactivated"),
            Self::Other { reason, message } => (*reason, message.as_str()),
        };
        v1::Objection { reason: reason.to_owned(), message: message.to_owned() }
    }
}

impl From<ApprovalStatus> for v1::ApprovalStatus {
    fn from(ApprovalStatus { request, obstacle, .. }: ApprovalStatus) -> Self {
        Self {
            permissions_digest: permissions_digest(&request.role_permissions),
            obstacle: obstacle.map(Obstacle::objection),
            request: Some(request),
        }
    }
}

fn status(details: &mut Details<'_>, request: &AccessRequest, awaits_caller: bool) -> Result<ApprovalStatus, Error> {
    let obstacle = obstacle(details.node, details.source, details.tenant, request)?;
    Ok(ApprovalStatus { request: details.of(request)?, obstacle, awaits_caller })
}

fn obstacle(
    node: &Node,
    source: &Source,
    tenant: &TenantId,
    request: &AccessRequest,
) -> Result<Option<Obstacle>, ViewError> {
    // The clock, memberships and locks are those of the present.
    if source.is_historical() {
        return Ok(None);
    }
    if request.is_open() {
        let refusal = present_obstacle(node, tenant, request)?;
        let adds_grant =
            request.state == RequestState::Pending && node.reads().renewed_by(source, tenant, &request.id)?.is_none();
        return Ok(if refusal.is_none() && adds_grant { full_quota(node, tenant) } else { refusal });
    }
    if !matches!(request.state, RequestState::Cancelled { .. }) {
        return Ok(None);
    }
    let reads = node.reads();
    let version = reads.entitlement(source, tenant, &request.entitlement)?.found.map(|found| found.modified);
    let is_outdated = version != Some(request.entitlement_version);
    // A change after the cancellation was not its cause. An import may give both records one revision.
    let is_last_change = version == Some(request.modified) && request.created < request.modified;
    let is_cause = is_outdated && (is_last_change || reads.ended_with_entitlement(tenant, request)?);
    Ok(is_cause.then_some(Obstacle::EntitlementChanged))
}

fn present_obstacle(node: &Node, tenant: &TenantId, request: &AccessRequest) -> Result<Option<Obstacle>, ViewError> {
    let Some(refusal) = node.reads().preview_last_approval(tenant, request)? else { return Ok(None) };
    Ok(Some(match refusal.reason() {
        // The request was decided after it was read.
        "REQUEST_CLOSED" | "REQUEST_NOT_FOUND" | "GRANT_EXISTS" => return Ok(None),
        "ENTITLEMENT_CHANGED" => Obstacle::EntitlementChanged,
        "GRANT_ENDED" | "GRANT_NOT_FOUND" => Obstacle::GrantEnded,
        "REQUEST_EXPIRED" => Obstacle::Expired,
        "NOT_ENTITLED" => Obstacle::NotEligible,
        "ROLE_NOT_FOUND" => Obstacle::RoleMissing,
        "LOCKED" => Obstacle::Locked,
        reason => Obstacle::Other { reason, message: refusal.to_string() },
    }))
}

/// The leader tests quotas before it proposes a write, so the state machine's dry run does not.
fn full_quota(node: &Node, tenant: &TenantId) -> Option<Obstacle> {
    let measured = node.metering().measured(tenant)?;
    let (quota, max) = OverQuota::first_exceeded(&measured.quotas, measured.stored, Demand::GRANT)?;
    let message = OverQuota { tenant: tenant.clone(), quota, max, wait: None }.to_string();
    Some(Obstacle::Other { reason: "QUOTA_EXCEEDED", message })
}

/// Returns whether the caller can approve a request, or deny one whose obstacle may pass.
fn awaits(call: &CallContext, tenant: &TenantId, request: &AccessRequest) -> Result<bool, ViewError> {
    let can = |verdict| call.node.reads().can_review(tenant, &call.admission, ReviewOf::Request(&request.id, verdict));
    Ok(match present_obstacle(&call.node, tenant, request)? {
        None => can(Verdict::Approve)?,
        Some(obstacle) if obstacle.is_final() => false,
        Some(_) => can(Verdict::Approve)? || can(Verdict::Deny)?,
    })
}
