//! Past access, together with who granted or approved it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::TryStreamExt;
use portcullis_eval::{ExplainedStep, Statement, contributing};
use portcullis_model::{AccessRequest, GrantId, RequestFilter, RequestState, Revision, Subject, TenantId, limit};
use portcullis_node::{AccessInterval, Origin, Part, Point, Source, ViewError};
use portcullis_wire::{self as wire, v1};

use super::lookback::{intervals, past_subject};
use crate::reports::in_parts;
use crate::{Call, CallContext, Error, Request, Service, Stream, reason};

/// The maximum number of intervals in one answer, which is held in memory.
const INTERVALS_MAX: usize = 50_000;

/// An interval in which a subject had access by the same paths.
pub struct PastAccess {
    pub interval: v1::PastSubject,
    /// The steps of `interval`, as values.
    pub steps: Vec<ExplainedStep>,
    /// The grants on those paths.
    pub grants: Vec<Arc<GrantSource>>,
}

/// Where a grant came from.
pub struct GrantSource {
    pub grant: v1::Grant,
    /// Its request and then the renewals that were approved before the interval ended, oldest first.
    /// Empty if it was granted directly.
    pub requests: Vec<v1::AccessRequest>,
}

impl Service {
    /// Like [`Service::lookup_past_subjects`], as one list that is ordered by subject and then by time.
    pub async fn lookup_past_access(
        &self,
        request: Request<v1::LookupPastSubjectsRequest>,
    ) -> Result<Vec<PastAccess>, Error> {
        let call = Call::streamed(self, request).await?;
        past_access(&call, intervals(self, &call).await?).await
    }
}

/// Answers `LookupPastSubjects` with `include_grants`.
pub(crate) async fn with_grants(
    service: &Service,
    call: Call<v1::LookupPastSubjectsRequest>,
) -> Result<Stream<v1::LookupPastSubjectsResponse>, Error> {
    let batches = intervals(service, &call).await?;
    let caller = call.context();
    let found = async move { Ok(past_access(&call, batches).await?.into_iter().map(Into::into).collect()) };
    Ok(in_parts(&caller, found, |access| v1::LookupPastSubjectsResponse { subjects: Vec::new(), access }))
}

async fn past_access(
    call: &Call<v1::LookupPastSubjectsRequest>,
    (mut batches, period_end): (Stream<Vec<AccessInterval>>, Point),
) -> Result<Vec<PastAccess>, Error> {
    let tenant = wire::tenant(&call.message.tenant)?;
    let mut found = Vec::new();
    while let Some(batch) = batches.try_next().await? {
        found.extend(batch);
        if found.len() > INTERVALS_MAX {
            let message = format!(
                "the answer has more than {INTERVALS_MAX} intervals: choose a shorter period, or one subject type"
            );
            return Err(reason::TOO_MANY.error(message));
        }
    }
    found.sort_by_cached_key(|one| (one.subject.to_string(), one.since.map(|since| (since.time, since.revision))));
    // Grants and requests outlive their history, and the latest state has the reviews of emergency access too.
    let source = call.applied_source(Part::Tenant(&tenant)).await?;
    let mut known = BTreeMap::new();
    let mut answer = Vec::with_capacity(found.len());
    for interval in found {
        // The change that ends an interval is not part of it.
        let last = interval
            .until
            .map_or(period_end, |until| Point { revision: Revision(until.revision.0.saturating_sub(1)), ..until });
        let mut seen = BTreeSet::new();
        let mut grants = Vec::new();
        for id in contributing(&interval.access.steps).filter_map(Statement::grant).filter(|id| seen.insert(*id)) {
            let known = match known.entry(id.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(grant_source(call, &source, &tenant, id)?.map(Arc::new)),
            };
            grants.extend(known.as_ref().map(|source| source.upto(last)));
        }
        answer.push(PastAccess {
            interval: past_subject(call.node.group_id(), &interval),
            steps: interval.access.steps,
            grants,
        });
    }
    Ok(answer)
}

impl From<PastAccess> for v1::PastAccess {
    fn from(PastAccess { interval, grants, .. }: PastAccess) -> Self {
        let source =
            |one: &Arc<GrantSource>| v1::GrantSource { grant: Some(one.grant.clone()), requests: one.requests.clone() };
        Self { interval: Some(interval), grants: grants.iter().map(source).collect() }
    }
}

impl GrantSource {
    /// Leaves out the renewals that were approved after `last`. The revision decides within one millisecond.
    fn upto(self: &Arc<Self>, last: Point) -> Arc<Self> {
        let is_later = |request: &v1::AccessRequest| {
            request.id != self.grant.id
                && request.modified_revision > last.revision.0
                && request.closed_at.and_then(|at| wire::timestamp("closed_at", &at).ok()) >= Some(last.time)
        };
        if !self.requests.iter().any(is_later) {
            return Arc::clone(self);
        }
        let requests = self.requests.iter().filter(|request| !is_later(request)).cloned().collect();
        Arc::new(Self { grant: self.grant.clone(), requests })
    }
}

fn grant_source(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    id: &GrantId,
) -> Result<Option<GrantSource>, ViewError> {
    let reads = call.node.reads();
    let Some(grant) = reads.grant(source, tenant, id)?.found else { return Ok(None) };
    let mut requests = Vec::new();
    if reads.origin(tenant, id)? != Origin::Given
        && let Some(first) = reads.access_request(source, tenant, id)?.found
    {
        let of = Some(Subject::Object(first.beneficiary.clone()));
        let filter = RequestFilter { entitlement: Some(first.entitlement.clone()), of, open: false };
        let may_renew = |request: &AccessRequest| {
            matches!(request.state, RequestState::Approved { .. })
                && request.requested_at >= first.requested_at
                && grant.window.end.is_none_or(|end| request.requested_at <= end)
        };
        // The search reads all of the holder's requests for the entitlement, because renewals of earlier releases are not linked.
        if reads.has_renewal(source, tenant, id)? {
            for request in
                reads.access_requests(source, tenant, (&filter, None), &may_renew, None, limit::PAGE_MAX)?.found.items
            {
                if reads.renewed_by(source, tenant, &request.id)?.as_ref() == Some(id) {
                    requests.push(request);
                }
            }
        }
        requests.sort_by_key(|request| request.requested_at);
        requests.insert(0, first);
    }
    Ok(Some(GrantSource {
        grant: wire::wire_grant(&grant),
        requests: requests.iter().map(wire::wire_access_request).collect(),
    }))
}
