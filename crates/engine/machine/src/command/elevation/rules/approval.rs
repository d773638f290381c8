//! Whether a live grant has the approval that its changed entitlement requires.

use portcullis_model::{AccessRequest, Policy, Review, Verdict};

use super::{Case, is_automatic};
use crate::command::Stop;
use crate::elevation::approval::{ApprovalStatus, approval_status, unapproved_step};
use crate::elevation::review::matching_rules;
use crate::elevation::weakening;
use crate::{State, old_rules};

impl<S: State> Case<'_, '_, S> {
    pub(super) fn is_still_approved(
        &self,
        approval: &AccessRequest,
        covered_by: Option<&Policy>,
    ) -> Result<bool, Stop> {
        let policy = &self.entitlement.policy;
        let request = AccessRequest { duration_ms: self.request.duration_ms, ..approval.clone() };
        Ok(policy.emergency
            || covered_by.is_some_and(|old| self.keeps_rules_of(old, &approval.reviews))
            || is_automatic(self.context, policy, &request, self.start())?
            || self.reviews_suffice(&approval.reviews)?)
    }

    /// Returns whether every rule of the old policy that may have approved the grant is unchanged or wider. Testing such a rule
    /// again could fail only because groups, risk scores or the time have changed.
    fn keeps_rules_of(&self, old: &Policy, reviews: &[Review]) -> bool {
        let new = &self.entitlement.policy;
        if self.is_unchanged(|policy| (&policy.steps, &policy.approve_if, policy.emergency)) {
            return true;
        }
        if self.context.version < old_rules::LATEST_APPROVAL {
            return !weakening::is_weaker(new, old);
        }
        let keeps_steps = !new.steps.is_empty() && weakening::completes(&old.steps, &new.steps);
        !old.emergency
            && match old.approve_if {
                Some(_) => {
                    old.approve_if == new.approve_if && (keeps_steps || old.steps.is_empty() || reviews.is_empty())
                }
                None => keeps_steps,
            }
    }

    /// Returns whether the reviewers would complete the entitlement's steps if they responded again, in order.
    fn reviews_suffice(&self, reviews: &[Review]) -> Result<bool, Stop> {
        let steps = &self.entitlement.policy.steps;
        let counts_denials = self.context.version >= old_rules::LATEST_APPROVAL;
        let mut reviews: Vec<&Review> = reviews.iter().collect();
        if counts_denials {
            // A step that was reopened has reviews after those of later steps.
            reviews.sort_by_key(|review| review.step);
        } else {
            reviews.retain(|review| review.verdict == Verdict::Approve);
        }
        let mut counted = Vec::new();
        for review in reviews {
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
