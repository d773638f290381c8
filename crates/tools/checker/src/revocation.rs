//! Checks the revocation guarantee: once a revocation returns, no node allows.
//!
//! For every allow, no revocation of its grant may have returned before the check was invoked, and no node may have
//! returned a deny that revealed the revocation. The allow is valid if a grant could have taken effect after that
//! revocation, so that is tested first. A grant with an unknown outcome can take effect at any time until an allow
//! shows that it has, because a write takes effect only once.

use std::collections::BTreeMap;

use crate::{Action, Answer, Key, Operation};

/// An allow that violates the guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrongAllow<'a> {
    /// It returned before any grant was invoked.
    BeforeGrant {
        /// The allowed check.
        allow: &'a Operation,
    },
    /// It was invoked after the revocation had returned.
    AfterRevoke {
        revoke: &'a Operation,
        /// The allowed check.
        allow: &'a Operation,
    },
    /// It was invoked after another check had observed the revocation.
    AfterDeny {
        /// The denied check.
        deny: &'a Operation,
        allow: &'a Operation,
    },
}

/// How close the history came to a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Margin {
    /// The shortest time, in microseconds, between the invocation of an allowed check and the return of a later
    /// revocation.
    pub smallest_us: Option<u64>,
}

/// Returns the invalid allows and the margin of the valid ones.
pub fn check<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> (Vec<WrongAllow<'a>>, Margin) {
    let mut by_key: BTreeMap<Key, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        by_key.entry(operation.key).or_default().push(operation);
    }
    let mut wrong = Vec::new();
    let mut margin = Margin::default();
    for operations in by_key.values() {
        let grant = Grant::of(operations);
        for allow in operations.iter().copied().filter(|operation| operation.is_check_answered(Answer::Allow)) {
            wrong.extend(grant.wrong_about(allow));
            margin.smallest_us = [margin.smallest_us, grant.margin_us(allow)].into_iter().flatten().min();
        }
    }
    (wrong, margin)
}

/// The operations on one grant, by kind.
struct Grant<'a> {
    /// Grants that took effect or may have, each with the latest time at which it did.
    grants: Vec<(&'a Operation, u64)>,
    /// Revocations that returned.
    revoked: Vec<&'a Operation>,
    denials: Vec<&'a Operation>,
}

impl<'a> Grant<'a> {
    fn of(operations: &[&'a Operation]) -> Self {
        let all = |predicate: fn(&Operation) -> bool| {
            operations.iter().copied().filter(move |operation| predicate(operation))
        };
        let grants: Vec<&Operation> =
            all(|operation| operation.action == Action::Grant && operation.may_have_written()).collect();
        // With two grants, an allow does not show which one took effect.
        let shown_us = if grants.len() == 1 {
            all(|operation| operation.is_check_answered(Answer::Allow)).map(Operation::until_us).min()
        } else {
            None
        };
        let until_us = |grant: &Operation| shown_us.unwrap_or(u64::MAX).min(grant.until_us());
        Self {
            grants: grants.into_iter().map(|grant| (grant, until_us(grant))).collect(),
            revoked: all(|operation| operation.action == Action::Revoke && operation.answer().is_some()).collect(),
            denials: all(|operation| operation.is_check_answered(Answer::Deny)).collect(),
        }
    }

    fn wrong_about(&self, allow: &'a Operation) -> Option<WrongAllow<'a>> {
        let mut reasons = self.reasons(allow).peekable();
        if reasons.peek().is_none() {
            return Some(WrongAllow::BeforeGrant { allow });
        }
        let latest_us = reasons.map(|(_, until_us)| *until_us).max().unwrap_or_default();
        // Every candidate grant took effect before `end` was invoked.
        let ends = |end: &&&Operation| end.completed_us < allow.invoked_us && latest_us < end.invoked_us;
        if let Some(revoke) = self.revoked.iter().find(ends) {
            return Some(WrongAllow::AfterRevoke { revoke, allow });
        }
        self.denials.iter().find(ends).map(|deny| WrongAllow::AfterDeny { deny, allow })
    }

    /// Returns the grants that could explain an allow.
    fn reasons(&self, allow: &Operation) -> impl Iterator<Item = &(&'a Operation, u64)> {
        let completed_us = allow.completed_us;
        self.grants.iter().filter(move |(grant, _)| grant.invoked_us <= completed_us)
    }

    fn margin_us(&self, allow: &Operation) -> Option<u64> {
        let margins = self.revoked.iter().filter_map(|revoked| revoked.completed_us.checked_sub(allow.invoked_us));
        margins.min()
    }
}
