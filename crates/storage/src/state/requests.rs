//! Secondary indexes for access requests, which avoid scanning all of them.
//!
//! A request is indexed by its requester and its beneficiary. While it is open, it is also indexed by its current
//! reviewers and its entitlement. The indexes are derived from requests and entitlements, so they are not part of the
//! state hash. A replica that lacks them, because an older build wrote it, builds them when it opens.
//!
//! INVARIANT: the index rows of a request are those of [`Keys::lists_of`] for the current version of its entitlement.

use std::collections::BTreeSet;

use portcullis_machine::elevation::asked;
use portcullis_model::{
    AccessRequest, Entitlement, EntitlementId, RequestFilter, RequestId, Revision, Subject, Tenant, TenantId, limit,
};
use rocksdb::WriteBatch;

use super::historical::decode;
use super::keys::{Key, Keys, Table};
use super::latest::LatestReader;
use super::reader::Page;
use super::reads::{Reads, StoreError};
use super::row;
use crate::log::LogId;

/// The name of the row that records the layout of the indexes and the entry that they are current for. An older build
/// does not update it when it writes. Snapshots do not include it, because the sender may be such a build.
pub(super) const MARK: &str = "lists";
/// The index layout of this build. Changing the number makes every replica rebuild its indexes.
const LAYOUT: u32 = 1;
/// The write batch size while rebuilding the indexes, in bytes.
const BATCH_BYTES: usize = 4 * 1_024 * 1_024;

/// An index of access requests.
#[derive(Clone, Copy, Debug)]
pub(super) enum List<'a> {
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

impl Keys {
    /// Returns the key prefix of an index. A request ID follows it.
    pub(super) fn requests(self, tenant: &TenantId, list: List<'_>) -> Key {
        let key = self.of(tenant, Table::RequestList);
        match list {
            List::Of(person) => key.text("of").subject(person),
            List::OpenOf(person) => key.text("open-of").subject(person),
            List::OpenBy(id) => key.text("open-by").text(id.as_str()),
            List::WaitingFor(reviewer) => key.text("waiting").subject(reviewer),
            List::WaitingForMany => key.text("waiting-for-many"),
        }
    }

    /// Returns the index keys of a request, given its entitlement.
    pub(super) fn lists_of(
        self,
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
        lists.into_iter().map(|list| self.requests(tenant, list).text(request.id.as_str())).collect()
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
        most: usize,
    ) -> Result<Page<AccessRequest>, StoreError> {
        let keys = self.keys();
        let wanted = |request: &AccessRequest| filter.matches(request) && is_wanted(request);
        let list = |list| keys.requests(tenant, list);
        // Use the narrowest indexes that contain all matches. The rest of the filter is checked on each request.
        let lists = match (filter, reviewers) {
            (RequestFilter { of: Some(person), open: true, .. }, _) => vec![list(List::OpenOf(person))],
            (RequestFilter { of: Some(person), open: false, .. }, _) => vec![list(List::Of(person))],
            (RequestFilter { of: None, .. }, Some(reviewers)) => {
                reviewers.iter().map(List::WaitingFor).chain([List::WaitingForMany]).map(list).collect()
            }
            (RequestFilter { entitlement: Some(id), open: true, .. }, None) => vec![list(List::OpenBy(id))],
            (RequestFilter { entitlement: None, open: true, .. }, None) => vec![keys.open_requests(tenant)],
            (RequestFilter { open: false, .. }, None) => {
                let all = keys.of(tenant, Table::AccessRequest);
                return self.page(&all, after, most, |key, row| Ok(Some(decode(key, row)?).filter(wanted)));
            }
        };
        self.page_of_lists(&lists, after, most, |id: &RequestId| Ok(self.access_request(tenant, id)?.filter(wanted)))
    }
}

/// Returns the value of the [`MARK`] row when the indexes are current as of an entry.
pub(super) fn mark(index: u64) -> (u32, u64) {
    (LAYOUT, index)
}

/// Rebuilds the indexes, unless they are current as of the last applied entry.
pub(super) fn rebuild_if_stale(reads: &Reads, applied: Option<LogId>) -> Result<(), StoreError> {
    let Some(LogId { index, .. }) = applied else { return Ok(()) };
    let (key, mark) = (reads.keys.global(Table::Meta).text(MARK), mark(index));
    if reads.get(&key)? == Some(mark) {
        return Ok(());
    }
    for row in reads.rows(&reads.keys.global(Table::Tenant)) {
        let (key, row) = row?;
        list_all(reads, &decode::<Tenant>(&key, &row)?.id)?;
    }
    // The marker is written last, so a rebuild interrupted by a crash is repeated.
    Ok(reads.db.put(key.as_bytes(), row::encode(Revision(index), &mark))?)
}

fn list_all(reads: &Reads, tenant: &TenantId) -> Result<(), StoreError> {
    let (keys, mut batch) = (reads.keys, WriteBatch::default());
    let outdated = keys.of(tenant, Table::RequestList);
    if reads.rows(&outdated).next().is_some() {
        batch.delete_range(outdated.as_bytes(), &outdated.end_of_prefix());
    }
    for row in reads.rows(&keys.of(tenant, Table::AccessRequest)) {
        let (key, row) = row?;
        let request: AccessRequest = decode(&key, &row)?;
        let entitlement = reads.get(&keys.entitlement(tenant, &request.entitlement))?;
        for key in keys.lists_of(tenant, &request, entitlement.as_ref()) {
            batch.put(key.as_bytes(), b"");
        }
        if batch.size_in_bytes() > BATCH_BYTES {
            reads.db.write(std::mem::take(&mut batch))?;
        }
    }
    Ok(reads.db.write(batch)?)
}
