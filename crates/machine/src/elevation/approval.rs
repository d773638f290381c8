//! Computes a request's approval status from its reviews.

use portcullis_model::{AccessRequest, Entitlement, Review, Step, Subject, Verdict};

/// The approval status of a request.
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
pub(super) fn standing(steps: &[Step], reviews: &[Review]) -> ApprovalStatus {
    for (nth, step) in steps.iter().enumerate() {
        let count = |alternative: usize, verdict: Verdict| {
            let counts = |review: &&Review| {
                review.verdict == verdict
                    && review.step as usize == nth
                    && review.counts_for.iter().any(|for_this| *for_this as usize == alternative)
            };
            reviews.iter().filter(counts).count()
        };
        let alternatives = || step.alternatives.iter().enumerate();
        if alternatives().any(|(nth, one)| count(nth, Verdict::Deny) >= one.denials as usize) {
            return ApprovalStatus::Refused;
        }
        if !alternatives().any(|(nth, one)| count(nth, Verdict::Approve) >= one.approvals as usize) {
            return ApprovalStatus::Waits(nth);
        }
    }
    ApprovalStatus::Agreed
}

/// Returns the reviewers of the request's current step. There are none if the entitlement has changed since the request
/// was made, except for emergency access, which is reviewed regardless.
pub fn asked<'a>(request: &AccessRequest, entitlement: &'a Entitlement) -> impl Iterator<Item = &'a Subject> + use<'a> {
    let is_same = request.awaits_judgement() || entitlement.modified == request.entitlement_version;
    let steps = &entitlement.policy.steps;
    let step = match standing(steps, &request.reviews) {
        ApprovalStatus::Waits(nth) if request.is_open() && is_same => Some(&steps[nth]),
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
                counts_for: counts_for.split(',').map(|nth| nth.parse().unwrap()).collect(),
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
            assert_eq!(standing(&steps, &reviews(text)), expected, "{text}");
        }
        assert_eq!(standing(&[], &[]), ApprovalStatus::Agreed);
    }
}
