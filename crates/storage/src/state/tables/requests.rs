//! Access requests, and the secondary indexes that avoid scanning all of them.
//!
//! A request is indexed by its requester and its beneficiary. While it is open, it is also indexed by its current
//! reviewers and its entitlement. The indexes are derived from requests and entitlements, so they are not part of the
//! state hash. A replica that lacks them, because an older build wrote it, builds them when it opens.
//!
//! INVARIANT: the index rows of a request are those of [`lists_of`] for the current version of its entitlement.

use std::collections::BTreeSet;

use portcullis_machine::elevation::{DueRequest, asked};
use portcullis_model::{
    AccessRequest, Entitlement, EntitlementId, Object, RequestFilter, RequestId, RequestState, Revision, Subject,
    TenantId, Timestamp, limit,
};
use rocksdb::WriteBatch;

use super::InUse;
use super::cluster::META;
use super::entitlements::ENTITLEMENT;
use super::tenants::TENANT;
use crate::log::LogId;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::historical::{HistoricalReader, HistoryError};
use crate::state::keys::{Key, Keys};
use crate::state::latest::LatestReader;
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::row;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Single, Table, key_type, tables};

tables! {
    /// Access requests by ID.
    ACCESS_REQUEST: Table<TenantId, RequestId, AccessRequest> =
        Table::new(0x62, Kind::Versioned, Erase::With(erase)).on_rename(relist);
    /// Access requests that await approval, or review of their emergency use.
    OPEN_REQUEST: Index<RequestId> = Table::index(0x63);
    /// Emergency access that awaits review of its use, by holder.
    UNREVIEWED_USE: Index<(Object, RequestId)> = Table::index(0x64);
    /// Pending access requests, by expiry time.
    REQUEST_DUE: DueIndex<RequestId> = Table::index(0x0f);
    /// Access requests by requester or beneficiary, by reviewer, and by entitlement.
    REQUEST_LIST: Index<(List<'static>, RequestId)> = Table::index(0x6f);
}

/// The layout of the indexes and the entry that they are current for. An older build does not update this row when it
/// writes. Snapshots do not include it, because the sender may be such a build.
pub(crate) static MARK: Single<(u32, u64)> = META.single("lists");
/// The index layout of this build. Changing the number makes every replica rebuild its indexes.
const LAYOUT: u32 = 1;
/// The write batch size while rebuilding the indexes, in bytes.
const BATCH_BYTES: usize = 4 * 1_024 * 1_024;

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
}

key_type!(List<'static>, List<'a>, |key, list| match list {
    List::Of(person) => key.text("of").subject(person),
    List::OpenOf(person) => key.text("open-of").subject(person),
    List::OpenBy(id) => key.text("open-by").text(id.as_str()),
    List::WaitingFor(reviewer) => key.text("waiting").subject(reviewer),
    List::WaitingForMany => key.text("waiting-for-many"),
});

impl<R: Source> TableReader<R> {
    /// Returns an access request.
    pub fn access_request(&self, tenant: &TenantId, id: &RequestId) -> Result<Option<AccessRequest>, R::Error> {
        self.rows.get(&ACCESS_REQUEST, tenant, id)
    }
}

impl HistoricalReader {
    /// Lists a tenant's requests that match `filter` and satisfy `is_wanted`, ordered by ID. The indexes keep no
    /// history, so all requests are scanned.
    pub fn access_requests(
        &self,
        tenant: &TenantId,
        filter: &RequestFilter,
        is_wanted: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<AccessRequest>, HistoryError> {
        let wanted = |request: &AccessRequest| filter.matches(request) && is_wanted(request);
        self.rows.page_where(&ACCESS_REQUEST, tenant, after, max, wanted)
    }
}

impl LatestReader {
    /// Lists a tenant's requests that match `filter` and satisfy `is_wanted`, ordered by ID. If only open requests that
    /// await certain reviewers can match, passing those as `reviewers` avoids scanning the others.
    pub fn access_requests(
        &self,
        tenant: &TenantId,
        (filter, reviewers): (&RequestFilter, Option<&BTreeSet<Subject>>),
        is_wanted: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<AccessRequest>, StoreError> {
        let keys = self.rows.keys();
        let wanted = |request: &AccessRequest| filter.matches(request) && is_wanted(request);
        let list = |list| REQUEST_LIST.under(keys, tenant, list);
        // Use the narrowest indexes that contain all matches. The rest of the filter is checked on each request.
        let lists = match (filter, reviewers) {
            (RequestFilter { of: Some(person), open: true, .. }, _) => vec![list(List::OpenOf(person))],
            (RequestFilter { of: Some(person), open: false, .. }, _) => vec![list(List::Of(person))],
            (RequestFilter { of: None, .. }, Some(reviewers)) => {
                reviewers.iter().map(List::WaitingFor).chain([List::WaitingForMany]).map(list).collect()
            }
            (RequestFilter { entitlement: Some(id), open: true, .. }, None) => vec![list(List::OpenBy(id))],
            (RequestFilter { entitlement: None, open: true, .. }, None) => vec![OPEN_REQUEST.prefix(keys, tenant)],
            (RequestFilter { open: false, .. }, None) => {
                return self.rows.page_where(&ACCESS_REQUEST, tenant, after, max, wanted);
            }
        };
        self.page_of_lists(&lists, after, max, |id: &RequestId| Ok(self.access_request(tenant, id)?.filter(wanted)))
    }
}

impl Reads {
    /// Returns up to `max` pending requests that expired at or before `by`.
    pub(crate) fn due_requests(&self, by: Timestamp, max: usize) -> Result<Vec<DueRequest>, StoreError> {
        self.due(&REQUEST_DUE, by, max, |tenant, id| {
            let request = self.get(&ACCESS_REQUEST, &tenant, &id)?.filter(is_pending);
            Ok(request.map(|request| DueRequest { tenant, id, version: request.modified }))
        })
    }

    /// Returns up to `max` open requests that satisfy `is_wanted`, ordered by ID.
    pub(crate) fn open_matching(
        &self,
        tenant: &TenantId,
        max: usize,
        is_wanted: &dyn Fn(&AccessRequest) -> bool,
    ) -> Result<Vec<AccessRequest>, StoreError> {
        let mut found = Vec::new();
        for id in self.last_texts(&OPEN_REQUEST.prefix(self.keys, tenant)) {
            if found.len() == max {
                break;
            }
            found.extend(self.get(&ACCESS_REQUEST, tenant, &id?)?.filter(|request| is_wanted(request)));
        }
        Ok(found)
    }

    /// Returns the due-index keys of a tenant's pending requests.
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
        let (keys, id) = (self.keys, &request.id);
        let old = self.reads.get(&ACCESS_REQUEST, tenant, id)?;
        let changes = |is: fn(&AccessRequest) -> bool| {
            let (was, is) = (old.as_ref().is_some_and(is), is(request));
            (was != is).then_some(is)
        };
        if let Some(is_open) = changes(AccessRequest::is_open) {
            self.index(OPEN_REQUEST.key(keys, tenant, id), is_open);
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
        let (keys, entitlement) = (self.keys, self.reads.get(&ENTITLEMENT, tenant, &new.entitlement)?);
        let lists = |request: &AccessRequest| lists_of(keys, tenant, request, entitlement.as_ref());
        self.reindex(&old.map(lists).unwrap_or_default(), &lists(new));
        Ok(())
    }
}

fn is_pending(request: &AccessRequest) -> bool {
    request.state == RequestState::Pending
}

/// Returns the index keys of a request, given its entitlement.
pub(crate) fn lists_of(
    keys: Keys,
    tenant: &TenantId,
    request: &AccessRequest,
    entitlement: Option<&Entitlement>,
) -> BTreeSet<Key> {
    let persons = [request.requester(), &Subject::Object(request.beneficiary.clone())];
    let mut lists: Vec<List<'_>> = persons.map(List::Of).into();
    if request.is_open() {
        lists.extend(persons.map(List::OpenOf));
        lists.push(List::OpenBy(&request.entitlement));
        let reviewers: BTreeSet<&Subject> = entitlement.into_iter().flat_map(|one| asked(request, one)).collect();
        // An approval step may name thousands of reviewers, and a request must not need a row for each.
        if reviewers.len() > limit::ENTITLEMENT_ENTRIES_MAX {
            lists.push(List::WaitingForMany);
        } else {
            lists.extend(reviewers.into_iter().map(List::WaitingFor));
        }
    }
    lists.into_iter().map(|list| REQUEST_LIST.key(keys, tenant, (list, &request.id))).collect()
}

/// Returns the value of the [`MARK`] row when the indexes are current as of an entry.
pub(crate) fn mark(index: u64) -> (u32, u64) {
    (LAYOUT, index)
}

/// Rebuilds the indexes, unless they are current as of the last applied entry.
pub(in crate::state) fn rebuild_if_stale(reads: &Reads, applied: Option<LogId>) -> Result<(), StoreError> {
    let Some(LogId { index, .. }) = applied else { return Ok(()) };
    let (key, mark) = (MARK.key(reads.keys, Global, ()), mark(index));
    if reads.get(&MARK, Global, ())? == Some(mark) {
        return Ok(());
    }
    for tenant in reads.all(&TENANT, Global)? {
        list_all(reads, &tenant.id)?;
    }
    // The marker is written last, so a rebuild interrupted by a crash is repeated.
    Ok(reads.db.put(key.as_bytes(), row::encode(Revision(index), &mark))?)
}

fn list_all(reads: &Reads, tenant: &TenantId) -> Result<(), StoreError> {
    let (keys, mut batch) = (reads.keys, WriteBatch::default());
    let outdated = REQUEST_LIST.prefix(keys, tenant);
    if reads.rows(&outdated).next().is_some() {
        batch.delete_range(outdated.as_bytes(), &outdated.end_of_prefix());
    }
    for row in reads.rows(&ACCESS_REQUEST.prefix(keys, tenant)) {
        let (key, row) = row?;
        let request: AccessRequest = decode(&key, &row)?;
        let entitlement = reads.get(&ENTITLEMENT, tenant, &request.entitlement)?;
        for key in lists_of(keys, tenant, &request, entitlement.as_ref()) {
            batch.put(key.as_bytes(), b"");
        }
        if batch.size_in_bytes() > BATCH_BYTES {
            reads.db.write(std::mem::take(&mut batch))?;
        }
    }
    Ok(reads.db.write(batch)?)
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|request: &AccessRequest| request.is_open().then(|| InUse::Request(row.tenant(), request.id.clone())))
}

fn relist(batch: &mut Batch<'_>, tenant: &TenantId, key: &Key, old: &[u8], new: &[u8]) -> Result<(), StoreError> {
    batch.update_lists(tenant, Some(&decode(key.as_bytes(), old)?), &decode(key.as_bytes(), new)?)
}
