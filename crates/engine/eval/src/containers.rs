//! The links between objects and their containers, along which grants and locks pass.

use portcullis_schema::Schema;

use crate::bounds::Bounds;
use crate::key::{RelationKey, TypeKey};
use crate::program::Keys;
use crate::snapshot::{Edge, NodeKey, ObjectKey, Snapshot, UNKNOWN};

/// The [declared containers](Schema::declared_containers) of a schema.
#[derive(Clone, Debug, Default)]
pub(crate) struct Containers {
    /// The relations that contain each type.
    above: ByType,
    /// The relations in which each type may be the container.
    below: ByType,
}

/// Sorted relations, indexed by type key.
#[derive(Clone, Debug, Default)]
struct ByType(Vec<Vec<RelationKey>>);

/// Returns the objects that directly contain an object.
pub(crate) fn parents_of<S: Snapshot>(snapshot: &S, object: NodeKey) -> impl Iterator<Item = Edge> {
    let mut declared = declared(snapshot, object.object, |containers| &containers.above).iter();
    let mut userset = NodeKey { relation: RelationKey::PARENT, object: object.object };
    // Every check builds this iterator for each ancestor, and `flat_map` would make it twice as large.
    let mut edges = snapshot.subjects_of(userset);
    std::iter::from_fn(move || {
        loop {
            // Only objects can be scopes, not usersets.
            if let Some(edge) = edges.find(|edge| edge.node.relation == RelationKey::NONE) {
                let certainty = if snapshot.is_disallowed(userset, edge.node) { Bounds::YES } else { edge.certainty };
                return Some(Edge { certainty, ..edge });
            }
            userset.relation = *declared.next()?;
            edges = snapshot.subjects_of(userset);
        }
    })
}

/// Returns whether the objects in a userset contain its own object.
#[inline]
pub(crate) fn is_container<S: Snapshot>(snapshot: &S, userset: NodeKey) -> bool {
    userset.relation == RelationKey::PARENT
        || declared(snapshot, userset.object, |containers| &containers.above).contains(&userset.relation)
}

/// Returns the objects that an object directly contains.
pub(crate) fn children_of<S: Snapshot>(snapshot: &S, object: NodeKey) -> impl Iterator<Item = Edge> {
    // The same name may be a container in one type and not in another.
    let is_contained = move |child: NodeKey| {
        child.relation == RelationKey::PARENT
            || declared(snapshot, child.object, |containers| &containers.above).contains(&child.relation)
    };
    std::iter::once(&RelationKey::PARENT)
        .chain(declared(snapshot, object.object, |containers| &containers.below))
        .flat_map(move |relation| snapshot.usersets_of(object, *relation))
        .filter(move |edge| is_contained(edge.node))
        .map(|edge| Edge { node: NodeKey::object(edge.node.object), ..edge })
}

#[inline]
fn declared<S: Snapshot>(snapshot: &S, object: ObjectKey, side: impl Fn(&Containers) -> &ByType) -> &[RelationKey] {
    match snapshot.program().map(|program| side(program.containers())) {
        Some(ByType(all)) if !all.is_empty() && object != UNKNOWN => {
            all.get(snapshot.type_of(object).0 as usize).map_or(&[], Vec::as_slice)
        }
        Some(_) | None => &[],
    }
}

impl Containers {
    pub(crate) fn new(schema: &Schema, keys: &mut impl Keys) -> Self {
        let mut containers = Self::default();
        for definition in schema.definitions() {
            for name in schema.declared_containers(definition.name()) {
                let relation = keys.relation_key(name.as_str());
                containers.above.insert(keys.type_key(definition.name()), relation);
                for subject in definition.relation(name.as_str()).into_iter().flat_map(|it| &it.subjects) {
                    containers.below.insert(keys.type_key(&subject.object_type), relation);
                }
            }
        }
        containers
    }
}

impl ByType {
    fn insert(&mut self, object_type: TypeKey, relation: RelationKey) {
        let index = object_type.0 as usize;
        self.0.resize(self.0.len().max(index + 1), Vec::new());
        if let Err(position) = self.0[index].binary_search(&relation) {
            self.0[index].insert(position, relation);
        }
    }
}
