//! Refusals of access review commands.

use portcullis_model::{AccessReviewId, GrantId, Subject, Timestamp};
use serde::{Deserialize, Serialize};

use crate::RefusalKind;

/// Why an access review command was refused. Only its change record is written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("access review `{0}` does not exist: see `access-review list`")]
    Missing(AccessReviewId),
    #[error("access review `{0}` already exists: choose another id, or omit it to generate one")]
    Exists(AccessReviewId),
    /// The list of reviewers is empty, too long, or includes a wildcard.
    #[error("invalid reviewers: {0}")]
    ReviewersInvalid(String),
    #[error("due time {due} is out of range: use a time after {now} and no later than {latest}")]
    DueOutOfRange {
        due: Timestamp,
        /// The leader's time.
        now: Timestamp,
        latest: Timestamp,
    },
    /// No grant matches. An empty review would look like a successful one.
    #[error("no live grant matches, so there is nothing to review: see `grants list`")]
    NothingToReview,
    #[error("the limit of {max} open access reviews is reached: complete or cancel one first")]
    Full { max: u64 },
    /// The review was completed or cancelled.
    #[error("access review `{review}` is already {state}")]
    Over { review: AccessReviewId, state: String },
    #[error("access review `{review}` was due at {due} and can no longer be decided or ended")]
    PastDue { review: AccessReviewId, due: Timestamp },
    #[error("`{who}` is not a reviewer of access review `{review}`: see `access-review get {review}`")]
    NotReviewer { who: Subject, review: AccessReviewId },
    #[error("`{who}` benefits from grant `{grant}` and cannot review it: ask another reviewer")]
    OwnGrant { who: Subject, grant: GrantId },
    #[error("grant `{grant}` is not part of access review `{review}`: see `access-review get {review}`")]
    NotReviewed { review: AccessReviewId, grant: GrantId },
    #[error("grant `{grant}` was already certified by `{by}`: it can now only be revoked")]
    CertifiedAlready { grant: GrantId, by: Subject },
    #[error("grant `{grant}` was already revoked by `{by}` and cannot be restored: create a new grant")]
    RevokedAlready { grant: GrantId, by: Subject },
    /// The grant ended outside the review.
    #[error("grant `{0}` has already ended and needs no decision: omit it")]
    GrantOver(GrantId),
}

impl Refusal {
    pub(in crate::command::elevation) fn kind(&self) -> RefusalKind {
        match self {
            Self::Missing(_) | Self::NotReviewed { .. } => RefusalKind::NotFound,
            Self::Exists(_) => RefusalKind::AlreadyExists,
            Self::ReviewersInvalid(_) | Self::DueOutOfRange { .. } => RefusalKind::InvalidArgument,
            Self::Full { .. } => RefusalKind::ResourceExhausted,
            Self::NotReviewer { .. } | Self::OwnGrant { .. } => RefusalKind::NotAllowed,
            Self::NothingToReview
            | Self::Over { .. }
            | Self::PastDue { .. }
            | Self::CertifiedAlready { .. }
            | Self::RevokedAlready { .. }
            | Self::GrantOver(_) => RefusalKind::FailedPrecondition,
        }
    }

    pub(in crate::command::elevation) fn reason(&self) -> &'static str {
        match self {
            Self::Missing(_) => "ACCESS_REVIEW_NOT_FOUND",
            Self::Exists(_) => "ACCESS_REVIEW_EXISTS",
            Self::ReviewersInvalid(_) => "REVIEWERS_INVALID",
            Self::DueOutOfRange { .. } => "DUE_OUT_OF_RANGE",
            Self::NothingToReview => "NOTHING_TO_REVIEW",
            Self::Full { .. } => "TOO_MANY",
            Self::Over { .. } => "ACCESS_REVIEW_CLOSED",
            Self::PastDue { .. } => "ACCESS_REVIEW_DUE",
            Self::NotReviewer { .. } => "NOT_REVIEWER",
            Self::OwnGrant { .. } => "OWN_GRANT",
            Self::NotReviewed { .. } => "GRANT_NOT_REVIEWED",
            Self::CertifiedAlready { .. } | Self::RevokedAlready { .. } => "DECIDED_ALREADY",
            Self::GrantOver(_) => "GRANT_ENDED",
        }
    }
}
