//! Interns the names that one evaluation encounters.

use std::cell::RefCell;
use std::sync::Arc;

use portcullis_eval::{NodeKey, ObjectKey, RelationKey, Snapshot, TypeKey};

use crate::resident::{Names, TenantIndex, TenantOverlay};

/// Maps names to keys for the duration of one evaluation.
pub(super) struct Interner<'a> {
    index: &'a TenantIndex,
    overlay: Option<&'a TenantOverlay>,
    objects: RefCell<Names>,
    /// The type of each of `objects`.
    types_of: RefCell<Vec<TypeKey>>,
    types: RefCell<Names>,
    relations: RefCell<Names>,
    /// The first key of each kind that neither the index nor the pending-write overlay uses.
    first: First,
}

struct First {
    object: u32,
    object_type: u32,
    relation: u32,
}

impl<'a> Interner<'a> {
    pub(super) fn new(index: &'a TenantIndex, overlay: Option<&'a TenantOverlay>) -> Self {
        let added = |count: fn(&TenantOverlay) -> u32| overlay.map_or(0, count);
        let first = First {
            object: index.objects_end() + added(|overlay| overlay.added.objects.len()),
            object_type: index.types_end() + added(|overlay| overlay.added.types.len()),
            relation: index.relations_end() + added(|overlay| overlay.added.relations.len()),
        };
        Self {
            index,
            overlay,
            objects: RefCell::default(),
            types_of: RefCell::default(),
            types: RefCell::default(),
            relations: RefCell::default(),
            first,
        }
    }

    /// The key of `type:id`; `None` if it is not of that form.
    pub(super) fn object(&self, name: &str) -> Option<ObjectKey> {
        let (object_type, id) = name.split_once(':')?;
        let known = self.index.type_named(object_type).and_then(|object_type| self.index.find(object_type, id));
        if known.is_some() {
            return known;
        }
        if let Some(offset) = self.overlay.and_then(|overlay| overlay.added.objects.offset_of(name)) {
            return Some(ObjectKey(self.index.objects_end() + offset));
        }
        let offset = self.objects.borrow_mut().add(name);
        let mut types_of = self.types_of.borrow_mut();
        if offset as usize == types_of.len() {
            types_of.push(self.object_type(object_type));
        }
        Some(ObjectKey(self.first.object + offset))
    }

    /// Returns the key of `type:id`, `type:*` or `type:id#relation`, or `None` for any other form.
    pub(super) fn subject(&self, name: &str) -> Option<NodeKey> {
        match name.split_once('#') {
            None => self.object(name).map(NodeKey::object),
            Some((object, relation)) => {
                Some(NodeKey { relation: self.relation(relation), object: self.object(object)? })
            }
        }
    }

    fn object_type(&self, name: &str) -> TypeKey {
        if let Some(known) = self.index.type_named(name) {
            return known;
        }
        if let Some(offset) = self.overlay.and_then(|overlay| overlay.added.types.offset_of(name)) {
            return TypeKey(self.index.types_end() + offset);
        }
        TypeKey(self.first.object_type + self.types.borrow_mut().add(name))
    }

    pub(super) fn relation(&self, name: &str) -> RelationKey {
        if let Some(known) = self.index.relation(name) {
            return known;
        }
        if let Some(offset) = self.overlay.and_then(|overlay| overlay.added.relations.offset_of(name)) {
            return RelationKey(self.index.relations_end() + offset);
        }
        RelationKey(self.first.relation + self.relations.borrow_mut().add(name))
    }

    pub(super) fn type_of(&self, object: ObjectKey) -> TypeKey {
        if let Some(offset) = object.0.checked_sub(self.first.object) {
            return self.types_of.borrow()[offset as usize];
        }
        let offset = object.0.checked_sub(self.index.objects_end());
        let pending = self.overlay.zip(offset).and_then(|(overlay, offset)| overlay.added.type_of(offset));
        pending.unwrap_or_else(|| self.index.type_of(object))
    }

    pub(super) fn relation_name(&self, relation: RelationKey) -> Arc<str> {
        if let Some(offset) = relation.0.checked_sub(self.first.relation) {
            return interned_name(&self.relations, offset);
        }
        let offset = relation.0.checked_sub(self.index.relations_end());
        let pending = self.overlay.zip(offset).and_then(|(overlay, offset)| overlay.added.relations.name(offset));
        pending.map_or_else(|| self.index.relation_name(relation), Arc::clone)
    }

    pub(super) fn name(&self, node: NodeKey) -> Arc<str> {
        let object = self.object_name(node.object);
        if node.relation == RelationKey::NONE {
            return object;
        }
        Arc::from(format!("{object}#{}", self.relation_name(node.relation)))
    }

    pub(super) fn object_name(&self, object: ObjectKey) -> Arc<str> {
        if let Some(offset) = object.0.checked_sub(self.first.object) {
            return interned_name(&self.objects, offset);
        }
        let offset = object.0.checked_sub(self.index.objects_end());
        let pending = self.overlay.zip(offset).and_then(|(overlay, offset)| overlay.added.objects.name(offset));
        pending.map_or_else(|| self.index.name(NodeKey::object(object)), Arc::clone)
    }
}

fn interned_name(names: &RefCell<Names>, offset: u32) -> Arc<str> {
    Arc::clone(names.borrow().name(offset).expect("INVARIANT: only interned names have keys"))
}
