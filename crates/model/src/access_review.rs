//! Access reviews: periodic certification that each grant is still needed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use crate::name::AccessReviewId;
use crate::{Actor, GrantFilter, GrantId, Reason, Revision, Subject, Timestamp};

/// A campaign in which reviewers decide, by a due time, which of a set of grants to keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReview {
    /// The ID of the review within its tenant.
    pub id: AccessReviewId,
    /// Selects the grants under review: those that were live and matched when the review was created.
    pub filter: GrantFilter,
    /// The subjects that may decide.
    pub reviewers: BTreeSet<Subject>,
    /// The deadline for decisions.
    pub due: Timestamp,
    /// The outcome for grants that are undecided at the deadline.
    pub unanswered: ReviewOutcome,
    /// The reason for the review.
    pub reason: Option<Reason>,
    /// The actor that created the review.
    pub created_by: Actor,
    /// The creation time, by the leader's clock.
    pub created_at: Timestamp,
    /// The number of grants under review.
    pub grants: u32,
    /// The number of grants that reviewers have certified.
    pub kept: u32,
    /// The number of grants that reviewers have revoked.
    pub revoked: u32,
    /// The current state.
    pub state: AccessReviewState,
    /// The revision at which the review was created.
    pub created: Revision,
    /// The revision at which the review last changed.
    pub modified: Revision,
}

/// The state of an access review. Every state except [`Open`](AccessReviewState::Open) is final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessReviewState {
    /// Reviewers can record decisions.
    Open,
    /// The review has ended, and the undecided grants were kept or revoked.
    Completed {
        /// The time of completion.
        at: Timestamp,
        /// The actor that completed the review: the leader at the due time, or a caller that completed it early.
        by: Actor,
    },
    /// The review was cancelled. Recorded decisions remain in effect, and nothing else changes.
    Cancelled {
        /// The time of cancellation.
        at: Timestamp,
        /// The actor that cancelled the review.
        by: Actor,
    },
}

/// The review outcome for a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewOutcome {
    /// The grant is kept unchanged.
    Keep,
    /// The grant is revoked.
    Revoke,
}

/// A grant under an access review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewedGrant {
    /// The access review.
    pub review: AccessReviewId,
    /// The grant.
    pub grant: GrantId,
    /// The decision, if one was made.
    pub decision: Option<ReviewDecision>,
}

/// A reviewer's decision on a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewDecision {
    /// The outcome for the grant.
    pub fate: ReviewOutcome,
    /// The reviewer.
    pub by: Actor,
    /// The time of the decision.
    pub at: Timestamp,
    /// The reason for the decision.
    pub reason: Option<Reason>,
}

impl AccessReview {
    /// Returns whether the recorded state is open. The due time may already have passed.
    pub fn is_open(&self) -> bool {
        self.state == AccessReviewState::Open
    }

    /// Returns the number of undecided grants.
    pub fn undecided(&self) -> u32 {
        self.grants.saturating_sub(self.kept).saturating_sub(self.revoked)
    }
}

impl AccessReviewState {
    /// Returns the human-readable name of the state.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Completed { .. } => "completed",
            Self::Cancelled { .. } => "cancelled",
        }
    }
}
