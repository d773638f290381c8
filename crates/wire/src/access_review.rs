//! Conversions between access reviews and their messages.

use portcullis_model::{AccessReview, AccessReviewState, GrantFilter, Reason, ReviewOutcome, ReviewedGrant};

use crate::error::FieldError;
use crate::from_model::{wire_actor, wire_timestamp};
use crate::v1;

/// Parses a review outcome for a grant. Returns `None` if it is unspecified.
pub fn fate(name: &str, given: i32) -> Result<Option<ReviewOutcome>, FieldError> {
    match v1::Fate::try_from(given) {
        Ok(v1::Fate::Unspecified) => Ok(None),
        Ok(v1::Fate::Keep) => Ok(Some(ReviewOutcome::Keep)),
        Ok(v1::Fate::Revoke) => Ok(Some(ReviewOutcome::Revoke)),
        Err(_) => Err(FieldError::new(name, format!("`{given}` is not a valid review outcome: see `Fate`"))),
    }
}

/// Parses an access review state filter. Returns `None` if it is unspecified.
pub fn wanted_review_state(given: i32) -> Result<Option<v1::access_review::State>, FieldError> {
    use v1::access_review::State;
    match State::try_from(given) {
        Ok(State::Unspecified) => Ok(None),
        Ok(state) => Ok(Some(state)),
        Err(_) => Err(FieldError::new("state", format!("`{given}` is not a valid state: see `AccessReview`"))),
    }
}

fn wire_fate(fate: ReviewOutcome) -> v1::Fate {
    match fate {
        ReviewOutcome::Keep => v1::Fate::Keep,
        ReviewOutcome::Revoke => v1::Fate::Revoke,
    }
}

fn wire_reason(reason: Option<&Reason>) -> String {
    reason.map_or_default(ToString::to_string)
}

/// Converts an access review to its message.
pub fn wire_access_review(review: &AccessReview) -> v1::AccessReview {
    use v1::access_review::State;
    let (state, closed) = match &review.state {
        AccessReviewState::Open => (State::Open, None),
        AccessReviewState::Completed { at, by } => (State::Completed, Some((at, by))),
        AccessReviewState::Cancelled { at, by } => (State::Cancelled, Some((at, by))),
    };
    let GrantFilter { subject, role, scope } = &review.filter;
    v1::AccessReview {
        id: review.id.to_string(),
        filter: Some(v1::GrantFilter {
            subject: subject.as_ref().map_or_default(ToString::to_string),
            role: role.as_ref().map_or_default(ToString::to_string),
            scope: scope.as_ref().map_or_default(ToString::to_string),
            ..v1::GrantFilter::default()
        }),
        reviewers: review.reviewers.iter().map(ToString::to_string).collect(),
        due: Some(wire_timestamp(review.due)),
        unanswered: wire_fate(review.unanswered).into(),
        reason: wire_reason(review.reason.as_ref()),
        created_by: Some(wire_actor(&review.created_by)),
        created_at: Some(wire_timestamp(review.created_at)),
        grants: review.grants,
        certified: review.kept,
        revoked: review.revoked,
        state: state.into(),
        closed_by: closed.map(|(_, by)| wire_actor(by)),
        closed_at: closed.map(|(at, _)| wire_timestamp(*at)),
        created_revision: review.created.0,
        modified_revision: review.modified.0,
    }
}

/// Converts a grant under review and its decision, if any, to a message.
pub fn wire_reviewed_grant(item: &ReviewedGrant, grant: v1::Grant) -> v1::ReviewedGrant {
    let Some(decision) = &item.decision else {
        return v1::ReviewedGrant { grant: Some(grant), ..v1::ReviewedGrant::default() };
    };
    v1::ReviewedGrant {
        grant: Some(grant),
        decision: wire_fate(decision.fate).into(),
        decided_by: Some(wire_actor(&decision.by)),
        decided_at: Some(wire_timestamp(decision.at)),
        reason: wire_reason(decision.reason.as_ref()),
    }
}
