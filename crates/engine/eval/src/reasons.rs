//! Explains a schema's result.
//!
//! The explanation goes downwards from the resource. Each relation and permission appears with its result, indented
//! below its parent. For a result that holds, only the contributing branches are shown; for one that does not, every
//! branch tried is shown. Each item is expanded once.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::Permission;
use portcullis_schema::Mode;

use crate::budget::Error;
use crate::key::RelationKey;
use crate::members::{List, Members};
use crate::order::Order;
use crate::path::{allow_steps, describe, membership_steps, names, path_over};
use crate::program::{Arrow, Expr, ItemKey, Kind};
use crate::snapshot::{Edge, NodeKey, ObjectKey, Snapshot, UNKNOWN};
use crate::statement::{ExplainedStep, Flaw, Statement, Truth};
use crate::value::{self, Value};
use crate::walk::{Reached, Targets};

/// An explanation being built.
pub(crate) struct Reasons<'m, 'a, 'b, S> {
    members: &'m mut Members<'a, 'b, S>,
    /// The name of the subject.
    subject: Arc<str>,
    max: usize,
    steps: Vec<ExplainedStep>,
    explained: BTreeSet<(ObjectKey, ItemKey)>,
}

impl<'m, 'a, 'b, S: Snapshot> Reasons<'m, 'a, 'b, S> {
    /// Returns at most `max` steps, plus one to signal truncation.
    pub(crate) fn explain(
        members: &'m mut Members<'a, 'b, S>,
        subject: Arc<str>,
        object: ObjectKey,
        name: &str,
        item: ItemKey,
        max: usize,
    ) -> Result<Vec<ExplainedStep>, Error> {
        let mut reasons = Self { members, subject, max, steps: Vec::new(), explained: BTreeSet::new() };
        reasons.item(object, name, item, 0)?;
        Ok(reasons.steps)
    }

    fn say(&mut self, depth: usize, statement: Statement) {
        self.steps.push(statement.at(depth));
    }

    fn is_full(&self) -> bool {
        self.steps.len() > self.max
    }

    fn item(&mut self, object: ObjectKey, name: &str, key: ItemKey, depth: usize) -> Result<(), Error> {
        let value = self.members.item(object, key)?;
        self.say(depth, Statement::Member { userset: name.into(), truth: Truth::of(&value) });
        if self.is_full() || !self.explained.insert((object, key)) {
            return Ok(());
        }
        let item = self.members.program.item(key);
        match &item.kind {
            Kind::Permission(expr) => self.expr(object, name, expr, depth + 1),
            Kind::Group | Kind::Relation { .. } => {
                self.relation(NodeKey { relation: item.name, object }, &value, depth + 1)
            }
        }
    }

    fn expr(&mut self, object: ObjectKey, name: &str, expr: &Expr, depth: usize) -> Result<(), Error> {
        if self.is_full() {
            return Ok(());
        }
        // Cached results can let an explanation go deeper than the check did.
        self.members.meter.enter()?;
        match expr {
            Expr::Nil => self.say(depth, Statement::Nil),
            Expr::Itself => self.say(depth, Statement::Itself(name.split('#').next().unwrap_or(name).into())),
            Expr::Granted(permission) => self.granted(object, permission, depth)?,
            Expr::Computed(item) => {
                let relation = self.members.program.item(*item).name;
                let node = self.name(object, name, relation);
                self.item(object, &node, *item, depth)?;
            }
            Expr::Arrow(arrow) => self.arrow(object, arrow, 0, depth)?,
            Expr::Union(operands) => {
                let holds = self.members.expr_value(object, expr)?;
                for operand in operands {
                    // If the union holds, omit the operands that do not.
                    if holds.is_no() || !self.members.expr_value(object, operand)?.is_no() {
                        self.expr(object, name, operand, depth)?;
                    }
                }
            }
            Expr::Intersection(operands) => {
                let holds = self.members.expr_value(object, expr)?;
                for operand in operands {
                    if !holds.is_no() || !self.members.expr_value(object, operand)?.is_yes() {
                        self.expr(object, name, operand, depth)?;
                    }
                }
            }
            Expr::Exclusion(operands) => {
                let [base, taken] = &**operands;
                self.expr(object, name, base, depth)?;
                if !self.members.expr_value(object, base)?.is_no() {
                    self.say(depth, Statement::Excluding);
                    let outer = self.members.purpose;
                    self.members.purpose = outer.subtracted();
                    self.expr(object, name, taken, depth + 1)?;
                    self.members.purpose = outer;
                }
            }
        }
        self.members.meter.leave();
        Ok(())
    }

    fn granted(&mut self, object: ObjectKey, permission: &Permission, depth: usize) -> Result<(), Error> {
        let rows = self.members.grants(object, permission)?;
        let value = rows.iter().fold(Value::NO, |value, (_, by_grant)| value.or(by_grant.clone()));
        self.say(depth, Statement::Granted(Truth::of(&value)));
        if rows.is_empty() {
            let subject = Arc::clone(&self.subject);
            self.say(depth + 1, Statement::NotGranted { subject, permission: permission.clone() });
            return Ok(());
        }
        let snapshot = self.members.snapshot;
        let mut scopes = Reached::default();
        let Members { conditions, meter, checked, .. } = &mut *self.members;
        let start = Some(NodeKey::object(object));
        let targets = Targets::GrantsOf(*checked);
        scopes.ancestors(snapshot, Order::ByName, start, targets, meter, |edge| conditions.giving(snapshot, edge))?;
        for (row, by_grant) in rows {
            if self.is_full() {
                break;
            }
            if by_grant.lower == value::Truth::No {
                let has_ended = !self.members.conditions.is_before(row.end).lower;
                let flaw = if has_ended { Flaw::MayHaveEnded } else { Flaw::Uncertain(Truth::Pending) };
                self.say(depth + 1, Statement::Grant { grant: describe(snapshot, &row), flaw: Some(flaw) });
                continue;
            }
            let groups = self.members.path_to(row.subject);
            // Only plain groups have a chain. Any other userset is explained like a permission.
            let item = self.members.program.item_of(snapshot.type_of(row.subject.object), row.subject.relation);
            if let Some(item) = item
                && groups.is_empty()
                && self.members.checked.subject != Some(row.subject)
            {
                self.item(row.subject.object, &snapshot.name(row.subject), item, depth + 1)?;
            }
            let path = path_over(snapshot, permission, names(snapshot, &groups), &scopes, &row);
            for step in allow_steps(&path, describe(snapshot, &row)) {
                self.say(depth + 1, step);
            }
        }
        Ok(())
    }

    fn arrow(&mut self, object: ObjectKey, arrow: &Arrow, index: usize, depth: usize) -> Result<(), Error> {
        let snapshot = self.members.snapshot;
        let Some((relation, mode)) = arrow.steps.get(index) else {
            let item = self.members.program.item_of(snapshot.type_of(object), arrow.target);
            let name = snapshot.name(NodeKey { relation: arrow.target, object });
            return match item {
                Some(item) => self.item(object, &name, item, depth),
                None => Ok(()),
            };
        };
        let from = NodeKey { relation: *relation, object };
        let max = if *mode == Mode::Any { self.max } else { usize::MAX };
        let (edges, has_omitted) = self.members.shown(List::Arrow(from, arrow, index), max)?;
        if has_omitted {
            self.say(depth, Statement::ArrowTooWide { from: snapshot.name(from), max });
        }
        for edge in edges {
            if self.is_full() {
                break;
            }
            let to = snapshot.name(NodeKey::object(edge.node.object));
            let is_locked = self.members.flowing_by_arrow(from, &edge, Value::YES)?.is_no();
            let qualifier = self.qualified(&edge) + if is_locked { ", which is locked" } else { "" };
            self.say(depth, Statement::Arrow { from: snapshot.name(from), to, qualifier });
            if !is_locked && (self.members.counts(&edge).upper || *mode == Mode::All) {
                self.arrow(edge.node.object, arrow, index + 1, depth + 1)?;
            }
        }
        Ok(())
    }

    fn relation(&mut self, node: NodeKey, value: &Value, depth: usize) -> Result<(), Error> {
        let snapshot = self.members.snapshot;
        let (usersets, _) = self.members.shown(List::Usersets(node), self.max)?;
        let objects = self.members.checked.nodes().filter(|subject| subject.relation == RelationKey::NONE);
        let edges = objects.flat_map(|subject| snapshot.direct(node, subject)).chain(usersets);
        for edge in Order::ByName.apply(snapshot, edges) {
            if self.is_full() || !self.members.counts(&edge).upper || self.members.is_in(edge.node)?.is_no() {
                continue;
            }
            let qualifier = self.qualified(&edge);
            let step = Statement::Has { userset: snapshot.name(node), subject: snapshot.name(edge.node), qualifier };
            self.say(depth, step);
            if edge.node.relation == RelationKey::NONE {
                continue;
            }
            let way = self.members.path_to(edge.node);
            for step in membership_steps(&names(snapshot, &way)) {
                self.say(depth + 1, step);
            }
            let item = self.members.program.item_of(snapshot.type_of(edge.node.object), edge.node.relation);
            if way.is_empty()
                && let Some(item) = item
            {
                let name = snapshot.name(edge.node);
                self.item(edge.node.object, &name, item, depth + 1)?;
            }
        }
        if value.is_no() {
            let step = match snapshot.subjects_of(node).next() {
                None => Statement::NoSubjects,
                Some(_) => Statement::NotAmong(Arc::clone(&self.subject)),
            };
            self.say(depth, step);
        }
        Ok(())
    }

    /// Returns the name of the userset `object#relation`.
    fn name(&self, object: ObjectKey, name: &str, relation: RelationKey) -> String {
        let object_name = name.split('#').next().unwrap_or(name);
        if object == UNKNOWN {
            return format!("{object_name}#{}", self.members.snapshot.relation_name(relation));
        }
        self.members.snapshot.name(NodeKey { relation, object }).to_string()
    }

    fn qualified(&self, edge: &Edge) -> String {
        let qualifier = edge.qualifier.map(|key| self.members.snapshot.qualifier(key));
        let qualifier = qualifier.map_or_default(ToString::to_string);
        if edge.certainty.lower { qualifier } else { format!("{qualifier}, which has a pending change") }
    }
}
