//! Checks that a history is possible if every check sees every write that was acknowledged before it on any node.
//!
//! For each grant, there must be no allow after a revocation has returned, and no denial between the return of the
//! grant and the first call to revoke it. Reads must also be monotonic: a change that one check has observed is
//! observed by every check invoked later. A time-limited grant may start late and end early by the clock error bound,
//! but is never allowed outside its window.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{Call, History, Key, Operation, Outcome, Window};

/// A decision that must not have been returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// A description of the violation.
    pub what: String,
    /// The calls that contradict each other. The incorrect one is last.
    pub calls: Vec<Call>,
}

/// How close a history came to a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Margin {
    /// The shortest time from the invocation of an allowed check to the return of a later revocation.
    pub smallest: Option<Duration>,
}

/// Returns all violations in a history, and its margin.
pub fn check(history: &History) -> (Vec<Violation>, Margin) {
    let mut by_key: BTreeMap<Key, Vec<&Call>> = BTreeMap::new();
    for call in &history.calls {
        by_key.entry(call.key).or_default().push(call);
    }
    let (mut violations, mut margin) = (Vec::new(), Margin::default());
    for calls in by_key.values() {
        check_grant(calls, &mut violations, &mut margin);
    }
    (violations, margin)
}

fn check_grant(calls: &[&Call], violations: &mut Vec<Violation>, margin: &mut Margin) {
    let writes = |asked: Operation| calls.iter().copied().filter(move |call| call.asked == asked);
    let done = |asked: Operation| writes(asked).filter(|call| call.outcome == Outcome::Done);
    let granted = done(Operation::Grant).min_by_key(|call| call.returned);
    let grants =
        |call: &&Call| matches!(call.asked, Operation::Grant | Operation::GrantEarly | Operation::GrantTimed(_));
    let granting = calls.iter().copied().filter(grants).map(|call| call.invoked).min();
    let window =
        calls.iter().find_map(|call| if let Operation::GrantTimed(window) = call.asked { Some(window) } else { None });
    let revoked = done(Operation::Revoke).min_by_key(|call| call.returned);
    // A revocation with an unknown outcome may take effect any time after its invocation. A failed one never does.
    let revoking =
        writes(Operation::Revoke).filter(|call| call.outcome != Outcome::Nothing).map(|call| call.invoked).min();

    let answers: Vec<&Call> = calls.iter().copied().filter(|call| allowed(call).is_some()).collect();
    // The earliest check that observed the grant, and the earliest that observed its removal.
    let shows = |call: &&&Call, allow: bool| allowed(call) == Some(allow);
    let shown_granted = answers.iter().filter(|call| shows(call, true)).min_by_key(|call| call.returned);
    let first = [granted, shown_granted.copied()].into_iter().flatten().filter_map(|call| call.returned).min();
    let came = |call: &&&Call| first.is_some_and(|first| first < call.invoked);
    let is_plain = |call: &&&Call| call.asked == Operation::Check;
    let gone = answers.iter().filter(is_plain).filter(|call| shows(call, false)).filter(came);
    let shown_revoked = gone.min_by_key(|call| call.returned);
    let mut wrong = |what: &'static str, before: Option<&Call>, answer: &Call| {
        violations
            .push(Violation { what: what.to_owned(), calls: before.into_iter().chain([answer]).copied().collect() });
    };
    let is_before = |call: &Call, answer: &Call| call.returned < Some(answer.invoked);

    for answer in answers.iter().filter(|call| shows(call, true)) {
        if let Some(Window { start_ms, end_ms }) = window {
            if answer.returned < Some(Duration::from_millis(start_ms)) {
                wrong("an allow before its start", None, answer);
            }
            if answer.invoked >= Duration::from_millis(end_ms) {
                wrong("an allow after its end", None, answer);
            }
        }
        if granting.is_none_or(|granting| answer.returned < Some(granting)) {
            wrong("an allow before anybody granted", None, answer);
        }
        if let Some(revoked) = revoked {
            if is_before(revoked, answer) {
                wrong("an allow after the revocation returned", Some(revoked), answer);
            }
            let close = revoked.returned.unwrap_or_default().checked_sub(answer.invoked);
            margin.smallest = [margin.smallest, close].into_iter().flatten().min();
        }
        if let Some(observed) = shown_revoked.filter(|observed| is_before(observed, answer)) {
            let what = if window.is_some() {
                "an allow after another check had shown the end"
            } else {
                "an allow after another check had shown the revocation"
            };
            wrong(what, Some(observed), answer);
        }
    }
    for answer in answers.iter().filter(is_plain).filter(|call| shows(call, false)) {
        // A time-limited grant may be denied at any time, since it may start late and end early.
        if window.is_some() || revoking.is_some_and(|revoking| answer.returned >= Some(revoking)) {
            continue;
        }
        if let Some(granted) = granted.filter(|granted| is_before(granted, answer)) {
            wrong("a denial after the grant returned", Some(granted), answer);
        }
        if let Some(observed) = shown_granted.filter(|observed| is_before(observed, answer)) {
            wrong("a denial after another check had shown the grant", Some(observed), answer);
        }
    }
}

/// Returns whether a check was allowed; `None` if the call returned no decision or is not a check.
fn allowed(call: &Call) -> Option<bool> {
    match call.outcome {
        Outcome::Allow(_) => Some(true),
        Outcome::Deny(_) => Some(false),
        Outcome::Unknown | Outcome::Done | Outcome::Nothing => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::By;

    const ALLOW: Outcome = Outcome::Allow(By::Lease);
    const DENY: Outcome = Outcome::Deny(By::Lease);

    /// Returns the violations in calls given as operation, invocation and return times in milliseconds, and outcome.
    fn found(calls: &[(Operation, u64, u64, Outcome)]) -> Vec<String> {
        let mut history = History::default();
        for (asked, invoked, returned, outcome) in calls {
            let place = history.begin(1, Key(1), *asked, Duration::from_millis(*invoked));
            history.end(place, *outcome, Duration::from_millis(*returned));
        }
        check(&history).0.into_iter().map(|violation| violation.what).collect()
    }

    const GRANT: (Operation, u64, u64, Outcome) = (Operation::Grant, 0, 10, Outcome::Done);
    const REVOKE: (Operation, u64, u64, Outcome) = (Operation::Revoke, 50, 60, Outcome::Done);

    #[test]
    fn valid_histories_pass() {
        let check = Operation::Check;
        assert!(
            found(&[GRANT, REVOKE, (check, 20, 21, ALLOW), (check, 60, 61, ALLOW), (check, 61, 62, DENY)]).is_empty()
        );
        assert!(found(&[GRANT, REVOKE, (check, 52, 53, DENY), (check, 40, 55, ALLOW), (check, 1, 2, DENY)]).is_empty());
        assert!(found(&[GRANT, (Operation::CheckClosed, 20, 21, DENY), (check, 30, 31, ALLOW)]).is_empty());
        let unknown = (Operation::Revoke, 30, 35, Outcome::Unknown);
        assert!(found(&[GRANT, unknown, (check, 40, 41, ALLOW), (check, 42, 43, DENY)]).is_empty());
    }

    #[test]
    fn stale_allows_are_found() {
        let check = Operation::Check;
        assert_eq!(found(&[GRANT, REVOKE, (check, 61, 62, ALLOW)]), ["an allow after the revocation returned"]);
        let back = [GRANT, REVOKE, (check, 51, 52, DENY), (check, 53, 54, ALLOW)];
        assert_eq!(found(&back), ["an allow after another check had shown the revocation"]);
        let closed = [GRANT, REVOKE, (Operation::CheckClosed, 61, 62, ALLOW)];
        assert_eq!(found(&closed), ["an allow after the revocation returned"]);
        assert_eq!(found(&[(check, 5, 6, ALLOW)]), ["an allow before anybody granted"]);
    }

    #[test]
    fn stale_denials_are_found() {
        let check = Operation::Check;
        assert_eq!(found(&[GRANT, REVOKE, (check, 20, 21, DENY)]), ["a denial after the grant returned"]);
        let failed = (Operation::Revoke, 15, 16, Outcome::Nothing);
        assert_eq!(found(&[GRANT, failed, (check, 20, 21, DENY)]), ["a denial after the grant returned"]);
        let unknown = (Operation::Grant, 0, 90, Outcome::Unknown);
        let back = [unknown, (check, 20, 21, ALLOW), (check, 30, 31, DENY)];
        assert_eq!(found(&back), ["a denial after another check had shown the grant"]);
    }

    #[test]
    fn a_quorum_acknowledged_grant_may_be_denied_until_it_is_observed() {
        let (check, early) = (Operation::Check, (Operation::GrantEarly, 0, 10, Outcome::Done));
        assert!(found(&[early, (check, 20, 21, DENY), (check, 22, 23, ALLOW)]).is_empty());
        let back = [early, (check, 20, 21, ALLOW), (check, 22, 23, DENY)];
        assert_eq!(found(&back), ["a denial after another check had shown the grant"]);
        let again = [early, REVOKE, (check, 20, 21, ALLOW), (check, 51, 52, DENY), (check, 53, 54, ALLOW)];
        assert_eq!(found(&again), ["an allow after another check had shown the revocation"]);
    }

    #[test]
    fn a_timed_grant_is_allowed_only_within_its_window_and_never_after_it_ends() {
        let (check, timed) = (Operation::Check, Operation::GrantTimed(Window { start_ms: 20, end_ms: 50 }));
        let granted = (timed, 0, 5, Outcome::Done);
        let within =
            [granted, (check, 10, 11, DENY), (check, 19, 20, ALLOW), (check, 40, 60, ALLOW), (check, 41, 61, DENY)];
        assert!(found(&within).is_empty());
        assert_eq!(found(&[granted, (check, 18, 19, ALLOW)]), ["an allow before its start"]);
        assert_eq!(found(&[granted, (check, 50, 51, ALLOW)]), ["an allow after its end"]);
        let back = [granted, (check, 25, 26, ALLOW), (check, 40, 41, DENY), (check, 42, 43, ALLOW)];
        assert_eq!(found(&back), ["an allow after another check had shown the end"]);
    }

    #[test]
    fn the_margin_is_the_closest_allow() {
        let mut history = History::default();
        for (asked, invoked, returned, outcome) in [GRANT, REVOKE, (Operation::Check, 57, 58, ALLOW)] {
            let place = history.begin(1, Key(1), asked, Duration::from_millis(invoked));
            history.end(place, outcome, Duration::from_millis(returned));
        }
        assert_eq!(check(&history).1.smallest, Some(Duration::from_millis(3)));
    }
}
