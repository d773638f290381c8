//! Checks idempotency: a request is applied at most once per key, and every retry gets the same response.
//!
//! Each key has one request, which creates a grant with a cluster-assigned ID. A request applied twice would leave two
//! grants and return two IDs. A rejection is also a response, and must be repeated even after its cause has been fixed.
//! A request with an unknown outcome leaves one grant or none, consistently on all nodes.

use std::collections::BTreeMap;

use crate::history::{Event, EventOutcome, History, Phase, TypedEvent};
use crate::workload::retry::{Answer, ClientAction};

use super::{Checker, Findings, Rule, Violation, about, unreadable};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "retry", what: "a request is applied at most once per idempotency key", analyse };

/// The error reason for a key that was already used for a different request.
const REUSED: &str = "IDEMPOTENCY_KEY_REUSED";
/// Transient rejections by a node that cannot process the request. They are not outcomes and are not recorded.
const PASSING: [&str; 5] = ["TOO_MANY_PENDING", "DISK_RESERVE", "CLOCK_DEVIATES", "QUOTA_EXCEEDED", "TENANT_CROWDED"];

/// The observations about one idempotency key.
#[derive(Default)]
struct Request<'a> {
    /// The attempts, in invocation order.
    sent: Vec<&'a Event>,
    /// Definitive responses, with their content.
    answered: Vec<(&'a Event, Said)>,
    /// Different requests sent under the same key.
    misused: Vec<&'a Event>,
    /// The grant IDs in each final read.
    had: Vec<(&'a Event, Vec<String>)>,
}

/// The content of a definitive response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Said {
    Made { id: String, revision: u64 },
    Refused { reason: String },
}

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let finally_us = history.phases.get(&Phase::FinalReads).copied().unwrap_or(u64::MAX);
    let requests = requests(&events, finally_us);
    let mut findings = Findings::default();
    let (mut repeated, mut open) = (0, 0);
    for request in requests.values() {
        repeated += u64::from(request.answered.len() > 1);
        open += u64::from(request.answered.is_empty());
        findings.violations.extend(request.answers_differ());
        findings.violations.extend(request.misused());
        findings.violations.extend(request.had.iter().find_map(|(look, had)| request.wrong_about(look, had)));
        findings.violations.extend(request.nodes_differ());
    }
    if repeated == 0 {
        findings.untried.push("no request was answered twice".to_owned());
    }
    let keys = requests.len();
    findings.facts.push(format!("of {keys} keys, {repeated} were answered more than once and {open} never"));
    findings
}

fn requests<'a>(events: &'a [TypedEvent<'a, ClientAction>], finally_us: u64) -> BTreeMap<u64, Request<'a>> {
    let mut requests: BTreeMap<u64, Request<'a>> = BTreeMap::new();
    for TypedEvent { deed, answer, event } in events {
        match (deed, answer) {
            (ClientAction::Make { key, .. }, _) => {
                let request = requests.entry(*key).or_default();
                request.sent.push(event);
                request.answered.extend(said(event, answer.as_ref()).map(|said| (*event, said)));
            }
            (ClientAction::Misuse { key }, _) => requests.entry(*key).or_default().misused.push(event),
            (ClientAction::List { key }, Some(Answer::Had(had))) if event.invoked_us >= finally_us => {
                requests.entry(*key).or_default().had.push((event, had.clone()));
            }
            (ClientAction::List { .. } | ClientAction::Revoke { .. } | ClientAction::Provide { .. }, _) => {}
        }
    }
    requests
}

fn said(event: &Event, answer: Option<&Answer>) -> Option<Said> {
    match (&event.came, answer) {
        (EventOutcome::Ok { revision, .. }, Some(Answer::Made(id))) => {
            Some(Said::Made { id: id.clone(), revision: *revision })
        }
        (EventOutcome::Fail { reason, .. }, _) if !PASSING.contains(&reason.as_str()) => {
            Some(Said::Refused { reason: reason.clone() })
        }
        (EventOutcome::Ok { .. } | EventOutcome::Fail { .. } | EventOutcome::Unknown { .. }, _) => None,
    }
}

impl<'a> Request<'a> {
    fn answers_differ(&self) -> Option<Violation> {
        let (first, answer) = self.answered.first()?;
        let (other, _) = self.answered.iter().find(|(_, other)| other != answer)?;
        Some(about(Rule::AnswerChanged, &[first, other]))
    }

    /// Finds a different request under this key that was accepted, or was rejected for the wrong reason.
    fn misused(&self) -> Option<Violation> {
        if self.came_too_late() {
            return None;
        }
        let first_us = self.answered.iter().map(|(event, _)| event.completed_us).min()?;
        let is_wrong = |misuse: &&Event| {
            misuse.invoked_us > first_us
                && match &misuse.came {
                    EventOutcome::Ok { .. } => true,
                    EventOutcome::Fail { reason, .. } => reason != REUSED && !PASSING.contains(&reason.as_str()),
                    EventOutcome::Unknown { .. } => false,
                }
        };
        let misuse = self.misused.iter().copied().find(|misuse| is_wrong(misuse))?;
        Some(about(Rule::KeyReused, &[self.answered[0].0, misuse]))
    }

    /// Returns whether the different request claimed the key first, in which case any grant belongs to that request.
    fn came_too_late(&self) -> bool {
        let is_reuse = |answer: &Said| matches!(answer, Said::Refused { reason } if reason == REUSED);
        self.answered.first().is_some_and(|(_, answer)| is_reuse(answer))
            && self.misused.iter().any(|misuse| misuse.may_have_happened())
    }

    fn wrong_about(&self, look: &'a Event, had: &[String]) -> Option<Violation> {
        let wrong = |rule, event| Some(about(rule, &[event, look]));
        match self.answered.first() {
            _ if had.len() > 1 => wrong(Rule::AppliedTwice, self.sent[0]),
            Some((event, Said::Made { id, .. })) if *had != [id.clone()] => wrong(Rule::Lost, event),
            Some((event, Said::Refused { .. })) if !had.is_empty() && !self.came_too_late() => {
                wrong(Rule::Undead, event)
            }
            Some(_) | None => None,
        }
    }

    /// Finds a grant that one read contains and another, at the same or a later revision, does not.
    fn nodes_differ(&self) -> Option<Violation> {
        let present = self.had.iter().filter(|(_, had)| !had.is_empty()).min_by_key(|(look, _)| look.revision())?.0;
        let absent = self.had.iter().filter(|(_, had)| had.is_empty());
        let absent = absent.map(|(look, _)| *look).find(|look| look.revision() >= present.revision())?;
        self.answered.is_empty().then(|| about(Rule::Torn, &[present, absent]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, lost, of_events, ok};

    fn make(invoked_us: u64, came: EventOutcome) -> Event {
        event(&ClientAction::Make { key: 1, is_early: false }, invoked_us, invoked_us + 5, came)
    }

    fn made(invoked_us: u64, id: &str, revision: u64) -> Event {
        make(invoked_us, ok(Answer::Made(id.to_owned()), revision))
    }

    fn refused(reason: &str) -> EventOutcome {
        EventOutcome::Fail { reason: reason.to_owned(), error: "no".to_owned() }
    }

    fn had(had: &[&str], revision: u64) -> Event {
        let had = had.iter().map(|id| (*id).to_owned()).collect();
        event(&ClientAction::List { key: 1 }, 100, 101, ok(Answer::Had(had), revision))
    }

    fn found(events: Vec<Event>) -> Vec<Rule> {
        let mut history = of_events(events);
        history.phases.insert(Phase::FinalReads, 90);
        analyse(&history).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn one_outcome_and_one_grant_pass() {
        assert_eq!(found(vec![made(0, "a", 3), make(1, lost()), made(20, "a", 3), had(&["a"], 9), had(&["a"], 9)]), []);
        let no = || refused("ROLE_NOT_FOUND");
        assert_eq!(found(vec![make(0, no()), make(10, no()), had(&[], 9)]), []);
    }

    #[test]
    fn a_changed_response_is_detected() {
        assert_eq!(found(vec![made(0, "a", 3), made(10, "b", 4)]), [Rule::AnswerChanged]);
        assert_eq!(found(vec![made(0, "a", 3), made(10, "a", 4)]), [Rule::AnswerChanged]);
        assert_eq!(found(vec![make(0, refused("ROLE_NOT_FOUND")), made(10, "a", 4)]), [Rule::AnswerChanged]);
        assert_eq!(found(vec![make(0, refused("TOO_MANY_PENDING")), made(10, "a", 4)]), [], "nothing was decided");
    }

    #[test]
    fn a_request_applied_twice_is_detected() {
        assert_eq!(found(vec![made(0, "a", 3), make(10, lost()), had(&["a", "b"], 9)]), [Rule::AppliedTwice]);
        assert_eq!(found(vec![make(0, lost()), make(10, lost()), had(&["a", "b"], 9)]), [Rule::AppliedTwice]);
    }

    #[test]
    fn the_final_state_must_match_the_response() {
        assert_eq!(found(vec![made(0, "a", 3), had(&[], 9)]), [Rule::Lost]);
        assert_eq!(found(vec![make(0, refused("ROLE_NOT_FOUND")), had(&["a"], 9)]), [Rule::Undead]);
        assert_eq!(found(vec![make(0, lost()), had(&["a"], 9), had(&["a"], 9)]), []);
        assert_eq!(found(vec![make(0, lost()), had(&["a"], 9), had(&[], 9)]), [Rule::Torn]);
        assert_eq!(found(vec![make(0, lost()), had(&["a"], 9), had(&[], 8)]), [], "it was applied between the reads");
    }

    #[test]
    fn a_key_has_one_request() {
        let misuse = |came| event(&ClientAction::Misuse { key: 1 }, 20, 25, came);
        assert_eq!(found(vec![made(0, "a", 3), misuse(refused(REUSED)), misuse(lost())]), []);
        assert_eq!(found(vec![made(0, "a", 3), misuse(ok(Answer::Made("b".to_owned()), 4))]), [Rule::KeyReused]);
        assert_eq!(found(vec![make(0, lost()), misuse(ok(Answer::Made("b".to_owned()), 4))]), [], "it was the first");
        let other = misuse(ok(Answer::Made("b".to_owned()), 4));
        assert_eq!(
            found(vec![make(0, lost()), other, make(30, refused(REUSED)), had(&["b"], 9)]),
            [],
            "it was the first"
        );
        assert_eq!(found(vec![make(0, refused(REUSED)), had(&["b"], 9)]), [Rule::Undead], "no other request was sent");
    }
}
