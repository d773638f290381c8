//! Reads of entitlements and access requests, and request previews.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::elevation::{
    Memberships, Preview, Put, RequestAccess, RequestTerms, ReviewOf, StrictRequest, approved_renewals,
    current_reviewers,
};
use portcullis_machine::membership::{Bound, Graph};
use portcullis_machine::{Command, Effect, IdempotencyRecord, IdempotencyRecordKey, Outcome};
use portcullis_model::{
    AccessRequest, Actor, Clock, Entitlement, EntitlementId, External, Grant, GrantConstraints, GrantId, Object,
    Reason, RequestFilter, RequestId, Revision, RoleId, Separation, Subject, TenantId, limit,
};
use portcullis_storage::state::{HistoryError, LatestReader, Page, RequestsByAge, StoreError};

use crate::Admission;
use crate::facets::Reads;
use crate::read::list::{Listed, Source};
use crate::read::view::ViewError;

/// How a grant was obtained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Granted directly, without a request.
    Given,
    Requested,
    /// Emergency access, which is reviewed after use.
    Emergency,
}

/// A record that a subject can be involved in without any right on its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern<'a> {
    /// An entitlement involves the subjects eligible to request it.
    Entitlement(&'a EntitlementId),
    /// A request and the grant with the same id involve the holder, the requester and those who reviewed it.
    Access(&'a GrantId),
}

/// A potential reviewer of access requests.
pub struct Reviewer {
    tenant: TenantId,
    who: Subject,
    /// The reviewer and all its groups.
    groups: BTreeSet<Subject>,
    /// A deactivated reviewer sees no request of others.
    is_deactivated: bool,
    present: LatestReader,
    /// Cached, because many requests share a few entitlements.
    known: RefCell<BTreeMap<EntitlementId, Option<Entitlement>>>,
}

impl Reads<'_> {
    /// Returns how a grant was obtained, which never changes. Blocks on disk I/O.
    pub fn origin(self, tenant: &TenantId, grant: &GrantId) -> Result<Origin, ViewError> {
        let read = || {
            let present = self.node.group.reader_of(tenant).present()?;
            if present.terms(tenant, grant)?.is_none_or(|terms| terms.entitlement.is_none()) {
                return Ok(Origin::Given);
            }
            let request = present.access_request(tenant, grant)?;
            let is_emergency = request.is_some_and(|request| request.is_emergency());
            Ok(if is_emergency { Origin::Emergency } else { Origin::Requested })
        };
        read().map_err(|error: StoreError| ViewError::failed(&error))
    }

    /// Returns whether `who` is involved in a record; false if the record does not exist.
    pub fn concerns(
        self,
        source: &Source,
        tenant: &TenantId,
        concern: Concern<'_>,
        who: &Subject,
    ) -> Result<bool, ViewError> {
        match concern {
            Concern::Entitlement(id) => {
                let found = self.entitlement(source, tenant, id)?.found;
                let (Some(entitlement), Subject::Object(who)) = (found, who) else { return Ok(false) };
                Ok(self.memberships(tenant, who)?.is_among(&entitlement.policy.who))
            }
            Concern::Access(id) => {
                let holds = self.grant(source, tenant, id)?.found.is_some_and(|grant| grant.subject == *who);
                let request = self.access_request(source, tenant, id)?.found;
                if holds || request.is_some_and(|request| has_part_in(&request, who)) {
                    return Ok(true);
                }
                let renewals = approved_renewals(
                    id,
                    |id| strict_request(source, tenant, id),
                    |id| Ok(self.access_request(source, tenant, id)?.found),
                )?;
                Ok(renewals.iter().any(|renewal| has_part_in(renewal, who)))
            }
        }
    }

    /// Returns whether a role applies only when obtained through a request.
    pub fn is_elevated_only(
        self,
        source: &Source,
        tenant: &TenantId,
        role: &RoleId,
    ) -> Result<Listed<bool>, ViewError> {
        source.read(|past| past.is_elevated_only(tenant, role), |present| present.is_elevated_only(tenant, role))
    }

    pub fn external(
        self,
        source: &Source,
        tenant: &TenantId,
        subject: &Object,
    ) -> Result<Listed<Option<External>>, ViewError> {
        source.read(|past| past.external(tenant, subject), |present| present.external(tenant, subject))
    }

    pub fn externals(
        self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<External>>, ViewError> {
        source.read(|past| past.externals(tenant, after, max), |present| present.externals(tenant, after, max))
    }

    pub fn separations(self, source: &Source, tenant: &TenantId) -> Result<Listed<Vec<Separation>>, ViewError> {
        source.read(|past| past.separations(tenant), |present| present.separations(tenant))
    }

    pub fn entitlement(
        self,
        source: &Source,
        tenant: &TenantId,
        id: &EntitlementId,
    ) -> Result<Listed<Option<Entitlement>>, ViewError> {
        source.read(|past| past.entitlement(tenant, id), |present| present.entitlement(tenant, id))
    }

    pub fn is_strict(self, source: &Source, tenant: &TenantId, id: &EntitlementId) -> Result<bool, ViewError> {
        Ok(source.read(|past| past.is_strict(tenant, id), |present| present.is_strict(tenant, id))?.found)
    }

    /// Returns the grant that a request extends, if it is a renewal.
    pub fn renewed_by(self, source: &Source, tenant: &TenantId, id: &RequestId) -> Result<Option<GrantId>, ViewError> {
        Ok(strict_request(source, tenant, id)?.and_then(|state| state.renews))
    }

    /// Returns whether a renewal of a grant has ever been requested.
    pub fn has_renewal(self, source: &Source, tenant: &TenantId, id: &GrantId) -> Result<bool, ViewError> {
        Ok(strict_request(source, tenant, id)?.is_some_and(|state| state.renewal.is_some()))
    }

    pub fn request_terms(
        self,
        source: &Source,
        tenant: &TenantId,
        id: &RequestId,
    ) -> Result<Option<RequestTerms>, ViewError> {
        Ok(source.read(|past| past.request_terms(tenant, id), |present| present.request_terms(tenant, id))?.found)
    }

    pub fn entitlements(
        self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Entitlement>>, ViewError> {
        source.read(|past| past.entitlements(tenant, after, max), |present| present.entitlements(tenant, after, max))
    }

    /// Lists the entitlements that `who` may request.
    pub fn entitlements_of(
        self,
        source: &Source,
        tenant: &TenantId,
        who: &Object,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Entitlement>>, ViewError> {
        if !source.is_historical() {
            let groups = self.memberships(tenant, who)?;
            let page = source.read_latest(|present| present.entitlements_of(tenant, groups.iter(), after, max))?;
            return Ok(source.listed(page));
        }
        // The index has no history. Without a time, every relationship that was stored at the revision counts.
        let holdings = self.node.reader.holdings_at(source.revision());
        let graph = Graph::new(&holdings, tenant, Clock { reading: source.time.unwrap_or_default(), error_ms: 0 });
        let graph = graph.map_err(|error| ViewError::failed(&error))?;
        let mut page = Page { items: Vec::new(), next: after.map(<[u8]>::to_vec) };
        loop {
            // One at a time, so that the page token names no entitlement that is not listed.
            let Page { items, next } = self.entitlements(source, tenant, page.next.as_deref(), 1)?.found;
            for one in items {
                if graph.is_among(who, &one.policy.who, Bound::Lower).map_err(|error| ViewError::failed(&error))? {
                    page.items.push(one);
                }
            }
            page.next = next;
            if page.next.is_none() || page.items.len() >= max {
                return Ok(source.listed(page));
            }
        }
    }

    pub fn access_request(
        self,
        source: &Source,
        tenant: &TenantId,
        id: &RequestId,
    ) -> Result<Listed<Option<AccessRequest>>, ViewError> {
        source.read(|past| past.access_request(tenant, id), |present| present.access_request(tenant, id))
    }

    /// Returns the result that a repetition under an idempotency key would get, as far as this node knows.
    pub fn recorded(
        self,
        key: &IdempotencyRecordKey,
    ) -> Result<Option<Result<Outcome, portcullis_machine::Refusal>>, ViewError> {
        let record = self.unexpired_record(key).map_err(|error| ViewError::failed(&error))?;
        Ok(record.map(|record| record.result))
    }

    /// Eviction is lazy, so a stored record may have expired, and a write under its key then runs again.
    pub(crate) fn unexpired_record(
        self,
        key: &IdempotencyRecordKey,
    ) -> portcullis_machine::Read<Option<IdempotencyRecord>> {
        let record = self.node.group.reader_of(&key.tenant).idempotency_record(key)?;
        // As in `apply`, time does not fall behind the log.
        let now = self.node.wall().reading.max(self.node.reader.last_stamp()?).0;
        Ok(record.filter(|record| now.saturating_sub(record.at.0) < limit::IDEMPOTENCY_RETENTION_MS))
    }

    /// Returns the request that a caller's earlier call with this idempotency key created, as far as this node knows.
    pub fn requested_with(self, key: &IdempotencyRecordKey) -> Result<Option<AccessRequest>, ViewError> {
        Ok(if let Some(Ok(Outcome::Request(request))) = self.recorded(key)? { Some(*request) } else { None })
    }

    /// Lists the requests that match the filter and `predicate` and, if a reviewer is given, name it at their current step.
    pub fn access_requests(
        self,
        source: &Source,
        tenant: &TenantId,
        (filter, reviewer): (&RequestFilter, Option<&Reviewer>),
        predicate: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<AccessRequest>>, ViewError> {
        let groups = reviewer.map(|reviewer| &reviewer.groups);
        let predicate =
            |request: &AccessRequest| reviewer.is_none_or(|reviewer| reviewer.may_read(request)) && predicate(request);
        source.read(
            |past| past.access_requests(tenant, filter, &predicate, after, max),
            |present| present.access_requests(tenant, filter, groups, &predicate, after, max),
        )
    }

    /// Returns up to `max` requests of a list, after the newest `skip`.
    pub fn newest_requests(
        self,
        source: &Source,
        tenant: &TenantId,
        list: RequestsByAge<'_>,
        skip: usize,
        max: usize,
    ) -> Result<Listed<Vec<AccessRequest>>, ViewError> {
        source.read(
            |past| past.newest_requests(tenant, list, skip, max),
            |present| present.newest_requests(tenant, list, skip, max),
        )
    }

    /// Resolves `who` as a reviewer, using the latest state.
    pub fn reviewer(self, tenant: &TenantId, who: &Subject) -> Result<Reviewer, ViewError> {
        let groups = match who {
            Subject::Object(object) => self.memberships(tenant, object)?.iter().cloned().collect(),
            Subject::Userset { .. } | Subject::Wildcard(_) => BTreeSet::new(),
        };
        let present = self.node.group.reader_of(tenant).present().map_err(|error| ViewError::failed(&error))?;
        let is_deactivated = match who {
            Subject::Object(who) => {
                let external = present.external(tenant, who).map_err(|error| ViewError::failed(&error))?;
                external.is_some_and(|it| self.node.wall().latest() >= it.until)
                    || present.deactivation(tenant, who).map_err(|error| ViewError::failed(&error))?.is_some()
            }
            Subject::Userset { .. } | Subject::Wildcard(_) => false,
        };
        Ok(Reviewer {
            tenant: tenant.clone(),
            who: who.clone(),
            groups,
            is_deactivated,
            present,
            known: RefCell::default(),
        })
    }

    /// Returns a grant's constraints other than its validity window, if any.
    pub fn terms(
        self,
        source: &Source,
        tenant: &TenantId,
        grant: &GrantId,
    ) -> Result<Listed<Option<GrantConstraints>>, ViewError> {
        source.read(|past| past.terms(tenant, grant), |present| present.terms(tenant, grant))
    }

    /// Returns the terms that a grant had after the change at `revision`. Once that history is compacted, returns the current terms.
    pub fn terms_of(
        self,
        tenant: &TenantId,
        grant: &Grant,
        revision: Revision,
    ) -> Result<Option<GrantConstraints>, ViewError> {
        let terms = match self.node.reader.past(revision).terms(tenant, &grant.id) {
            Err(HistoryError::Compacted { .. }) => self
                .node
                .reader
                .present()
                .and_then(|present| present.terms(tenant, &grant.id))
                .map_err(HistoryError::from),
            terms => terms,
        };
        // A later tenant of the same name may have a grant with the same id.
        let is_same_tenant = self.tenant_created(tenant).is_some_and(|created| created <= revision);
        let terms = terms?;
        Ok(if is_same_tenant { terms } else { None })
    }

    /// Evaluates an access request as a dry run.
    pub fn preview(
        self,
        tenant: &TenantId,
        caller: (&Actor, &[Object], Option<&portcullis_machine::Party>),
        reason: Option<&Reason>,
        request: &RequestAccess,
    ) -> Result<Preview, ViewError> {
        self.node
            .group
            .reader_of(tenant)
            .preview(tenant, caller, reason, self.node.wall(), request)
            .map_err(|error| ViewError::failed(&error))
    }

    /// Returns whether the state machine would accept a caller's review, using the latest state.
    pub fn can_review(self, tenant: &TenantId, caller: &Admission, review: ReviewOf<'_>) -> Result<bool, ViewError> {
        let caller = (&caller.actor, caller.token_groups());
        let refusal = self.node.group.reader_of(tenant).preview_review(tenant, caller, self.node.wall(), review);
        Ok(refusal.map_err(|error| ViewError::failed(&error))?.is_none())
    }

    /// Returns the refusal that the last approval of a request would get from any reviewer, using the latest state.
    pub fn preview_last_approval(
        self,
        tenant: &TenantId,
        request: &AccessRequest,
    ) -> Result<Option<portcullis_machine::Refusal>, ViewError> {
        let refusal = self.node.group.reader_of(tenant).preview_last_approval(tenant, self.node.wall(), request);
        refusal.map_err(|error| ViewError::failed(&error))
    }

    /// Returns whether the change that last modified a request also deleted or replaced its entitlement. It is `false` once that
    /// history is compacted, or has stayed behind in a move.
    pub fn ended_with_entitlement(self, tenant: &TenantId, request: &AccessRequest) -> Result<bool, ViewError> {
        if self.tenant_created(tenant) > Some(request.modified) {
            return Ok(false);
        }
        // The history lacks a change that was answered ahead of `apply`.
        if request.modified > self.node.visible() {
            let change = self.node.group.reader_of(tenant).change(request.modified);
            let effects = change.map_err(|error| ViewError::failed(&error))?.map(|change| change.effects);
            let id = &request.entitlement;
            return Ok(effects.into_iter().flatten().any(|effect| {
                let Effect::Elevation { put, .. } = effect else { return false };
                matches!(&put, Put::Entitlement(entitlement) if entitlement.id == *id)
                    || matches!(&put, Put::NoEntitlement(deleted) if deleted == id)
            }));
        }
        let was_current = |revision| {
            let found = self.node.reader.past(revision).entitlement(tenant, &request.entitlement)?;
            Ok(found.is_some_and(|found| found.modified == request.entitlement_version))
        };
        let before = Revision(request.modified.0.saturating_sub(1));
        match was_current(before).and_then(|was| Ok(was && !was_current(request.modified)?)) {
            Err(HistoryError::Compacted { .. }) => Ok(false),
            found => Ok(found?),
        }
    }

    /// Returns the digest of a tenant's latest configuration. During a change it may be that of no revision.
    pub async fn configuration_digest(self, tenant: &TenantId) -> Result<[u8; 32], ViewError> {
        let reader = self.node.group.reader_of(tenant);
        let tenant = tenant.clone();
        let digest = crate::read::past::blocking(move || Ok(reader.configuration_digest(&tenant))).await?;
        digest.map_err(|error| ViewError::failed(&error))
    }

    /// Returns whether a request was certainly made at the revision that it names. A move or an import gives it another.
    pub fn is_original(self, tenant: &TenantId, request: &AccessRequest) -> Result<bool, ViewError> {
        let change =
            self.node.group.reader_of(tenant).change(request.created).map_err(|error| ViewError::failed(&error))?;
        Ok(change.is_some_and(|change| {
            change.tenant == *tenant
                && change.at == request.requested_at
                && matches!(change.command, Command::Elevate(_))
        }))
    }

    /// Returns the objects whose locks may cover a resource, other than itself, using the latest state.
    pub fn ancestors(self, tenant: &TenantId, resource: &Object) -> Result<BTreeSet<Object>, ViewError> {
        self.node
            .group
            .reader_of(tenant)
            .ancestors(tenant, resource, self.node.wall())
            .map_err(|error| ViewError::failed(&error))
    }

    /// Returns `who`, the wildcard of its type and the groups that it is certainly in, using the latest state.
    pub fn memberships(self, tenant: &TenantId, who: &Object) -> Result<Memberships, ViewError> {
        self.node
            .group
            .reader_of(tenant)
            .memberships(tenant, who, self.node.wall())
            .map_err(|error| ViewError::failed(&error))
    }
}

impl Reviewer {
    /// Returns whether this subject has a part in a request, or is asked to review it.
    pub fn may_read(&self, request: &AccessRequest) -> bool {
        !self.is_deactivated && (has_part_in(request, &self.who) || self.is_named_by(request))
    }

    /// Returns whether the current step of a request names this reviewer.
    fn is_named_by(&self, request: &AccessRequest) -> bool {
        let mut known = self.known.borrow_mut();
        let entitlement = known.entry(request.entitlement.clone()).or_insert_with(|| {
            // An unreadable entitlement has no reviewers.
            self.present.entitlement(&self.tenant, &request.entitlement).ok().flatten()
        });
        let terms = request.awaits_judgement().then(|| self.present.request_terms(&self.tenant, &request.id));
        let Ok(terms) = terms.transpose().map(Option::flatten) else { return false };
        current_reviewers(request, entitlement.as_ref(), terms.as_ref()).any(|reviewer| self.groups.contains(reviewer))
    }
}

fn strict_request(source: &Source, tenant: &TenantId, id: &RequestId) -> Result<Option<StrictRequest>, ViewError> {
    Ok(source.read(|past| past.strict_request(tenant, id), |present| present.strict_request(tenant, id))?.found)
}

/// Returns whether `who` is the requester or beneficiary, or has reviewed the request.
fn has_part_in(request: &AccessRequest, who: &Subject) -> bool {
    let is_own = request.requester() == who || Subject::Object(request.beneficiary.clone()) == *who;
    is_own || request.reviews.iter().any(|review| review.by.person() == who)
}
