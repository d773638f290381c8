//! Checks that list-append transactions are strictly serializable.
//!
//! The method of Adya ("Weak Consistency", 1999) and Elle (Kingsbury and Alvaro, VLDB 2020) needs no search. Reads and
//! writes determine each list's version order, and thus the dependencies between transactions: write-write (*ww*),
//! write-read (*wr*), read-write (*rw*) and real-time (one returned before the other was invoked). The history is
//! strictly serializable if and only if the dependency graph has no cycle.
//!
//! Groups are unordered sets, so the version order comes from the revisions at which writes were acknowledged. A write
//! with an unknown outcome is placed where it was first observed, and is omitted if it was never observed, since it may
//! not have happened. Revisions are trusted only for this ordering and are also checked: a read at a revision must
//! return the writes up to it.

mod graph;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, History, TypedEvent};
use crate::workload::append::{ClientAction, Content, MicroOp, Verb};

use super::{Checker, Findings, Rule, Violation, about, presence, unreadable};
use graph::Graph;

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "append", what: "transactions on lists are strictly serializable", analyse };

/// An element of a list.
type Place = (u64, u64);

/// A transaction.
struct Txn<'a> {
    event: &'a Event,
    appends: Vec<Place>,
    reads: Vec<(u64, BTreeSet<u64>)>,
}

/// The writer of each element and its log position.
#[derive(Default)]
struct Written {
    /// The index of the transaction that wrote each element.
    by: BTreeMap<Place, usize>,
    /// The revision at which each transaction was acknowledged or first observed.
    at: BTreeMap<usize, u64>,
}

fn analyse(history: &History) -> Findings {
    let typed = match history.told::<ClientAction>() {
        Ok(typed) => typed,
        Err(foreign) => return unreadable(&foreign),
    };
    let txns: Vec<Txn<'_>> = typed.iter().map(Txn::of).collect();
    let written = Written::of(&txns);
    let mut findings = presence::check(&presence(history, &typed));
    findings.violations.extend(txns.iter().filter_map(|txn| wrong_by_itself(txn, &txns, &written)));
    let graph = graph(&txns, &written);
    findings.violations.extend(graph.circles().map(|cycle| {
        let events: Vec<&Event> = cycle.iter().map(|number| txns[*number].event).collect();
        let violation = about(Rule::Serializable, &events);
        Violation { detail: "each must precede the next, and the last must precede the first".to_owned(), ..violation }
    }));
    let seen = txns.iter().flat_map(|txn| &txn.reads).filter(|(_, read)| !read.is_empty()).count();
    if seen == 0 {
        findings.untried.push("no read returned a non-empty list".to_owned());
    }
    findings.facts.push(format!("{} transactions ordered, {seen} non-empty lists read", txns.len()));
    findings
}

impl<'a> Txn<'a> {
    fn of(typed: &TypedEvent<'a, ClientAction>) -> Self {
        let ClientAction::Txn(asked) = &typed.deed;
        let (mut appends, mut reads) = (Vec::new(), Vec::new());
        for MicroOp(verb, list, content) in typed.answer.as_ref().unwrap_or(asked) {
            match (verb, content) {
                (Verb::Append, Content::Element(element)) => appends.push((*list, *element)),
                (Verb::R, Content::List(elements)) => reads.push((*list, elements.iter().copied().collect())),
                (Verb::Append | Verb::R, Content::Unread | Content::Element(_) | Content::List(_)) => {}
            }
        }
        Self { event: typed.event, appends, reads }
    }
}

impl Written {
    fn of(txns: &[Txn<'_>]) -> Self {
        let mut written = Self::default();
        for (number, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.event.may_have_happened()) {
            written.by.extend(txn.appends.iter().map(|place| (*place, number)));
            if let Some(revision) = txn.event.revision()
                && !txn.appends.is_empty()
            {
                written.at.insert(number, revision);
            }
        }
        for txn in txns {
            let Some(revision) = txn.event.revision() else { continue };
            for place in txn.places() {
                let Some(number) = written.by.get(&place).copied() else { continue };
                if txns[number].event.revision().is_none() {
                    let first = written.at.entry(number).or_insert(revision);
                    *first = revision.min(*first);
                }
            }
        }
        written
    }

    /// Returns each list's writers in log order.
    fn writers(&self) -> BTreeMap<u64, Vec<(u64, usize)>> {
        let mut writers: BTreeMap<u64, Vec<(u64, usize)>> = BTreeMap::new();
        for ((list, _), number) in &self.by {
            if let Some(at) = self.at.get(number) {
                writers.entry(*list).or_default().push((*at, *number));
            }
        }
        for writers in writers.values_mut() {
            writers.sort_unstable();
        }
        writers
    }
}

impl Txn<'_> {
    /// Returns the elements that were read.
    fn places(&self) -> impl Iterator<Item = Place> {
        self.reads.iter().flat_map(|(list, read)| read.iter().map(|element| (*list, *element)))
    }
}

/// Finds a read that is invalid in any order: it returns an unwritten element or does not match its revision.
fn wrong_by_itself(txn: &Txn<'_>, txns: &[Txn<'_>], written: &Written) -> Option<Violation> {
    let unwritten = |place: &Place| !written.by.contains_key(place);
    if let Some((list, element)) = txn.places().find(unwritten) {
        let detail = format!("{element} was never appended to {list}");
        return Some(Violation { detail, ..about(Rule::NeverWritten, &[txn.event]) });
    }
    let revision = txn.event.revision()?;
    for (list, read) in &txn.reads {
        for ((_, element), number) in written.by.range((*list, 0)..=(*list, u64::MAX)) {
            let Some(at) = txns[*number].event.revision() else { continue };
            if read.contains(element) != (at <= revision) {
                return Some(about(Rule::AnswerOfRevision, &[txns[*number].event, txn.event]));
            }
        }
    }
    None
}

fn graph(txns: &[Txn<'_>], written: &Written) -> Graph {
    let mut graph = Graph::default();
    let takes_part = |number: usize| txns[number].appends.is_empty() || written.at.contains_key(&number);
    for (number, txn) in txns.iter().enumerate().filter(|(number, _)| takes_part(*number)) {
        if txn.event.is_ok() || !txn.appends.is_empty() {
            graph.add(number, txn.event.invoked_us, txn.event.until_us());
        }
    }
    let writers = written.writers();
    for of_list in writers.values() {
        for pair in of_list.windows(2) {
            graph.before(pair[0].1, pair[1].1);
        }
    }
    for (number, txn) in txns.iter().enumerate() {
        for (list, read) in &txn.reads {
            let of_list = writers.get(list).map_or_default(Vec::as_slice);
            let is_read =
                |writer: usize| txns[writer].appends.iter().any(|(to, what)| to == list && read.contains(what));
            // The other edges follow transitively from the last observed writer and the first unobserved one.
            if let Some((_, last)) = of_list.iter().rev().find(|(_, writer)| is_read(*writer)) {
                graph.before(*last, number);
            }
            if let Some((_, next)) = of_list.iter().find(|(_, writer)| !is_read(*writer)) {
                graph.before(number, *next);
            }
        }
    }
    graph
}

/// Collects the attempted appends and the elements present in the final reads.
fn presence<'a>(history: &History, events: &[TypedEvent<'a, ClientAction>]) -> presence::Presence<'a, Place> {
    let mut presence = presence::Presence::of(history);
    for events in events {
        let ClientAction::Txn(asked) = &events.deed;
        for MicroOp(verb, list, content) in events.answer.as_ref().unwrap_or(asked) {
            match (verb, content) {
                (Verb::Append, Content::Element(element)) => presence.add((*list, *element), events.event),
                (Verb::R, Content::List(elements)) => {
                    presence.look(events.event, |(of, element)| (of == list).then(|| elements.contains(element)));
                }
                (Verb::Append | Verb::R, Content::Unread | Content::Element(_) | Content::List(_)) => {}
            }
        }
    }
    presence
}

#[cfg(test)]
mod tests;
