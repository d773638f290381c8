//! Reads of access reviews and the grants under review.

use portcullis_model::{AccessReview, AccessReviewId, Grant, GrantId, Object, ReviewedGrant, TenantId};
use portcullis_storage::state::Page;

use crate::facets::Reads;
use crate::read::list::{Listed, Source};
use crate::read::view::ViewError;

impl Reads<'_> {
    pub fn access_review(
        self,
        source: &Source,
        tenant: &TenantId,
        id: &AccessReviewId,
    ) -> Result<Listed<Option<AccessReview>>, ViewError> {
        source.read(|past| past.access_review(tenant, id), |present| present.access_review(tenant, id))
    }

    /// `open_only` declares that `predicate` matches no closed review.
    pub fn access_reviews(
        self,
        source: &Source,
        tenant: &TenantId,
        open_only: bool,
        predicate: &dyn Fn(&AccessReview) -> bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<AccessReview>>, ViewError> {
        source.read(
            |past| past.access_reviews(tenant, predicate, after, max),
            |present| {
                if open_only {
                    present.open_access_reviews(tenant, predicate, after, max)
                } else {
                    present.access_reviews(tenant, predicate, after, max)
                }
            },
        )
    }

    /// Lists the grants under an access review, with their review decisions.
    pub fn reviewed_grants(
        self,
        source: &Source,
        tenant: &TenantId,
        review: &AccessReviewId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<(ReviewedGrant, Grant)>, ViewError> {
        let read = source.read(
            |past| past.reviewed_grants(tenant, review, after, max),
            |present| present.reviewed_grants(tenant, review, after, max),
        );
        let Page { items, next } = read?.found;
        let with_grant = |item: ReviewedGrant| {
            let grant = self.grant(source, tenant, &item.grant)?.found;
            // Grants stay after their end, but each historical read takes a new snapshot.
            Ok((item, grant.ok_or_else(|| ViewError::TenantDeleted(tenant.clone()))?))
        };
        Ok(Page { items: items.into_iter().map(with_grant).collect::<Result<_, ViewError>>()?, next })
    }

    /// Returns whether an access review covers a grant.
    pub fn is_reviewed(
        self,
        source: &Source,
        tenant: &TenantId,
        review: &AccessReviewId,
        grant: &GrantId,
    ) -> Result<bool, ViewError> {
        let read = source
            .read(|past| past.is_reviewed(tenant, review, grant), |present| present.is_reviewed(tenant, review, grant));
        Ok(read?.found)
    }

    /// Returns, for each grant, whether a subject with these groups in its token may benefit from it. Blocks on disk I/O.
    pub fn own_grants(
        self,
        tenant: &TenantId,
        holder: (&Object, &[Object]),
        grants: &[Grant],
    ) -> Result<Vec<bool>, ViewError> {
        self.node
            .group
            .reader_of(tenant)
            .own_grants(tenant, self.node.wall(), holder, grants)
            .map_err(|error| ViewError::failed(&error))
    }
}
