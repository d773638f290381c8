//! The model's steps and their effects.

use std::collections::BTreeSet;

use portcullis_lease::round::is_majority;
use portcullis_lease::{Epoch, Fault, Faults, Fence, Holder, Leader, Promise, Voter, Wait};

use crate::answer::Load;
use crate::direct;
use crate::message::Message;
use crate::node::{Entry, EntryKind, Leads, Node};
use crate::slice::{Pace, Slice};
use crate::state::{ModelState, NOW, Violation};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Time passes.
    Tick(Pace),
    Elect {
        node: usize,
        by: BTreeSet<usize>,
    },
    Write {
        leader: usize,
        key: u8,
    },
    /// The leader proposes the next configuration change.
    Change {
        leader: usize,
    },
    /// The leader adopts its applied configuration.
    Configure {
        leader: usize,
    },
    /// The leader proposes that no lease remains from earlier configurations.
    Settle {
        leader: usize,
    },
    /// The leader sends the next entry and its commit index. The follower registers, stores and acknowledges the entry.
    Replicate {
        leader: usize,
        to: usize,
    },
    Snapshot {
        leader: usize,
        to: usize,
    },
    /// A node restarts with or without its applied state. Lost state is applied again from the log.
    Restart {
        node: usize,
        forgets: bool,
    },
    /// A node purges its log as far as it may (R11). The model keeps the entries for its own comparisons.
    Purge {
        node: usize,
    },
    /// The leader begins a round and one voter replies immediately, since no later reply could prove more.
    BeginRound {
        leader: usize,
        voter: usize,
    },
    Request {
        from: usize,
        leader: usize,
    },
    Release {
        from: usize,
        leader: usize,
    },
    /// The leader lists the sessions that must acknowledge an entry, whether or not it is appended.
    List {
        leader: usize,
        index: u64,
    },
    /// A node syncs its appended entries to disk.
    Sync {
        node: usize,
    },
    Visible {
        leader: usize,
        to: usize,
    },
    DroppedOlder {
        from: usize,
        leader: usize,
    },
    Arrive(Message),
    Read {
        node: usize,
        key: u8,
    },
    Load {
        node: usize,
    },
    Resolve {
        node: usize,
    },
}

/// The system under test: the slice's bounds, the enabled mutant, and the load order of reads.
pub(crate) struct Rules<'a> {
    pub(crate) slice: &'a Slice,
    pub(crate) fault: Option<Fault>,
    pub(crate) order: &'a [Load],
}

/// Returns the mutant to enable. The progress gate and the quarantine are disabled, since they never make a read
/// incorrect.
pub(crate) fn faults(fault: Option<Fault>) -> Faults {
    fault.map_or_else(Faults::default, Faults::plant).without_gates()
}

impl Rules<'_> {
    pub(crate) fn faults(&self) -> Faults {
        faults(self.fault)
    }

    pub(crate) fn take(&self, state: &mut ModelState, step: Step) {
        match step {
            Step::Tick(pace) => self.tick(state, pace),
            Step::Elect { node, by } => self.elect(state, node, &by),
            Step::Write { leader, key } => {
                state.writes += 1;
                self.append(state, leader, EntryKind::Key(key));
            }
            Step::Change { leader } => {
                state.changes += 1;
                self.append(state, leader, self.slice.changes[state.changes - 1]);
            }
            Step::Configure { leader } => self.configure(state.node(leader)),
            Step::Settle { leader } => {
                let settled = self.settled(&state.nodes[leader]);
                self.append(state, leader, settled);
            }
            Step::Replicate { leader, to } => self.replicate(state, leader, to),
            Step::Snapshot { leader, to } => snapshot(state, leader, to),
            Step::Purge { node } => {
                let node = state.node(node);
                let is_early = self.fault == Some(Fault::PurgeAboveVisible);
                node.purged = if is_early { node.applied } else { node.holder.visible().min(node.applied) };
            }
            Step::Restart { node, forgets } => self.restart(state, node, forgets),
            Step::BeginRound { leader, voter } => self.begin_round(state, leader, voter),
            Step::Request { from, leader } => {
                let request = state.node(from).holder.request(NOW);
                state.wire.insert(Message::Request { leader, request });
            }
            Step::Release { from, leader } => {
                state.releases += 1;
                let release = state.node(from).holder.release();
                state.wire.insert(Message::Release { leader, release });
            }
            Step::List { leader, index } => self.list(state, leader, index),
            Step::Sync { node } => self.sync(state, node),
            Step::Visible { leader, to } => visible(state, leader, to),
            Step::DroppedOlder { from, leader } => dropped_older(state, from, leader),
            Step::Arrive(message) => {
                state.wire.remove(&message);
                self.arrive(state, message);
            }
            Step::Read { node, key } => {
                state.reads += 1;
                self.read(state, node, key);
            }
            Step::Load { node } => self.load(state, node),
            Step::Resolve { node } => self.resolve(state, node),
        }
        if self.slice.drops {
            self.drop_at_once(state);
        }
        declare(state);
        direct::answer(state);
        if state.nodes.iter().enumerate().any(|(id, node)| {
            let leased = node.holder.expiry().is_some_and(|expiry| expiry.holds(&NOW));
            leased && !state.has_acknowledged(id, state.acknowledged())
        }) {
            state.found(Violation::LeasedWithout);
        }
    }

    /// Nodes that never hold leases lose nothing by reporting immediately that they have dropped older ones.
    fn drop_at_once(&self, state: &mut ModelState) {
        let others = |id: &usize| !self.slice.holders.contains(id);
        for leader in 0..self.slice.nodes() {
            let fenced = state.nodes[leader].leads.as_ref().filter(|leads| leads.rules.is_fenced(&NOW));
            let Some(epoch) = fenced.map(|leads| leads.epoch) else { continue };
            for from in
                (0..self.slice.nodes()).filter(others).filter(|id| state.nodes[*id].vote >= epoch).collect::<Vec<_>>()
            {
                dropped_older(state, from, leader);
            }
        }
    }

    fn tick(&self, state: &mut ModelState, pace: Pace) {
        for id in 0..state.nodes.len() {
            state.node(id).age(self.slice, &NOW, &self.slice.step_of(id, pace));
        }
        if let Some(took) = &mut state.took {
            took.age(&self.slice.step_of(0, pace));
        }
    }

    fn elect(&self, state: &mut ModelState, node: usize, by: &BTreeSet<usize>) {
        let epoch = state.nodes.iter().map(|node| node.vote).max().unwrap_or(0) + 1;
        let mut promises = Vec::new();
        for voter in by {
            let voter = state.node(*voter);
            promises.push(Promise { received: NOW, silent: voter.voter.silent(&NOW) });
            vote(voter, epoch);
        }
        let leads = state.node(node);
        let (terms, holding) = (self.fenced_terms(leads), self.holding(leads));
        let fence = if self.slice.promises {
            Fence::promised(&promises, terms, holding).expect("some voted")
        } else {
            Fence::new(&NOW, terms, holding)
        };
        let shape = leads.shape();
        let visible = leads.holder.visible();
        let configuration = self.configuration(leads, leads.configured);
        let roster = configuration.roster().of(self.slice.node_ids());
        let granted = self.granted_by(leads);
        let rules = Leader::new(Epoch(epoch), granted, roster, fence, shape, visible);
        let grants_less = granted != configuration.parameters();
        let settles = configuration.settles_after().map(|after| Wait::new(&NOW, after));
        let mut matched = vec![0; self.slice.nodes()];
        matched[node] = leads.log.len() as u64;
        leads.voter.led();
        let rules = rules.with_mutants(self.faults());
        leads.leads = Some(Leads { epoch, rules, rounds: 0, matched, grants_less, settles, short: BTreeSet::new() });
        self.append(state, node, EntryKind::Nothing);
    }

    fn append(&self, state: &mut ModelState, leader: usize, what: EntryKind) {
        let node = state.node(leader);
        let epoch = node.leads.as_ref().expect("leads").epoch;
        node.append(NOW, Entry { epoch, what });
        self.taken(state, leader, epoch);
        let node = state.node(leader);
        let stored = node.log.len() - node.unsynced.len();
        node.leads.as_mut().expect("leads").matched[leader] = stored as u64;
        self.commit(state, leader);
    }

    /// Replicates a single entry, so that each follower can be at a different index.
    fn replicate(&self, state: &mut ModelState, leader: usize, to: usize) {
        let (epoch, log) = (state.nodes[leader].leads.as_ref().expect("leads").epoch, state.nodes[leader].log.clone());
        let committed_before = state.nodes[leader].applied;
        let follower = state.node(to);
        vote(follower, epoch);
        follower.voter.answered(NOW);
        let same = follower.log.iter().zip(&log).take_while(|(own, theirs)| own == theirs).count();
        let stored = (follower.log.len() - follower.unsynced.len()).min(same) as u64;
        let mut matched = same as u64;
        if let Some(next) = log.get(same) {
            if follower.log.len() > same {
                follower.log.truncate(same);
                follower.unsynced.truncate(same - (stored as usize));
                follower.holder.truncated_after(same as u64);
            }
            follower.append(NOW, *next);
            matched += 1;
            self.taken(state, to, epoch);
        }
        // When the forwarder receives disk reports, the leader learns of them only with its next append.
        if self.slice.hears {
            matched = stored;
        }
        state.node(leader).leads.as_mut().expect("leads").matched[to] = matched;
        self.commit(state, leader);
        // The registration is sent during the append. Immediate delivery is the worst case, since it lets the leader
        // declare.
        register(state, to, leader);
        if self.applies(to) {
            // A reader learns of the commit immediately, so that it can serve the most. A voter learns later, so that
            // it can be elected first.
            let is_reader = self.slice.readers.contains(&to);
            let committed = if is_reader { state.nodes[leader].applied } else { committed_before };
            let follower = state.node(to);
            follower.applied = follower.applied.max(committed.min(matched));
            self.configure(follower);
            follower.publish();
        }
    }

    pub(crate) fn commit(&self, state: &mut ModelState, leader: usize) {
        let node = state.node(leader);
        let leads = node.leads.as_ref().expect("leads");
        let voters = self.voters(node);
        let by_majority = |index: &u64| {
            let has: BTreeSet<u64> =
                (0..).zip(&leads.matched).filter(|(_, at)| **at >= *index).map(|(id, _)| id).collect();
            is_majority(&voters, &has)
        };
        let majority = leads.matched.iter().copied().filter(by_majority).max().unwrap_or(0);
        if majority <= node.applied || node.log[majority as usize - 1].epoch != leads.epoch {
            return;
        }
        let entry = node.position(majority);
        node.applied = majority;
        if !self.slice.late {
            self.configure(node);
        }
        node.leads.as_mut().expect("leads").rules.committed(entry);
        node.publish();
        let log = node.log[..majority as usize].to_vec();
        state.commits(&log);
    }

    fn restart(&self, state: &mut ModelState, node: usize, forgets: bool) {
        state.restarts += 1;
        let stopped = state.node(node);
        if forgets {
            stopped.configured = 0;
        }
        stopped.incarnation += 1;
        // Unsynced entries are lost.
        stopped.log.truncate(stopped.log.len() - stopped.unsynced.len());
        stopped.unsynced.clear();
        stopped.applied = stopped.applied.min(stopped.log.len() as u64);
        let (shape, vote) = (stopped.shape(), Epoch(stopped.vote));
        let holder = Holder::new(node as u64, stopped.incarnation, shape, vote, stopped.purged, stopped.applied);
        stopped.holder = holder.with_mutants(self.faults());
        stopped.holder.observe(&NOW);
        stopped.voter = Voter::default().with_mutants(self.faults());
        let led = stopped.leads.take();
        stopped.read = None;
        if let Some(led) = led
            && self.fault == Some(Fault::LeadsAgain)
        {
            self.leads_again(state, node, led);
        }
    }

    /// A mutant: a restarted leader resumes its epoch with no record of the leases that it granted.
    fn leads_again(&self, state: &mut ModelState, id: usize, led: Leads) {
        let node = state.node(id);
        let configuration = self.configuration(node, node.configured);
        let fence = Fence::new(&NOW, configuration.terms(), BTreeSet::new());
        let roster = configuration.roster().of(self.slice.node_ids());
        let rules = Leader::new(Epoch(led.epoch), configuration.parameters(), roster, fence, node.shape(), 0);
        node.leads = Some(Leads { rules: rules.with_mutants(self.faults()), ..led });
    }

    fn begin_round(&self, state: &mut ModelState, leader: usize, voter: usize) {
        let acknowledged = state.acknowledged();
        let node = state.node(leader);
        let known = node.position(node.applied);
        let voters = self.voters(node);
        let leads = node.leads.as_mut().expect("leads");
        leads.rounds += 1;
        let round = leads.rules.begin_round(NOW, voters);
        let epoch = leads.epoch;
        // The read index is the higher of the known commit index and the last index listed for a forwarder.
        if known.epoch.0 == epoch && known.index.max(leads.rules.answerable()) < acknowledged {
            leads.short.insert(round);
        }
        confirmed(state, leader, round, leader);
        let recipient = state.node(voter);
        if voter != leader && recipient.vote == epoch {
            recipient.voter.answered(NOW);
            state.wire.insert(Message::Confirmed { leader, epoch, round, voter });
        }
    }

    fn arrive(&self, state: &mut ModelState, message: Message) {
        match message {
            Message::Confirmed { leader, epoch, round, voter } => {
                if state.nodes[leader].leads.as_ref().is_some_and(|leads| leads.epoch == epoch) {
                    confirmed(state, leader, round, voter);
                }
            }
            Message::Request { leader, request } => {
                let node = &state.nodes[leader];
                let rostered = self.configuration(node, node.configured).roster().of(self.slice.node_ids());
                if let Some(leads) = &mut state.node(leader).leads
                    && let Ok(grant) = leads.rules.request(&NOW, request)
                {
                    if !rostered.contains(&request.node) {
                        state.found(Violation::Unrostered);
                    }
                    state.wire.insert(Message::Grant { to: request.node as usize, grant });
                }
            }
            Message::Grant { to, grant } => {
                let node = state.node(to);
                // A refusal changes nothing.
                let _ = node.holder.granted(&NOW, grant);
                node.publish();
            }
            Message::Release { leader, release } => {
                if let Some(leads) = &mut state.node(leader).leads {
                    leads.rules.released(release);
                }
            }
        }
    }
}

/// Records a reply to a round.
fn confirmed(state: &mut ModelState, leader: usize, round: u64, voter: usize) {
    let leads = state.node(leader).leads.as_mut().expect("leads");
    if leads.rules.confirmed(&NOW, round, voter as u64) && leads.short.contains(&round) {
        state.found(Violation::ShortOfTold);
    }
}

/// Persists a vote in `epoch`, whether granted to a candidate or adopted from a leader.
fn vote(node: &mut Node, epoch: u64) {
    if node.vote < epoch {
        node.vote = epoch;
        node.holder.voted(Epoch(epoch));
        node.voter.stepped_down(NOW);
        node.leads = None;
    }
}

fn snapshot(state: &mut ModelState, leader: usize, to: usize) {
    let from = &state.nodes[leader];
    let epoch = from.leads.as_ref().expect("leads").epoch;
    let last = from.holder.mark().base;
    let (log, position) = (from.log[..last as usize].to_vec(), from.position(last));
    let follower = state.node(to);
    vote(follower, epoch);
    follower.voter.answered(NOW);
    follower.log = log;
    follower.unsynced.clear();
    follower.applied = last;
    follower.configured = last;
    follower.holder.installed(position);
    state.node(leader).leads.as_mut().expect("leads").matched[to] = last;
}

fn register(state: &mut ModelState, from: usize, leader: usize) {
    let registered = state.nodes[from].holder.registration();
    if let Some(leads) = &mut state.node(leader).leads {
        leads.rules.registered(registered.node, registered.incarnation, registered.entry);
    }
}

fn visible(state: &mut ModelState, leader: usize, to: usize) {
    let visible = state.nodes[leader].leads.as_ref().map_or(0, |leads| leads.rules.visible());
    state.node(to).holder.declared(visible);
    state.node(to).publish();
}

fn dropped_older(state: &mut ModelState, from: usize, leader: usize) {
    let Some(epoch) = state.nodes[leader].leads.as_ref().map(|leads| leads.epoch) else { return };
    if state.node(from).holder.drop_older(Epoch(epoch))
        && let Some(leads) = &mut state.node(leader).leads
    {
        leads.rules.dropped_older(from as u64);
    }
}

/// Leaders declare entries visible as soon as they may, since the earlier they do, the more every read must reflect.
fn declare(state: &mut ModelState) {
    for id in 0..state.nodes.len() {
        if state.nodes[id].leads.is_none() {
            continue;
        }
        let node = state.node(id);
        let Some(leads) = &mut node.leads else { continue };
        let Some(declared) = leads.rules.declare(&NOW) else { continue };
        node.holder.declared(declared);
        node.publish();
        state.declared = state.declared.max(declared);
        if declared > state.committed.len() as u64 {
            state.found(Violation::DeclaredUncommitted);
        }
    }
}
