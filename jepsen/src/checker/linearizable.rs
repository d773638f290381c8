//! Checks linearizability: there is a total order in which each operation takes effect between its invocation and its
//! return.
//!
//! Each grant is modeled as a boolean register. The search is done by `porcupine-rs` and ignores revisions. An
//! operation with an unknown outcome never returns, so the search may place it anywhere after its invocation; placing
//! it last is equivalent to it never taking effect.
//!
//! A check is omitted if its interval contains that of another check with the same decision, because it can always be
//! placed next to that one. Many clients check few grants, and a search over hundreds of concurrent checks would not
//! finish.

use std::collections::BTreeSet;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, check_operations_timeout};

use crate::history::{Action, Answer, History, Key, Operation};

use super::{Checker, Findings, Rule, Violation, wrong};

/// The checker.
pub const CHECKER: Checker = Checker { name: "order", what: "the operations on each grant are linearizable", analyse };
/// The search timeout per grant.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of the search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Searched {
    /// Grants whose operations are not linearizable.
    pub violations: Vec<Violation>,
    /// Grants for which the search timed out.
    pub undecided: Vec<Key>,
    /// The number of grants checked.
    pub keys: usize,
}

fn analyse(history: &History) -> Findings {
    let Searched { violations, undecided, keys } = check(history);
    let slow = |key: &Key| format!("the linearizability search for grant {key} timed out");
    let (doubts, facts) =
        (undecided.iter().map(slow).collect(), vec![format!("{keys} grants checked for linearizability")]);
    Findings { violations, doubts, facts, ..Findings::default() }
}

/// Searches for a linearization of each grant's operations.
pub fn check(history: &History) -> Searched {
    let by_key = history.by_key();
    let mut searched = Searched { keys: by_key.len(), ..Searched::default() };
    for (key, operations) in by_key {
        match check_operations_timeout::<Register>(&register(&operations), SEARCH_TIMEOUT) {
            CheckResult::Ok => {}
            CheckResult::Unknown => searched.undecided.push(key),
            CheckResult::Illegal => searched.violations.push(wrong(Rule::Linearizable, &shortest(&operations))),
        }
    }
    searched
}

/// A grant, modeled as a boolean register.
#[derive(Clone, Debug)]
struct Register;

/// An operation on the register.
#[derive(Clone, Copy, Debug)]
enum RegisterOp {
    Write(bool),
    Read(bool),
}

impl Model for Register {
    type State = bool;
    type Op = RegisterOp;
    type Metadata = ();

    fn init() -> bool {
        false
    }

    fn step(state: &bool, step: &RegisterOp) -> (bool, bool) {
        match *step {
            RegisterOp::Write(value) => (true, value),
            RegisterOp::Read(value) => (value == *state, *state),
        }
    }
}

/// Returns the operations that constrain the order: writes that may have taken effect, and checks that got a decision.
fn register(operations: &[&Operation]) -> Vec<porcupine_rs::Operation<Register>> {
    let known = operations.iter().filter_map(|operation| {
        let step = match (operation.action, operation.answer()) {
            (Action::Grant, _) if operation.may_have_written() => RegisterOp::Write(true),
            (Action::Revoke, _) if operation.may_have_written() => RegisterOp::Write(false),
            (Action::Check, Some(Answer::Allow)) => RegisterOp::Read(true),
            (Action::Check, Some(Answer::Deny)) => RegisterOp::Read(false),
            (Action::Grant | Action::Revoke | Action::Check, _) => return None,
        };
        Some((step, *operation))
    });
    let known: Vec<(RegisterOp, &Operation)> = known.collect();
    let is_needed = needed(&known);
    let kept = known.into_iter().zip(is_needed).filter(|(_, is_needed)| *is_needed).map(|((step, operation), _)| {
        porcupine_rs::Operation {
            client_id: Some(operation.client),
            call_time: time(operation.invoked_us),
            return_time: time(operation.until_us()),
            op: step,
            metadata: None,
        }
    });
    kept.collect()
}

/// Returns, for each operation, false if it is a check that contains another with the same decision. The input is
/// sorted by invocation time.
fn needed(known: &[(RegisterOp, &Operation)]) -> Vec<bool> {
    let mut first_us = [u64::MAX; 2];
    let mut needed: Vec<bool> = known
        .iter()
        .rev()
        .map(|(step, operation)| {
            let RegisterOp::Read(value) = step else { return true };
            // A check is needed if it returns before all checks with the same decision that were invoked no earlier.
            let first_us = &mut first_us[usize::from(*value)];
            let is_needed = operation.completed_us < *first_us;
            *first_us = operation.completed_us.min(*first_us);
            is_needed
        })
        .collect();
    needed.reverse();
    needed
}

fn time(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX)
}

/// Returns the shortest non-linearizable prefix of the operations, for the report. Writes that return later are kept,
/// since they may have been observed.
fn shortest<'a>(operations: &[&'a Operation]) -> Vec<&'a Operation> {
    let answered = operations.iter().filter(|operation| operation.answer().is_some());
    let ends: BTreeSet<u64> = answered.map(|operation| operation.completed_us).collect();
    let ends: Vec<u64> = ends.into_iter().collect();
    let seen = |end_us: u64| -> Vec<&'a Operation> {
        let begun = operations.iter().copied().filter(|operation| operation.invoked_us <= end_us);
        begun.filter(|operation| operation.action.is_write() || operation.completed_us <= end_us).collect()
    };
    // Later operations cannot remove a contradiction, so a binary search finds the first return that causes one.
    let is_possible = |end_us: &u64| {
        check_operations_timeout::<Register>(&register(&seen(*end_us)), SEARCH_TIMEOUT) != CheckResult::Illegal
    };
    let first = ends.partition_point(is_possible);
    ends.get(first).map_or_else(|| operations.to_vec(), |end_us| seen(*end_us))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{check as asked, done, fail, history, unknown};
    use Answer::{Allow, Deny};

    fn is_linearizable(operations: &[Operation]) -> bool {
        let searched = check(&history(operations.to_vec()));
        assert!(searched.undecided.is_empty());
        searched.violations.is_empty()
    }

    fn grant() -> Operation {
        done(Action::Grant, 0, 10, 5)
    }

    fn revoke() -> Operation {
        done(Action::Revoke, 50, 60, 7)
    }

    #[test]
    fn a_valid_history_passes() {
        assert!(is_linearizable(&[]));
        assert!(is_linearizable(&[asked(Deny, 0, 1, 1)]));
        assert!(is_linearizable(&[grant(), revoke(), asked(Allow, 20, 21, 5), asked(Deny, 61, 62, 7)]));
        assert!(is_linearizable(&[
            grant(),
            revoke(),
            asked(Allow, 51, 70, 6),
            asked(Deny, 51, 52, 7),
            asked(Deny, 61, 62, 7)
        ]));
        assert!(is_linearizable(&[grant(), revoke(), asked(Allow, 60, 61, 6)]), "equal times are concurrent");
    }

    #[test]
    fn stale_allows_and_denies_are_detected() {
        assert!(!is_linearizable(&[grant(), revoke(), asked(Allow, 61, 62, 6)]));
        assert!(!is_linearizable(&[grant(), asked(Deny, 11, 12, 4)]), "a denial after the grant returned");
        assert!(!is_linearizable(&[asked(Allow, 0, 1, 1)]));
        let back = [grant(), revoke(), asked(Deny, 51, 52, 7), asked(Allow, 53, 54, 6)];
        assert!(!is_linearizable(&back), "no regression, even while the revocation is in flight");
        let early = [done(Action::Grant, 0, 100, 5), asked(Allow, 10, 11, 5), asked(Deny, 12, 13, 4)];
        assert!(!is_linearizable(&early), "no regression, even while the grant is in flight");
    }

    #[test]
    fn an_unknown_write_may_apply_late_or_never_but_at_most_once() {
        let lost = unknown(Action::Revoke, 20, 30);
        assert!(is_linearizable(&[grant(), lost.clone(), asked(Allow, 40, 41, 5)]));
        assert!(is_linearizable(&[grant(), lost.clone(), asked(Allow, 40, 41, 5), asked(Deny, 42, 43, 6)]));
        assert!(!is_linearizable(&[grant(), lost, asked(Deny, 40, 41, 6), asked(Allow, 42, 43, 5)]));
        assert!(
            !is_linearizable(&[grant(), fail(Action::Revoke, 20, 30), asked(Deny, 40, 41, 6)]),
            "it never happened"
        );
    }

    #[test]
    fn only_checks_that_contain_no_other_are_searched() {
        let reported = [
            asked(Allow, 0, 9, 5),
            asked(Deny, 1, 4, 5),
            asked(Allow, 2, 8, 5),
            asked(Allow, 3, 9, 5),
            done(Action::Grant, 3, 4, 5),
        ];
        let reported: Vec<&Operation> = reported.iter().collect();
        let kept: Vec<i64> = register(&reported).iter().map(|kept| kept.call_time).collect();
        assert_eq!(kept, [1, 2, 3, 3]);
    }

    #[test]
    fn hundreds_of_concurrent_checks_are_decided() {
        let mut reported = vec![grant(), unknown(Action::Revoke, 20, 30), unknown(Action::Revoke, 40, 50), revoke()];
        reported.extend((0..400).map(|at| asked(if at % 2 == 0 { Allow } else { Deny }, 41 + at % 7, 60 + at % 11, 6)));
        assert!(is_linearizable(&reported));
        reported.extend([asked(Deny, 61, 80, 7), asked(Allow, 81, 82, 6)]);
        assert!(!is_linearizable(&reported));
    }

    #[test]
    fn a_violation_shows_the_shortest_failing_prefix() {
        let later = asked(Deny, 90, 91, 9);
        let searched = check(&history([grant(), revoke(), asked(Allow, 61, 62, 6), later]));
        let observed = &searched.violations[0].operations;
        assert_eq!(observed.iter().map(|operation| operation.invoked_us).collect::<Vec<_>>(), [0, 50, 61]);
    }
}
