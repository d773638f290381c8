//! Contextual relationships, which hold for one check or lookup and are never stored.

use std::sync::Arc;

use crate::{Object, Qualifier, RelationName, Relationship, Subject, Tuple, Ulid};

/// The contextual relationships of one call, and the OpenFGA model that it is pinned to. The default is none, and clones share the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contextual(Option<Arc<List>>);

#[derive(Debug, PartialEq, Eq)]
struct List {
    /// INVARIANT: sorted and without duplicates. It is empty only if there is a model.
    relationships: Vec<Relationship>,
    /// The qualifier of each relationship, or none at all.
    qualifiers: Vec<Qualifier>,
    model: Option<Ulid>,
    is_derived: bool,
}

impl Contextual {
    /// The maximum number of relationships that a caller may supply.
    pub const MAX: usize = 100;
    /// The maximum number of groups of a subject that an identity provider may supply.
    pub const GROUPS_MAX: usize = 1_000;

    /// Collects relationships that a caller wrote. The tenant must be able to store each of them.
    pub fn new(relationships: impl IntoIterator<Item = Relationship>) -> Self {
        Self::of(relationships.into_iter().collect(), false)
    }

    /// Collects relationships that an adapter derived from a request. Unlike those of [`Contextual::new`], they may have
    /// a type or a relation that the schema lacks, which cannot be a spelling mistake here.
    pub fn derived(relationships: impl IntoIterator<Item = Relationship>) -> Self {
        Self::of(relationships.into_iter().collect(), true)
    }

    /// Returns the derived relationship `GROUP#member@SUBJECT` for each group.
    pub fn memberships(subject: &Object, groups: impl IntoIterator<Item = Object>) -> Self {
        let relation = RelationName::new("member").expect("INVARIANT: the name matches the grammar");
        let subject = Subject::Object(subject.clone());
        let member_of = |resource| Relationship { resource, relation: relation.clone(), subject: subject.clone() };
        Self::derived(groups.into_iter().map(member_of))
    }

    /// Collects the tuples of a call to an OpenFGA store, which may have conditions. Of two with the same relationship, the
    /// first applies. Without a model, the newest applies.
    pub fn in_store(model: Option<Ulid>, mut tuples: Vec<Tuple>) -> Self {
        if model.is_none() && tuples.is_empty() {
            return Self::default();
        }
        tuples.sort_by(|one, other| one.relationship.cmp(&other.relationship));
        tuples.dedup_by(|later, earlier| later.relationship == earlier.relationship);
        let (relationships, qualifiers) = tuples.into_iter().map(|tuple| (tuple.relationship, tuple.qualifier)).unzip();
        Self(Some(Arc::new(List { relationships, qualifiers, model, is_derived: false })))
    }

    /// Returns whether there are neither relationships nor a model.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the OpenFGA model that the call is pinned to.
    pub fn model(&self) -> Option<&Ulid> {
        self.0.as_ref()?.model.as_ref()
    }

    /// Returns the relationships with their conditions, sorted.
    pub fn tuples(&self) -> impl Iterator<Item = Tuple> {
        let qualifiers = self.0.as_ref().map_or(&[][..], |list| &list.qualifiers);
        self.as_slice().iter().enumerate().map(|(index, relationship)| Tuple {
            relationship: relationship.clone(),
            qualifier: qualifiers.get(index).cloned().unwrap_or_default(),
        })
    }

    /// Returns whether an adapter derived the relationships.
    pub fn is_derived(&self) -> bool {
        self.0.as_ref().is_some_and(|list| list.is_derived)
    }

    /// Returns the relationships, sorted and without duplicates.
    pub fn as_slice(&self) -> &[Relationship] {
        self.0.as_ref().map_or(&[], |list| &list.relationships)
    }

    fn of(mut relationships: Vec<Relationship>, is_derived: bool) -> Self {
        relationships.sort_unstable();
        relationships.dedup();
        let list = List { relationships, qualifiers: Vec::new(), model: None, is_derived };
        Self((!list.relationships.is_empty()).then(|| Arc::new(list)))
    }
}
