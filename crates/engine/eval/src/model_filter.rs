//! Selects the stored relationships that an OpenFGA model allows.
//!
//! A store keeps a tuple that a model disallows, and the model ignores it. The evaluator assumes that every relationship fits the
//! schema, so a store's [`Snapshot`](crate::Snapshot) must pass each one through this filter.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use portcullis_model::{CaveatName, PARENT, Qualifier};
use portcullis_schema::{Schema, SubjectKind};

use crate::key::{RelationKey, TypeKey};
use crate::program::Keys;

#[derive(Clone, Debug, Default)]
pub struct ModelFilter {
    allowed: HashMap<(TypeKey, RelationKey), Vec<Allowed>, FixedState>,
    /// The relations whose relationships are stored under another name.
    stored: HashMap<RelationKey, RelationKey, FixedState>,
}

/// The type and form of a relationship's subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubjectShape {
    pub object_type: TypeKey,
    pub relation: RelationKey,
    pub is_wildcard: bool,
}

/// A kind of relationship that a relation allows.
#[derive(Clone, Debug)]
pub struct Allowed {
    pub subject: SubjectShape,
    caveat: Option<(CaveatName, portcullis_caveat::Program)>,
    expires: bool,
}

impl ModelFilter {
    pub(crate) fn new(schema: &Schema, keys: &mut impl Keys) -> Self {
        let mut filter = Self::default();
        for (object_type, stored, relation) in schema.stored_relations() {
            let mut allowed = Vec::new();
            for subject in &relation.subjects {
                let shape = SubjectShape {
                    object_type: keys.type_key(&subject.object_type),
                    relation: match &subject.kind {
                        SubjectKind::Userset(name) => keys.relation_key(name.as_str()),
                        SubjectKind::Direct | SubjectKind::Wildcard => RelationKey::NONE,
                    },
                    is_wildcard: subject.kind == SubjectKind::Wildcard,
                };
                let caveat = subject.caveat.as_ref().and_then(|name| schema.caveat(name));
                let caveat = caveat.map(|caveat| (caveat.name.clone(), caveat.program().clone()));
                allowed.push(Allowed { subject: shape, caveat, expires: subject.expiration });
            }
            let object_type = keys.type_key(object_type);
            let name = keys.relation_key(relation.name.as_str());
            if stored != relation.name {
                filter.stored.insert(name, keys.relation_key(stored.as_str()));
            }
            // Locks and grants follow the stored parents, even where `parent` is computed too.
            if stored.as_str() == PARENT {
                filter.allowed.insert((object_type, RelationKey::PARENT), allowed.clone());
            }
            filter.allowed.insert((object_type, name), allowed);
        }
        filter
    }

    /// Returns the name that a relation's relationships are stored under.
    pub fn stored(&self, relation: RelationKey) -> RelationKey {
        self.stored.get(&relation).copied().unwrap_or(relation)
    }

    /// Returns the relationships that a type's relation allows.
    pub fn allowed(&self, object_type: TypeKey, relation: RelationKey) -> &[Allowed] {
        self.allowed.get(&(object_type, relation)).map_or(&[], Vec::as_slice)
    }
}

impl Allowed {
    /// Returns whether a relationship may have this caveat, stored context and expiration.
    pub fn accepts(&self, qualifier: Option<&Qualifier>) -> bool {
        let unmarked = qualifier.map(Qualifier::unmarked);
        let qualifier = unmarked.as_deref();
        let has_caveat = match (&self.caveat, qualifier.and_then(|qualifier| qualifier.caveat.as_ref())) {
            (None, None) => true,
            (Some((name, program)), Some(used)) => *name == used.name && program.check_context(&used.context).is_ok(),
            (None, Some(_)) | (Some(_), None) => false,
        };
        has_caveat && self.expires == qualifier.is_some_and(|qualifier| qualifier.expires.is_some())
    }
}
