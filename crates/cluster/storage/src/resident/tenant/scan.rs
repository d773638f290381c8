//! Searches all relationships or names in memory, for the filters that no index on disk answers.

use portcullis_eval::{NodeKey, ObjectKey, RelationKey, Snapshot};
use portcullis_model::{SubjectIdSelector, Tuple, TupleFilter, TypeName};

use super::TenantIndex;
use crate::resident::links::{Row, Side};
use crate::resident::names::WILDCARD;

impl TenantIndex {
    /// Returns the type and ID of at least every resource with a relationship that matches `filter` and `predicate`, in
    /// unspecified order. `predicate` must ignore IDs.
    pub(crate) fn resources_matching(
        &self,
        filter: &TupleFilter,
        predicate: Option<&dyn Fn(&Tuple) -> bool>,
    ) -> Vec<(&str, &str)> {
        let object_type = filter.resource_type.as_ref().map(|name| self.type_named(name.as_str()));
        let relation = filter.relation.as_ref().map(|name| self.names.relation(name.as_str()));
        if object_type == Some(None) || relation == Some(None) {
            return Vec::new();
        }
        let object_type = object_type.flatten();
        let relation = relation.flatten();
        let shapes = self.shapes_matching(filter, predicate);
        let may_match = |userset: NodeKey, row: Row| shapes.binary_search(&self.shape(userset, row)).is_ok();
        let mut found = Vec::new();
        let relations_end = self.relations_end();
        for object in (0..self.links.end()).map(ObjectKey) {
            if object_type.is_some_and(|expected| expected != self.links.type_of(object)) {
                continue;
            }
            let has_match = |relation: RelationKey| {
                let userset = NodeKey { relation, object };
                self.links.list(Side::Down, userset).any(|row| may_match(userset, row))
            };
            let is_found = match relation {
                Some(relation) => has_match(relation),
                None => self.links.relations_down(object, relations_end).any(has_match),
            };
            if is_found {
                found.push((&**self.names.type_name(self.links.type_of(object)), self.ids.id(object.0)));
            }
        }
        found.retain(|(_, id)| filter.resource_prefix.as_ref().is_none_or(|prefix| id.starts_with(prefix.as_str())));
        found
    }

    /// Returns false if the filter names an object that no relationship has. A spilled tenant may have any.
    pub(crate) fn may_match(&self, filter: &TupleFilter) -> bool {
        let has = |of: &TypeName, id: &str| self.type_named(of.as_str()).and_then(|of| self.find(of, id)).is_some();
        let has_resource =
            filter.resource_type.as_ref().zip(filter.resource_key.as_ref()).is_none_or(|(of, id)| has(of, id.as_str()));
        let has_subject = filter.subject.as_ref().is_none_or(|subject| match &subject.which {
            Some(SubjectIdSelector::One(id)) => has(&subject.object_type, id.as_str()),
            Some(SubjectIdSelector::Wildcard) => self.wildcard(&subject.object_type).is_some(),
            None => true,
        });
        self.is_spilled() || (has_resource && has_subject)
    }

    /// Returns the type and ID of each object that a relationship in memory, an active grant, a lock, a deactivation or a risk
    /// score names, in unspecified order and possibly repeated.
    pub fn named_objects(&self) -> impl Iterator<Item = (&str, &str)> {
        // A vacant key has an empty ID.
        let ids = (0..self.links.end()).map(|object| (object, self.ids.id(object)));
        let interned = ids
            .filter(|(_, id)| !id.is_empty() && *id != WILDCARD)
            .map(|(object, id)| (&**self.names.type_name(self.links.type_of(ObjectKey(object))), id));
        let others = self.deactivations.iter().chain(self.risks.keys());
        interned.chain(others.map(|object| (object.object_type.as_str(), object.key.as_str())))
    }

    /// Returns the keys of the objects in memory whose types are wanted.
    pub fn objects_of(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<ObjectKey> {
        let is_named = |object: &u32| !matches!(self.ids.id(*object), "" | WILDCARD);
        let objects = (0..self.links.end()).filter(is_named).map(ObjectKey);
        objects.filter(|object| is_wanted(self.names.type_name(self.links.type_of(*object)))).collect()
    }

    /// Returns every type that the tenant has named.
    pub fn type_names(&self) -> impl Iterator<Item = &str> {
        (0..self.names.types_end()).map(|key| &**self.names.type_name(portcullis_eval::TypeKey(key)))
    }

    /// Returns every relation that the tenant has named.
    pub fn relation_names(&self) -> impl Iterator<Item = &str> {
        (0..self.names.relations_end()).map(|key| &**self.names.relation_name(portcullis_eval::RelationKey(key)))
    }
}
