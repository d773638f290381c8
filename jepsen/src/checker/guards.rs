//! Checks that of two administrators who remove each other with guarded writes, never both succeed, and never both are denied.

use std::collections::BTreeMap;

use super::{Checker, Findings, Rule, about, unreadable};
use crate::history::{Event, EventOutcome, History};
use crate::workload::guards::ClientAction;

/// The checker.
pub const CHECKER: Checker = Checker { name: "guards", what: "no guarded write follows its author's removal", analyse };

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let mut pairs: BTreeMap<u64, Vec<&Event>> = BTreeMap::new();
    let mut removals = BTreeMap::new();
    for told in &events {
        let ClientAction::RemoveOther { key, by } = told.deed else { continue };
        pairs.entry(key).or_default().push(told.event);
        if told.answer.is_some() {
            removals.insert((key, by ^ 1), told.event);
        }
    }
    let is_done = |event: &&&Event| matches!(event.came, EventOutcome::Ok { .. });
    let is_denied =
        |event: &&&Event| matches!(&event.came, EventOutcome::Fail { reason, .. } if reason == "PRECONDITION_FAILED");
    let (mut findings, mut decided) = (Findings::default(), 0);
    for pair in pairs.values() {
        match (pair.iter().filter(is_done).count(), pair.iter().filter(is_denied).count()) {
            (2, _) => findings.violations.push(about(Rule::GuardAfterRevoke, pair)),
            (_, 2) => findings.violations.push(about(Rule::DenyAfterGrant, pair)),
            (1, 1) => decided += 1,
            _ => {}
        }
    }
    for told in events.iter().filter(|told| told.answer == Some(Some(true))) {
        if let ClientAction::Look { key, who } = told.deed
            && let Some(removal) = removals.get(&(key, who)).filter(|it| it.completed_us < told.event.invoked_us)
        {
            findings.violations.push(about(Rule::AllowAfterRevoke, &[removal, told.event]));
        }
    }
    if decided == 0 {
        findings.untried.push("no pair had one removal accepted and the other refused".to_owned());
    }
    findings.facts.push(format!("{decided} of {} pairs had one removal accepted and the other refused", pairs.len()));
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, lost, of_events, ok};

    #[test]
    fn exactly_one_removal_passes() {
        let denied = || EventOutcome::Fail { reason: "PRECONDITION_FAILED".to_owned(), error: String::new() };
        for (outcomes, expected) in [
            ([ok((), 3), denied()], None),
            ([lost(), denied()], None),
            ([ok((), 3), ok((), 4)], Some(Rule::GuardAfterRevoke)),
            ([denied(), denied()], Some(Rule::DenyAfterGrant)),
        ] {
            let events =
                (0..2).zip(outcomes).map(|(by, came)| event(&ClientAction::RemoveOther { key: 1, by }, 0, 10, came));
            assert_eq!(analyse(&of_events(events)).violations.first().map(|violation| violation.rule), expected);
        }
    }
}
