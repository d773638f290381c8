//! Checks that the audit log is complete: it records each change once, at its revision, and nothing else.
//!
//! A change observed in an acknowledgement, a leaf or a grant must appear in every read that begins later. This applies
//! equally to reads of the log and of the state, so neither can contain a change that the other lacks.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Findings, Rule, Violation, unreadable};
use crate::history::{History, Phase, TypedEvent};
use crate::workload::audit::{Change, ClientAction};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "audit", what: "changes and audit log leaves correspond one to one", analyse };

/// Maps each revision and change to the time at which it was first observed, in microseconds.
type Known = BTreeMap<(u64, Change), u64>;

fn analyse(history: &History) -> Findings {
    let calls = match history.told::<ClientAction>() {
        Ok(calls) => calls,
        Err(foreign) => return unreadable(&foreign),
    };
    let mut known = Known::new();
    for call in &calls {
        for change in call.answer.iter().flatten() {
            let since_us = known.entry(*change).or_insert(u64::MAX);
            *since_us = call.event.completed_us.min(*since_us);
        }
    }
    let mut findings = Findings { violations: unexplained(&calls, &known), ..Findings::default() };
    findings.violations.extend(calls.iter().filter_map(|call| incomplete(call, &known)));
    let finally_us = history.phases.get(&Phase::FinalReads).copied().unwrap_or(u64::MAX);
    for call in calls.iter().filter(|call| call.event.invoked_us >= finally_us && call.answer.is_none()) {
        findings.doubts.push(format!("a final read got no response: {}", call.event));
    }
    let reads =
        calls.iter().filter(|call| matches!(call.deed, ClientAction::Leaves(_)) && call.answer.is_some()).count();
    if reads == 0 {
        findings.untried.push("no audit log was read".to_owned());
    }
    findings.facts.push(format!("{} changes checked against {reads} audit log reads", known.len()));
    findings
}

/// Finds changes that were never requested, were rejected, or have two revisions.
fn unexplained(calls: &[TypedEvent<'_, ClientAction>], known: &Known) -> Vec<Violation> {
    let asked = calls.iter().filter_map(|call| match call.deed {
        ClientAction::Write(change) => Some((change, call.event.may_have_happened())),
        ClientAction::Leaves(_) | ClientAction::Grants => None,
    });
    let (asked, mut seen): (BTreeMap<Change, bool>, _) = (asked.collect(), BTreeSet::new());
    let wrong = known.keys().filter_map(|(revision, change)| {
        let rule = match asked.get(change) {
            None => Rule::NeverWritten,
            Some(false) => Rule::Undead,
            Some(true) if seen.insert(*change) => return None,
            Some(true) => Rule::AppliedTwice,
        };
        Some(violation(rule, format!("{change:?} at revision {revision}")))
    });
    wrong.collect()
}

/// Finds a change that was observed before a read began but is missing from it.
fn incomplete(call: &TypedEvent<'_, ClientAction>, known: &Known) -> Option<Violation> {
    let (answer, event) = (call.answer.as_ref()?, call.event);
    let read = || format!("the response of node {} to the read at {} us", event.node, event.invoked_us);
    let (from, rule) = match call.deed {
        ClientAction::Write(_) => return None,
        ClientAction::Leaves(_) if !answer.is_sorted_by(|one, next| one.0 < next.0) => {
            return Some(violation(Rule::Leaves, format!("{} is out of order", read())));
        }
        ClientAction::Leaves(from) => (from, Rule::Leaves),
        ClientAction::Grants => (0, Rule::Lost),
    };
    let reported: BTreeSet<_> = answer.iter().collect();
    let mut later = known.range((from, Change::Grant(0))..);
    let ((revision, change), since_us) =
        later.find(|(change, since_us)| **since_us < event.invoked_us && !reported.contains(change))?;
    Some(violation(rule, format!("{change:?} at revision {revision}, known since {since_us} us, is not in {}", read())))
}

/// Builds a violation without the events, because a response may contain an entire log.
fn violation(rule: Rule, detail: String) -> Violation {
    Violation { detail, ..super::about(rule, &[]) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::EventOutcome;
    use crate::history::samples::{event, lost, of_events, ok, refused};

    const MADE: (u64, Change) = (5, Change::Grant(1));

    /// Returns the violated rules, given a grant's outcome and the later contents of the state and the log.
    fn broken(came: EventOutcome, state: &[(u64, Change)], log: &[(u64, Change)]) -> Vec<Rule> {
        let history = of_events([
            event(&ClientAction::Write(MADE.1), 0, 10, came),
            event(&ClientAction::Leaves(0), 5, 15, ok([MADE; 0], 0)),
            event(&ClientAction::Grants, 20, 21, ok(state, 5)),
            event(&ClientAction::Leaves(5), 22, 23, ok(log, 5)),
            event(&ClientAction::Grants, 24, 25, ok(state, 5)),
        ]);
        analyse(&history).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn an_acknowledged_write_has_one_leaf() {
        let done = || ok([MADE], 5);
        assert_eq!(broken(done(), &[MADE], &[MADE]), []);
        assert_eq!(broken(done(), &[MADE], &[]), [Rule::Leaves]);
        assert_eq!(broken(done(), &[MADE], &[MADE, MADE]), [Rule::Leaves]);
        assert_eq!(broken(done(), &[MADE], &[MADE, (6, MADE.1)]), [Rule::AppliedTwice, Rule::Lost]);
    }

    #[test]
    fn an_unknown_write_is_in_both_state_and_log_or_neither() {
        assert_eq!(broken(lost(), &[], &[]), []);
        assert_eq!(broken(lost(), &[MADE], &[MADE]), []);
        assert_eq!(broken(lost(), &[MADE], &[]), [Rule::Leaves]);
        assert_eq!(broken(lost(), &[], &[MADE]), [Rule::Lost]);
    }

    #[test]
    fn a_leaf_without_a_change_is_detected() {
        assert_eq!(broken(refused(), &[MADE], &[MADE]), [Rule::Undead]);
        assert_eq!(broken(lost(), &[], &[(6, Change::Revoke(1))]), [Rule::NeverWritten, Rule::Lost]);
    }
}
