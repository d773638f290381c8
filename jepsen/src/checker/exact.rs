//! Checks that historical reads are repeatable across nodes, time and APIs.
//!
//! All responses `at_exact` a revision must agree. If all writes to the key are known, the responses must also match
//! the writes up to that revision. A node may return a specific error for a revision that is too old; that is not
//! counted as a response.

use std::collections::BTreeMap;

use crate::history::{Event, History, TypedEvent};
use crate::workload::exact::ClientAction;

use super::{Checker, Findings, Rule, about, unreadable};

/// The checker.
pub const CHECKER: Checker = Checker { name: "exact", what: "reads at an exact revision are repeatable", analyse };

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let written = written(&events);
    let mut answers: BTreeMap<(u64, u64), Vec<(&Event, bool)>> = BTreeMap::new();
    for TypedEvent { deed, answer, event } in &events {
        if let (ClientAction::Ask { key, revision, .. }, Some(Some(answer))) = (deed, answer) {
            answers.entry((*key, *revision)).or_default().push((event, *answer));
        }
    }
    let mut findings = Findings::default();
    let (mut repeated, mut known) = (0_u64, 0_u64);
    for ((key, revision), answers) in &answers {
        let (first, reported) = answers[0];
        repeated += answers.len() as u64 - 1;
        let other = answers.iter().find(|(_, other)| *other != reported);
        findings.violations.extend(other.map(|(other, _)| about(Rule::ExactDiffers, &[first, other])));
        if let Some(expected) = written.get(key).and_then(|writes| at(writes, *revision)) {
            known += 1;
            let wrong = answers.iter().find(|(_, reported)| *reported != expected);
            findings.violations.extend(wrong.map(|(wrong, _)| about(Rule::AnswerOfRevision, &[wrong])));
        }
    }
    let elsewhere = events.iter().filter(|events| matches!(events.deed, ClientAction::Ask { revision, .. } if events.event.revision().is_some_and(|at| at != revision)));
    findings.violations.extend(elsewhere.map(|events| about(Rule::AnswerOfRevision, &[events.event])));
    if repeated == 0 {
        findings.untried.push("no historical read was answered twice".to_owned());
    }
    let questions = answers.len();
    findings.facts.push(format!("{questions} historical reads, {repeated} repeats, {known} checked against writes"));
    findings
}

/// Returns each key's writes in log order, as the revision and whether access is granted. A write with an unknown
/// outcome is `None`.
fn written(events: &[TypedEvent<'_, ClientAction>]) -> BTreeMap<u64, Vec<Option<(u64, bool)>>> {
    let mut written: BTreeMap<u64, Vec<Option<(u64, bool)>>> = BTreeMap::new();
    for TypedEvent { deed, event, .. } in events.iter().filter(|events| events.event.may_have_happened()) {
        let (key, gives) = match deed {
            ClientAction::Give { key } => (key, true),
            ClientAction::Take { key } => (key, false),
            ClientAction::Ask { .. } => continue,
        };
        written.entry(*key).or_default().push(event.revision().map(|revision| (revision, gives)));
    }
    for writes in written.values_mut() {
        writes.sort_unstable();
    }
    written
}

/// Returns whether access is granted at a revision, if all writes are known.
fn at(writes: &[Option<(u64, bool)>], revision: u64) -> Option<bool> {
    let writes: Vec<(u64, bool)> = writes.iter().copied().collect::<Option<_>>()?;
    Some(writes.iter().rev().find(|(at, _)| *at <= revision).is_some_and(|(_, gives)| *gives))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, lost, of_events, ok, refused};
    use crate::workload::exact::Way;

    fn give(revision: u64) -> Event {
        event(&ClientAction::Give { key: 1 }, 0, 5, ok(None::<bool>, revision))
    }

    fn take(revision: u64) -> Event {
        event(&ClientAction::Take { key: 1 }, 10, 15, ok(None::<bool>, revision))
    }

    fn ask(revision: u64, answer: bool) -> Event {
        event(&ClientAction::Ask { key: 1, revision, way: Way::Check }, 20, 25, ok(answer, revision))
    }

    fn found(events: Vec<Event>) -> Vec<Rule> {
        analyse(&of_events(events)).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn repeatable_responses_that_match_their_revision_pass() {
        let asked = [ask(2, false), ask(3, true), ask(4, true), ask(4, true), ask(5, false), ask(9, false)];
        assert_eq!(found([vec![give(3), take(5)], asked.to_vec()].concat()), []);
        let not_kept = event(&ClientAction::Ask { key: 1, revision: 3, way: Way::Check }, 20, 25, refused());
        assert_eq!(found(vec![give(3), ask(3, true), not_kept]), []);
    }

    #[test]
    fn differing_responses_are_detected() {
        let lost = event(&ClientAction::Take { key: 1 }, 10, 15, lost());
        assert_eq!(found(vec![give(3), lost.clone(), ask(4, true), ask(4, false)]), [Rule::ExactDiffers]);
        assert_eq!(found(vec![give(3), lost, ask(4, false), ask(5, true)]), [], "nobody knows");
    }

    #[test]
    fn a_response_from_another_revision_is_detected() {
        assert_eq!(found(vec![give(3), take(5), ask(3, false)]), [Rule::AnswerOfRevision]);
        assert_eq!(found(vec![give(3), take(5), ask(5, true)]), [Rule::AnswerOfRevision]);
        let elsewhere = event(&ClientAction::Ask { key: 1, revision: 4, way: Way::Check }, 20, 25, ok(true, 3));
        assert_eq!(found(vec![give(3), elsewhere]), [Rule::AnswerOfRevision]);
    }

    #[test]
    fn a_run_without_repeated_reads_is_inconclusive() {
        assert_eq!(analyse(&of_events([give(3), ask(3, true)])).untried.len(), 1);
    }
}
