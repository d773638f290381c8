//! Reads of access reviews and their grants, for commands and list requests.

use portcullis_machine::elevation::access_review::CompleteReview;
use portcullis_model::{AccessReview, AccessReviewId, GrantId, ReviewedGrant, TenantId, Timestamp};

use super::historical::{HistoricalReader, HistoryError, decode};
use super::keys::{Key, Keys, Table};
use super::latest::LatestReader;
use super::reader::{Page, Reader};
use super::reads::{Reads, StoreError};

impl Keys {
    pub(super) fn access_review(self, tenant: &TenantId, review: &AccessReviewId) -> Key {
        self.of(tenant, Table::AccessReview).text(review.as_str())
    }

    pub(super) fn open_access_reviews(self, tenant: &TenantId) -> Key {
        self.of(tenant, Table::OpenAccessReview)
    }

    pub(super) fn access_review_due(self, at: Timestamp, tenant: &TenantId, review: &AccessReviewId) -> Key {
        self.global(Table::AccessReviewDue).time(at).text(tenant.as_str()).text(review.as_str())
    }

    pub(super) fn reviewed_grants(self, tenant: &TenantId, review: &AccessReviewId) -> Key {
        self.of(tenant, Table::ReviewedGrant).text(review.as_str())
    }

    pub(super) fn reviewed_grant(self, tenant: &TenantId, review: &AccessReviewId, grant: &GrantId) -> Key {
        self.reviewed_grants(tenant, review).text(grant.as_str())
    }
}

impl Reads {
    /// Returns the grants that an access review covers.
    pub(super) fn grants_of_review(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
    ) -> Result<Vec<ReviewedGrant>, StoreError> {
        let rows = self.rows(&self.keys.reviewed_grants(tenant, review));
        rows.map(|row| row.and_then(|(key, row)| decode(&key, &row))).collect()
    }

    /// Returns the due-index keys of a tenant's open access reviews.
    pub(super) fn access_review_dues_of(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        let mut dues = Vec::new();
        for id in self.last_texts::<AccessReviewId>(&self.keys.open_access_reviews(tenant)) {
            let review: Option<AccessReview> = self.get(&self.keys.access_review(tenant, &id?))?;
            dues.extend(review.map(|review| self.keys.access_review_due(review.due, tenant, &review.id)));
        }
        Ok(dues)
    }
}

impl Reader {
    /// Returns up to `most` access reviews that were due at or before `by`.
    pub(super) fn due_access_reviews(&self, by: Timestamp, most: usize) -> Result<Vec<CompleteReview>, StoreError> {
        let reads = self.reads();
        reads.due(Table::AccessReviewDue, by, most, |tenant, id: AccessReviewId| {
            let review: Option<AccessReview> = reads.get(&reads.keys.access_review(&tenant, &id))?;
            let review = review.filter(AccessReview::is_open);
            Ok(review.map(|review| CompleteReview { tenant, id, version: review.modified, filter: review.filter }))
        })
    }
}

impl LatestReader {
    /// An access review.
    pub fn access_review(&self, tenant: &TenantId, id: &AccessReviewId) -> Result<Option<AccessReview>, StoreError> {
        self.get(&self.keys().access_review(tenant, id))
    }

    /// Lists a tenant's access reviews that satisfy `is_wanted`, ordered by ID.
    pub fn access_reviews(
        &self,
        tenant: &TenantId,
        is_wanted: &dyn Fn(&AccessReview) -> bool,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<AccessReview>, StoreError> {
        let all = self.keys().of(tenant, Table::AccessReview);
        self.page(&all, after, most, |key, row| Ok(Some(decode(key, row)?).filter(is_wanted)))
    }

    /// Lists the grants that an access review covers, ordered by ID.
    pub fn reviewed_grants(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<ReviewedGrant>, StoreError> {
        let of_review = self.keys().reviewed_grants(tenant, review);
        self.page(&of_review, after, most, |key, row| decode(key, row).map(Some))
    }
}

impl HistoricalReader {
    /// An access review.
    pub fn access_review(&self, tenant: &TenantId, id: &AccessReviewId) -> Result<Option<AccessReview>, HistoryError> {
        self.get(tenant, &self.reads.keys.access_review(tenant, id))
    }

    /// Lists a tenant's access reviews that satisfy `is_wanted`, ordered by ID.
    pub fn access_reviews(
        &self,
        tenant: &TenantId,
        is_wanted: &dyn Fn(&AccessReview) -> bool,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<AccessReview>, HistoryError> {
        self.page(tenant, Table::AccessReview, after, most, |key, row| Ok(Some(decode(key, row)?).filter(is_wanted)))
    }

    /// Lists the grants that an access review covers, ordered by ID.
    pub fn reviewed_grants(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<ReviewedGrant>, HistoryError> {
        let of_review = self.reads.keys.reviewed_grants(tenant, review);
        let below = (Table::ReviewedGrant, &of_review);
        self.page_below(tenant, below, after, most, |key, row| decode(key, row).map(Some))
    }
}
