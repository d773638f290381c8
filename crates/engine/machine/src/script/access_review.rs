//! Script syntax for access reviews.
//!
//! `create-review ID REVIEWER,… keep|revoke at TIME|in DURATION` takes a filter as `live` does; `keep|revoke` is the
//! outcome for undecided grants. `certify` and `reject` take a review and grants, `complete-review` and `cancel-review`
//! take a review, and `review-due` takes its tenant, id, version and filter. `access-review ID` shows a review.

use portcullis_model::{AccessReview, ReviewOutcome, ReviewedGrant, Revision, TenantId};

use super::arguments::{grant_filter, milliseconds};
use super::{LineError, listed, number};
use crate::State;
use crate::elevation::Elevation;
use crate::elevation::access_review::{CompleteReview, CreateReview, DecideReview, Due, EndReview, ReviewEnd};

/// Parses an access review command, if the words are one.
pub(super) fn step(words: &[&str]) -> Result<Option<Elevation>, LineError> {
    Ok(Some(match words {
        ["create-review", id, reviewers, unanswered @ ("keep" | "revoke"), how @ ("at" | "in"), due, filter @ ..] => {
            let due = match *how {
                "at" => Due::At(due.parse()?),
                _ => Due::After(milliseconds(due)?.get()),
            };
            Elevation::CreateReview(Box::new(CreateReview {
                id: id.parse()?,
                filter: grant_filter(filter)?,
                reviewers: reviewers.split(',').map(str::parse).collect::<Result<_, _>>()?,
                due,
                unanswered: if *unanswered == "keep" { ReviewOutcome::Keep } else { ReviewOutcome::Revoke },
            }))
        }
        [verb @ ("certify" | "reject"), review, grants @ ..] => Elevation::DecideReview(DecideReview {
            review: review.parse()?,
            grants: grants.iter().map(|grant| grant.parse()).collect::<Result<_, _>>()?,
            fate: if *verb == "certify" { ReviewOutcome::Keep } else { ReviewOutcome::Revoke },
        }),
        ["complete-review", id] => Elevation::EndReview(EndReview { review: id.parse()?, how: ReviewEnd::Complete }),
        ["cancel-review", id] => Elevation::EndReview(EndReview { review: id.parse()?, how: ReviewEnd::Cancel }),
        ["review-due", tenant, id, version, filter @ ..] => Elevation::CompleteReview(CompleteReview {
            tenant: tenant.parse()?,
            id: id.parse()?,
            version: Revision(number(version)?),
            filter: grant_filter(filter)?,
        }),
        _ => return Ok(None),
    }))
}

/// Formats the status of a review.
pub(super) fn stands(review: &AccessReview) -> String {
    let AccessReview { grants, kept, revoked, due, .. } = review;
    format!("{} until {due}, {grants} grants, {kept} kept, {revoked} revoked", review.state.name())
}

pub(super) fn reviewed(item: &ReviewedGrant) -> String {
    let decision = item.decision.as_ref().map_or("undecided".to_owned(), |decision| {
        let fate = match decision.fate {
            ReviewOutcome::Keep => "kept",
            ReviewOutcome::Revoke => "revoked",
        };
        format!("{fate} by {}", decision.by.person())
    });
    format!("{} {decision}", item.grant)
}

/// Formats a review and its grants, if it exists.
pub(super) fn render<S: State>(state: &S, tenant: &TenantId, id: &str) -> Result<Option<String>, LineError> {
    let id = id.parse()?;
    let items = state.reviewed_grants(tenant, &id)?;
    for item in &items {
        let stored = state.reviewed_grant(tenant, &id, &item.grant)?;
        assert_eq!(stored.as_ref(), Some(item), "INVARIANT: what is listed is stored");
    }
    let Some(review) = state.access_review(tenant, &id)? else { return Ok(None) };
    assert_eq!(items.len(), review.grants as usize, "INVARIANT: a review knows how many grants it is about");
    Ok(Some(format!("{}: {}", stands(&review), listed(items.iter().map(reviewed), ", "))))
}
