//! Access reviews and the grants that they cover.

use portcullis_machine::elevation::access_review::CompleteReview;
use portcullis_model::{AccessReview, AccessReviewId, GrantId, ReviewedGrant, TenantId, Timestamp};

use super::InUse;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::Key;
use crate::state::latest::LatestReader;
use crate::state::reads::{Reads, StoreError};
use crate::state::review_reasons::erase_decision;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Table, tables};

tables! {
    #[kept(Forever("closed reviews are evidence"))]
    ACCESS_REVIEW: Table<TenantId, AccessReviewId, AccessReview> =
        Table::new(0x6c, Kind::Versioned, Erase::With(erase));
    #[kept(Live)]
    OPEN_ACCESS_REVIEW: Index<AccessReviewId> = Table::index(0x6d);
    #[kept(Live)]
    ACCESS_REVIEW_DUE: DueIndex<AccessReviewId> = Table::index(0x0e);
    /// The grants that access reviews cover, by review.
    #[kept(Forever("closed reviews are evidence"))]
    REVIEWED_GRANT: Table<TenantId, (AccessReviewId, GrantId), ReviewedGrant> =
        Table::new(0x6e, Kind::Versioned, Erase::With(erase_decision)).erase_versions_with(erase_decision);
}

impl<R: Source> TableReader<R> {
    pub fn access_review(&self, tenant: &TenantId, id: &AccessReviewId) -> Result<Option<AccessReview>, R::Error> {
        self.rows.get(&ACCESS_REVIEW, tenant, id)
    }

    /// Lists a tenant's access reviews that satisfy `predicate`, ordered by ID.
    pub fn access_reviews(
        &self,
        tenant: &TenantId,
        predicate: &dyn Fn(&AccessReview) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<AccessReview>, R::Error> {
        self.rows.page_where(&ACCESS_REVIEW, tenant, after, max, predicate)
    }

    /// Lists the grants that an access review covers, ordered by ID.
    pub fn reviewed_grants(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<ReviewedGrant>, R::Error> {
        self.rows.page_under(&REVIEWED_GRANT, tenant, review, after, max)
    }

    pub fn is_reviewed(&self, tenant: &TenantId, review: &AccessReviewId, grant: &GrantId) -> Result<bool, R::Error> {
        Ok(self.rows.get(&REVIEWED_GRANT, tenant, (review, grant))?.is_some())
    }
}

impl LatestReader {
    /// Like [`Self::access_reviews`], without reading the closed ones.
    pub fn open_access_reviews(
        &self,
        tenant: &TenantId,
        predicate: &dyn Fn(&AccessReview) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<AccessReview>, StoreError> {
        let open = OPEN_ACCESS_REVIEW.prefix(self.rows.keys(), tenant);
        self.page_of_lists(&[open], after, max, |id| Ok(self.access_review(tenant, id)?.filter(predicate)))
    }
}

impl Reads {
    /// Returns up to `max` access reviews that were due at or before `by`.
    pub(crate) fn due_access_reviews(&self, by: Timestamp, max: usize) -> Result<Vec<CompleteReview>, StoreError> {
        self.due(&ACCESS_REVIEW_DUE, by, max, |tenant, id| {
            let review = self.get(&ACCESS_REVIEW, &tenant, &id)?.filter(AccessReview::is_open);
            Ok(review.map(|review| CompleteReview { tenant, id, version: review.modified, filter: review.filter }))
        })
    }

    pub(super) fn access_review_dues(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        let mut dues = Vec::new();
        for id in self.last_texts(&OPEN_ACCESS_REVIEW.prefix(self.keys, tenant)) {
            let review = self.get(&ACCESS_REVIEW, tenant, &id?)?;
            dues.extend(review.map(|open| ACCESS_REVIEW_DUE.key(self.keys, Global, (open.due, tenant, &open.id))));
        }
        Ok(dues)
    }
}

impl Batch<'_> {
    pub(super) fn put_access_review(&mut self, tenant: &TenantId, review: &AccessReview) -> Result<(), StoreError> {
        self.index(OPEN_ACCESS_REVIEW.key(self.keys, tenant, &review.id), review.is_open());
        self.index(ACCESS_REVIEW_DUE.key(self.keys, Global, (review.due, tenant, &review.id)), review.is_open());
        self.put(&ACCESS_REVIEW, tenant, &review.id, review)
    }
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|review: &AccessReview| review.is_open().then(|| InUse::AccessReview(row.tenant(), review.id.clone())))
}
