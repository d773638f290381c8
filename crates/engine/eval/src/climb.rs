//! Walks upwards from a subject to everything in which it may be a member.
//!
//! A climb ignores caveats, expiry and the excluded side of exclusions. Of an intersection it follows only the cheapest
//! operand, because a member must satisfy all of them. Checks use it to join a wide list from the subject's side, and
//! resource lookups to collect their candidates.
//!
//! INVARIANT: a node that a climb does not reach evaluates to no in both bounds. A node that it reaches proves nothing,
//! unless the climb had nothing to ignore ([`Climb::is_exact`]).

mod plan;

use std::collections::HashSet;

use foldhash::fast::FixedState;

use crate::bounds::Bounds;
use crate::budget::{Error, Meter};
use crate::containers::children_of;
use crate::key::RelationKey;
use crate::snapshot::{NodeKey, ObjectKey, Snapshot, UNKNOWN};
use crate::subject::CheckedSubject;
use plan::{Plan, START, Transition};

pub(crate) use plan::Goal;

/// The maximum nesting of trials. A deeper intersection follows its first operand.
const TRIALS_MAX: u32 = 4;

/// The operand to follow in each intersection, by the intersection's address in the program.
pub(crate) type Choices = std::collections::HashMap<usize, usize, FixedState>;

/// Climbs for one subject.
pub(crate) struct Climb<'a, S> {
    snapshot: &'a S,
    checked: CheckedSubject,
    choices: &'a mut Choices,
    trials: u32,
    is_exact: bool,
}

impl<'a, S: Snapshot> Climb<'a, S> {
    /// Creates a climb. `choices` keeps what trials have found, for later climbs from the same subject.
    pub(crate) fn new(snapshot: &'a S, checked: CheckedSubject, choices: &'a mut Choices) -> Self {
        Self { snapshot, checked, choices, trials: 0, is_exact: false }
    }

    /// Returns whether the subject is in every node of the last result: the climb followed only unions, and certain relationships
    /// without a qualifier, within the budget's depth.
    pub(crate) fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Returns the nodes of `goal` that may contain the subject, sorted and without duplicates.
    pub(crate) fn to(&mut self, goal: Goal<'_>, meter: &mut Meter<'_>) -> Result<Vec<NodeKey>, Error> {
        let snapshot = self.snapshot;
        let granted = snapshot.granted_usersets();
        let granted = snapshot.has_grants().then_some(granted.as_slice());
        let plan = Plan::new(snapshot.program(), granted, goal, meter, &mut |operands, meter| {
            let key = operands.key();
            if let Some(choice) = self.choices.get(&key) {
                return Ok(*choice);
            }
            if self.trials == TRIALS_MAX {
                return Ok(0);
            }
            // An operand may lead back to this intersection.
            self.choices.insert(key, 0);
            self.trials += 1;
            let chosen = meter
                .cheapest(operands.count(), &mut |index, meter| self.to(operands.goal(index), meter).map(|_| true));
            self.trials -= 1;
            self.choices.remove(&key);
            let chosen = chosen?.unwrap_or(0);
            self.choices.insert(key, chosen);
            Ok(chosen)
        })?;
        let mut walk = Walk {
            snapshot,
            plan: &plan,
            seen: HashSet::default(),
            waiting: Vec::new(),
            found: Vec::new(),
            is_exact: plan.is_exact,
        };
        for node in self.checked.nodes().filter(|node| node.object != UNKNOWN) {
            walk.leave(START, node, 0, meter)?;
            if let Some(state) = plan.state_of(snapshot.type_of(node.object), node.relation) {
                walk.arrive(state, node.object, 0);
            }
            if matches!(goal, Goal::Grantees) {
                walk.found.push(node);
            }
        }
        while let Some((state, object, depth)) = walk.waiting.pop() {
            walk.leave(state, NodeKey { relation: plan.states[state].relation, object }, depth, meter)?;
        }
        self.is_exact = walk.is_exact;
        // The stable sort merges the runs that adjacency lists give.
        walk.found.sort_by_key(|node| node.sort_key());
        walk.found.dedup();
        Ok(walk.found)
    }
}

/// One execution of a plan.
struct Walk<'a, S> {
    snapshot: &'a S,
    plan: &'a Plan<'a>,
    seen: HashSet<(usize, ObjectKey), FixedState>,
    /// Objects with their state, and the number of relationships between them and the subject.
    waiting: Vec<(usize, ObjectKey, u32)>,
    found: Vec<NodeKey>,
    is_exact: bool,
}

impl<S: Snapshot> Walk<'_, S> {
    fn arrive(&mut self, at: usize, object: ObjectKey, depth: u32) {
        let state = &self.plan.states[at];
        if state.object_type.is_some_and(|object_type| object_type != self.snapshot.type_of(object)) {
            return;
        }
        // A state that leads nowhere cannot be part of a cycle, and the result is deduplicated at the end.
        if state.steps.is_empty() || self.seen.insert((at, object)) {
            self.found.extend(state.outputs.iter().map(|relation| NodeKey { relation: *relation, object }));
            if !state.steps.is_empty() {
                self.waiting.push((at, object, depth));
            }
        }
    }

    /// Takes every step of a state from `node`.
    fn leave(&mut self, from: usize, node: NodeKey, depth: u32, meter: &mut Meter<'_>) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let plan = self.plan;
        for &(step, to) in &plan.states[from].steps {
            match step {
                Transition::Same => self.arrive(to, node.object, depth),
                Transition::Member(relation) => self.follow(node, relation, to, depth + 1, meter)?,
                Transition::Arrow { end, relation } => {
                    self.follow(NodeKey { relation: end, ..node }, relation, to, depth + 1, meter)?;
                }
                Transition::Children => {
                    for edge in children_of(snapshot, node) {
                        meter.visit()?;
                        self.arrive(to, edge.node.object, depth + 1);
                    }
                }
                Transition::Grant(permission) => {
                    for row in snapshot.grants_of(node) {
                        meter.visit()?;
                        if snapshot.holds(row.role, &permission.object_type, &permission.name).upper {
                            self.arrive(to, row.scope, depth + 1);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn follow(
        &mut self,
        node: NodeKey,
        relation: RelationKey,
        to: usize,
        depth: u32,
        meter: &mut Meter<'_>,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        for edge in snapshot.usersets_of(node, relation) {
            meter.visit()?;
            self.is_exact &= edge.certainty == Bounds::YES && edge.qualifier.is_none() && depth <= meter.budget.depth;
            self.arrive(to, edge.node.object, depth);
        }
        Ok(())
    }
}
