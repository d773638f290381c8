//! The plan of a climb: the part of the schema that can lead to a goal, reversed.
//!
//! A plan is a graph of states. A state stands for a set of objects, such as the folders that the subject may view, and
//! its steps say which other objects follow from each of them.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use portcullis_model::Permission;
use portcullis_schema::Mode;

use crate::budget::{Error, Meter};
use crate::key::{RelationKey, TypeKey};
use crate::program::{Arrow, Expr, ItemKey, Kind, Program};

/// The state of the subject itself, and of the wildcard of its type.
pub(super) const START: usize = 0;

/// What a climb looks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal<'p> {
    /// The usersets that a relation may have as subjects.
    Usersets(ItemKey),
    /// The subjects of the relation at the given step of an arrow, for which the rest of the arrow may hold.
    Arrow(ItemKey, &'p Arrow, usize),
    /// The usersets of one relation or permission.
    Item(ItemKey),
    /// The subjects that may have grants.
    Grantees,
    /// The objects on which the subject may have a permission: by the schema if there is an item, and by grants if there
    /// is a name. Those found by grants are of any type.
    Resources(Option<ItemKey>, Option<&'p Permission>),
    /// The objects of a type for which an expression may hold.
    Operand(TypeKey, &'p Expr),
}

/// The operands of an intersection in a permission of a type.
#[derive(Clone, Copy)]
pub(super) struct Operands<'p>(TypeKey, &'p [Expr]);

impl<'p> Operands<'p> {
    /// Identifies the intersection within its program.
    pub(super) fn key(self) -> usize {
        self.1.as_ptr().addr()
    }

    pub(super) fn count(self) -> usize {
        self.1.len()
    }

    pub(super) fn goal(self, index: usize) -> Goal<'p> {
        Goal::Operand(self.0, &self.1[index])
    }
}

/// Chooses the operand of an intersection to follow.
pub(super) type Choose<'c> = dyn FnMut(Operands<'_>, &mut Meter<'_>) -> Result<usize, Error> + 'c;

/// How the objects of one state follow from a node of another.
#[derive(Clone, Copy)]
pub(super) enum Transition<'p> {
    /// The node's own object.
    Same,
    /// The objects that have the node in a relation.
    Member(RelationKey),
    /// The objects that have the node's object, with the relation `end`, in a relation.
    Arrow { end: RelationKey, relation: RelationKey },
    /// The objects that the node's object contains.
    Children,
    /// The scopes of the node's grants that may give a permission.
    Grant(&'p Permission),
}

pub(super) struct State<'p> {
    /// The type of its objects, if they have only one.
    pub(super) object_type: Option<TypeKey>,
    /// The relation with which its objects contain the subject.
    pub(super) relation: RelationKey,
    /// Each step, and the state that it leads to.
    pub(super) steps: Vec<(Transition<'p>, usize)>,
    /// The relations with which its objects are part of the result.
    pub(super) outputs: Vec<RelationKey>,
}

/// What leads to a state.
enum Source<'p> {
    Item(ItemKey),
    Expr(TypeKey, &'p Expr),
    Arrow(TypeKey, &'p Arrow, usize),
}

/// The kinds of userset that have grants, or `None` if there are no grants.
type Granted<'p> = Option<&'p [(TypeKey, RelationKey)]>;

pub(super) struct Plan<'p> {
    pub(super) states: Vec<State<'p>>,
    /// Whether each step suffices for membership in its state.
    pub(super) is_exact: bool,
    program: Option<&'p Program>,
    granted: Granted<'p>,
    items: HashMap<ItemKey, usize, FixedState>,
    /// The states between the steps of chained arrows.
    arrows: HashMap<(TypeKey, usize, usize), usize, FixedState>,
    /// The states whose sources have not been added yet.
    waiting: Vec<(usize, Source<'p>)>,
}

impl<'p> Plan<'p> {
    /// Builds the plan for a goal. Each part of the schema counts as a visit, because schemas can be large too.
    pub(super) fn new(
        program: Option<&'p Program>,
        granted: Granted<'p>,
        goal: Goal<'p>,
        meter: &mut Meter<'_>,
        choose: &mut Choose<'_>,
    ) -> Result<Self, Error> {
        let items = HashMap::default();
        let arrows = HashMap::default();
        let states = Vec::with_capacity(8);
        let mut plan = Self { states, is_exact: true, program, granted, items, arrows, waiting: Vec::new() };
        plan.add(None, RelationKey::NONE);
        plan.aim(goal);
        while let Some((state, source)) = plan.waiting.pop() {
            meter.visit()?;
            match source {
                Source::Item(item) => plan.item(state, item),
                Source::Expr(object_type, expr) => plan.expr(state, object_type, expr, meter, choose)?,
                Source::Arrow(object_type, arrow, index) => plan.arrow(state, object_type, arrow, index),
            }
        }
        Ok(plan)
    }

    /// Returns the state of a relation or permission, if it is part of the plan.
    pub(super) fn state_of(&self, object_type: TypeKey, relation: RelationKey) -> Option<usize> {
        self.items.get(&self.program?.item_of(object_type, relation)?).copied()
    }

    fn aim(&mut self, goal: Goal<'p>) {
        let usersets = match goal {
            Goal::Usersets(item) => self.program().leads_to(item).iter().map(|to| self.item_state(*to)).collect(),
            Goal::Item(item) => vec![self.item_state(item)],
            Goal::Grantees => self.grantees(),
            Goal::Arrow(item, arrow, index) => {
                for &(object_type, end) in self.program().subjects(item) {
                    if let Some(state) = self.rest(object_type, arrow, index + 1) {
                        self.states[state].outputs.push(end);
                    }
                }
                return;
            }
            Goal::Resources(item, permission) => {
                let by_schema = item.map(|item| self.item_state(item));
                let by_grants = permission.and_then(|permission| self.scopes(permission));
                for state in by_schema.into_iter().chain(by_grants) {
                    self.states[state].outputs.push(RelationKey::NONE);
                }
                return;
            }
            Goal::Operand(object_type, expr) => {
                let state = self.add(Some(object_type), RelationKey::NONE);
                self.waiting.push((state, Source::Expr(object_type, expr)));
                return;
            }
        };
        for state in usersets {
            let state: &mut State<'p> = &mut self.states[state];
            state.outputs.push(state.relation);
        }
    }

    fn item(&mut self, state: usize, key: ItemKey) {
        let program = self.program();
        let item = program.item(key);
        match &item.kind {
            Kind::Permission(expr) => {
                // Memberships are derived from tokens even if the schema computes them.
                if item.name == RelationKey::MEMBER {
                    self.link(START, Transition::Member(item.name), state);
                }
                self.waiting.push((state, Source::Expr(item.object_type, expr)));
            }
            Kind::Group | Kind::Relation(_) => {
                self.link(START, Transition::Member(item.name), state);
                for userset in program.leads_to(key) {
                    let from = self.item_state(*userset);
                    self.link(from, Transition::Member(item.name), state);
                }
            }
        }
    }

    fn expr(
        &mut self,
        state: usize,
        object_type: TypeKey,
        expr: &'p Expr,
        meter: &mut Meter<'_>,
        choose: &mut Choose<'_>,
    ) -> Result<(), Error> {
        let source = |operand: &'p Expr| (state, Source::Expr(object_type, operand));
        self.is_exact &= match expr {
            Expr::Nil | Expr::Computed(_) | Expr::Union(_) => true,
            Expr::Arrow(arrow) => arrow.steps.iter().all(|(_, mode)| matches!(mode, Mode::Any)),
            Expr::Itself | Expr::Granted(_) | Expr::Intersection(_) | Expr::Exclusion(_) => false,
        };
        match expr {
            Expr::Nil => {}
            Expr::Itself => self.link(START, Transition::Same, state),
            Expr::Granted(permission) => {
                if let Some(scopes) = self.scopes(permission) {
                    self.link(scopes, Transition::Same, state);
                }
            }
            Expr::Computed(item) => {
                let from = self.item_state(*item);
                self.link(from, Transition::Same, state);
            }
            Expr::Arrow(arrow) => self.arrow(state, object_type, arrow, 0),
            Expr::Union(operands) => self.waiting.extend(operands.iter().map(source)),
            Expr::Intersection(operands) => {
                let chosen = choose(Operands(object_type, operands), meter)?;
                self.waiting.push(source(&operands[chosen]));
            }
            Expr::Exclusion(operands) => self.waiting.push(source(&operands[0])),
        }
        Ok(())
    }

    /// Adds the `index` step of an arrow. One that requires all objects also requires at least one.
    fn arrow(&mut self, state: usize, object_type: TypeKey, arrow: &'p Arrow, index: usize) {
        let program = self.program();
        let (relation, _) = arrow.steps[index];
        let Some(item) = program.item_of(object_type, relation) else { return };
        for &(subject_type, end) in program.subjects(item) {
            if let Some(from) = self.rest(subject_type, arrow, index + 1) {
                self.link(from, Transition::Arrow { end, relation }, state);
            }
        }
    }

    /// Returns the state of the objects for which an arrow may hold from its `index` step on.
    fn rest(&mut self, object_type: TypeKey, arrow: &'p Arrow, index: usize) -> Option<usize> {
        if index == arrow.steps.len() {
            return self.program().item_of(object_type, arrow.target).map(|item| self.item_state(item));
        }
        let key = (object_type, arrow.key(), index);
        if let Some(state) = self.arrows.get(&key) {
            return Some(*state);
        }
        let state = self.add(Some(object_type), RelationKey::NONE);
        self.arrows.insert(key, state);
        self.waiting.push((state, Source::Arrow(object_type, arrow, index)));
        Some(state)
    }

    /// Adds the state of the objects at or below the scope of a grant that may give a permission to the subject.
    fn scopes(&mut self, permission: &'p Permission) -> Option<usize> {
        self.granted?;
        self.is_exact = false;
        let state = self.add(None, RelationKey::NONE);
        self.link(state, Transition::Children, state);
        for from in self.grantees().into_iter().chain([START]) {
            self.link(from, Transition::Grant(permission), state);
        }
        Some(state)
    }

    /// Returns the states of the usersets that may have grants.
    fn grantees(&mut self) -> Vec<usize> {
        let kinds = self.granted.unwrap_or_default();
        if let Some(program) = self.program {
            let items = kinds.iter().filter_map(|(object_type, relation)| program.item_of(*object_type, *relation));
            return items.map(|item| self.item_state(item)).collect();
        }
        if kinds.is_empty() {
            return Vec::new();
        }
        let groups = self.add(None, RelationKey::MEMBER);
        for from in [START, groups] {
            self.link(from, Transition::Member(RelationKey::MEMBER), groups);
        }
        vec![groups]
    }

    fn item_state(&mut self, key: ItemKey) -> usize {
        if let Some(state) = self.items.get(&key) {
            return *state;
        }
        let item = self.program().item(key);
        let state = self.add(Some(item.object_type), item.name);
        self.items.insert(key, state);
        self.waiting.push((state, Source::Item(key)));
        state
    }

    fn add(&mut self, object_type: Option<TypeKey>, relation: RelationKey) -> usize {
        self.states.push(State { object_type, relation, steps: Vec::new(), outputs: Vec::new() });
        self.states.len() - 1
    }

    fn link(&mut self, from: usize, step: Transition<'p>, to: usize) {
        self.states[from].steps.push((step, to));
    }

    fn program(&self) -> &'p Program {
        self.program.expect("INVARIANT: items and expressions come from a schema")
    }
}
