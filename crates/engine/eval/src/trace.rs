//! Evaluation traces: every relation and permission evaluated for a check, each with its result.
//!
//! A trace is built by evaluating the check again, top-down. It short-circuits like a check, at the first union operand
//! that holds and the first intersection operand that does not. It follows edges in name order, so every node gives the
//! same trace for the same data. Groups are collected upwards from the subject, so only those groups of a relation that
//! contain the subject appear. A step that has already appeared is not expanded again.
//!
//! INVARIANT: the result of a step is the evaluator's result at that point of the evaluation path, and follows from the
//! results of its children and from the relationships of its own object.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_model::{CaveatName, GrantId, LockId, Permission, Timestamp, Value as ContextValue};
use portcullis_schema::Mode;

use crate::budget::{Budget, Error};
use crate::check::Query;
use crate::conditions::{EdgeValidity, EvaluationContext, before};
use crate::joined::Evaluator;
use crate::members::{List, Members};
use crate::order::Order;
use crate::outcome::Outcome;
use crate::program::{Arrow, Expr, ItemKey, Kind};
use crate::scratch::Scratch;
use crate::snapshot::{Edge, GrantRow, LockRow, NodeKey, ObjectKey, Snapshot};
use crate::value::{Unknown, Value};

/// The maximum number of steps in a trace.
const STEPS_MAX: usize = 1_000;
/// The maximum depth of a trace. Message decoders reject nesting of 100 levels, and each step takes two.
const DEPTH_MAX: usize = 45;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traced {
    /// The decision, which is the same as that of [`check`](crate::check).
    pub outcome: Outcome,
    /// The root step, which is the check itself.
    pub step: TraceStep,
    /// Whether steps were omitted.
    pub truncated: bool,
}

/// One subproblem in a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceStep {
    pub object: Arc<str>,
    /// The relation or permission, or the role of a grant on the object.
    pub name: Arc<str>,
    pub kind: StepKind,
    pub answer: StepAnswer,
    /// The caveats evaluated on this object's relationships.
    pub caveats: Vec<CaveatStep>,
    /// The earliest expiry among the relationships and grants that the result comes from, if any.
    pub expires: Option<Timestamp>,
    /// Whether the step appeared earlier or is one of its own ancestors, in which case it has no children.
    pub repeated: bool,
    pub steps: Vec<TraceStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepKind {
    Relation,
    /// A permission of the schema, or one that only roles list.
    Permission,
    /// A grant that connects the subject to the resource.
    Grant(GrantId),
    /// A lock that covers the subject or the resource. The ID is `None` while its creation is pending, for a
    /// deactivation, and for an object that access would flow through.
    Lock(Option<LockId>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepAnswer {
    No,
    Yes,
    /// The result depends on these missing parameters.
    Conditional(BTreeSet<Arc<str>>),
    /// A write is pending, or a caveat failed. The overall decision does not depend on this step.
    Undecided,
}

/// A caveat that was evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaveatStep {
    pub name: CaveatName,
    /// The expression, if the schema has the caveat.
    pub expression: Option<String>,
    /// The context that it was evaluated with.
    pub context: BTreeMap<Arc<str>, ContextValue>,
    pub answer: StepAnswer,
}

impl TraceStep {
    fn leaf(object: Arc<str>, name: &str, kind: StepKind, answer: StepAnswer) -> Self {
        let name = name.into();
        Self { object, name, kind, answer, caveats: Vec::new(), expires: None, repeated: false, steps: Vec::new() }
    }
}

/// Evaluates a check and returns its trace. Like [`explain`](crate::explain), it may exceed a budget within which
/// [`check`](crate::check) finds an allow and stops early.
pub fn trace<'a, S: Snapshot>(
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Traced, Error> {
    let eval_context = eval_context.into();
    let mut joined = Evaluator::new(snapshot, query.subject, query.resource, eval_context, budget);
    let mut value = joined.by_schema(query.permission)?;
    let mut grant = None;
    let resource: Arc<str> = query.resource.to_string().into();
    let (mut step, truncated) = if let Some((members, key, item)) = joined.schema_root(query.permission) {
        Tracer::trace(members, key, &resource, item, STEPS_MAX)?
    } else {
        (TraceStep::leaf(resource, query.permission.as_str(), StepKind::Permission, StepAnswer::No), false)
    };
    if !value.is_yes() && !joined.names_granted(query.permission) {
        let mut rows = Vec::new();
        joined.by_grants(&mut Scratch::default(), Order::ByName, |row, joined| {
            let in_role = snapshot.holds(row.role, &query.resource.object_type, query.permission);
            let by_grant = joined.and(in_role.into()).and(before(row.end, eval_context.clock).into());
            if !by_grant.is_no() {
                rows.push((snapshot.grant_id(row.handle), row, by_grant));
            }
            false
        })?;
        rows.sort_by(|(one, ..), (other, ..)| one.cmp(other));
        for (id, row, by_grant) in rows {
            if value.is_yes() {
                break;
            }
            let by_grant = by_grant.and(joined.passage(joined.item(query.permission), row.scope)?.value);
            step.expires = earliest(step.expires, row.end);
            grant = by_grant.is_yes().then_some(id);
            step.steps.push(grant_step(snapshot, &row, &by_grant));
            value = value.or(by_grant);
        }
        step.answer = step_answer(&value);
    }
    if !value.is_no() && snapshot.has_locks() {
        step.steps.extend(deactivation(query.subject, &joined.deactivated()));
        let locked = locks(&mut joined, snapshot, &mut step.steps)?;
        value = joined.apply_locks(value, locked);
        step.answer = step_answer(&value);
    }
    if value.has_cycle() {
        value = value.without_cycles();
        step.answer = step_answer(&value);
    }
    let outcome = joined.outcome(&value)?;
    let outcome = outcome.led_by(grant.filter(|_| value.is_yes()));
    Ok(Traced { outcome, step, truncated })
}

fn grant_step<S: Snapshot>(snapshot: &S, row: &GrantRow, value: &Value) -> TraceStep {
    TraceStep {
        object: snapshot.name(NodeKey::object(row.scope)),
        name: snapshot.role_id(row.role).as_str().into(),
        kind: StepKind::Grant(snapshot.grant_id(row.handle)),
        answer: step_answer(value),
        caveats: Vec::new(),
        expires: row.end,
        repeated: false,
        steps: Vec::new(),
    }
}

/// Returns the step for a subject that may be deactivated.
fn deactivation(subject: &portcullis_model::Subject, deactivated: &Value) -> Option<TraceStep> {
    (!deactivated.is_no()).then(|| {
        let answer = step_answer(&Value::YES.without(deactivated.clone()));
        TraceStep::leaf(subject.to_string().into(), "deactivation", StepKind::Lock(None), answer)
    })
}

/// Adds a step for each lock that covers the subject or the resource, stopping after one that certainly does. Returns
/// whether any does.
fn locks<S: Snapshot>(
    joined: &mut Evaluator<'_, '_, S>,
    snapshot: &S,
    steps: &mut Vec<TraceStep>,
) -> Result<Value, Error> {
    let mut scratch = Scratch::default();
    let mut found = Vec::new();
    let mut visit = |row: LockRow, covers: Value| {
        found.push((snapshot.lock(row.handle).map(|lock| lock.id.clone()), row.target, covers));
        false
    };
    joined.subject_locks(&mut scratch, Order::AsStored, &mut visit)?;
    joined.resource_locks(&mut scratch, Order::AsStored, &mut visit)?;
    found.sort_by(|(one, ..), (other, ..)| one.cmp(other));
    let mut locked = joined.deactivated();
    for (id, target, covers) in found {
        if locked.is_yes() {
            break;
        }
        let answer = step_answer(&Value::YES.without(covers.clone()));
        steps.push(TraceStep::leaf(snapshot.name(NodeKey::object(target.object)), "lock", StepKind::Lock(id), answer));
        locked = locked.or(covers);
    }
    Ok(locked.or(joined.locked_in_other_views(&mut scratch)?))
}

/// A trace being built.
struct Tracer<'m, 'a, 'b, S> {
    members: &'m mut Members<'a, 'b, S>,
    /// The number of steps that may still be added.
    left: usize,
    depth: usize,
    truncated: bool,
    /// Whether relationships of a wide list were left out because they give no access.
    has_omitted: bool,
    /// The steps traced so far, each with its result and earliest expiry.
    known: BTreeMap<(ObjectKey, ItemKey), (Value, Option<Timestamp>)>,
}

/// The parts of a step collected so far.
#[derive(Default)]
struct StepParts {
    steps: Vec<TraceStep>,
    caveats: Vec<CaveatStep>,
    expires: Option<Timestamp>,
}

impl<'m, 'a, 'b, S: Snapshot> Tracer<'m, 'a, 'b, S> {
    /// Traces a relation or permission of an object in at most `max` steps, and returns whether the trace was
    /// truncated.
    fn trace(
        members: &'m mut Members<'a, 'b, S>,
        object: ObjectKey,
        name: &Arc<str>,
        item: ItemKey,
        max: usize,
    ) -> Result<(TraceStep, bool), Error> {
        let mut tracer =
            Self { members, left: max, depth: 0, truncated: false, has_omitted: false, known: BTreeMap::new() };
        let (_, step) = tracer.item(object, name, item)?;
        Ok((step, tracer.truncated || tracer.has_omitted))
    }

    fn item(&mut self, object: ObjectKey, object_name: &Arc<str>, key: ItemKey) -> Result<(Value, TraceStep), Error> {
        let value = self.members.item(object, key)?;
        let item = self.members.program.item(key);
        let node = NodeKey { relation: item.name, object };
        let question = (object, key);
        let known = self.known.get(&question);
        let known = known.filter(|(known, _)| *known == value && !item.wavers).map(|(_, expires)| *expires);
        let is_checked = self.members.checked.subject == Some(node);
        let is_loop = self.members.is_being_answered(question);
        let mut so_far = StepParts { expires: known.flatten(), ..StepParts::default() };
        self.truncated |= self.left == 0 || self.depth == DEPTH_MAX;
        self.left = self.left.saturating_sub(1);
        if !self.truncated && !is_checked && !is_loop && known.is_none() {
            self.members.enter(question);
            self.depth += 1;
            let again = match &item.kind {
                Kind::Permission(expr) => self.expr(object, object_name, expr, &mut so_far)?,
                Kind::Group | Kind::Relation(_) => self.relation(node, &mut so_far)?,
            };
            self.depth -= 1;
            self.members.leave();
            // In a model, the value of a cycle through an exclusion depends on where the cycle is entered.
            let may_differ = self.truncated || value.has_cycle() || again.has_cycle();
            // `pending` is set by any uncertain operand that is evaluated, and the trace may evaluate more of them.
            let again = Value { pending: value.pending, ..again };
            debug_assert!(again == value || may_differ, "INVARIANT: {object_name} is {value:?}, made of {again:?}");
            self.known.insert(question, (value.clone(), so_far.expires));
        }
        let step = TraceStep {
            object: Arc::clone(object_name),
            name: self.members.snapshot.relation_name(item.name),
            kind: match item.kind {
                Kind::Permission(_) => StepKind::Permission,
                Kind::Group | Kind::Relation(_) => StepKind::Relation,
            },
            answer: step_answer(&value),
            caveats: so_far.caveats,
            expires: so_far.expires,
            repeated: is_loop || known.is_some(),
            steps: so_far.steps,
        };
        Ok((value, step))
    }

    fn below(
        &mut self,
        object: ObjectKey,
        object_name: &Arc<str>,
        key: ItemKey,
        so_far: &mut StepParts,
    ) -> Result<Value, Error> {
        let (value, step) = self.item(object, object_name, key)?;
        so_far.expires = earliest(so_far.expires, step.expires);
        if !self.truncated {
            so_far.steps.push(step);
        }
        Ok(value)
    }

    fn expr(
        &mut self,
        object: ObjectKey,
        name: &Arc<str>,
        expr: &Expr,
        so_far: &mut StepParts,
    ) -> Result<Value, Error> {
        // Cached results can let a trace go deeper than the check did.
        self.members.meter.enter()?;
        let value = self.expr_within(object, name, expr, so_far)?;
        self.members.meter.leave();
        Ok(value)
    }

    fn expr_within(
        &mut self,
        object: ObjectKey,
        name: &Arc<str>,
        expr: &Expr,
        so_far: &mut StepParts,
    ) -> Result<Value, Error> {
        match expr {
            Expr::Nil | Expr::Itself => self.members.expr_value(object, expr),
            Expr::Granted(permission) => self.granted(object, permission, so_far),
            Expr::Computed(item) => self.below(object, name, *item, so_far),
            Expr::Arrow(arrow) => self.arrow(object, name, arrow, 0, so_far),
            Expr::Union(operands) => {
                let mut value = Value::NO;
                for operand in operands {
                    value = value.or(self.expr(object, name, operand, so_far)?);
                    if value.is_yes() {
                        break;
                    }
                }
                Ok(value)
            }
            Expr::Intersection(operands) => {
                let mut value = Value::YES;
                for operand in operands {
                    value = value.and(self.expr(object, name, operand, so_far)?);
                    if value.is_no() {
                        break;
                    }
                }
                Ok(value)
            }
            Expr::Exclusion(operands) => {
                let [base, taken] = &**operands;
                let value = self.expr(object, name, base, so_far)?;
                if value.is_no() {
                    return Ok(value);
                }
                let outer = self.members.purpose;
                self.members.purpose = outer.subtracted();
                let excluded = self.expr(object, name, taken, so_far)?;
                self.members.purpose = outer;
                Ok(value.without(excluded))
            }
        }
    }

    fn granted(&mut self, object: ObjectKey, permission: &Permission, so_far: &mut StepParts) -> Result<Value, Error> {
        let mut value = Value::NO;
        for (row, by_grant) in self.members.grants(object, permission)? {
            if value.is_yes() {
                break;
            }
            so_far.expires = earliest(so_far.expires, row.end);
            self.truncated |= self.left == 0;
            self.left = self.left.saturating_sub(1);
            if !self.truncated {
                so_far.steps.push(grant_step(self.members.snapshot, &row, &by_grant));
            }
            value = value.or(by_grant);
        }
        Ok(value)
    }

    fn arrow(
        &mut self,
        object: ObjectKey,
        name: &Arc<str>,
        arrow: &Arrow,
        index: usize,
        so_far: &mut StepParts,
    ) -> Result<Value, Error> {
        let snapshot = self.members.snapshot;
        let Some((relation, mode)) = arrow.steps.get(index) else {
            let item = self.members.program.item_of(snapshot.type_of(object), arrow.target);
            return item.map_or(Ok(Value::NO), |item| self.below(object, name, item, so_far));
        };
        let mut any = Value::NO;
        let mut all = Value::YES;
        let from = NodeKey { relation: *relation, object };
        let list = List::Arrow(from, arrow, index);
        let (edges, has_omitted) = self.members.shown(list, if *mode == Mode::Any { STEPS_MAX } else { usize::MAX })?;
        self.has_omitted |= has_omitted;
        for edge in edges {
            let validity = self.visit_edge(&edge)?;
            let counts = self.members.counts(&edge);
            let leads_there = !validity.clone().value().is_no() && (counts.upper || *mode == Mode::All);
            let to = snapshot.name(NodeKey::object(edge.node.object));
            let rest =
                if leads_there { self.arrow(edge.node.object, &to, arrow, index + 1, so_far)? } else { Value::NO };
            let flowing = self.members.flowing_by_arrow(from, &edge, rest.clone())?;
            let rest = self.stopped(&to, &rest, flowing, so_far);
            if !leads_there || !rest.is_no() {
                self.note(&edge, &validity, so_far);
            }
            let EdgeValidity { is_there, caveat } = validity;
            let holds = caveat.and(rest);
            any = any.or(holds.clone().and(is_there.and(counts).into()));
            all = all.and(holds.or(Value::YES.without(is_there.into())));
            if (*mode == Mode::Any && any.is_yes()) || (*mode == Mode::All && all.is_no() && self.truncated) {
                break;
            }
        }
        Ok(match mode {
            Mode::Any => any,
            Mode::All => all.and(any),
        })
    }

    fn relation(&mut self, node: NodeKey, so_far: &mut StepParts) -> Result<Value, Error> {
        let snapshot = self.members.snapshot;
        let mut value = Value::NO;
        for subject in self.members.checked.nodes() {
            for edge in snapshot.direct(node, subject) {
                let validity = self.visit_edge(&edge)?;
                self.note(&edge, &validity, so_far);
                value = value.or(validity.value().and(self.members.counts(&edge).into()));
            }
        }
        if value.is_yes() {
            return Ok(value);
        }
        let (edges, has_omitted) = self.members.shown(List::Usersets(node), STEPS_MAX)?;
        self.has_omitted |= has_omitted;
        for edge in edges {
            if value.is_yes() {
                break;
            }
            let item = self.members.program.item_of(snapshot.type_of(edge.node.object), edge.node.relation);
            let Some(item) = item else { continue };
            if self.members.checked.subject == Some(edge.node) {
                continue;
            }
            let is_group = self.members.program.item(item).kind.is_group();
            if is_group && self.members.item(edge.node.object, item)?.is_no() {
                continue;
            }
            let validity = self.visit_edge(&edge)?;
            let leads_there = !validity.clone().value().is_no() && self.members.counts(&edge).upper;
            let name = snapshot.name(NodeKey::object(edge.node.object));
            let is_in = if leads_there { self.below(edge.node.object, &name, item, so_far)? } else { Value::NO };
            let flowing = self.members.flowing(edge.node.object, is_in.clone())?;
            let is_in = self.stopped(&name, &is_in, flowing, so_far);
            if !leads_there || !is_in.is_no() {
                self.note(&edge, &validity, so_far);
            }
            value = value.or(validity.value().and(is_in));
        }
        Ok(value)
    }

    /// Adds a step if a lock on an object leaves less of its result, and returns what is left.
    fn stopped(&self, object: &Arc<str>, result: &Value, left: Value, so_far: &mut StepParts) -> Value {
        if left != *result && !self.truncated {
            so_far.steps.push(TraceStep::leaf(Arc::clone(object), "lock", StepKind::Lock(None), step_answer(&left)));
        }
        left
    }

    /// Evaluates a relationship and counts the visit.
    fn visit_edge(&mut self, edge: &Edge) -> Result<EdgeValidity, Error> {
        self.members.meter.visit()?;
        Ok(self.members.conditions.validity(self.members.snapshot, edge))
    }

    /// Records the caveat of a relationship, and its expiry if the relationship may hold.
    fn note(&self, edge: &Edge, validity: &EdgeValidity, so_far: &mut StepParts) {
        let snapshot = self.members.snapshot;
        let Some(qualifier) = edge.qualifier.map(|key| snapshot.qualifier(key).unmarked()) else { return };
        if !validity.clone().value().is_no() {
            so_far.expires = earliest(so_far.expires, qualifier.expires);
        }
        if let Some(caveat) = &qualifier.caveat {
            let program = self.members.program.caveat(&caveat.name);
            let is_used = |name: &Arc<str>| program.is_none_or(|program| program.referenced().any(|one| one == name));
            let given =
                program.and_then(|program| self.members.conditions.given(snapshot, program)).unwrap_or_default();
            // The relationship's context takes precedence over the request's.
            let context = given.fields().iter().chain(caveat.context.fields()).filter(|(name, _)| is_used(name));
            let context = context.map(|(name, value)| (Arc::clone(name), value.clone())).collect();
            let expression = program.map(|program| program.expression().trim().to_owned());
            so_far.caveats.push(CaveatStep {
                name: caveat.name.clone(),
                expression,
                context,
                answer: step_answer(&validity.caveat),
            });
        }
    }
}

fn step_answer(value: &Value) -> StepAnswer {
    match value {
        _ if value.is_yes() => StepAnswer::Yes,
        _ if value.is_no() => StepAnswer::No,
        _ if value.is_conditional() => {
            let parameters = value.unknowns().filter(|unknown| matches!(unknown, Unknown::Parameter(_)));
            let names: BTreeSet<Arc<str>> = parameters.map(Unknown::name).collect();
            if names.is_empty() { StepAnswer::Undecided } else { StepAnswer::Conditional(names) }
        }
        _ => StepAnswer::Undecided,
    }
}

fn earliest(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    one.into_iter().chain(other).min()
}
