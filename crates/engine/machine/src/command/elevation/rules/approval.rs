//! Whether a live grant has the approval that its changed entitlement requires.

use portcullis_model::{Policy, RequestState, Review, Verdict};

use super::{Case, is_automatic};
use crate::command::Stop;
use crate::elevation::approval::{ApprovalStatus, approval_status, unapproved_step};
use crate::elevation::review::matching_rules;
use crate::elevation::weakening;
use crate::{State, since};

impl<S: State> Case<'_, '_, S> {
    pub(super) fn is_still_approved(&self, covered_by: Option<&Policy>) -> Result<bool, Stop> {
        let policy = &self.entitlement.policy;
        Ok(policy.emergency
            || covered_by.is_some_and(|old| self.keeps_rules_of(old))
            || is_automatic(self.context, policy, self.request, self.start())?
            || self.reviews_suffice()?)
    }

    /// Returns whether every rule of the old policy that may have approved the grant is unchanged.
    fn keeps_rules_of(&self, old: &Policy) -> bool {
        let new = &self.entitlement.policy;
        if self.is_unchanged(|policy| (&policy.steps, &policy.approve_if, policy.emergency)) {
            return true;
        }
        if self.context.version < since::LATEST_APPROVAL {
            return !weakening::is_weaker(new, old);
        }
        let was_automatic = self.request.reviews.is_empty() && self.request.state != RequestState::Pending;
        !old.emergency
            && match old.approve_if {
                Some(_) => old.approve_if == new.approve_if && was_automatic,
                None => !old.steps.is_empty() && old.steps == new.steps,
            }
    }

    /// Returns whether the request's reviewers would complete the entitlement's steps if they responded again, in order.
    fn reviews_suffice(&self) -> Result<bool, Stop> {
        let steps = &self.entitlement.policy.steps;
        let counts_denials = self.context.version >= since::LATEST_APPROVAL;
        let mut counted = Vec::new();
        for review in self.request.reviews.iter().filter(|review| counts_denials || review.verdict == Verdict::Approve)
        {
            if let Some((index, step)) = unapproved_step(steps, &counted).and_then(|index| (0..).zip(steps).nth(index))
            {
                let counts_for = matching_rules(self.context, review.by.person(), Some(step))?;
                counted.push(Review { step: index, counts_for, ..review.clone() });
            }
        }
        let is_denied = counts_denials && approval_status(steps, &counted) == ApprovalStatus::Refused;
        Ok(!steps.is_empty() && unapproved_step(steps, &counted).is_none() && !is_denied)
    }
}
