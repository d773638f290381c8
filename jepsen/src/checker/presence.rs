//! Checks the final reads: acknowledged writes are present, rejected writes are absent, and all nodes agree on writes
//! with an unknown outcome.
//!
//! A write with an unknown outcome may take effect between two final reads, so the rule is that once it is present at a
//! revision, it must be present at that and every later revision.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::history::{Event, EventOutcome, History, Phase};

use super::{Findings, Rule, Violation, about};

/// The attempted writes and the results of the final reads.
pub(super) struct Presence<'a, K> {
    finally_us: u64,
    writes: BTreeMap<K, Vec<&'a Event>>,
    seen: BTreeMap<K, Vec<(&'a Event, bool)>>,
}

impl<'a, K: Ord + Clone + Debug> Presence<'a, K> {
    /// Creates an empty record for a history. Fill it with [`Presence::add`] and [`Presence::look`].
    pub(super) fn of(history: &History) -> Self {
        let finally_us = history.phases.get(&Phase::FinalReads).copied().unwrap_or(u64::MAX);
        Self { finally_us, writes: BTreeMap::new(), seen: BTreeMap::new() }
    }

    /// Records a call that attempted to write `what`.
    pub(super) fn add(&mut self, what: K, event: &'a Event) {
        self.writes.entry(what).or_default().push(event);
    }

    /// Records a final read, and ignores earlier reads. `tells` returns whether an item was present, or `None` if the
    /// read did not cover it.
    pub(super) fn look(&mut self, event: &'a Event, tells: impl Fn(&K) -> Option<bool>) {
        if event.invoked_us < self.finally_us || !event.is_ok() {
            return;
        }
        for what in self.writes.keys() {
            if let Some(is) = tells(what) {
                self.seen.entry(what.clone()).or_default().push((event, is));
            }
        }
    }
}

/// Checks every write that a final read covered.
pub(super) fn check<K: Ord + Clone + Debug>(presence: &Presence<'_, K>) -> Findings {
    let mut findings = Findings::default();
    for (what, seen) in &presence.seen {
        let writes = presence.writes.get(what).map_or_default(Vec::as_slice);
        let done = writes.iter().find(|write| write.is_ok());
        let refused = writes.iter().all(|write| matches!(write.came, EventOutcome::Fail { .. }));
        let wrong = match done {
            Some(done) => seen.iter().find(|(_, is)| !is).map(|(look, _)| about(Rule::Lost, &[done, look])),
            None if refused => seen.iter().find(|(_, is)| *is).map(|(look, _)| about(Rule::Undead, &[writes[0], look])),
            None => find_disappearance(seen).map(|(present, absent)| about(Rule::Torn, &[present, absent])),
        };
        let detail = format!("{what:?}");
        findings.violations.extend(wrong.map(|wrong| Violation { detail, ..wrong }));
    }
    findings.facts.push(format!(
        "{} of {} writes checked in the final reads",
        presence.seen.len(),
        presence.writes.len()
    ));
    findings
}

/// Finds a read that contains the write and a read at the same or a later revision that does not.
fn find_disappearance<'a>(seen: &[(&'a Event, bool)]) -> Option<(&'a Event, &'a Event)> {
    let present = seen.iter().filter(|(_, is)| *is).min_by_key(|(look, _)| look.revision())?.0;
    let absent = seen.iter().filter(|(_, is)| !is).find(|(look, _)| look.revision() >= present.revision())?.0;
    Some((present, absent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, lost, of_events, ok, refused};
    use crate::workload::new_enemy::ClientAction;

    /// Returns the violated rules, given a write's outcome and its presence in each final read.
    fn found(came: &EventOutcome, seen: &[bool]) -> Vec<Rule> {
        let write = event(&ClientAction::Put { key: 1 }, 0, 5, came.clone());
        let looks: Vec<Event> =
            seen.iter().map(|is| event(&ClientAction::Put { key: 1 }, 20, 21, ok(*is, 9))).collect();
        let early = event(&ClientAction::Put { key: 1 }, 2, 3, ok(false, 9));
        let mut history = of_events([]);
        history.phases.insert(Phase::FinalReads, 10);
        let mut presence = Presence::of(&history);
        presence.add(1, &write);
        presence.look(&early, |_| Some(false));
        looks.iter().zip(seen).for_each(|(look, is)| presence.look(look, |what| (*what == 1).then_some(*is)));
        check(&presence).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn an_acknowledged_write_must_be_present() {
        assert_eq!(found(&ok((), 3), &[true, true]), []);
        assert_eq!(found(&ok((), 3), &[true, false]), [Rule::Lost]);
    }

    #[test]
    fn a_rejected_write_must_be_absent() {
        assert_eq!(found(&refused(), &[false, false]), []);
        assert_eq!(found(&refused(), &[false, true]), [Rule::Undead]);
    }

    #[test]
    fn an_unknown_write_must_be_the_same_on_all_nodes() {
        assert_eq!(found(&lost(), &[false, false]), []);
        assert_eq!(found(&lost(), &[true, true]), []);
        assert_eq!(found(&lost(), &[true, false]), [Rule::Torn]);
    }
}
