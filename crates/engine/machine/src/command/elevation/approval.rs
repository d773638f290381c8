//! Computes a request's approval status from its reviews.

use portcullis_model::{AccessRequest, Entitlement, Review, Step, Subject, Verdict};

use super::RequestTerms;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApprovalStatus {
    /// Waiting at this zero-based step.
    Waits(usize),
    /// Every step is approved.
    Agreed,
    /// A denial threshold was reached.
    Refused,
}

/// Evaluates the steps in order. A review applies only to the step at which it was given. Reaching the denial threshold
/// of any approval rule denies the request, regardless of the other rules.
pub(super) fn approval_status(steps: &[Step], reviews: &[Review]) -> ApprovalStatus {
    let waits = unapproved_step(steps, reviews);
    let mut reached = steps.iter().enumerate().take(waits.map_or(steps.len(), |index| index + 1));
    if reached.any(|(index, step)| has_enough(index, step, reviews, Verdict::Deny)) {
        return ApprovalStatus::Refused;
    }
    waits.map_or(ApprovalStatus::Agreed, ApprovalStatus::Waits)
}

/// Returns the first step that lacks approvals, whatever the denials.
pub(super) fn unapproved_step(steps: &[Step], reviews: &[Review]) -> Option<usize> {
    steps.iter().enumerate().position(|(index, step)| !has_enough(index, step, reviews, Verdict::Approve))
}

pub(crate) fn is_undecided(steps: &[Step], reviews: &[Review]) -> bool {
    matches!(approval_status(steps, reviews), ApprovalStatus::Waits(_))
}

/// Returns whether the reviews with a verdict reach the threshold of any approval rule of the step at position `index`.
fn has_enough(index: usize, step: &Step, reviews: &[Review], verdict: Verdict) -> bool {
    (0..).zip(&step.alternatives).any(|(position, rule)| {
        let counts = |review: &&Review| {
            review.verdict == verdict && review.step as usize == index && review.counts_for.contains(&position)
        };
        let threshold = match verdict {
            Verdict::Approve => rule.approvals,
            Verdict::Deny => rule.denials,
        };
        reviews.iter().filter(counts).count() >= threshold as usize
    })
}

/// Returns the steps by which a request is reviewed. There are none if the entitlement has changed since the request was made,
/// except for emergency access. That keeps its steps or, if they were replaced before cluster version 10, takes the current ones.
pub(super) fn steps_of<'a>(
    request: &AccessRequest,
    entitlement: Option<&'a Entitlement>,
    terms: Option<&'a RequestTerms>,
) -> &'a [Step] {
    let kept = if request.awaits_judgement() { terms.and_then(|terms| terms.approval.as_ref()) } else { None };
    let current = entitlement.filter(|one| request.awaits_judgement() || one.modified == request.entitlement_version);
    kept.map(|rules| rules.steps.as_slice()).or(current.map(|one| one.policy.steps.as_slice())).unwrap_or_default()
}

/// Returns the reviewers of an open request's current step.
pub fn current_reviewers<'a>(
    request: &AccessRequest,
    entitlement: Option<&'a Entitlement>,
    terms: Option<&'a RequestTerms>,
) -> impl Iterator<Item = &'a Subject> + use<'a> {
    let steps = steps_of(request, entitlement, terms);
    let step = match approval_status(steps, &request.reviews) {
        ApprovalStatus::Waits(index) if request.is_open() => steps.get(index),
        ApprovalStatus::Waits(_) | ApprovalStatus::Agreed | ApprovalStatus::Refused => None,
    };
    step.into_iter().flat_map(|step| &step.alternatives).flat_map(|one| &one.reviewers)
}

#[cfg(test)]
mod tests {
    use portcullis_model::{Actor, Timestamp, Verified};

    use super::*;

    /// Parses reviews: `a0:0,1` is an approval at step 0 that matches its first two rules, and `d` is a denial.
    fn reviews(text: &str) -> Vec<Review> {
        let review = |word: &str| {
            let (verdict, rest) = word.split_at(1);
            let (step, counts_for) = rest.split_once(':').unwrap();
            Review {
                by: Actor { caller: "user:a".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed },
                at: Timestamp(0),
                verdict: if verdict == "a" { Verdict::Approve } else { Verdict::Deny },
                reason: None,
                step: step.parse().unwrap(),
                counts_for: counts_for.split(',').map(|index| index.parse().unwrap()).collect(),
                shortened: false,
            }
        };
        text.split_whitespace().map(review).collect()
    }

    #[test]
    fn steps_run_in_order_and_denials_take_precedence() {
        let steps =
            ["2 of group:a#member or 1 of user:b", "1 of group:c#member deny 2"].map(|step| step.parse().unwrap());
        for (text, expected) in [
            ("", ApprovalStatus::Waits(0)),
            ("a0:0", ApprovalStatus::Waits(0)),
            ("a0:0 a0:0", ApprovalStatus::Waits(1)),
            ("a0:1", ApprovalStatus::Waits(1)),
            ("a0:0,1", ApprovalStatus::Waits(1)),
            ("d0:0", ApprovalStatus::Refused),
            ("a0:1 d0:0", ApprovalStatus::Refused),
            ("a0:1 d1:0", ApprovalStatus::Waits(1)),
            ("a0:1 d1:0 d1:0", ApprovalStatus::Refused),
            ("a0:1 a1:0", ApprovalStatus::Agreed),
            ("a0:1 a1:0 d1:0 d1:0", ApprovalStatus::Refused),
        ] {
            assert_eq!(approval_status(&steps, &reviews(text)), expected, "{text}");
        }
        assert_eq!(approval_status(&[], &[]), ApprovalStatus::Agreed);
    }
}
