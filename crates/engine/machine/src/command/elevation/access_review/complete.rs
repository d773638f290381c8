use portcullis_model::{
    AccessReview, AccessReviewId, AccessReviewState, Grant, GrantFilter, Reason, ReviewOutcome, Revision, TenantId,
};
use serde::{Deserialize, Serialize};

use super::{decided, open};
use crate::command::{Context, Decided, Stop, revoke};
use crate::invariant::{administrators, rights};
use crate::{Effect, State, Touch, WriteSet};

/// Ends a review before it is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndReview {
    pub review: AccessReviewId,
    pub how: ReviewEnd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewEnd {
    /// Completes it as if it were due now.
    Complete,
    /// Cancels it. Undecided grants are kept, whatever the review's default outcome.
    Cancel,
}

/// Completes a review that is due. Proposed by the leader in the `system` tenant, one command per review, because each
/// may revoke thousands of grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteReview {
    pub tenant: TenantId,
    pub id: AccessReviewId,
    /// The review's modification revision as the leader read it.
    pub version: Revision,
    /// The review's filter, which bounds the grants that it may revoke.
    pub filter: GrantFilter,
}

impl EndReview {
    /// Completion covers all grants, because the undecided ones are known only at apply time.
    pub(in crate::command::elevation) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        match self.how {
            ReviewEnd::Complete => WriteSet {
                may_add: Vec::new(),
                may_remove: vec![Touch::Grants(tenant.clone(), GrantFilter::default())],
            },
            ReviewEnd::Cancel => WriteSet::default(),
        }
    }

    pub(in crate::command::elevation) fn decide<S: State>(
        &self,
        context: &Context<'_, S>,
    ) -> Result<Decided<Box<AccessReview>>, Stop> {
        let mut review = open(context, &self.review)?;
        if self.how == ReviewEnd::Complete {
            return complete(context, review);
        }
        review.state = AccessReviewState::Cancelled { at: context.clock.reading, by: context.actor.clone() };
        review.modified = context.revision;
        Ok(decided(context, review, Vec::new()))
    }
}

impl CompleteReview {
    pub(in crate::command::elevation) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let touch = Touch::Grants(self.tenant.clone(), self.filter.clone());
        WriteSet { may_add: Vec::new(), may_remove: vec![touch] }
    }

    pub(in crate::command::elevation) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let review = context.state.access_review(&self.tenant, &self.id)?;
        let is_due = |review: &AccessReview| {
            review.is_open() && review.modified == self.version && context.clock.earliest() >= review.due
        };
        match review.filter(is_due) {
            Some(review) => {
                let (_, effects) = complete(&Context { tenant: &self.tenant, ..*context }, review)?;
                Ok(((), effects))
            }
            None => Ok(((), Vec::new())),
        }
    }
}

fn complete<S: State>(context: &Context<'_, S>, mut review: AccessReview) -> Result<Decided<Box<AccessReview>>, Stop> {
    let revoked = match review.unanswered {
        ReviewOutcome::Keep => Vec::new(),
        ReviewOutcome::Revoke => revoke_unanswered(context, &review)?,
    };
    review.state = AccessReviewState::Completed { at: context.clock.reading, by: context.actor.clone() };
    review.modified = context.revision;
    Ok(decided(context, review, revoked))
}

fn revoke_unanswered<S: State>(context: &Context<'_, S>, review: &AccessReview) -> Result<Vec<Effect>, Stop> {
    let Context { state, tenant, .. } = context;
    // A grant past its end time expired and must not be recorded as revoked, even if its expiry is not recorded yet.
    let holds =
        |grant: &Grant| grant.state.is_live() && grant.window.end.is_none_or(|end| context.clock.earliest() < end);
    let mut live = Vec::new();
    for item in state.reviewed_grants(tenant, &review.id)? {
        if item.decision.is_none() {
            live.extend(state.grant(tenant, &item.grant)?.filter(holds));
        }
    }
    let reason = Reason::new(&format!("{} {}", crate::old_rules::wording::UNDECIDED.text(context.version), review.id));
    let reason = reason.expect("INVARIANT: an id is short, and text");
    let context = Context { reason: Some(&reason), ..*context };
    let (_, effects) = revoke(&context, live.clone());
    match rights::check_last_administrator(&context, &effects) {
        Ok(()) if !administrators::loses_last_key(&context, &effects)? => Ok(effects),
        // No administrator would be left to undo the revocations.
        Ok(()) | Err(Stop::Refused(_)) => {
            live.retain(|grant| !rights::is_lasting(grant));
            administrators::spare_keys(&context, &mut live)?;
            Ok(revoke(&context, live).1)
        }
        Err(unreadable) => Err(unreadable),
    }
}
