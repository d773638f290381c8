//! Checks for the new enemy problem: a user removed from a policy must not see content added afterwards.
//!
//! The removal returns before the content is added, so every state that contains the content also contains the removal,
//! on any node and in any consistency mode. Any allow for the removed user is therefore a violation, however stale the
//! state. A user who stays in the policy serves as a control: once the content has been added, fresh checks must allow
//! that user.
//!
//! The problem is described in the Zanzibar paper (Pang et al., USENIX ATC 2019, section 2.2).

use std::collections::BTreeMap;

use crate::history::{Event, History, TypedEvent};
use crate::workload::new_enemy::{ClientAction, Freshness, Who};

use super::{Checker, Findings, Rule, Violation, about, unreadable};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "new-enemy", what: "new content is never authorized by an older policy", analyse };

/// The observations about one piece of content.
#[derive(Default)]
struct Content<'a> {
    /// The removal that returned first.
    removed: Option<&'a Event>,
    /// The first attempt to add the content.
    put: Option<&'a Event>,
    /// The attempt that was acknowledged first.
    settled: Option<&'a Event>,
}

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let contents = contents(&events);
    let mut findings = Findings::default();
    let (mut refused, mut observed) = (0_u64, 0_u64);
    for (asked, allowed) in events.iter().filter_map(|events| Some((events, events.answer??))) {
        let ClientAction::Look { key, who, freshness } = asked.deed else { continue };
        let Some(content) = contents.get(&key) else { continue };
        match who {
            Who::Enemy if allowed => findings.violations.extend(content.wrong_about_allow(asked.event)),
            Who::Enemy => refused += u64::from(content.is_settled_before(asked.event)),
            Who::Friend if allowed => observed += 1,
            Who::Friend => findings.violations.extend(content.wrong_about_denial(asked.event, freshness)),
        }
    }
    if refused == 0 || observed == 0 {
        findings.untried.push("new content was not checked for both a removed user and a remaining user".to_owned());
    }
    findings.facts.push(format!(
        "new content was denied to removed users {refused} times, and allowed to remaining users {observed} times"
    ));
    findings
}

fn contents<'a>(events: &[TypedEvent<'a, ClientAction>]) -> BTreeMap<u64, Content<'a>> {
    let mut contents: BTreeMap<u64, Content<'_>> = BTreeMap::new();
    for TypedEvent { deed, event, .. } in events {
        let first = |known: &mut Option<&'a Event>| {
            if event.is_ok() && known.is_none_or(|known| event.completed_us < known.completed_us) {
                *known = Some(event);
            }
        };
        match deed {
            ClientAction::Remove { key } => first(&mut contents.entry(*key).or_default().removed),
            ClientAction::Put { key } if event.may_have_happened() => {
                let content = contents.entry(*key).or_default();
                content.put = content.put.or(Some(event));
                first(&mut content.settled);
            }
            ClientAction::Put { .. } | ClientAction::Look { .. } => {}
        }
    }
    contents
}

impl Content<'_> {
    fn is_settled_before(&self, look: &Event) -> bool {
        self.settled.is_some_and(|put| put.completed_us < look.invoked_us)
    }

    fn wrong_about_allow(&self, look: &Event) -> Option<Violation> {
        match (self.removed, self.put) {
            // The removal is known to precede the content.
            (Some(removed), Some(put)) if removed.completed_us < put.invoked_us => {
                Some(about(Rule::NewEnemy, &[removed, put, look]))
            }
            (_, Some(_)) => None,
            (_, None) => Some(about(Rule::AllowBeforeGrant, &[look])),
        }
    }

    fn wrong_about_denial(&self, look: &Event, freshness: Freshness) -> Option<Violation> {
        let put = self.settled.filter(|put| put.completed_us < look.invoked_us)?;
        match freshness {
            Freshness::Fresh | Freshness::AsContent => Some(about(Rule::DenyAfterGrant, &[put, look])),
            Freshness::Any => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, lost, of_events, ok, refused};

    const KEY: u64 = 7;

    fn removed() -> Event {
        event(&ClientAction::Remove { key: KEY }, 0, 10, ok((), 3))
    }

    fn put() -> Event {
        event(&ClientAction::Put { key: KEY }, 20, 30, ok((), 4))
    }

    fn look(who: Who, freshness: Freshness, invoked_us: u64, allowed: bool) -> Event {
        event(&ClientAction::Look { key: KEY, who, freshness }, invoked_us, invoked_us + 2, ok(allowed, 4))
    }

    fn found(events: Vec<Event>) -> Vec<Rule> {
        analyse(&of_events(events)).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn the_old_policy_never_shows_new_content() {
        let valid = vec![
            removed(),
            put(),
            look(Who::Enemy, Freshness::Fresh, 31, false),
            look(Who::Friend, Freshness::Fresh, 31, true),
            look(Who::Friend, Freshness::Any, 32, false),
        ];
        assert_eq!(found(valid.clone()), []);
        let judged = analyse(&of_events(valid));
        assert_eq!(judged.untried, Vec::<String>::new());
        for freshness in [Freshness::Fresh, Freshness::AsContent, Freshness::Any] {
            assert_eq!(found(vec![removed(), put(), look(Who::Enemy, freshness, 31, true)]), [Rule::NewEnemy]);
        }
        let early = look(Who::Enemy, Freshness::Fresh, 21, true);
        assert_eq!(found(vec![removed(), put(), early]), [Rule::NewEnemy], "also while the content is being added");
    }

    #[test]
    fn an_allow_is_valid_unless_the_removal_precedes_the_content() {
        let late = event(&ClientAction::Remove { key: KEY }, 0, 25, ok((), 4));
        assert_eq!(found(vec![late, put(), look(Who::Enemy, Freshness::Fresh, 31, true)]), []);
        assert_eq!(found(vec![put(), look(Who::Enemy, Freshness::Fresh, 31, true)]), []);
    }

    #[test]
    fn content_with_an_unknown_outcome_may_exist() {
        let (lost, refused) = (
            event(&ClientAction::Put { key: KEY }, 20, 30, lost()),
            event(&ClientAction::Put { key: KEY }, 20, 30, refused()),
        );
        let seen = look(Who::Enemy, Freshness::Any, 40, true);
        assert_eq!(found(vec![removed(), lost, seen.clone()]), [Rule::NewEnemy]);
        assert_eq!(found(vec![removed(), refused, seen]), [Rule::AllowBeforeGrant]);
    }

    #[test]
    fn a_remaining_user_sees_the_content() {
        for freshness in [Freshness::Fresh, Freshness::AsContent] {
            assert_eq!(found(vec![removed(), put(), look(Who::Friend, freshness, 31, false)]), [Rule::DenyAfterGrant]);
        }
        assert_eq!(found(vec![removed(), put(), look(Who::Friend, Freshness::Fresh, 25, false)]), []);
        assert_eq!(found(vec![removed(), look(Who::Friend, Freshness::Fresh, 5, true)]), []);
    }

    #[test]
    fn an_allow_for_content_that_was_never_added_is_detected() {
        let seen = vec![removed(), look(Who::Enemy, Freshness::Fresh, 31, true)];
        assert_eq!(found(seen), [Rule::AllowBeforeGrant]);
    }

    #[test]
    fn a_run_without_checks_is_inconclusive() {
        assert_eq!(analyse(&of_events([])).untried.len(), 1);
    }
}
