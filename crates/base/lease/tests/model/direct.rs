//! Models writes that are acknowledged by their forwarder (R5b).
//!
//! Registrations, commits and voters' disk reports reach the forwarder immediately. That is the worst case: the earlier
//! it acknowledges, the more every read must reflect. The model determines commitment independently, from what the
//! voters did and not from what any node knows.

use std::collections::BTreeSet;

use portcullis_lease::round::is_majority;
use portcullis_lease::{DirectAck, Epoch, Fault, Position, Reading, Registered, Stored, Wait};

use crate::node::{EntryKind, Node};
use crate::state::{ModelState, NOW, Violation};
use crate::step::Rules;

/// The forwarder's state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DirectAckState {
    direct_ack: DirectAck,
    /// For a mutant: the registrations that the forwarder assumes, each once its wait is over.
    expires: Vec<(Registered, Wait)>,
}

impl DirectAckState {
    pub(crate) fn age(&mut self, by: &Reading) {
        for (_, wait) in &mut self.expires {
            *wait = wait.aged(by);
        }
    }
}

impl Rules<'_> {
    /// Has the leader list its sessions for an appended entry, or attempt that for the next one, which the rules
    /// forbid.
    pub(crate) fn list(&self, state: &mut ModelState, leader: usize, index: u64) {
        let voters = match self.fault {
            Some(Fault::VotersBefore) => vec![self.slice.voter_ids()],
            _ => self.voters(&state.nodes[leader]),
        };
        let Some(leads) = &mut state.node(leader).leads else { return };
        let entry = Position::new(leads.epoch, index);
        let Some(listed) = leads.rules.listed(&NOW, entry, voters) else { return };
        let leads = state.nodes[leader].leads.as_ref().expect("leads");
        let mut expires = Vec::new();
        if self.fault == Some(Fault::AnswerByExpiry) {
            for (node, left) in leads.rules.sessions(&NOW) {
                let incarnation = state.nodes[node as usize].incarnation;
                expires.push((Registered { node, incarnation, entry }, Wait::new(&NOW, left)));
            }
        }
        state.took = Some(DirectAckState { direct_ack: DirectAck::new(listed).with_mutants(self.faults()), expires });
        state.has_listed = true;
    }

    /// Records that a node received its last log entry from the leader of epoch `from`.
    pub(crate) fn taken(&self, state: &mut ModelState, id: usize, from: u64) {
        let node = state.node(id);
        node.unsynced.push(from);
        if self.slice.hears && self.fault == Some(Fault::StoredBeforeSync) {
            let stored = Stored::new(id as u64, Some(Epoch(from)), node.last(), self.faults());
            node.reported.extend(stored.map(|stored| stored.entry));
        }
        if !self.slice.syncs {
            self.sync(state, id);
        }
    }

    /// Syncs a node's whole log to disk and reports that to the nodes that count it.
    pub(crate) fn sync(&self, state: &mut ModelState, id: usize) {
        let node = state.node(id);
        let taken_from = std::mem::take(&mut node.unsynced);
        if !self.slice.hears {
            return;
        }
        let first = node.log.len() - taken_from.len() + 1;
        for (index, from) in (first as u64..).zip(taken_from) {
            let entry = node.position(index);
            let stored = Stored::new(id as u64, Some(Epoch(from)), entry, self.faults());
            node.reported.extend(stored.map(|stored| stored.entry));
            if from == entry.epoch.0 {
                node.accepted.insert(entry);
            }
        }
        if let Some(leads) = &mut node.leads {
            leads.matched[id] = node.log.len() as u64;
            self.commit(state, id);
        }
        self.commit_by_deeds(state);
    }

    /// Commits, whether or not any node knows it, each entry that a majority has on disk from the entry's own leader.
    /// The voters are those in the log at the entry, or at a later entry of the same leader.
    fn commit_by_deeds(&self, state: &mut ModelState) {
        let accepted: BTreeSet<Position> = state.nodes.iter().flat_map(|node| node.accepted.clone()).collect();
        for entry in accepted {
            let has =
                |node: &Node| node.accepted.iter().any(|own| own.epoch == entry.epoch && own.index >= entry.index);
            let by: BTreeSet<u64> = (0..).zip(&state.nodes).filter(|(_, node)| has(node)).map(|(id, _)| id).collect();
            let is_committed = |node: &Node| {
                let last = node.log.len() as u64;
                let of_leader = |index: &u64| node.position(*index).epoch == entry.epoch;
                let has = entry.index <= last && node.position(entry.index) == entry;
                let mut indices = (entry.index..=last).filter(of_leader);
                has && indices.any(|index| is_majority(&self.voters_up_to(node, index), &by))
            };
            if let Some(with) = state.nodes.iter().find(|node| is_committed(node)) {
                let log = with.log[..entry.index as usize].to_vec();
                state.commits(&log);
            }
        }
    }

    /// Returns the voter sets according to a node's log.
    pub(crate) fn voters(&self, node: &Node) -> Vec<BTreeSet<u64>> {
        self.voters_up_to(node, node.log.len() as u64)
    }

    fn voters_up_to(&self, node: &Node, index: u64) -> Vec<BTreeSet<u64>> {
        let known = node.log[..index as usize].iter().rev().find_map(|entry| match entry.what {
            EntryKind::Voters(sets) => Some(sets.iter().map(|set| set.iter().copied().collect()).collect()),
            EntryKind::Nothing
            | EntryKind::Key(_)
            | EntryKind::Length(_)
            | EntryKind::Remove(_)
            | EntryKind::Settled(_) => None,
        });
        known.unwrap_or_else(|| vec![self.slice.voter_ids()])
    }
}

/// Delivers all reports to the forwarder, which acknowledges the write as soon as it may.
pub(crate) fn answer(state: &mut ModelState) {
    let Some(mut took) = state.took.take() else { return };
    for (id, node) in (0..).zip(&state.nodes) {
        node.reported.iter().for_each(|entry| took.direct_ack.stored(Stored { node: id, entry: *entry }));
        took.direct_ack.registered(node.holder.registration());
        if node.leads.as_ref().is_some_and(|leads| leads.epoch == node.position(node.applied).epoch.0) {
            took.direct_ack.committed(node.position(node.applied));
        }
    }
    for (registered, wait) in &took.expires {
        if wait.is_over(&NOW) {
            took.direct_ack.registered(*registered);
        }
    }
    if !took.direct_ack.may_answer() {
        state.took = Some(took);
        return;
    }
    let entry = took.direct_ack.entry();
    state.answered = entry.index;
    let committed = state.committed.get(entry.index as usize - 1);
    if committed.is_none_or(|committed| committed.epoch != entry.epoch.0) {
        state.found(Violation::AnsweredUncommitted);
    }
}
