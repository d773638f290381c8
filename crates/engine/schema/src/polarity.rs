//! Whether a relationship adds subjects to a permission or removes them.
//!
//! [`Schema::takes_away`] says only that a relation is somewhere below an exclusion. Ordering changes also needs to know whether the
//! relation gives access elsewhere, and that two exclusions cancel.

use std::collections::BTreeSet;

use portcullis_model::{RelationName, TypeName};

use crate::expression::{Arrow, Expression, Mode};
use crate::graph::{Edge, EdgeKind};
use crate::schema::{Member, Schema, SubjectKind};
use crate::ways::closure;

/// The relations that some relations and permissions read, by type and stored name. A relation can be in every set.
#[derive(Debug, Default)]
pub struct Polarities {
    /// Those in which a new relationship may add subjects.
    pub positive: BTreeSet<(TypeName, RelationName)>,
    /// Those in which it may remove subjects.
    pub negative: BTreeSet<(TypeName, RelationName)>,
    /// Those that an arrow follows.
    pub followed: BTreeSet<(TypeName, RelationName)>,
    /// Whether an intersection is on the way.
    pub has_intersection: bool,
}

struct Walk<'a> {
    schema: &'a Schema,
    /// Members, each with whether it is reached through an even number of exclusions.
    waiting: Vec<(&'a TypeName, &'a str, bool)>,
    found: Polarities,
}

impl Schema {
    /// Returns how stored relationships affect the given members. Unknown members are skipped.
    pub fn polarities<'a>(&'a self, members: impl IntoIterator<Item = (&'a TypeName, &'a str)>) -> Polarities {
        let waiting = members.into_iter().map(|(of, name)| (of, name, true)).collect();
        let mut walk = Walk { schema: self, waiting, found: Polarities::default() };
        let mut seen = BTreeSet::new();
        while let Some((of, name, is_positive)) = walk.waiting.pop() {
            if seen.insert((of, name, is_positive)) {
                walk.member(of, name, is_positive);
            }
        }
        walk.found
    }

    /// Returns the stored relations that a `-` or an `.all` reads on its own object, without going through an arrow or a userset.
    pub fn subtracted_directly(&self) -> BTreeSet<(TypeName, RelationName)> {
        let nodes = &self.graph().nodes;
        let is_near = |edge: &&Edge| matches!(edge.way, EdgeKind::Computed | EdgeKind::Followed);
        let subtracted = nodes.iter().flat_map(|node| &node.edges).filter(|edge| edge.takes).filter(is_near);
        let reached = closure(subtracted.map(|edge| edge.to), |id| nodes[id].edges.iter().filter(is_near));
        let relations = reached.into_iter().map(|id| &nodes[id]).filter(|node| !node.is_permission);
        relations.filter_map(|node| stored(self, &node.object_type, node.name.as_str())).collect()
    }

    /// Returns the stored relations that only ever take access away: no permission gives through them, and none is used as a userset.
    pub fn pure_bans(&self) -> BTreeSet<(TypeName, RelationName)> {
        let nodes = &self.graph().nodes;
        let usersets = nodes.iter().flat_map(|node| &node.edges).filter(|edge| edge.way == EdgeKind::Userset);
        let tops = (0..nodes.len()).filter(|id| !self.subtracted().contains(id)).chain(usersets.map(|edge| edge.to));
        let read = self.polarities(tops.map(|id| (&nodes[id].object_type, nodes[id].name.as_str())));
        &read.negative - &read.positive
    }

    /// Returns the members that stand for access: every permission, and every relation that no permission subtracts.
    ///
    /// In a model all do. It declares no permissions, and `request: [user] but not viewer` has the same form as a ban.
    pub fn access_members(&self) -> impl Iterator<Item = (&TypeName, &str)> {
        let nodes = self.graph().nodes.iter().enumerate();
        let giving =
            nodes.filter(|(id, node)| self.is_model() || node.is_permission || !self.subtracted().contains(id));
        giving.map(|(_, node)| (&node.object_type, node.name.as_str()))
    }
}

impl<'a> Walk<'a> {
    fn member(&mut self, of: &'a TypeName, name: &str, is_positive: bool) {
        match self.schema.definition(of).and_then(|definition| definition.member(name)) {
            Some(Member::Permission(permission)) => self.expression(of, &permission.expression, is_positive),
            Some(Member::Relation(relation)) => {
                self.record(of, name, is_positive);
                for subject in &relation.subjects {
                    if let SubjectKind::Userset(name) = &subject.kind {
                        self.waiting.push((&subject.object_type, name.as_str(), is_positive));
                    }
                }
            }
            None => {}
        }
    }

    fn expression(&mut self, of: &'a TypeName, expression: &'a Expression, is_positive: bool) {
        match expression {
            Expression::Nil | Expression::SelfObject | Expression::Granted => {}
            Expression::Computed(name) => self.waiting.push((of, name.as_str(), is_positive)),
            Expression::Union(operands) | Expression::Intersection(operands) => {
                self.found.has_intersection |= matches!(expression, Expression::Intersection(_));
                for operand in operands {
                    self.expression(of, operand, is_positive);
                }
            }
            Expression::Exclusion(base, subtracted) => {
                self.expression(of, base, is_positive);
                self.expression(of, subtracted, !is_positive);
            }
            Expression::Arrow(arrow) => self.arrow(of, arrow, is_positive),
        }
    }

    fn arrow(&mut self, of: &'a TypeName, arrow: &'a Arrow, is_positive: bool) {
        let schema = self.schema;
        let mut types = BTreeSet::from([of]);
        for step in &arrow.steps {
            let name = step.relation.as_str();
            for of in std::mem::take(&mut types) {
                let Some(relation) = schema.definition(of).and_then(|it| it.relation(name)) else { continue };
                self.record(of, name, is_positive);
                // The first object can make `all` true, and each further one can make it false.
                if step.mode == Mode::All {
                    self.record(of, name, !is_positive);
                }
                self.found.followed.extend(stored(schema, of, name));
                types.extend(relation.subjects.iter().map(|subject| &subject.object_type));
            }
        }
        self.waiting.extend(types.into_iter().map(|of| (of, arrow.target.as_str(), is_positive)));
    }

    fn record(&mut self, of: &TypeName, name: &str, is_positive: bool) {
        let set = if is_positive { &mut self.found.positive } else { &mut self.found.negative };
        set.extend(stored(self.schema, of, name));
    }
}

fn stored(schema: &Schema, of: &TypeName, name: &str) -> Option<(TypeName, RelationName)> {
    Some((of.clone(), schema.stored_name(name).parse().ok()?))
}
