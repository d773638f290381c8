//! Detects updates that make it easier to get a request approved.

use portcullis_model::{ApprovalRule, Policy, Step};

/// Returns whether `new` may approve a request that `old` would not. Conditions and groups are compared by name, so replacing one
/// counts as weakening.
pub(super) fn is_weaker(old: &Policy, new: &Policy) -> bool {
    let is_dropped = |old: &Option<String>, new: &Option<String>| old.is_some() && old != new;
    if is_dropped(&old.deny_if, &new.deny_if) || is_dropped(&old.require, &new.require) {
        return true;
    }
    if old.steps.is_empty() && old.approve_if.is_none() {
        return false;
    }
    let is_automatic = match &new.approve_if {
        Some(_) => new.approve_if != old.approve_if,
        None => new.steps.is_empty(),
    };
    is_automatic || new.emergency && !old.emergency || !completes(&new.steps, &old.steps)
}

/// Returns whether all reviews that complete `steps` also complete `others`. Each of those needs its own counterpart, in order.
pub(crate) fn completes(steps: &[Step], others: &[Step]) -> bool {
    let mut remaining = steps.iter();
    others.iter().all(|other| remaining.any(|step| implies(step, other)))
}

/// Returns whether every way to complete `new` also completes `old`, with no higher threshold for denials.
fn implies(new: &Step, old: &Step) -> bool {
    let is_as_strong = |new: &ApprovalRule, old: &ApprovalRule| {
        new.approvals >= old.approvals && new.denials <= old.denials && new.reviewers.is_subset(&old.reviewers)
    };
    new.alternatives.iter().all(|new| old.alternatives.iter().any(|old| is_as_strong(new, old)))
}
