//! Checks that watches deliver each commit once, in order, whole and identically to all watchers, from any node.
//!
//! Between its first and last message, however often it resumed on another node, a watcher must receive every
//! acknowledged write with exactly its changes, and every event that any other watcher received. An unacknowledged
//! write may be delivered if its outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, History, TypedEvent};
use crate::workload::watch::{Answer, ClientAction, is_final};

use super::{Checker, Findings, Rule, Violation, about, unreadable};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "watch", what: "watches deliver every change once, in order, and identically", analyse };

/// A message that a watcher received.
struct Message<'a> {
    event: &'a Event,
    revision: u64,
    /// `None` for a checkpoint.
    changes: Option<&'a [String]>,
}

/// The changes that were written or delivered at each revision.
type Commits<'a> = BTreeMap<u64, (&'a Event, &'a [String])>;

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let watchers = watchers(&events);
    let mut commits = acknowledged(&events);
    let acknowledged = commits.len();
    let last = commits.last_key_value().map_or(0, |(revision, _)| *revision);
    let mut findings = Findings::default();
    for messages in watchers.values() {
        findings.violations.extend(out_of_order(messages));
        for message in messages {
            let Some(changes) = message.changes else { continue };
            if let Some((done, expected)) = commits.get(&message.revision) {
                let differs = (*expected != changes).then(|| about(Rule::WatchDiffers, &[done, message.event]));
                findings.violations.extend(differs);
            } else {
                commits.insert(message.revision, (message.event, changes));
                findings.violations.extend(never_written(&events, message, changes));
            }
        }
    }
    for messages in watchers.values() {
        findings.violations.extend(gaps(messages, &commits));
    }
    let reached = watchers.iter().filter(|(client, _)| is_final(**client));
    let short = reached.filter(|(_, messages)| messages.last().is_none_or(|message| message.revision < last));
    findings.doubts.extend(short.map(|(client, _)| format!("watcher {client} did not reach the last revision")));
    let moves = moves(&watchers);
    if moves == 0 {
        findings.untried.push("no watcher resumed on another node".to_owned());
    }
    let messages: usize = watchers.values().map(Vec::len).sum();
    findings.facts.push(format!(
        "{messages} messages to {} watchers, which resumed on another node {moves} times, for {acknowledged} \
         acknowledged writes",
        watchers.len()
    ));
    findings
}

fn watchers<'a>(events: &'a [TypedEvent<'a, ClientAction>]) -> BTreeMap<u32, Vec<Message<'a>>> {
    let mut watchers: BTreeMap<u32, Vec<Message<'a>>> = BTreeMap::new();
    for TypedEvent { deed, answer, event } in events {
        if let (ClientAction::Watch, Some(answer), Some(revision)) = (deed, answer, event.revision()) {
            let changes = match answer {
                Answer::Changed(changes) => Some(changes.as_slice()),
                Answer::Checkpoint | Answer::Done => None,
            };
            watchers.entry(event.client).or_default().push(Message { event, revision, changes });
        }
    }
    watchers
}

fn acknowledged<'a>(commits_events: &'a [TypedEvent<'a, ClientAction>]) -> Commits<'a> {
    let done = commits_events.iter().filter_map(|commits_events| match &commits_events.deed {
        ClientAction::Change(changes) => {
            Some((commits_events.event.revision()?, (commits_events.event, changes.as_slice())))
        }
        ClientAction::Watch => None,
    });
    done.collect()
}

/// Finds a message that is out of order or duplicated. A checkpoint may repeat a revision.
fn out_of_order(messages: &[Message<'_>]) -> Option<Violation> {
    let is_wrong = |pair: &&[Message<'_>]| {
        let (before, after) = (pair[0].revision, pair[1].revision);
        after < before || after == before && pair[1].changes.is_some()
    };
    messages.windows(2).find(is_wrong).map(|pair| about(Rule::WatchOrder, &[pair[0].event, pair[1].event]))
}

/// Reports a message that matches no possible write.
fn never_written(
    events: &[TypedEvent<'_, ClientAction>],
    message: &Message<'_>,
    changes: &[String],
) -> Option<Violation> {
    let is_it = |events: &TypedEvent<'_, ClientAction>| match &events.deed {
        ClientAction::Change(done) => done == changes && !events.event.is_ok() && events.event.may_have_happened(),
        ClientAction::Watch => false,
    };
    let violation = about(Rule::NeverWritten, &[message.event]);
    (!events.iter().any(is_it)).then_some(violation)
}

/// Finds a commit that a watcher missed between its first and last message.
fn gaps(messages: &[Message<'_>], commits: &Commits<'_>) -> Option<Violation> {
    let (first, last) = (messages.first()?, messages.last()?);
    if first.revision >= last.revision {
        return None;
    }
    let reported: BTreeSet<u64> =
        messages.iter().filter(|message| message.changes.is_some()).map(|message| message.revision).collect();
    let mut between = commits.range(first.revision + 1..=last.revision);
    let (revision, (done, _)) = between.find(|(revision, _)| !reported.contains(revision))?;
    let next = messages.iter().find(|message| message.revision >= *revision).unwrap_or(last);
    Some(about(Rule::WatchGap, &[done, next.event]))
}

fn moves(watchers: &BTreeMap<u32, Vec<Message<'_>>>) -> usize {
    let moved = |messages: &Vec<Message<'_>>| {
        messages.windows(2).filter(|pair| pair[0].event.node != pair[1].event.node).count()
    };
    watchers.values().map(moved).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::EventOutcome;
    use crate::history::samples::{event, lost, of_events, ok, refused};

    fn changes(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn change(names: &[&str], came: EventOutcome) -> Event {
        event(&ClientAction::Change(changes(names)), 0, 5, came)
    }

    fn done(names: &[&str], revision: u64) -> Event {
        change(names, ok(Answer::Done, revision))
    }

    /// Builds a message from a node to a watcher. Empty `names` make a checkpoint.
    fn tell(client: u32, node: u64, at_us: u64, revision: u64, names: &[&str]) -> Event {
        let answer = if names.is_empty() { Answer::Checkpoint } else { Answer::Changed(changes(names)) };
        Event { client, node, ..event(&ClientAction::Watch, at_us, at_us, ok(answer, revision)) }
    }

    fn found(events: Vec<Event>) -> Vec<Rule> {
        analyse(&of_events(events)).violations.into_iter().map(|violation| violation.rule).collect()
    }

    fn sound() -> Vec<Event> {
        vec![
            done(&["a", "b"], 3),
            done(&["c"], 5),
            tell(1, 1, 10, 2, &[]),
            tell(1, 1, 11, 3, &["a", "b"]),
            tell(1, 2, 12, 3, &[]),
            tell(1, 2, 13, 5, &["c"]),
            tell(2, 1, 14, 3, &[]),
            tell(2, 1, 15, 5, &["c"]),
        ]
    }

    #[test]
    fn everything_once_in_order_passes() {
        assert_eq!(found(sound()), []);
        assert_eq!(analyse(&of_events(sound())).untried, Vec::<String>::new());
    }

    #[test]
    fn a_duplicate_or_late_event_is_detected() {
        let mut twice = sound();
        twice.push(tell(2, 3, 16, 5, &["c"]));
        assert_eq!(found(twice), [Rule::WatchOrder]);
        let mut late = sound();
        late.push(tell(1, 3, 16, 3, &["a", "b"]));
        assert_eq!(found(late), [Rule::WatchOrder]);
    }

    #[test]
    fn a_missing_event_is_detected() {
        let mut left_out = sound();
        left_out.remove(3);
        assert_eq!(found(left_out), [Rule::WatchGap]);
        let mut behind = sound();
        behind[7] = tell(2, 1, 15, 6, &[]);
        assert_eq!(found(behind), [Rule::WatchGap], "a checkpoint asserts that all earlier events were delivered");
    }

    #[test]
    fn a_commit_is_delivered_whole_and_to_every_watcher() {
        let mut part = sound();
        part[3] = tell(1, 1, 11, 3, &["a"]);
        assert_eq!(found(part), [Rule::WatchDiffers]);
        let unknown = change(&["d"], lost());
        let mut some = sound();
        some.extend([unknown, tell(1, 2, 16, 7, &["d"]), tell(2, 1, 17, 8, &[])]);
        assert_eq!(found(some), [Rule::WatchGap]);
    }

    #[test]
    fn an_event_without_a_write_is_detected() {
        let mut foreign = sound();
        foreign.push(tell(1, 2, 16, 7, &["d"]));
        assert_eq!(found(foreign.clone()), [Rule::NeverWritten]);
        foreign.push(change(&["d"], refused()));
        assert_eq!(found(foreign.clone()), [Rule::NeverWritten]);
        foreign.push(change(&["d"], lost()));
        assert_eq!(found(foreign), []);
    }

    #[test]
    fn a_watch_that_does_not_reach_the_end_is_inconclusive() {
        let mut short = sound();
        let last = crate::workload::watch::last_watcher(1);
        short.extend([tell(last, 1, 20, 2, &[]), tell(last, 1, 21, 3, &["a", "b"])]);
        assert_eq!(analyse(&of_events(short)).doubts.len(), 1);
    }
}
