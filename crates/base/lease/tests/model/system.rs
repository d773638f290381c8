//! A slice as a model for the checker: the steps enabled in a state, and the properties that must hold in it.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};

use portcullis_lease::round::is_majority;
use portcullis_lease::{Fault, Reading};
use stateright::{Model, Property};

use crate::answer::{Load, Stage, order};
use crate::message::Message;
use crate::node::{EntryKind, Node};
use crate::slice::{Pace, Slice};
use crate::state::{ModelState, NOW};
use crate::step::{Rules, Step, faults};

pub(crate) struct System {
    pub(crate) slice: Slice,
    pub(crate) fault: Option<Fault>,
    order: Vec<Load>,
    pub(crate) reached: Reached,
}

/// Counts the interesting events, so that the properties cannot hold vacuously.
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) answers: AtomicU64,
    pub(crate) waits: AtomicU64,
    pub(crate) declares: AtomicU64,
    /// Writes acknowledged before their entry was declared visible.
    pub(crate) direct: AtomicU64,
    /// The subset of those whose entry no node knew to be committed.
    pub(crate) ahead: AtomicU64,
    pub(crate) settled: AtomicU64,
}

/// One state in this many is run forward without faults, to check that every write becomes visible.
const SETTLE_EVERY: u64 = 512;
/// The number of time steps within which that must happen.
const SETTLE_STEPS: usize = 12;

impl System {
    pub(crate) fn new(slice: Slice, fault: Option<Fault>) -> Self {
        let order = order(faults(fault));
        Self { slice, fault, order, reached: Reached::default() }
    }

    fn rules(&self) -> Rules<'_> {
        Rules { slice: &self.slice, fault: self.fault, order: &self.order }
    }

    fn elections(&self, state: &ModelState, steps: &mut Vec<Step>) {
        let highest = state.nodes.iter().map(|node| node.vote).max().unwrap_or(0);
        if highest >= self.slice.epochs {
            return;
        }
        for id in self.slice.candidates.iter().copied() {
            if state.nodes[id].leads.is_none() {
                steps.extend(self.majorities(state, id).into_iter().map(|by| Step::Elect { node: id, by }));
            }
        }
    }

    fn leading(&self, state: &ModelState, id: usize, steps: &mut Vec<Step>) {
        let node = &state.nodes[id];
        let Some(leads) = &node.leads else { return };
        if state.writes < self.slice.writes {
            steps.extend((0..self.slice.keys).map(|key| Step::Write { leader: id, key }));
        }
        self.configuring(state, id, steps);
        if self.slice.direct && !state.has_listed {
            let last = node.log.len() as u64;
            let first = if self.slice.changes.is_empty() { last } else { 1 };
            let own = (first..=last).filter(|index| node.position(*index).epoch.0 == leads.epoch);
            steps.extend(own.chain([last + 1]).map(|index| Step::List { leader: id, index }));
        }
        if leads.rounds < self.slice.rounds {
            let sets = self.rules().voters(&state.nodes[id]);
            let voters = (0..self.slice.nodes()).filter(|voter| sets.iter().any(|set| set.contains(&(*voter as u64))));
            let voters = voters.filter(|voter| state.nodes[*voter].vote == leads.epoch);
            steps.extend(voters.map(|voter| Step::BeginRound { leader: id, voter }));
        }
        for (to, other) in state.nodes.iter().enumerate().filter(|(to, _)| *to != id) {
            let lags = self.rules().applies(to) && other.applied < node.applied;
            let behind = leads.matched[to] < node.log.len() as u64 || lags;
            if other.vote <= leads.epoch && behind {
                steps.push(Step::Replicate { leader: id, to });
                if self.slice.snapshots && other.applied < node.holder.mark().base {
                    steps.push(Step::Snapshot { leader: id, to });
                }
            }
            if self.slice.readers.contains(&to) && other.holder.visible() < leads.rules.visible() {
                steps.push(Step::Visible { leader: id, to });
            }
        }
        if self.slice.drops && leads.rules.is_fenced(&NOW) {
            steps.extend(self.slice.holders.iter().map(|from| Step::DroppedOlder { from: *from, leader: id }));
        }
        for holder in self.slice.holders {
            if state.nodes[*holder].holder.requests() < self.slice.requests {
                steps.push(Step::Request { from: *holder, leader: id });
            }
            if state.releases < self.slice.releases {
                steps.push(Step::Release { from: *holder, leader: id });
            }
        }
    }

    fn configuring(&self, state: &ModelState, id: usize, steps: &mut Vec<Step>) {
        let node = &state.nodes[id];
        if state.changes < self.slice.changes.len() && self.may_change_voters(state, node) {
            steps.push(Step::Change { leader: id });
        }
        if node.configured < node.applied && !self.slice.changes.is_empty() {
            steps.push(Step::Configure { leader: id });
        }
        if self.rules().may_settle(node) {
            steps.push(Step::Settle { leader: id });
        }
    }

    /// Whether the next change may be proposed. A voter change requires the previous one to be committed.
    fn may_change_voters(&self, state: &ModelState, node: &Node) -> bool {
        let is_of_voters = |what: &EntryKind| matches!(what, EntryKind::Voters(_));
        if !is_of_voters(&self.slice.changes[state.changes]) {
            return true;
        }
        let entry = (1..).zip(&node.log).filter(|(_, entry)| is_of_voters(&entry.what)).last();
        let before = state.changes.checked_sub(1).map(|before| self.slice.changes[before]);
        entry.map(|(_, entry)| entry.what) == before && entry.is_none_or(|(index, _)| index <= node.applied)
    }

    /// Returns the minimal majorities that could elect a node.
    fn majorities(&self, state: &ModelState, id: usize) -> Vec<BTreeSet<usize>> {
        let node = &state.nodes[id];
        let voters = self.rules().voters(node);
        let is_majority = |by: &BTreeSet<usize>| is_majority(&voters, &by.iter().map(|id| *id as u64).collect());
        let may_follow = |other: &usize| state.nodes[*other].last() <= node.last() && *other != id;
        let sets = (0..1_usize << state.nodes.len()).map(|bits| {
            let others = (0..state.nodes.len()).filter(may_follow).filter(|other| bits >> other & 1 == 1);
            others.chain([id]).collect::<BTreeSet<usize>>()
        });
        let all: BTreeSet<_> = sets.filter(is_majority).collect();
        let is_least = |by: &BTreeSet<usize>| !all.iter().any(|other| other != by && other.is_subset(by));
        all.iter().filter(|by| is_least(by)).cloned().collect()
    }

    fn reads(&self, state: &ModelState, steps: &mut Vec<Step>) {
        for id in self.slice.readers {
            let node = &state.nodes[*id];
            match node.read.as_ref().map(|read| &read.stage) {
                // Without a lease, the read would be refused.
                None if state.reads < self.slice.reads && node.holder.expiry().is_some() => {
                    steps.extend((0..self.slice.keys).map(|key| Step::Read { node: *id, key }));
                }
                Some(Stage::Loading(_)) => steps.push(Step::Load { node: *id }),
                Some(Stage::Waiting(began)) if began.may_ignore_pending_of(&node.holder.mark()) => {
                    steps.push(Step::Resolve { node: *id });
                }
                Some(Stage::Waiting(_)) | None => {}
            }
        }
    }

    /// Runs forward without faults: time passes, all entries are replicated, and the newest leader continues or one is
    /// elected.
    fn settles(&self, state: &ModelState) -> bool {
        let rules = self.rules();
        let mut state = state.clone();
        state.wire.clear();
        for _ in 0..SETTLE_STEPS {
            rules.take(&mut state, Step::Tick(Pace::Even));
            let newest = |state: &ModelState| {
                let leading =
                    state.nodes.iter().enumerate().filter_map(|(id, node)| Some((node.leads.as_ref()?.epoch, id)));
                leading.max()
            };
            let highest = state.nodes.iter().map(|node| node.vote).max();
            if newest(&state).is_none_or(|(epoch, _)| Some(epoch) < highest) {
                let may_lead =
                    |id: &usize| rules.voters(&state.nodes[*id]).iter().any(|set| set.contains(&(*id as u64)));
                let voters: BTreeSet<usize> = (0..self.slice.nodes()).filter(may_lead).collect();
                let longest = voters.iter().max_by_key(|id| state.nodes[**id].last()).expect("has voters");
                rules.take(&mut state, Step::Elect { node: *longest, by: voters });
            }
            let (_, leader) = newest(&state).expect("elected");
            if self.slice.syncs {
                (0..self.slice.nodes()).for_each(|node| rules.take(&mut state, Step::Sync { node }));
            }
            for to in (0..self.slice.nodes()).filter(|to| *to != leader) {
                rules.take(&mut state, Step::Replicate { leader, to });
            }
        }
        state.violation.is_none() && state.declared == state.committed.len() as u64
    }
}

impl Model for System {
    type State = ModelState;
    type Action = Step;

    fn init_states(&self) -> Vec<ModelState> {
        let mut state = ModelState::new(&self.slice);
        let faults = faults(self.fault);
        for id in 0..state.nodes.len() {
            let node = state.node(id);
            node.holder = node.holder.clone().with_mutants(faults);
            node.voter = node.voter.with_mutants(faults);
            // As if the node had followed a leader long ago.
            node.voter.answered(Reading::default());
        }
        // By symmetry, this covers the first election of any node, as long as nothing else distinguishes the nodes.
        let by = if self.slice.voters == 1 { BTreeSet::from([0]) } else { BTreeSet::from([0, 1]) };
        self.rules().take(&mut state, Step::Elect { node: 0, by });
        vec![state]
    }

    fn actions(&self, state: &ModelState, steps: &mut Vec<Step>) {
        if state.violation.is_some() {
            return;
        }
        steps.push(Step::Tick(Pace::Even));
        steps.extend(self.slice.paces.iter().map(|pace| Step::Tick(*pace)));
        self.elections(state, steps);
        for id in 0..state.nodes.len() {
            self.leading(state, id, steps);
            if !state.nodes[id].unsynced.is_empty() {
                steps.push(Step::Sync { node: id });
            }
            if state.restarts < self.slice.restarts && self.slice.restarting.contains(&id) {
                steps.push(Step::Restart { node: id, forgets: false });
                if self.slice.forgets && state.nodes[id].configured > 0 {
                    steps.push(Step::Restart { node: id, forgets: true });
                }
                if self.slice.purges {
                    steps.push(Step::Purge { node: id });
                }
            }
        }
        steps.extend(state.wire.iter().map(|message: &Message| Step::Arrive(*message)));
        self.reads(state, steps);
    }

    fn next_state(&self, state: &ModelState, step: Step) -> Option<ModelState> {
        let mut next = state.clone();
        let resolves = matches!(step, Step::Resolve { .. });
        self.rules().take(&mut next, step);
        next.forget_lost_messages();
        if next == *state {
            return None;
        }
        if next.declared > state.declared {
            self.reached.declares.fetch_add(1, Ordering::Relaxed);
        }
        if next.answered > state.answered && next.answered > next.declared {
            self.reached.direct.fetch_add(1, Ordering::Relaxed);
            let is_known = next.nodes.iter().any(|node| node.applied >= next.answered);
            self.reached.ahead.fetch_add(u64::from(!is_known), Ordering::Relaxed);
        }
        if state.reading() && !next.reading() {
            self.reached.answers.fetch_add(1, Ordering::Relaxed);
            self.reached.waits.fetch_add(u64::from(resolves), Ordering::Relaxed);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("holds", |_, state: &ModelState| state.violation.is_none()),
            Property::always("settles", |system: &Self, state: &ModelState| {
                let mut hasher = DefaultHasher::new();
                state.hash(&mut hasher);
                if state.violation.is_some() || !hasher.finish().is_multiple_of(SETTLE_EVERY) {
                    return true;
                }
                system.reached.settled.fetch_add(1, Ordering::Relaxed);
                system.settles(state)
            }),
        ]
    }
}
