//! Evaluates membership in a relation or permission according to the schema.
//!
//! Expressions are evaluated downwards from the resource. The members of a group are not enumerated: the subject's
//! groups are collected once, upwards from the subject, and the two searches meet. This works only for relations whose
//! membership comes from relationships alone; the others are also evaluated downwards, unless a list is [`wide`].
//!
//! A cycle in the data ends where it repeats: a subproblem that is already being evaluated is treated as no. For
//! monotone expressions this does not change the result, because a shortest proof never repeats. An intermediate result
//! that depends on such a no is valid only for the current path and is not cached.
//!
//! A cycle through an exclusion, as with `view = viewer - parent->view` in a loop of folders, has no consistent result,
//! so encountering one is an error. Results that may be part of such a cycle are never cached, because a cached result
//! would hide it.
//!
//! If this evaluation goes too deep, [`Members::decide`] repeats it as a breadth-first [`search`].

mod flow;
mod holders;
mod locks;
mod search;
mod wide;

use portcullis_schema::Mode;

use crate::bounds::Bounds;
use crate::budget::{Error, Meter};
use crate::conditions::{Conditions, EdgeValidity, is_kept};
use crate::key::RelationKey;
use crate::locked_objects::LockedObjects;
use crate::memo::{Extent, Memo};
use crate::program::{Arrow, Expr, ItemKey, Kind, Leads, Program};
use crate::snapshot::{Edge, GrantHandle, NodeKey, ObjectKey, Snapshot};
use crate::subject::CheckedSubject;
use crate::value::Value;
use crate::walk::Reached;
use search::Search;
use wide::Climbs;

pub(crate) use flow::Purpose;
pub(crate) use holders::Passage;
pub(crate) use wide::List;

const UNCACHED_GROUPS_MAX: usize = 32;

/// The state of one evaluation for one subject.
pub(crate) struct Members<'a, 'b, S> {
    pub(crate) snapshot: &'a S,
    pub(crate) program: &'a Program,
    pub(crate) checked: CheckedSubject,
    pub(crate) conditions: Conditions<'a>,
    pub(crate) meter: Meter<'b>,
    /// The last grant that made the term `granted` hold.
    pub(crate) grant: Option<GrantHandle>,
    pub(crate) purpose: Purpose,
    groups: Groups,
    /// Whether an offboarding kept one of the memberships through which the groups were collected.
    has_kept_group: bool,
    pub(crate) memory: Box<Memory>,
    /// The lowest index in the path that the current result depends on.
    depends_on: usize,
    /// The length of the path at the innermost exclusion whose excluded side is being evaluated.
    excluded_at: usize,
    /// The number of hops from object to object on the current path.
    depth: u32,
    /// How far the current subproblem has descended, or would have without cached results.
    extent: Extent,
    /// Whether the evaluation met a cycle in the data.
    has_looped: bool,
    search: Option<Box<Search>>,
}

/// Whether `Memory::reached` contains the subject's groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Groups {
    NotCollected,
    Collected,
    TooMany,
}

/// The working buffers of an evaluation, reused by the next one.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    reached: Reached,
    known: Memo,
    /// The stack of subproblems being evaluated, outermost first.
    path: Vec<(ObjectKey, ItemKey)>,
    climbs: Climbs,
    pub(crate) locked: LockedObjects,
    /// Idle buffers for the ancestors of the term `granted`, which may be nested.
    pub(crate) scopes: Vec<Reached>,
    /// Each grant that made the term `granted` hold. That of a failed branch stays, because a cached result would not add it again.
    pub(crate) grants: Vec<GrantHandle>,
}

impl<'a, 'b, S: Snapshot> Members<'a, 'b, S> {
    /// Creates an evaluation that reuses the buffers of an earlier one.
    #[inline]
    pub(crate) fn new(
        snapshot: &'a S,
        program: &'a Program,
        checked: CheckedSubject,
        conditions: Conditions<'a>,
        meter: Meter<'b>,
        mut memory: Box<Memory>,
    ) -> Self {
        memory.known.clear();
        memory.path.clear();
        memory.grants.clear();
        memory.climbs.clear();
        memory.locked.clear();
        Self {
            snapshot,
            program,
            checked,
            conditions,
            meter,
            grant: None,
            purpose: Purpose::Access,
            groups: Groups::NotCollected,
            has_kept_group: false,
            memory,
            depends_on: usize::MAX,
            excluded_at: 0,
            depth: 0,
            extent: Extent::default(),
            has_looped: false,
            search: None,
        }
    }

    /// Makes room to cache the results of `count` resources.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.memory.known.reserve(count);
    }

    /// Returns whether an evaluation so far would have descended beyond a limit without cached results.
    pub(crate) fn has_passed_limits(&self) -> bool {
        !self.meter.allows(self.extent)
    }

    /// Switches to another subject, or to the same subject under another key.
    pub(crate) fn switch_subject(&mut self, checked: CheckedSubject) {
        if self.checked != checked {
            self.checked = checked;
            self.groups = Groups::NotCollected;
            self.memory.known.clear();
            self.memory.climbs.clear();
        }
    }

    /// Returns whether `node`, the subject of a relationship or grant, is or contains the subject being checked.
    pub(crate) fn is_in(&mut self, node: NodeKey) -> Result<Value, Error> {
        if self.checked.nodes().any(|checked| checked == node) {
            return Ok(Value::YES);
        }
        if node.relation == RelationKey::NONE {
            return Ok(Value::NO);
        }
        let Some(item) = self.program.item_of(self.snapshot.type_of(node.object), node.relation) else {
            return Ok(Value::NO);
        };
        let value = self.deeper(|members| members.item(node.object, item))?;
        self.flowing(node.object, value)
    }

    /// Returns whether the subject is a member of a relation or permission of an object.
    pub(crate) fn item(&mut self, object: ObjectKey, key: ItemKey) -> Result<Value, Error> {
        if self.search.is_some() {
            return self.read((object, key));
        }
        let item = self.program.item(key);
        let node = NodeKey { relation: item.name, object };
        if self.checked.subject == Some(node) {
            return Ok(Value::YES);
        }
        match item.kind {
            Kind::Group if let Some(value) = self.by_groups(node)? => return Ok(value),
            // These relations are as cheap to look up again as to cache, and cannot lead back here.
            Kind::Relation(Leads::Nowhere) => return self.relation(node, Leads::Nowhere),
            Kind::Relation(Leads::ToGroups) if !self.has_many_groups() => return self.relation(node, Leads::ToGroups),
            Kind::Group | Kind::Relation(_) | Kind::Permission(_) => {}
        }
        let question = (object, key);
        let start = Extent { hops: self.depth, frames: self.meter.frames };
        if let Some((value, height)) = self.memory.known.get(self.purpose.key(question)) {
            self.extent = self.extent.max(start.plus(*height));
            return Ok(value.clone());
        }
        if let Some(index) = self.memory.path.iter().position(|checked| *checked == question) {
            self.depends_on = self.depends_on.min(index);
            self.has_looped = true;
            return if index < self.excluded_at { self.exclusion_cycle() } else { Ok(Value::NO) };
        }
        let index = self.memory.path.len();
        let others = std::mem::replace(&mut self.depends_on, usize::MAX);
        let outer = std::mem::replace(&mut self.extent, start);
        self.memory.path.push(question);
        let value = self.compute(node, &item.kind)?;
        self.memory.path.pop();
        if self.depends_on >= index {
            if !item.wavers {
                self.memory.known.add(self.purpose.key(question), value.clone(), self.extent.minus(start));
            }
            self.depends_on = others;
        } else {
            self.depends_on = self.depends_on.min(others);
        }
        self.extent = self.extent.max(outer);
        Ok(value)
    }

    /// Returns whether a relation that lists groups may cost a probe for each of many, so that its result is worth caching.
    #[inline]
    fn has_many_groups(&self) -> bool {
        self.groups != Groups::NotCollected && self.memory.reached.nodes.len() > UNCACHED_GROUPS_MAX
    }

    /// Evaluates the expression or the relationships of a userset.
    #[inline]
    fn compute(&mut self, node: NodeKey, kind: &Kind) -> Result<Value, Error> {
        match kind {
            Kind::Permission(expr)
                if self.checked.subject.is_some_and(|own| self.snapshot.is_disallowed(node, own)) =>
            {
                self.expr(node.object, expr).map(|computed| computed.or(Bounds::MAYBE.into()))
            }
            Kind::Permission(expr) => self.expr(node.object, expr),
            Kind::Group => self.relation(node, Leads::ToGroups),
            Kind::Relation(leads) => self.relation(node, *leads),
        }
    }

    fn exclusion_cycle(&self) -> Result<Value, Error> {
        if self.program.is_model() { Ok(Value::cycle()) } else { Err(Error::ExclusionCycle) }
    }

    /// Returns whether a subproblem is already being evaluated, in which case it evaluates to no.
    pub(crate) fn is_being_answered(&self, question: (ObjectKey, ItemKey)) -> bool {
        self.memory.path.contains(&question)
    }

    /// Pushes a subproblem onto the path until the matching [`Members::leave`].
    pub(crate) fn enter(&mut self, question: (ObjectKey, ItemKey)) {
        self.memory.path.push(question);
    }

    /// Pops the subproblem pushed by the last [`Members::enter`].
    pub(crate) fn leave(&mut self) {
        self.memory.path.pop();
    }

    /// Evaluates a subexpression of a permission.
    pub(crate) fn expr_value(&mut self, object: ObjectKey, expr: &Expr) -> Result<Value, Error> {
        self.expr(object, expr)
    }

    /// Returns the membership chain from the subject, or the wildcard of its type, to a group. Empty if groups were not
    /// collected, or if access may stop on that chain.
    pub(crate) fn path_to(&self, node: NodeKey) -> Vec<NodeKey> {
        let reached = &self.memory.reached;
        let may_stop =
            || self.has_kept_group || reached.between(node).any(|group| self.memory.locked.met.contains(&group.object));
        if self.groups == Groups::Collected && !reached.value(node).is_no() && !(self.purpose.gives() && may_stop()) {
            reached.path_to(node)
        } else {
            Vec::new()
        }
    }

    /// Returns whether the subject is a direct subject of a relation, or a member of one of its usersets.
    fn relation(&mut self, node: NodeKey, leads: Leads) -> Result<Value, Error> {
        let mut value = Value::NO;
        for subject in self.checked.nodes() {
            self.meter.visit()?;
            for edge in self.snapshot.direct(node, subject) {
                value = value.or(self.holds(&edge));
            }
        }
        if leads == Leads::Nowhere || value.is_yes() {
            return Ok(value);
        }
        let is_collected = leads == Leads::ToGroups && self.collected()?;
        let groups = if is_collected { self.memory.reached.nodes.len() } else { usize::MAX };
        for (index, edge) in self.snapshot.usersets_in(node).enumerate() {
            // If the list is longer than the subject's list of groups, stop scanning it and probe for each group
            // instead.
            if index == groups {
                return self.among_groups(node, value);
            }
            if !is_collected && self.meter.is_wide(index) {
                return self.join(List::Usersets(node), index, value);
            }
            self.meter.visit()?;
            let validity = self.holds(&edge);
            if !validity.is_no() {
                value = value.or(validity.and(self.is_in(edge.node)?));
            }
            if value.is_yes() {
                break;
            }
        }
        Ok(value)
    }

    /// Returns whether one of the subject's groups is a subject of a relation that leads only to groups.
    fn among_groups(&mut self, node: NodeKey, mut value: Value) -> Result<Value, Error> {
        for position in 0..self.memory.reached.nodes.len() {
            let group = self.memory.reached.nodes[position];
            self.meter.visit()?;
            for edge in self.snapshot.between(node, group) {
                let validity = self.holds(&edge);
                value = value.or(validity.and(self.in_collected(group)?));
            }
            if value.is_yes() {
                break;
            }
        }
        Ok(value)
    }

    fn expr(&mut self, object: ObjectKey, expr: &Expr) -> Result<Value, Error> {
        self.extent.frames = self.extent.frames.max(self.meter.frames + 1);
        self.meter.enter()?;
        let value = self.expr_within(object, expr)?;
        self.meter.leave();
        Ok(value)
    }

    fn expr_within(&mut self, object: ObjectKey, expr: &Expr) -> Result<Value, Error> {
        match expr {
            Expr::Itself if self.checked.subject == Some(NodeKey::object(object)) => Ok(Value::YES),
            Expr::Nil | Expr::Itself => Ok(Value::NO),
            Expr::Granted(permission) => self.granted(object, permission),
            Expr::Computed(item) => self.item(object, *item),
            Expr::Arrow(arrow) => self.arrow(object, arrow, 0),
            Expr::Union(operands) => {
                let mut value = Value::NO;
                for operand in operands {
                    value = value.or(self.expr(object, operand)?);
                    if value.is_yes() {
                        break;
                    }
                }
                Ok(value)
            }
            Expr::Intersection(operands) => {
                let mut value = Value::YES;
                for operand in operands {
                    value = value.and(self.expr(object, operand)?);
                    if value.is_no() {
                        break;
                    }
                }
                Ok(value)
            }
            Expr::Exclusion(operands) => {
                let [base, taken] = &**operands;
                let value = self.expr(object, base)?;
                if value.is_no() {
                    return Ok(value);
                }
                let outer = std::mem::replace(&mut self.excluded_at, self.memory.path.len());
                let excluded = self.for_purpose(self.purpose.subtracted(), |members| members.expr(object, taken));
                self.excluded_at = outer;
                Ok(value.without(excluded?))
            }
        }
    }

    /// Evaluates an arrow from its `index` step on, over the objects that the step leads to.
    fn arrow(&mut self, object: ObjectKey, arrow: &Arrow, index: usize) -> Result<Value, Error> {
        let Some((relation, mode)) = arrow.steps.get(index) else {
            let item = self.program.item_of(self.snapshot.type_of(object), arrow.target);
            return item.map_or(Ok(Value::NO), |item| self.item(object, item));
        };
        let snapshot = self.snapshot;
        let node = NodeKey { relation: *relation, object };
        let edges = snapshot.subjects_of(node).enumerate();
        match mode {
            Mode::Any => {
                let mut value = Value::NO;
                for (done, edge) in edges {
                    if self.meter.is_wide(done) {
                        return self.join(List::Arrow(node, arrow, index), done, value);
                    }
                    self.meter.visit()?;
                    let validity = self.holds(&edge);
                    if !validity.is_no() {
                        value = value.or(validity.and(self.beyond(node, &edge, arrow, index)?));
                    }
                    if value.is_yes() {
                        break;
                    }
                }
                Ok(value)
            }
            Mode::All => {
                // At least one object must exist, and an object that only possibly exists can only weaken the result. A
                // caveat on the relationship must hold: both the caveat and the rest of the arrow are required for
                // every object.
                let mut all = Value::YES;
                let mut some = Value::NO;
                for (done, edge) in edges {
                    // A short list is evaluated to its end, so that its errors do not depend on the order of its rows.
                    if all.is_no() && self.meter.is_wide(done) {
                        break;
                    }
                    let (EdgeValidity { is_there, caveat }, rest) = self.follow(node, &edge, arrow, index)?;
                    let holds = caveat.and(rest);
                    all = all.and(holds.clone().or(Value::YES.without(is_there.into())));
                    some = some.or(holds.and(is_there.and(self.counts(&edge)).into()));
                }
                Ok(all.and(some))
            }
        }
    }

    /// Evaluates a relationship and, unless it fails, the rest of the arrow on its subject.
    fn follow(
        &mut self,
        from: NodeKey,
        edge: &Edge,
        arrow: &Arrow,
        index: usize,
    ) -> Result<(EdgeValidity, Value), Error> {
        self.meter.visit()?;
        let validity = self.conditions.validity(self.snapshot, edge);
        if validity.clone().value().is_no() {
            return Ok((validity, Value::NO));
        }
        Ok((validity, self.beyond(from, edge, arrow, index)?))
    }

    /// Evaluates the rest of an arrow on the subject of a relationship. For a userset, the arrow continues from its
    /// object.
    fn beyond(&mut self, from: NodeKey, edge: &Edge, arrow: &Arrow, index: usize) -> Result<Value, Error> {
        let value = self.deeper(|members| members.arrow(edge.node.object, arrow, index + 1))?;
        self.flowing_by_arrow(from, edge, value)
    }

    fn deeper(&mut self, ask: impl FnOnce(&mut Self) -> Result<Value, Error>) -> Result<Value, Error> {
        self.depth += 1;
        self.extent.hops = self.extent.hops.max(self.depth);
        // A search knows the shortest path to each subproblem, and limits that.
        if self.search.is_none() {
            self.meter.descend(self.depth)?;
        }
        let value = ask(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Collects the subject's groups on first use. Returns false if there are too many.
    #[inline]
    fn collected(&mut self) -> Result<bool, Error> {
        if self.groups == Groups::NotCollected {
            self.collect()?;
        }
        Ok(self.groups == Groups::Collected)
    }

    /// Not inlined, so that the many later calls of [`Members::collected`] do not set up its stack frame.
    #[inline(never)]
    fn collect(&mut self) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let conditions = &mut self.conditions;
        let has_kept = &mut self.has_kept_group;
        let evaluate = |edge: &Edge| {
            *has_kept |= is_kept(snapshot, edge);
            conditions.evaluate(snapshot, edge)
        };
        let starts = self.checked.nodes();
        let reached = &mut self.memory.reached;
        let meter = &mut self.meter;
        let max = meter.groups_max();
        let all = match self.program.groups() {
            // Most schemas have one kind of group.
            [one] => reached.walk(starts, max, meter, |node| snapshot.direct_usersets(node, *one), evaluate),
            all => {
                let next = |node| all.iter().flat_map(move |one| snapshot.direct_usersets(node, *one));
                reached.walk(starts, max, meter, next, evaluate)
            }
        }?;
        // OpenFGA's limit is low, and applies only to the chains that the resource leads to.
        let is_too_deep = self.program.is_model() && reached.is_deeper_than(meter.depth_max);
        self.groups = if all && !is_too_deep { Groups::Collected } else { Groups::TooMany };
        Ok(())
    }
}
