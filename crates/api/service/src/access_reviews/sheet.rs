//! All grants of an access review, and which of them the caller can decide.

use portcullis_machine::elevation::ReviewOf;
use portcullis_model::{AccessReview, AccessReviewId, Grant, ReviewedGrant, TenantId, limit};
use portcullis_node::{Source, ViewError};
use portcullis_wire::{self as wire, v1};

use super::missing;
use crate::{Call, CallContext, Error, Request, Service, grants};

/// The number of grants that are read at a time in the search for one to decide.
const SEARCH_PAGE: usize = 100;

pub struct ReviewSheet {
    pub review: v1::AccessReview,
    /// In the order of the grants' IDs.
    pub rows: Vec<ReviewRow>,
    /// Whether the caller is a reviewer, and the review still takes decisions.
    pub awaits_caller: bool,
}

pub struct ReviewRow {
    pub item: v1::ReviewedGrant,
    /// Whether the grant is live and has no decision.
    pub is_undecided: bool,
    /// Whether the caller may benefit from the grant, and therefore cannot decide on it.
    pub is_own: bool,
}

impl Service {
    /// Like [`Service::get_access_review`], without pages.
    pub async fn get_review_sheet(&self, request: Request<v1::GetAccessReviewRequest>) -> Result<ReviewSheet, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let id: AccessReviewId = wire::field("id", &message.id)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        let reads = call.node.reads();
        let review = reads.access_review(&source, &tenant, &id)?.found.ok_or_else(|| missing(&id))?;
        let awaits_caller = awaits(&call, &tenant, &review)?;
        let page = reads.reviewed_grants(&source, &tenant, &id, None, limit::REVIEWED_GRANTS_MAX)?;
        let (items, grants): (Vec<_>, Vec<_>) = page.items.into_iter().unzip();
        let own = own(&call, &tenant, &grants)?;
        let shown = grants::shown(&call, &source, &tenant, &grants).await?;
        let rows = items.iter().zip(&grants).zip(shown).zip(own).map(|(((item, grant), shown), is_own)| ReviewRow {
            item: wire::wire_reviewed_grant(item, shown),
            is_undecided: is_undecided(&call, item, grant),
            is_own,
        });
        Ok(ReviewSheet { review: wire::wire_access_review(&review), rows: rows.collect(), awaits_caller })
    }
}

fn awaits(call: &CallContext, tenant: &TenantId, review: &AccessReview) -> Result<bool, ViewError> {
    Ok(review.undecided() > 0 && call.node.reads().can_review(tenant, &call.admission, ReviewOf::Access(&review.id))?)
}

/// Returns whether a review has an undecided grant that the caller can decide.
pub(super) fn has_work(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    review: &AccessReview,
) -> Result<bool, ViewError> {
    if !awaits(call, tenant, review)? {
        return Ok(false);
    }
    let mut after = None;
    loop {
        let page = call.node.reads().reviewed_grants(source, tenant, &review.id, after.as_deref(), SEARCH_PAGE)?;
        let undecided = page.items.into_iter().filter(|(item, grant)| is_undecided(call, item, grant));
        if own(call, tenant, &undecided.map(|(_, grant)| grant).collect::<Vec<_>>())?.contains(&false) {
            return Ok(true);
        }
        after = page.next;
        if after.is_none() {
            return Ok(false);
        }
    }
}

fn is_undecided(call: &CallContext, item: &ReviewedGrant, grant: &Grant) -> bool {
    item.decision.is_none()
        && grant.state.is_live()
        && grant.window.end.is_none_or(|end| call.node.wall().latest() < end)
}

fn own(call: &CallContext, tenant: &TenantId, grants: &[Grant]) -> Result<Vec<bool>, ViewError> {
    match call.person() {
        Some(who) => call.node.reads().own_grants(tenant, (&who, call.admission.groups()), grants),
        None => Ok(vec![false; grants.len()]),
    }
}
