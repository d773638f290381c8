//! The change log is complete: it tells of each change once, at its revision, and of nothing else.
//!
//! Whatever anybody was told has happened, by an acknowledgement, a leaf or a grant, is in every read that begins later. Reads of the log
//! and of the state are held to that alike, so neither can have what the other lacks.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, Judge, Rule, Violation, unreadable};
use crate::history::{History, Phase, Told};
use crate::workload::audit::{Change, Deed};

/// The judge.
pub const JUDGE: Judge = Judge { name: "audit", what: "each change has one leaf, and each leaf its change", judge };

/// Changes by their revisions, and when somebody was first told of each, in microseconds.
type Known = BTreeMap<(u64, Change), u64>;

fn judge(history: &History) -> Findings {
    let calls = match history.told::<Deed>() {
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
        findings.doubts.push(format!("a final read has no answer: {}", call.event));
    }
    let reads = calls.iter().filter(|call| matches!(call.deed, Deed::Leaves(_)) && call.answer.is_some()).count();
    if reads == 0 {
        findings.untried.push("no change log was read".to_owned());
    }
    findings.facts.push(format!("{} changes looked for in {reads} reads of change logs", known.len()));
    findings
}

/// Changes that nobody asked for, that were refused, or that have two revisions.
fn unexplained(calls: &[Told<'_, Deed>], known: &Known) -> Vec<Violation> {
    let asked = calls.iter().filter_map(|call| match call.deed {
        Deed::Write(change) => Some((change, call.event.may_have_happened())),
        Deed::Leaves(_) | Deed::Grants => None,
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

/// What a read lacks of that which was known before it began.
fn incomplete(call: &Told<'_, Deed>, known: &Known) -> Option<Violation> {
    let (answer, event) = (call.answer.as_ref()?, call.event);
    let read = || format!("what node {} told when it was asked at {} us", event.node, event.invoked_us);
    let (from, rule) = match call.deed {
        Deed::Write(_) => return None,
        Deed::Leaves(_) if !answer.is_sorted_by(|one, next| one.0 < next.0) => {
            return Some(violation(Rule::Leaves, format!("{} is out of order", read())));
        }
        Deed::Leaves(from) => (from, Rule::Leaves),
        Deed::Grants => (0, Rule::Lost),
    };
    let told: BTreeSet<_> = answer.iter().collect();
    let mut behind = known.range((from, Change::Grant(0))..);
    let ((revision, change), since_us) =
        behind.find(|(change, since_us)| **since_us < event.invoked_us && !told.contains(change))?;
    Some(violation(rule, format!("{change:?} at revision {revision}, known since {since_us} us, is not in {}", read())))
}

/// Without the calls, whose answers may be a whole log.
fn violation(rule: Rule, detail: String) -> Violation {
    Violation { detail, ..super::about(rule, &[]) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Came;
    use crate::history::samples::{event, lost, of_events, ok, refused};

    const MADE: (u64, Change) = (5, Change::Grant(1));

    /// The rules that are broken if a grant came to this, and the state and the log tell so afterwards.
    fn broken(came: Came, state: &[(u64, Change)], log: &[(u64, Change)]) -> Vec<Rule> {
        let history = of_events([
            event(&Deed::Write(MADE.1), 0, 10, came),
            event(&Deed::Leaves(0), 5, 15, ok([MADE; 0], 0)),
            event(&Deed::Grants, 20, 21, ok(state, 5)),
            event(&Deed::Leaves(5), 22, 23, ok(log, 5)),
            event(&Deed::Grants, 24, 25, ok(state, 5)),
        ]);
        judge(&history).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn what_was_acknowledged_has_one_leaf() {
        let done = || ok([MADE], 5);
        assert_eq!(broken(done(), &[MADE], &[MADE]), []);
        assert_eq!(broken(done(), &[MADE], &[]), [Rule::Leaves]);
        assert_eq!(broken(done(), &[MADE], &[MADE, MADE]), [Rule::Leaves]);
        assert_eq!(broken(done(), &[MADE], &[MADE, (6, MADE.1)]), [Rule::AppliedTwice, Rule::Lost]);
    }

    #[test]
    fn what_is_unknown_is_in_both_or_in_neither() {
        assert_eq!(broken(lost(), &[], &[]), []);
        assert_eq!(broken(lost(), &[MADE], &[MADE]), []);
        assert_eq!(broken(lost(), &[MADE], &[]), [Rule::Leaves]);
        assert_eq!(broken(lost(), &[], &[MADE]), [Rule::Lost]);
    }

    #[test]
    fn no_leaf_tells_of_what_did_not_happen() {
        assert_eq!(broken(refused(), &[MADE], &[MADE]), [Rule::Undead]);
        assert_eq!(broken(lost(), &[], &[(6, Change::Revoke(1))]), [Rule::NeverWritten, Rule::Lost]);
    }
}
