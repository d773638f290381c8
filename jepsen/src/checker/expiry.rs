//! Checks that time-limited access is never allowed outside its window of true time.
//!
//! True time is the harness's clock. An allow asserts that true time was within the window at some point between
//! request and response. It is a violation if the response came before the start, or the request came at or after the
//! end. Nodes know true time only to within `--max-clock-error-ms` and must compensate by starting late and ending
//! early, so the checker allows no slack. A restriction is the reverse: it must deny access until its end. Expiry is
//! also monotonic: once a client has observed an end, no later response may contradict it.
//!
//! The rules hold under every nemesis, because a majority of voters corrects a wrong wall clock, including the
//! leader's.

use std::collections::BTreeMap;

use crate::history::{Event, History, TypedEvent};
use crate::workload::expiry::{ClientAction, Window};

use super::{Checker, Findings, Rule, Violation, about, unreadable};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "expiry", what: "access is never allowed outside its window, and expiry is permanent", analyse };

/// The observations about one key.
struct Said<'a> {
    scheduled: &'a Event,
    window: Window,
    /// Every check with its decision, in invocation order.
    looks: Vec<(&'a Event, bool)>,
}

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let mut findings = Findings::default();
    let (mut begun, mut ended) = (0_u64, 0_u64);
    let (mut before_us, mut after_us) = (u64::MAX, u64::MAX);
    for said in said(&events).values() {
        findings.violations.extend(said.outside());
        findings.violations.extend(said.comes_back());
        let allows = said.looks.iter().filter(|(_, allowed)| *allowed).map(|(look, _)| *look);
        match said.window {
            Window::Given { start_us, end_us, .. } => {
                begun += u64::from(allows.clone().next().is_some());
                let is_over = |(look, allowed): &(&Event, bool)| !allowed && look.invoked_us >= end_us;
                ended += u64::from(said.looks.iter().any(is_over));
                for allow in allows {
                    // A window that starts immediately has no start margin.
                    let behind_us = if start_us == 0 { u64::MAX } else { allow.completed_us.saturating_sub(start_us) };
                    before_us = before_us.min(behind_us);
                    after_us = after_us.min(end_us.saturating_sub(allow.invoked_us));
                }
            }
            Window::Kept { end_us } => {
                let opened_us = allows.map(|allow| allow.completed_us.saturating_sub(end_us)).min();
                before_us = before_us.min(opened_us.unwrap_or(u64::MAX));
            }
        }
    }
    if begun == 0 || ended == 0 {
        findings.untried.push("no allow within a window was observed, or no expiry".to_owned());
    }
    findings.facts.push(format!(
        "{begun} seen within their windows, {ended} seen over; closest {} us after a beginning or the end of a restriction, \
         {} us before an end",
        known(before_us),
        known(after_us)
    ));
    findings
}

fn known(us: u64) -> String {
    if us == u64::MAX { "unknown".to_owned() } else { us.to_string() }
}

fn said<'a>(events: &[TypedEvent<'a, ClientAction>]) -> BTreeMap<u64, Said<'a>> {
    let mut said: BTreeMap<u64, Said<'a>> = BTreeMap::new();
    for TypedEvent { deed, answer, event } in events {
        match deed {
            // A rejected write grants nothing, so it has no window to check.
            ClientAction::Schedule { key, window } if event.may_have_happened() => {
                said.entry(*key).or_insert(Said { scheduled: event, window: *window, looks: Vec::new() });
            }
            ClientAction::Look { key } => {
                if let (Some(said), Some(Some(allowed))) = (said.get_mut(key), answer) {
                    said.looks.push((event, *allowed));
                }
            }
            ClientAction::Schedule { .. } => {}
        }
    }
    said
}

impl Said<'_> {
    fn outside(&self) -> Option<Violation> {
        let wrong = |rule, look: &Event| Some(about(rule, &[self.scheduled, look]));
        self.looks.iter().filter(|(_, allowed)| *allowed).find_map(|(look, _)| match self.window {
            Window::Given { start_us, .. } if look.completed_us < start_us => wrong(Rule::BeforeStart, look),
            Window::Given { end_us, .. } if look.invoked_us >= end_us => wrong(Rule::AfterEnd, look),
            Window::Kept { end_us } if look.completed_us < end_us => wrong(Rule::RestrictionEndedEarly, look),
            Window::Given { .. } | Window::Kept { .. } => None,
        })
    }

    /// Finds a response that contradicts an end observed earlier.
    fn comes_back(&self) -> Option<Violation> {
        // A timed grant goes from deny to allow to deny. A restriction goes from deny to allow.
        let is_given = matches!(self.window, Window::Given { .. });
        let begun_us = if is_given { self.first(true, 0)?.completed_us + 1 } else { 0 };
        let ended = self.first(!is_given, begun_us)?;
        let is_back = |(look, allowed): &&(&Event, bool)| *allowed == is_given && ended.completed_us < look.invoked_us;
        let (back, _) = self.looks.iter().find(is_back)?;
        Some(about(Rule::CameBack, &[ended, back]))
    }

    /// Returns the first check to complete with this decision, among those invoked at or after `from_us`.
    fn first(&self, answer: bool, from_us: u64) -> Option<&Event> {
        let looks = self.looks.iter().filter(|(look, allowed)| *allowed == answer && look.invoked_us >= from_us);
        looks.map(|(look, _)| *look).min_by_key(|look| look.completed_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, of_events, ok, refused};

    fn schedule(window: Window) -> Event {
        event(&ClientAction::Schedule { key: 1, window }, 0, 5, ok(None::<bool>, 3))
    }

    fn given() -> Event {
        schedule(Window::Given { start_us: 100, end_us: 200, is_grant: true })
    }

    fn kept() -> Event {
        schedule(Window::Kept { end_us: 200 })
    }

    fn look(invoked_us: u64, completed_us: u64, allowed: bool) -> Event {
        event(&ClientAction::Look { key: 1 }, invoked_us, completed_us, ok(allowed, 4))
    }

    fn found(events: Vec<Event>) -> Vec<Rule> {
        analyse(&of_events(events)).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn an_allow_within_the_window_passes() {
        let valid =
            vec![given(), look(10, 20, false), look(90, 100, true), look(199, 250, true), look(251, 260, false)];
        assert_eq!(found(valid.clone()), []);
        assert_eq!(analyse(&of_events(valid)).untried, Vec::<String>::new());
    }

    #[test]
    fn an_allow_outside_the_window_is_found() {
        assert_eq!(found(vec![given(), look(90, 99, true)]), [Rule::BeforeStart]);
        assert_eq!(found(vec![given(), look(200, 201, true)]), [Rule::AfterEnd]);
    }

    #[test]
    fn a_restriction_does_not_end_early() {
        assert_eq!(found(vec![kept(), look(10, 20, false), look(190, 200, true)]), []);
        assert_eq!(found(vec![kept(), look(190, 199, true)]), [Rule::RestrictionEndedEarly]);
    }

    #[test]
    fn a_response_that_contradicts_an_observed_end_is_detected() {
        let back = vec![given(), look(110, 111, true), look(150, 151, false), look(152, 153, true)];
        assert_eq!(found(back), [Rule::CameBack]);
        let concurrent = vec![given(), look(110, 111, true), look(150, 155, false), look(152, 153, true)];
        assert_eq!(found(concurrent), []);
        let late = vec![given(), look(110, 111, false), look(112, 113, true)];
        assert_eq!(found(late), [], "it had not begun");
        assert_eq!(found(vec![kept(), look(190, 201, true), look(202, 203, false)]), [Rule::CameBack]);
    }

    #[test]
    fn rules_still_apply_under_large_clock_offsets() {
        let rules = |events: Vec<Event>| {
            let mut history = of_events(events);
            history.run.nemeses = vec!["clock-far".to_owned()];
            analyse(&history).violations.into_iter().map(|violation| violation.rule).collect::<Vec<_>>()
        };
        assert_eq!(rules(vec![given(), look(200, 201, true)]), [Rule::AfterEnd]);
        let back = vec![given(), look(110, 111, true), look(150, 151, false), look(152, 153, true)];
        assert_eq!(rules(back), [Rule::CameBack]);
    }

    #[test]
    fn a_run_without_an_observed_start_or_end_is_inconclusive() {
        let refused = event(&ClientAction::Schedule { key: 1, window: Window::Kept { end_us: 9 } }, 0, 5, refused());
        assert_eq!(analyse(&of_events([refused])).untried.len(), 1);
    }
}
