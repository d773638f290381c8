//! Access requests, and the secondary indexes that avoid scanning all of them.
//!
//! A request is indexed by its requester, its beneficiary and its entitlement, both by ID and by age. While it is open, it is
//! also indexed by its current reviewers and its approvers. The indexes are [derived](crate::state::reindex) from requests, their
//! terms and entitlements.
//!
//! INVARIANT: the index rows of a request are those of [`lists_of`] for the current versions of its entitlement and its terms.

use std::collections::BTreeSet;

use portcullis_machine::elevation::{DueRequest, RequestGroups, RequestTerms, current_reviewers};
use portcullis_model::{
    AccessRequest, Entitlement, EntitlementId, Object, RequestFilter, RequestId, RequestState, Subject, TenantId,
    Timestamp, Verdict, limit,
};

use super::InUse;
use super::entitlements::ENTITLEMENT;
use crate::state::batch::Batch;
use crate::state::cursor::{Seekable, resume_after};
use crate::state::erasure::{ErasureAction, Row};
use crate::state::historical::{HistoricalReader, HistoryError};
use crate::state::id_list::IdList;
use crate::state::keys::{Key, Keys, texts};
use crate::state::latest::LatestReader;
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Table, key_type, tables};

/// The first part of the keys of the [`RequestsByAge`] lists in `REQUEST_LIST`.
const BY_AGE: &str = "by-age";
/// The length of the time and the revision that precede the ID in such a key.
const AGE_BYTES: usize = 16;

tables! {
    /// The keep-alive intervals that pending requests asked for, in milliseconds.
    #[kept(Forever("it stays with its request"))]
    REQUEST_KEEP_ALIVE: Table<TenantId, RequestId, u64> = Table::new(0xb2, Kind::Versioned, Erase::Skip);
    /// The terms that requests keep after a review was removed or their entitlement was changed.
    #[kept(Forever("closed requests are evidence"))]
    REQUEST_TERMS: Table<TenantId, RequestId, RequestTerms> = Table::new(0x5c, Kind::Versioned, Erase::With(erase_terms));
    /// The token groups of those who acted on a request, while it is open.
    #[kept(Live)]
    REQUEST_GROUPS: Table<TenantId, RequestId, RequestGroups> =
        Table::new(0x5d, Kind::Versioned, Erase::With(erase_groups));
    #[kept(Forever("closed requests are evidence"))]
    ACCESS_REQUEST: Table<TenantId, RequestId, AccessRequest> =
        Table::new(0x62, Kind::Versioned, Erase::With(erase)).on_rename(relist);
    /// Access requests that await approval, or review of their emergency use.
    #[kept(Live)]
    OPEN_REQUEST: Index<RequestId> = Table::index(0x63);
    /// Emergency access that awaits review of its use, by holder.
    #[kept(Live)]
    UNREVIEWED_USE: Index<(Object, RequestId)> = Table::index(0x64);
    /// Pending access requests, by expiry time.
    #[kept(Live)]
    REQUEST_DUE: DueIndex<RequestId> = Table::index(0x0f);
    /// Access requests by requester or beneficiary, by reviewer, and by entitlement.
    #[kept(Forever("closed requests are evidence"))]
    REQUEST_LIST: Index<(List<'static>, RequestId)> = Table::index(0x6f);
}

/// An index of access requests.
#[derive(Clone, Copy, Debug)]
pub(crate) enum List<'a> {
    /// All requests with this subject as requester or beneficiary.
    Of(&'a Subject),
    /// Open requests with this subject as requester or beneficiary.
    OpenOf(&'a Subject),
    /// Open requests for an entitlement.
    OpenBy(&'a EntitlementId),
    /// Requests that await this reviewer or a member of this group.
    WaitingFor(&'a Subject),
    /// Requests with too many possible reviewers to index under each.
    WaitingForMany,
    /// All requests for an entitlement.
    By(&'a EntitlementId),
    /// Open requests that this subject has approved, as the reviewer or as the caller.
    ApprovedBy(&'a Subject),
    /// Open requests that this caller made in another name.
    SubmittedBy(&'a Subject),
}

key_type!(List<'static>, List<'a>, |key, list| match list {
    List::Of(person) => key.text("of").subject(person),
    List::OpenOf(person) => key.text("open-of").subject(person),
    List::OpenBy(id) => key.text("open-by").text(id.as_str()),
    List::WaitingFor(reviewer) => key.text("waiting").subject(reviewer),
    List::WaitingForMany => key.text("waiting-for-many"),
    List::By(id) => key.text("by").text(id.as_str()),
    List::ApprovedBy(reviewer) => key.text("approved-by").subject(reviewer),
    List::SubmittedBy(caller) => key.text("submitted-by").subject(caller),
});

/// An index of access requests, newest first.
#[derive(Clone, Copy, Debug)]
pub enum RequestsByAge<'a> {
    /// All requests with this subject as requester or beneficiary.
    Of(&'a Subject),
    /// Cancelled requests with this subject as requester or beneficiary.
    CancelledOf(&'a Subject),
    /// All requests for an entitlement.
    By(&'a EntitlementId),
}

impl RequestsByAge<'_> {
    fn prefix(self, keys: Keys, tenant: &TenantId) -> Key {
        let key = REQUEST_LIST.prefix(keys, tenant).text(BY_AGE);
        match self {
            Self::Of(person) => key.text("of").subject(person),
            Self::CancelledOf(person) => key.text("cancelled-of").subject(person),
            Self::By(id) => key.text("by").text(id.as_str()),
        }
    }

    fn key(self, keys: Keys, tenant: &TenantId, request: &AccessRequest) -> Key {
        // Cursors only move forwards, so the numbers are inverted.
        let age = self.prefix(keys, tenant).time(Timestamp(!request.requested_at.0)).number(!request.created.0);
        age.text(request.id.as_str())
    }

    fn includes(self, state: &RequestState) -> bool {
        !matches!(self, Self::CancelledOf(_)) || matches!(state, RequestState::Cancelled { .. })
    }
}

impl<R: Source> TableReader<R> {
    /// Returns up to `max` requests of a list, after the newest `skip`.
    pub fn newest_requests(
        &self,
        tenant: &TenantId,
        list: RequestsByAge<'_>,
        mut skip: usize,
        max: usize,
    ) -> Result<Vec<AccessRequest>, R::Error> {
        self.rows.seekable(|rows| {
            let keys = rows.key_space();
            let mut cursor = rows.cursor(&list.prefix(keys, tenant), None);
            let mut found = Vec::new();
            let mut next: Vec<u8> = Vec::new();
            while found.len() < max {
                let Some(suffix) = cursor.advance(&next)? else { break };
                next = resume_after(Some(suffix));
                let id = texts(suffix, AGE_BYTES).first().and_then(|id| id.parse::<RequestId>().ok());
                let key = ACCESS_REQUEST.key(keys, tenant, &id.ok_or_else(|| StoreError::malformed(suffix))?);
                // The index is that of the present, also for an earlier revision.
                let Some(row) = rows.row(&key)? else { continue };
                let request: AccessRequest = decode(key.as_bytes(), &row)?;
                if !list.includes(&request.state) {
                    continue;
                }
                match skip.checked_sub(1) {
                    Some(rest) => skip = rest,
                    None => found.push(request),
                }
            }
            Ok(found)
        })
    }

    pub fn access_request(&self, tenant: &TenantId, id: &RequestId) -> Result<Option<AccessRequest>, R::Error> {
        self.rows.get(&ACCESS_REQUEST, tenant, id)
    }

    pub fn request_terms(&self, tenant: &TenantId, id: &RequestId) -> Result<Option<RequestTerms>, R::Error> {
        self.rows.get(&REQUEST_TERMS, tenant, id)
    }
}

impl HistoricalReader {
    /// Lists a tenant's requests that match `filter` and satisfy `predicate`, ordered by ID.
    pub fn access_requests(
        &self,
        tenant: &TenantId,
        filter: &RequestFilter,
        predicate: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<AccessRequest>, HistoryError> {
        self.rows.seekable(|rows| page(rows, tenant, filter, predicate, after, max))
    }
}

impl LatestReader {
    /// Lists a tenant's requests that match `filter` and satisfy `predicate`, ordered by ID. If only open requests that
    /// await certain reviewers can match, passing those as `reviewers` avoids scanning the others.
    pub fn access_requests(
        &self,
        tenant: &TenantId,
        filter: &RequestFilter,
        reviewers: Option<&BTreeSet<Subject>>,
        predicate: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<AccessRequest>, StoreError> {
        let reviewers = match reviewers {
            Some(reviewers) if filter.of.is_none() => reviewers,
            Some(_) | None => return page(&self.rows, tenant, filter, predicate, after, max),
        };
        let lists = reviewers.iter().map(List::WaitingFor).chain([List::WaitingForMany]);
        let lists: Vec<Key> = lists.map(|list| REQUEST_LIST.under(self.rows.keys(), tenant, list)).collect();
        let is_match = |request: &AccessRequest| filter.matches(request) && predicate(request);
        self.page_of_lists(&lists, after, max, |id: &RequestId| Ok(self.access_request(tenant, id)?.filter(is_match)))
    }
}

/// Returns a page of the requests that match `filter` and satisfy `predicate`, from the indexes that the filter allows.
fn page(
    rows: &dyn Seekable,
    tenant: &TenantId,
    filter: &RequestFilter,
    predicate: &dyn Fn(&AccessRequest) -> bool,
    after: Option<&[u8]>,
    max: usize,
) -> Result<Page<AccessRequest>, StoreError> {
    let keys = rows.key_space();
    let RequestFilter { entitlement, of, open } = filter;
    let index = |prefix: Key| IdList::of(rows.cursor(&prefix, None));
    let table = ACCESS_REQUEST.prefix(keys, tenant);
    let changed = rows.changed(&table).map(IdList::of);
    let lists = if *open && changed.is_none() {
        [of.as_ref().map(List::OpenOf), entitlement.as_ref().map(List::OpenBy)]
    } else {
        [of.as_ref().map(List::Of), entitlement.as_ref().map(List::By)]
    };
    let mut lists: Vec<_> =
        lists.into_iter().flatten().map(|list| index(REQUEST_LIST.under(keys, tenant, list))).collect();
    if *open && (lists.is_empty() || changed.is_some()) {
        // A request that was open at an earlier revision is either open or has changed since.
        lists.push(IdList::Any(changed.into_iter().chain([index(OPEN_REQUEST.prefix(keys, tenant))]).collect()));
    }
    let find = |id: &RequestId| -> Result<Option<AccessRequest>, StoreError> {
        let key = ACCESS_REQUEST.key(keys, tenant, id);
        let request: Option<AccessRequest> = rows.row(&key)?.map(|row| decode(key.as_bytes(), &row)).transpose()?;
        Ok(request.filter(|request| filter.matches(request) && predicate(request)))
    };
    let candidates = if lists.is_empty() { index(table) } else { IdList::All(lists) };
    candidates.page(after, max, &find)
}

impl Reads {
    /// Returns up to `max` pending requests that expired at or before `by`.
    pub(crate) fn due_requests(&self, by: Timestamp, max: usize) -> Result<Vec<DueRequest>, StoreError> {
        self.due(&REQUEST_DUE, by, max, |tenant, id| {
            let request = self.get(&ACCESS_REQUEST, &tenant, &id)?.filter(is_pending);
            Ok(request.map(|request| DueRequest { tenant, id, version: request.modified }))
        })
    }

    /// Returns up to `max` open requests that satisfy `predicate` and that a subject made in any name, benefits from or has approved,
    /// ordered by ID.
    pub(crate) fn open_matching(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        max: usize,
        predicate: &dyn Fn(&AccessRequest) -> bool,
    ) -> Result<Vec<AccessRequest>, StoreError> {
        let index = |list| IdList::of(self.cursor(&REQUEST_LIST.under(self.keys, tenant, list), None));
        let find = |id: &RequestId| -> Result<Option<AccessRequest>, StoreError> {
            Ok(self.get(&ACCESS_REQUEST, tenant, id)?.filter(predicate))
        };
        let lists = [List::OpenOf(subject), List::ApprovedBy(subject), List::SubmittedBy(subject)];
        Ok(IdList::Any(lists.map(index).into()).page(None, max, &find)?.items)
    }

    /// Returns the open requests for an entitlement, ordered by ID.
    pub(crate) fn open_under(&self, tenant: &TenantId, id: &EntitlementId) -> Result<Vec<AccessRequest>, StoreError> {
        let list = REQUEST_LIST.under(self.keys, tenant, List::OpenBy(id));
        self.last_texts(&list).map(|request| self.require(&ACCESS_REQUEST, tenant, &request?)).collect()
    }

    /// Returns a request's terms if they can decide its reviewers.
    pub(crate) fn terms_for_lists(
        &self,
        tenant: &TenantId,
        request: &AccessRequest,
    ) -> Result<Option<RequestTerms>, StoreError> {
        if request.is_emergency() { self.get(&REQUEST_TERMS, tenant, &request.id) } else { Ok(None) }
    }

    /// Returns up to `max` pending requests for a scope, ordered by ID.
    pub(crate) fn pending_on(
        &self,
        tenant: &TenantId,
        scope: &Object,
        max: usize,
    ) -> Result<Vec<AccessRequest>, StoreError> {
        let open = RequestFilter { open: true, ..RequestFilter::default() };
        let predicate = |request: &AccessRequest| is_pending(request) && request.scope == *scope;
        Ok(page(self, tenant, &open, &predicate, None, max)?.items)
    }

    pub(super) fn request_dues(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        let mut dues = Vec::new();
        for id in self.last_texts(&OPEN_REQUEST.prefix(self.keys, tenant)) {
            let pending = self.get(&ACCESS_REQUEST, tenant, &id?)?.filter(is_pending);
            dues.extend(pending.map(|one| REQUEST_DUE.key(self.keys, Global, (one.expires, tenant, &one.id))));
        }
        Ok(dues)
    }
}

impl Batch<'_> {
    pub(super) fn put_request(&mut self, tenant: &TenantId, request: &AccessRequest) -> Result<(), StoreError> {
        let keys = self.keys;
        let id = &request.id;
        let old = self.reads.get(&ACCESS_REQUEST, tenant, id)?;
        let changes = |is: fn(&AccessRequest) -> bool| {
            let was = old.as_ref().is_some_and(is);
            let is = is(request);
            (was != is).then_some(is)
        };
        if let Some(is_open) = changes(AccessRequest::is_open) {
            self.index(OPEN_REQUEST.key(keys, tenant, id), is_open);
            if !is_open && self.reads.get(&REQUEST_GROUPS, tenant, id)?.is_some() {
                self.delete(&REQUEST_GROUPS, tenant, id)?;
            }
        }
        if let Some(awaits) = changes(AccessRequest::awaits_judgement) {
            self.index(UNREVIEWED_USE.key(keys, tenant, (&request.beneficiary, id)), awaits);
        }
        if let Some(waits) = changes(is_pending) {
            self.index(REQUEST_DUE.key(keys, Global, (request.expires, tenant, id)), waits);
        }
        self.update_lists(tenant, old.as_ref(), request)?;
        self.put(&ACCESS_REQUEST, tenant, id, request)
    }

    fn update_lists(
        &mut self,
        tenant: &TenantId,
        old: Option<&AccessRequest>,
        new: &AccessRequest,
    ) -> Result<(), StoreError> {
        let keys = self.keys;
        let entitlement = self.reads.get(&ENTITLEMENT, tenant, &new.entitlement)?;
        let terms = self.reads.terms_for_lists(tenant, new)?;
        let lists = |request: &AccessRequest| lists_of(keys, tenant, request, entitlement.as_ref(), terms.as_ref());
        self.reindex(&old.map_or_default(lists), &lists(new));
        Ok(())
    }

    /// Writes a request's terms, and re-indexes the request under the reviewers that they name.
    pub(super) fn put_request_terms(&mut self, tenant: &TenantId, new: &RequestTerms) -> Result<(), StoreError> {
        if let Some(request) = self.reads.get(&ACCESS_REQUEST, tenant, &new.request)? {
            let keys = self.keys;
            let entitlement = self.reads.get(&ENTITLEMENT, tenant, &request.entitlement)?;
            let old = self.reads.terms_for_lists(tenant, &request)?;
            let lists = |terms| lists_of(keys, tenant, &request, entitlement.as_ref(), terms);
            self.reindex(&lists(old.as_ref()), &lists(Some(new)));
        }
        self.put(&REQUEST_TERMS, tenant, &new.request, new)
    }
}

fn is_pending(request: &AccessRequest) -> bool {
    request.state == RequestState::Pending
}

/// Returns the index keys of a request, given its entitlement and its terms.
pub(crate) fn lists_of(
    keys: Keys,
    tenant: &TenantId,
    request: &AccessRequest,
    entitlement: Option<&Entitlement>,
    terms: Option<&RequestTerms>,
) -> BTreeSet<Key> {
    let persons = [request.requester(), &Subject::Object(request.beneficiary.clone())];
    let mut lists: Vec<List<'_>> = persons.map(List::Of).into();
    lists.push(List::By(&request.entitlement));
    if request.is_open() {
        let approvals = request.reviews.iter().filter(|review| review.verdict == Verdict::Approve);
        lists.extend(approvals.flat_map(|review| [review.by.person(), &review.by.caller]).map(List::ApprovedBy));
        lists.extend(persons.map(List::OpenOf));
        lists.extend(
            request.requested_by.on_behalf_of.as_ref().map(|_| List::SubmittedBy(&request.requested_by.caller)),
        );
        lists.push(List::OpenBy(&request.entitlement));
        let reviewers: BTreeSet<&Subject> = current_reviewers(request, entitlement, terms).collect();
        // An approval step may name thousands of reviewers, and a request must not need a row for each.
        if reviewers.len() > limit::ENTITLEMENT_ENTRIES_MAX {
            lists.push(List::WaitingForMany);
        } else {
            lists.extend(reviewers.into_iter().map(List::WaitingFor));
        }
    }
    let by_age = persons
        .into_iter()
        .flat_map(|person| [RequestsByAge::Of(person), RequestsByAge::CancelledOf(person)])
        .chain([RequestsByAge::By(&request.entitlement)])
        .filter(|list| list.includes(&request.state))
        .map(|list| list.key(keys, tenant, request));
    lists.into_iter().map(|list| REQUEST_LIST.key(keys, tenant, (list, &request.id))).chain(by_age).collect()
}

/// While a request's grant is live, its start and its renewals are decided by the request's requester, reason, ticket and claims.
/// Erasing a reviewer keeps them. If they are about the subject, the grant must end first.
fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let request = decode::<AccessRequest>(row.key, row.value)?;
    let tenant = row.tenant();
    let erasure = row.erasure;
    let Some(erased) = erasure.of(&request) else { return Ok(ErasureAction::Stays) };
    if request.is_open() {
        return Ok(ErasureAction::InUse(InUse::Request(tenant, request.id)));
    }
    let grant = row.reads.get(&super::grants::GRANT, &tenant, &request.id)?;
    let is_live = matches!(request.state, portcullis_model::RequestState::Approved { .. })
        && grant.is_some_and(|grant| grant.state.is_live());
    if !is_live || erasure.version() < portcullis_machine::old_rules::DECLARED_ERASURE {
        return row.becomes(Key::read(row.key), &erased);
    }
    let AccessRequest { reason, ticket, identity, requested_by, .. } = request;
    let kept = AccessRequest { reason, ticket, identity, ..erased };
    let has_own_claims = !kept.identity.is_empty() && row.is(&requested_by.caller);
    if has_own_claims || row.is(requested_by.person()) || erasure.of(&kept).is_some() {
        return Ok(ErasureAction::InUse(InUse::Grant(tenant, kept.id)));
    }
    row.becomes(Key::read(row.key), &kept)
}

fn erase_terms(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let RequestTerms { request, .. } = decode(row.key, row.value)?;
    let is_open = row.reads.get(&ACCESS_REQUEST, &row.tenant(), &request)?.is_some_and(|request| request.is_open());
    row.renamed(|_: &RequestTerms| is_open.then(|| InUse::Request(row.tenant(), request)))
}

fn erase_groups(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|_: &RequestGroups| None)
}

fn relist(batch: &mut Batch<'_>, tenant: &TenantId, key: &Key, old: &[u8], new: &[u8]) -> Result<(), StoreError> {
    batch.update_lists(tenant, Some(&decode(key.as_bytes(), old)?), &decode(key.as_bytes(), new)?)
}
