//! Golden samples of access reviews, their commands and their refusals.

use portcullis_machine::elevation::Elevation;
use portcullis_machine::elevation::access_review::{
    CompleteReview, CreateReview, DecideReview, Due, EndReview, Refusal, ReviewEnd,
};
use portcullis_model::{
    AccessReview, AccessReviewId, AccessReviewState, GrantFilter, ReviewDecision, ReviewOutcome, ReviewedGrant,
    Revision, Timestamp,
};

use super::{actor, reason, role, scope, subject, tenant};

fn id() -> AccessReviewId {
    "v".parse().unwrap()
}

fn filter() -> GrantFilter {
    GrantFilter { subject: None, role: Some(role().id), scope: Some(scope()) }
}

pub(super) fn review(state: AccessReviewState) -> AccessReview {
    AccessReview {
        id: id(),
        filter: filter(),
        reviewers: [subject()].into(),
        due: Timestamp(70_000),
        unanswered: ReviewOutcome::Revoke,
        reason: Some(reason()),
        created_by: actor(),
        created_at: Timestamp(500),
        grants: 300,
        kept: 2,
        revoked: 1,
        state,
        created: Revision(4),
        modified: Revision(300),
    }
}

pub(super) fn reviewed_grant() -> ReviewedGrant {
    let decision =
        ReviewDecision { fate: ReviewOutcome::Revoke, by: actor(), at: Timestamp(600), reason: Some(reason()) };
    ReviewedGrant { review: id(), grant: "g".parse().unwrap(), decision: Some(decision) }
}

pub(super) fn state_after(previous: Option<&AccessReviewState>) -> Option<AccessReviewState> {
    let (at, by) = (Timestamp(700), actor());
    Some(match previous {
        None => AccessReviewState::Open,
        Some(AccessReviewState::Open) => AccessReviewState::Completed { at, by },
        Some(AccessReviewState::Completed { .. }) => AccessReviewState::Cancelled { at, by },
        Some(AccessReviewState::Cancelled { .. }) => return None,
    })
}

pub(super) fn create() -> Elevation {
    let AccessReview { id, filter, reviewers, unanswered, .. } = review(AccessReviewState::Open);
    Elevation::CreateReview(Box::new(CreateReview { id, filter, reviewers, due: Due::After(70_000), unanswered }))
}

pub(super) fn decide() -> Elevation {
    Elevation::DecideReview(DecideReview {
        review: id(),
        grants: ["g".parse().unwrap()].into(),
        fate: ReviewOutcome::Keep,
    })
}

pub(super) fn end() -> Elevation {
    Elevation::EndReview(EndReview { review: id(), how: ReviewEnd::Cancel })
}

pub(super) fn complete() -> Elevation {
    let (tenant, id, version, filter) = (tenant(), id(), Revision(300), filter());
    Elevation::CompleteReview(CompleteReview { tenant, id, version, filter })
}

pub(super) fn refusal_after(previous: Option<&Refusal>) -> Option<Refusal> {
    let (review, who, text, at) = (id(), subject(), "x".to_owned(), Timestamp(2_000));
    let grant = "g".parse().unwrap();
    Some(match previous {
        None => Refusal::Missing(review),
        Some(Refusal::Missing(_)) => Refusal::Exists(review),
        Some(Refusal::Exists(_)) => Refusal::ReviewersInvalid(text),
        Some(Refusal::ReviewersInvalid(_)) => Refusal::DueOutOfRange { due: at, now: at, latest: at },
        Some(Refusal::DueOutOfRange { .. }) => Refusal::NothingToReview,
        Some(Refusal::NothingToReview) => Refusal::Full { max: 300 },
        Some(Refusal::Full { .. }) => Refusal::Over { review, state: text },
        Some(Refusal::Over { .. }) => Refusal::PastDue { review, due: at },
        Some(Refusal::PastDue { .. }) => Refusal::NotReviewer { who, review },
        Some(Refusal::NotReviewer { .. }) => Refusal::OwnGrant { who, grant },
        Some(Refusal::OwnGrant { .. }) => Refusal::NotReviewed { review, grant },
        Some(Refusal::NotReviewed { .. }) => Refusal::CertifiedAlready { grant, by: who },
        Some(Refusal::CertifiedAlready { .. }) => Refusal::RevokedAlready { grant, by: who },
        Some(Refusal::RevokedAlready { .. }) => Refusal::GrantOver(grant),
        Some(Refusal::GrantOver(_)) => return None,
    })
}
