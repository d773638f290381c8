//! Access reviews: reviewers certify or revoke each grant in a set.
//!
//! The set is fixed when the review is created, and a revocation takes effect in the commit that records the decision.
//! Undecided grants are handled once, by the command that completes the review. A caller issues it, or the leader does
//! at the deadline.
//!
//! INVARIANT: a grant that a review has revoked is never restored, and no reviewer decides on their own access.

mod complete;
mod create;
mod decide;
mod refusal;

use portcullis_model::{AccessReview, AccessReviewId};

pub use complete::{CompleteReview, EndReview, ReviewEnd};
pub use create::{CreateReview, Due};
pub use decide::{DecideReview, own_grants};
pub use refusal::Refusal;

use super::Put;
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State};

/// Returns a review that is still open. The deadline is checked against the command's clock, even if the leader has not
/// completed the review yet.
fn open<S: State>(context: &Context<'_, S>, id: &AccessReviewId) -> Result<AccessReview, Stop> {
    let review = context.state.access_review(context.tenant, id)?;
    let review = review.ok_or_else(|| refused(Refusal::Missing(id.clone())))?;
    if !review.is_open() {
        let state = review.state.name().to_owned();
        return Err(refused(Refusal::Over { review: review.id, state }));
    }
    if context.clock.latest() >= review.due {
        return Err(refused(Refusal::PastDue { review: review.id, due: review.due }));
    }
    Ok(review)
}

fn refused(refusal: Refusal) -> Stop {
    super::Refusal::from(refusal).into()
}

fn effect<S>(context: &Context<'_, S>, put: Put) -> Effect {
    Effect::Elevation { tenant: context.tenant.clone(), put }
}

/// Returns the updated review as the outcome, with the effect that stores it followed by `effects`.
fn decided<S>(context: &Context<'_, S>, review: AccessReview, effects: Vec<Effect>) -> Decided<Box<AccessReview>> {
    let review = Box::new(review);
    let put = effect(context, Put::AccessReview(review.clone()));
    (review, std::iter::once(put).chain(effects).collect())
}
