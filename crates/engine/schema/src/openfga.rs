//! What sets the translation of an OpenFGA model apart from other schemas.
//!
//! A relation of OpenFGA can both have tuples and be computed: `define viewer: [user] or editor`. That becomes the relation
//! `viewer__direct` and the permission `viewer = viewer__direct + editor`. The tuples belong to the store and outlive any model, so
//! they are stored under `viewer` whichever form a model gives it.

use portcullis_model::{PermissionName, RelationName, TypeName};

use crate::expression::Expression;
use crate::graph::EdgeKind;
use crate::schema::{Definition, Directive, Member, Relation, Schema};

/// The end of the name of a relation that stands for the tuples of a permission.
pub const DIRECT_SUFFIX: &str = "__direct";

impl Schema {
    /// Returns whether this is the translation of a model. If so, the tenant may store relationships that it does not allow, and
    /// every reader must ignore those.
    pub fn is_model(&self) -> bool {
        self.directives().contains(&Directive::OpenFga)
    }

    /// Returns whether an arrow follows the relationships that are stored under a name.
    pub fn is_followed(&self, object_type: &TypeName, name: &str) -> bool {
        let mut edges = self.graph().nodes.iter().flat_map(|node| &node.edges);
        self.node_storing(object_type, name)
            .is_some_and(|id| edges.any(|edge| edge.to == id && edge.way == EdgeKind::Followed))
    }

    /// Returns the name that a relation's relationships are stored under.
    pub fn stored_name<'a>(&self, relation: &'a str) -> &'a str {
        if self.is_model() { relation.strip_suffix(DIRECT_SUFFIX).unwrap_or(relation) } else { relation }
    }

    /// Returns whether any definition stores relationships under a name.
    pub fn has_relation(&self, name: &str) -> bool {
        self.definitions().any(|definition| self.relation_storing(definition.name(), name).is_some())
    }

    /// Returns the relation that has the relationships that are stored under a name.
    pub fn relation_storing(&self, object_type: &TypeName, name: &str) -> Option<&Relation> {
        let definition = self.definition(object_type)?;
        match definition.relation(name) {
            None if self.is_model() => definition.relation(&[name, DIRECT_SUFFIX].concat()),
            Some(found) if self.stored_name(name) == name => Some(found),
            Some(_) | None => None,
        }
    }

    /// Returns every relation with its type and the name that its relationships are stored under.
    pub fn stored_relations(&self) -> impl Iterator<Item = (&TypeName, RelationName, &Relation)> {
        self.definitions().flat_map(move |definition| {
            definition.relations().iter().filter_map(move |relation| {
                Some((definition.name(), self.stored_name(relation.name.as_str()).parse().ok()?, relation))
            })
        })
    }

    /// Returns the operand of a permission that stands for its own tuples, if one of those is enough to have it.
    pub fn sufficient_tuples(&self, object_type: &TypeName, name: &RelationName) -> Option<&Expression> {
        if !self.is_model() {
            return None;
        }
        let definition = self.definition(object_type)?;
        let Member::Permission(permission) = definition.member(name.as_str())? else { return None };
        let Expression::Union(operands) = &permission.expression else { return None };
        let is_own = |direct: &RelationName| direct != name && self.stored_name(direct.as_str()) == name.as_str();
        operands.iter().find(|operand| matches!(operand, Expression::Computed(direct) if is_own(direct)))
    }

    /// Returns the names that a report of all access lists for a type: its permissions, and in a model, where nothing
    /// distinguishes them, its relations too.
    pub fn reported_names(&self, object_type: &TypeName) -> impl Iterator<Item = PermissionName> + use<'_> {
        let definition = self.definition(object_type).into_iter();
        let permissions =
            definition.clone().flat_map(Definition::permissions).map(|permission| permission.name.clone());
        let permissions = permissions.filter(|name| name.as_str() != crate::CONTAINERS);
        let relations = definition.flat_map(Definition::relations).map(|relation| relation.name.as_str());
        let relations = relations.filter(|name| self.is_model() && !name.ends_with(DIRECT_SUFFIX));
        permissions.chain(relations.filter_map(|name| name.parse().ok()))
    }

    /// Returns the graph's node for the relationships that are stored under a name, or else for the member of that name.
    pub(crate) fn node_storing(&self, object_type: &TypeName, name: &str) -> Option<usize> {
        let relation = if self.is_model() { self.relation_storing(object_type, name) } else { None };
        self.graph().id(object_type, relation.map_or(name, |relation| relation.name.as_str()))
    }
}
