//! Decides what a caller may ask of the decision logs, and turns its request into a filter.

use portcullis_decisions::query::{Filter, GrantFilter, Period};
use portcullis_decisions::{Access, Recorded};
use portcullis_machine::Refusal;
use portcullis_machine::elevation::ReviewOf;
use portcullis_model::{AccessReviewId, GrantId, Object, RequestId, Revision, Subject, TenantId, Timestamp, Verdict};
use portcullis_node::{Node, Origin, Right, Source};
use portcullis_wire::{self as wire, v1};

use crate::audit::records;
use crate::call::{CallContext, Caller};
use crate::{Error, access_requests, error, grants, reason};

/// How long after a grant's end a decision through it can be recorded, in milliseconds.
const LATE_MS: u64 = 1_000;

pub(super) struct Scope {
    pub(super) filter: Filter,
    pub(super) viewer: Viewer,
    /// When the tenant of this name was created in this shard, if it is here.
    created: Option<Revision>,
    /// How the grant of the filter was obtained.
    access: Option<Access>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Viewer {
    ClusterAuditor,
    TenantAuditor,
    Reviewer,
}

/// The grant that a request names.
struct Target {
    /// A request has the ID of its grant, unless it renews another.
    id: GrantId,
    is_request: bool,
    review: Option<AccessReviewId>,
}

impl Scope {
    /// `is_selected` says that the caller has named the shard, which the tenant may then have left.
    pub(super) async fn admit(
        caller: Caller,
        tenant: TenantId,
        message: &v1::ListDecisionsRequest,
        is_selected: bool,
    ) -> Result<(CallContext, Self), Error> {
        let target = Target::parse(message)?;
        let mut filter = filter(&tenant, message)?;
        let (call, viewer) = viewer(caller, &tenant, target.is_some()).await?;
        let source = call.whole_source_of_now(None).await?;
        let created = call.node.reads().tenant_created(&tenant);
        if created.is_none() && (viewer != Viewer::ClusterAuditor || !is_selected) {
            return Err(error::refused(&Refusal::TenantMissing(tenant)));
        }
        // An earlier tenant of the same name may have had a grant with the same ID. Naming the shard lifts the floor, which
        // also hides an earlier stay of this tenant.
        if viewer != Viewer::ClusterAuditor || (target.is_some() && !is_selected) {
            filter.floor = created.unwrap_or_default();
        }
        let mut access = None;
        match target {
            Some(target) if created.is_some() => {
                if viewer == Viewer::Reviewer && !target.is_reviewed_by(&call, &source, &tenant)? {
                    let (who, id) = (call.admission.actor.person(), &target.id);
                    return Err(call.denied(format!(
                        "`{who}` lacks the `audit` permission in tenant `{tenant}`, and is not a reviewer of `{id}`: for a grant in \
                         an access review, name that review, which must be open"
                    )));
                }
                let (mut grant, origin) = target.resolve(&call, &source, &tenant)?;
                // A check about the past can name a grant long after its end.
                if filter.has_explanations {
                    grant.window.until = Timestamp::MAX;
                }
                filter.grant = Some(grant);
                access = Some(origin);
            }
            Some(Target { id, .. }) => {
                filter.grant = Some(GrantFilter { id: id.to_string(), is_elevated: false, window: Period::ALWAYS });
            }
            None => {}
        }
        Ok((call, Self { filter, viewer, created, access }))
    }

    /// Returns whether the tenant is still the one that the caller was authorized for.
    pub(super) fn has_same_tenant(&self, node: &Node) -> bool {
        node.reads().tenant_created(&self.filter.tenant) == self.created
    }

    /// Hides the other grants of a decision from a reviewer.
    pub(super) fn redact(&self, recorded: &mut Recorded) {
        if self.viewer == Viewer::Reviewer {
            recorded.grant = self.filter.grant.as_ref().map(|grant| grant.id.clone());
            recorded.grants.clear();
            recorded.access = self.access;
        }
    }
}

async fn viewer(caller: Caller, tenant: &TenantId, has_target: bool) -> Result<(CallContext, Viewer), Error> {
    let audits_cluster = caller.having(&[Right::Audit], &TenantId::system()).await?.is_some();
    if has_target
        && !audits_cluster
        && caller.having(&[Right::Audit], tenant).await?.is_none()
        && let Some(call) = caller.having(&[Right::Review], tenant).await?
    {
        return Ok((call, Viewer::Reviewer));
    }
    // Only an auditor of the cluster has no floor.
    let (call, _, floor) = records::scope(caller, tenant.as_str(), "").await?;
    Ok((call, if audits_cluster && floor == Revision(0) { Viewer::ClusterAuditor } else { Viewer::TenantAuditor }))
}

fn filter(tenant: &TenantId, message: &v1::ListDecisionsRequest) -> Result<Filter, Error> {
    let since = message.since.map(|since| wire::timestamp("since", &since)).transpose()?.unwrap_or(Timestamp::MIN);
    let until = message.until.map(|until| wire::timestamp("until", &until)).transpose()?;
    if let Some(until) = until.filter(|until| *until <= since) {
        return Err(error::invalid("until", &format!("{until} is not after the start, {since}: give a later end")));
    }
    Ok(Filter {
        tenant: tenant.clone(),
        floor: Revision(0),
        period: Period { since, until: until.map_or(Timestamp::MAX, |until| until.minus_ms(1)) },
        subject: wire::optional::<Subject>("subject", &message.subject)?.map(|subject| subject.to_string()),
        resource: wire::optional::<Object>("resource", &message.resource)?.map(|resource| resource.to_string()),
        grant: None,
        has_explanations: message.include_explanations,
        unknown_erasure: Revision(0),
    })
}

impl Target {
    fn parse(message: &v1::ListDecisionsRequest) -> Result<Option<Self>, Error> {
        let review = wire::optional("access_review", &message.access_review)?;
        let request: Option<RequestId> = wire::optional("request", &message.request)?;
        match (wire::optional("grant", &message.grant)?, request) {
            (Some(_), Some(_)) => {
                Err(error::invalid("request", "a request stands for its grant: omit `grant` or `request`"))
            }
            (Some(id), None) => Ok(Some(Self { id, is_request: false, review })),
            (None, _) if review.is_some() => {
                Err(error::invalid("grant", "`access_review` needs one of its grants: give its ID"))
            }
            (None, request) => Ok(request.map(|id| Self { id, is_request: true, review })),
        }
    }

    /// Returns whether the caller has reviewed the request, or is asked to review it or the grant now.
    fn is_reviewed_by(&self, call: &CallContext, source: &Source, tenant: &TenantId) -> Result<bool, Error> {
        let reads = call.node.reads();
        if let Some(review) = &self.review {
            return Ok(reads.can_review(tenant, &call.admission, ReviewOf::Access(review))?);
        }
        let Some(request) = reads.access_request(source, tenant, &self.id)?.found else { return Ok(false) };
        Ok(request.reviews.iter().any(|review| review.by.person() == call.admission.actor.person())
            || reads.can_review(tenant, &call.admission, ReviewOf::Request(&self.id, Verdict::Deny))?)
    }

    fn resolve(&self, call: &CallContext, source: &Source, tenant: &TenantId) -> Result<(GrantFilter, Access), Error> {
        let reads = call.node.reads();
        if let Some(review) = &self.review
            && !reads.is_reviewed(source, tenant, review, &self.id)?
        {
            let problem = format!("`{review}` is not an access review of grant `{}`: see `access-review get`", self.id);
            return Err(error::invalid("access_review", &problem));
        }
        let mut id = self.id.clone();
        if self.is_request {
            reads.access_request(source, tenant, &id)?.found.ok_or_else(|| access_requests::missing(&id))?;
            id = reads.renewed_by(source, tenant, &id)?.unwrap_or(id);
        }
        let grant = match reads.grant(source, tenant, &id)?.found {
            Some(grant) => grant,
            None if self.is_request => {
                return Err(reason::GRANT_NOT_FOUND
                    .error(format!("request `{id}` has not been approved, so it has no grant to use")));
            }
            None => return Err(grants::missing(&id)),
        };
        let access = access(reads.origin(tenant, &id)?);
        let end = [grant.state.ended_at(), grant.window.end].into_iter().flatten().min();
        let until = end.map_or(Timestamp::MAX, |end| end.plus_ms(LATE_MS));
        let window = Period { since: grant.granted_at.max(grant.window.start.unwrap_or(Timestamp::MIN)), until };
        Ok((GrantFilter { id: id.to_string(), is_elevated: access != Access::Standing, window }, access))
    }
}

/// Returns the decision log's name for the origin of a grant.
pub fn access(origin: Origin) -> Access {
    match origin {
        Origin::Given => Access::Standing,
        Origin::Requested => Access::Elevated,
        Origin::Emergency => Access::Emergency,
    }
}
