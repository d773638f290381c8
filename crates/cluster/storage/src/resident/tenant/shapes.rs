//! Counts relationships by shape, so that a search for a shape that does not occur reads no rows.

use portcullis_eval::{NodeKey, RelationKey, Snapshot, TypeKey};
use portcullis_model::{Relationship, SubjectFilter, Tuple, TupleFilter};

use super::TenantIndex;
use crate::resident::links::Row;
use crate::resident::names::WILDCARD;

/// A relationship without its IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    resource: (TypeKey, RelationKey),
    subject: (TypeKey, RelationKey),
    is_wildcard: bool,
    is_qualified: bool,
}

impl TenantIndex {
    pub(super) fn shape(&self, userset: NodeKey, row: Row) -> Shape {
        Shape {
            resource: self.kind_of(userset),
            subject: self.kind_of(row.node),
            is_wildcard: self.is_wildcard(row.node.object),
            is_qualified: row.qualified,
        }
    }

    pub(super) fn count_added(&mut self, userset: NodeKey, row: Row) {
        let shape = self.shape(userset, row);
        *self.shapes.entry(shape).or_default() += 1;
        self.relationships += 1;
    }

    pub(super) fn count_removed(&mut self, userset: NodeKey, row: Row) {
        let shape = self.shape(userset, row);
        let count = self.shapes.get_mut(&shape).expect("INVARIANT: every relationship is counted");
        *count -= 1;
        if *count == 0 {
            self.shapes.remove(&shape);
        }
        self.relationships -= 1;
    }

    /// Returns the shapes, in order, of at least every relationship that matches `filter` and `predicate`. `predicate` must
    /// ignore IDs.
    pub(super) fn shapes_matching(
        &self,
        filter: &TupleFilter,
        predicate: Option<&dyn Fn(&Tuple) -> bool>,
    ) -> Vec<Shape> {
        let subject = filter.subject.clone().map(|subject| SubjectFilter { which: None, ..subject });
        let filter = TupleFilter { resource_key: None, resource_prefix: None, subject, ..filter.clone() };
        let may_match = |shape: &Shape| {
            self.sample(shape).is_none_or(|sample| {
                filter.matches(&sample)
                    && (shape.is_qualified || predicate.is_none_or(|predicate| predicate(&sample.into())))
            })
        };
        self.shapes.keys().copied().filter(may_match).collect()
    }

    /// Returns false if no relationship in memory matches, whatever its IDs.
    pub(crate) fn has_shape(&self, filter: &TupleFilter, predicate: Option<&dyn Fn(&Tuple) -> bool>) -> bool {
        !self.shapes_matching(filter, predicate).is_empty()
    }

    fn sample(&self, shape: &Shape) -> Option<Relationship> {
        let node = |(of, relation): (TypeKey, RelationKey), id: &str| {
            let object = format!("{}:{id}", self.names.type_name(of));
            if relation == RelationKey::NONE { object } else { format!("{object}#{}", self.relation_name(relation)) }
        };
        let subject = node(shape.subject, if shape.is_wildcard { WILDCARD } else { "b" });
        format!("{}@{subject}", node(shape.resource, "a")).parse().ok()
    }
}
