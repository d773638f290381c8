//! Loads stored relationships faster than [`TenantIndex::put_tuple`] would.
//!
//! Rows arrive sorted by resource and without duplicates, so a resource is looked up once. Subjects arrive in any order,
//! so they are prefetched. The rows of both endpoints are inserted later, in sorted batches.

use portcullis_eval::{Keys, NodeKey, ObjectKey, RelationKey, Snapshot, TypeKey};
use portcullis_model::{Qualifier, RelationName, TypeName};

use super::TenantIndex;
use crate::resident::links::{NewRows, Row, Side};
use crate::resident::names::WILDCARD;

/// The most rows that wait to be inserted. A relationship has two.
const WAITING_MAX: usize = 512 * 1_024;

#[derive(Default)]
pub(crate) struct BulkLoad {
    last_resource: Option<ObjectKey>,
    waiting: NewRows,
}

impl BulkLoad {
    /// Prefetches the endpoints of the relationships that are added next.
    pub(crate) fn prefetch(index: &TenantIndex, relationships: &[[&str; 4]]) {
        let resources = relationships.chunk_by(|a, b| a[1] == b[1]).map(|same| (same[0][0], same[0][1]));
        let subjects = relationships.iter().filter_map(|[.., subject]| split_subject(subject));
        index.prefetch(resources.chain(subjects.map(|(object_type, id, _)| (object_type, id))));
    }

    /// Adds a relationship that is not in the index, given as the resource's type and ID, the relation and the subject.
    /// Returns `None` if a name is invalid.
    pub(crate) fn add(&mut self, index: &mut TenantIndex, parts: [&str; 4], qualifier: &Qualifier) -> Option<()> {
        let [resource_type, resource_id, relation, subject] = parts;
        let subject = index.load_subject(subject)?;
        let resource_type = index.load_type(resource_type)?;
        let is_same =
            |last: &ObjectKey| index.links.type_of(*last) == resource_type && index.ids.has_id(last.0, resource_id);
        let object = self.last_resource.filter(is_same).or_else(|| index.load_id(resource_type, resource_id))?;
        self.last_resource = Some(object);
        let userset = NodeKey { relation: index.load_relation(relation)?, object };
        let is_qualified = index.qualifiers.add((userset, subject), qualifier);
        self.waiting.insert(&mut index.links, Side::Down, userset, Row { node: subject, qualified: is_qualified });
        self.waiting.insert(&mut index.links, Side::Up, subject, Row { node: userset, qualified: is_qualified });
        index.count_added(userset, Row { node: subject, qualified: is_qualified });
        if self.waiting.len() >= WAITING_MAX {
            self.finish(index);
        }
        Some(())
    }

    /// Inserts the waiting rows. The index must not be read before this.
    pub(crate) fn finish(&mut self, index: &mut TenantIndex) {
        self.waiting.flush(&mut index.links);
    }
}

/// Splits a subject into its type, its ID and its relation.
fn split_subject(text: &str) -> Option<(&str, &str, Option<&str>)> {
    let (object_type, rest) = text.split_at(text.bytes().position(|byte| byte == b':')?);
    Some(match rest.bytes().position(|byte| byte == b'#') {
        Some(at) => (object_type, &rest[1..at], Some(&rest[at + 1..])),
        None => (object_type, &rest[1..], None),
    })
}

/// Each name is validated when it first occurs.
impl TenantIndex {
    fn load_subject(&mut self, text: &str) -> Option<NodeKey> {
        let (object_type, id, relation) = split_subject(text)?;
        let relation = match relation {
            Some(relation) => self.load_relation(relation)?,
            None if id == WILDCARD => return Some(self.intern(&text.parse().ok()?)),
            None => RelationKey::NONE,
        };
        let object_type = self.load_type(object_type)?;
        Some(NodeKey { relation, object: self.load_id(object_type, id)? })
    }

    fn load_type(&mut self, name: &str) -> Option<TypeKey> {
        self.names.object_type(name).or_else(|| Some(self.names.type_key(&TypeName::new(name).ok()?)))
    }

    fn load_relation(&mut self, name: &str) -> Option<RelationKey> {
        let known = self.names.relation(name).filter(|known| *known != RelationKey::NONE);
        known.or_else(|| Some(self.names.relation_key(RelationName::new(name).ok()?.as_str())))
    }

    fn load_id(&mut self, object_type: TypeKey, id: &str) -> Option<ObjectKey> {
        self.find(object_type, id)
            .or_else(|| Some(self.add_id(object_type, portcullis_model::ObjectKey::new(id).ok()?.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use portcullis_eval::Snapshot;
    use portcullis_model::{Relationship, Tuple};

    use super::*;

    #[test]
    fn a_loaded_index_equals_one_that_was_written() {
        let subjects = |i: u32| [format!("user:u{}", i % 7), format!("group:g{i}#member"), "user:*[open]".to_owned()];
        let rows = (0..200).flat_map(|i| subjects(i).map(|subject| format!("group:g{}#member@{subject}", i / 50)));
        let mut tuples: Vec<Tuple> = rows.map(|row| row.parse().unwrap()).collect();
        tuples.sort();
        tuples.dedup();
        let (mut written, mut loaded, mut load) = (TenantIndex::default(), TenantIndex::default(), BulkLoad::default());
        for tuple in &tuples {
            let Relationship { resource, relation, subject } = &tuple.relationship;
            let parts = [resource.object_type.as_str(), resource.key.as_str(), relation.as_str(), &subject.to_string()];
            load.add(&mut loaded, parts, &tuple.qualifier).unwrap();
            written.put_tuple(tuple);
        }
        load.finish(&mut loaded);
        let seen = |index: &TenantIndex, relationship: &Relationship| {
            let (subject, userset) = index.ends(relationship).unwrap();
            let mut groups: Vec<_> =
                index.usersets_of(subject, userset.relation).map(|edge| index.name(edge.node)).collect();
            groups.sort();
            let has_wildcard = index.wildcard(&"user".parse().unwrap()).is_some();
            (index.qualifier_of(relationship), groups, index.subjects_of(userset).count(), has_wildcard)
        };
        for Tuple { relationship, .. } in &tuples {
            assert_eq!(seen(&loaded, relationship), seen(&written, relationship), "{relationship}");
        }
        assert_eq!(loaded.relationships(), written.relationships());
    }

    #[test]
    fn invalid_names_are_refused() {
        let valid = ["doc", "a", "reader", "user:a"];
        for (i, invalid) in [(0, "Doc"), (1, "a b"), (2, ""), (3, "user"), (3, "user:a#"), (3, "user:*#member")] {
            let mut parts = valid;
            parts[i] = invalid;
            let added = BulkLoad::default().add(&mut TenantIndex::default(), parts, &Qualifier::default());
            assert_eq!(added, None, "{parts:?}");
        }
    }
}
