//! A compiled schema: checked, immutable and cheap to share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use portcullis_model::{PermissionName, RelationName, TypeName};

use crate::caveat::Caveat;
use crate::containers;
use crate::dependency;
use crate::expression::Expression;
use crate::granted;
use crate::graph::Graph;
use crate::location::Location;
use crate::name::CaveatName;
use crate::shared::Shared;
use crate::ways::Ways;

/// A valid schema. Cheap to clone.
///
/// Two schemas are equal if they have the same declarations and comments in the same order, regardless of layout.
/// Partials are already expanded: a definition includes the members of those that it spreads.
#[derive(Clone, Debug)]
pub struct Schema(Arc<Inner>, Option<Shared>);

#[derive(Debug)]
struct Inner {
    directives: Vec<Directive>,
    items: Vec<Item>,
    definitions: BTreeMap<TypeName, usize>,
    caveats: BTreeMap<CaveatName, usize>,
    graph: Graph,
    /// Node indexes in `graph`.
    subtracted: BTreeSet<usize>,
    wavering: BTreeSet<usize>,
    granting: BTreeSet<usize>,
    ways: Ways,
    containers: BTreeMap<TypeName, Vec<RelationName>>,
}

/// A top-level declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// An object type.
    Definition(Definition),
    Caveat(Caveat),
}

/// A `use` directive that is kept in the compiled schema. Those for partials and imports are dropped by compilation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Directive {
    /// `use expiration`: relationships may expire.
    Expiration,
    /// `use grants`: the word `granted` denotes the holders of grants.
    Grants,
    /// `use openfga`: the schema is the translation of an OpenFGA [model](Schema::is_model).
    OpenFga,
    /// `use self`: the word `self` denotes the object itself.
    SelfObject,
    /// `use typechecking`: the declared types of permissions are checked.
    Typechecking,
}

/// The definition of an object type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    name: TypeName,
    doc: Option<String>,
    location: Location,
    relations: Vec<Relation>,
    permissions: Vec<Permission>,
    /// All members in source order.
    order: Vec<Slot>,
    by_name: BTreeMap<Box<str>, Slot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    Relation(usize),
    Permission(usize),
}

/// A relation or permission of a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member<'a> {
    /// A relation, under which relationships are stored.
    Relation(&'a Relation),
    /// A permission, which is computed.
    Permission(&'a Permission),
}

/// A relation, under which relationships are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relation {
    /// The name, which no permission of the definition shares.
    pub name: RelationName,
    pub doc: Option<String>,
    /// The allowed subjects, in source order. There is at least one, and no duplicates.
    pub subjects: Vec<AllowedSubject>,
    /// The source location of the name.
    pub location: Location,
}

/// A kind of subject that a relation allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedSubject {
    pub object_type: TypeName,
    /// Whether the subject is an object, a userset or a wildcard.
    pub kind: SubjectKind,
    /// The caveat that the relationship must have. If `None`, it must have no caveat.
    pub caveat: Option<CaveatName>,
    /// Whether the relationship must have an expiration. If false, it must not have one.
    pub expiration: bool,
    pub location: Location,
}

/// The form of an allowed subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectKind {
    /// `user`: single objects. `user#...` is the same.
    Direct,
    /// `group#member`: the subjects that have a relation or permission on an object.
    Userset(RelationName),
    /// `user:*`: all objects of the type.
    Wildcard,
}

/// A permission, which is computed from an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The name, which no relation of the definition shares.
    pub name: PermissionName,
    pub doc: Option<String>,
    /// The declared subject types, as in `permission view: user | group = …`. Empty if none are declared. They are
    /// enforced only under `use typechecking`.
    pub types: Vec<TypeName>,
    pub expression: Expression,
    /// The source location of the name.
    pub location: Location,
    /// The source location of each leaf of the expression, from left to right.
    pub(crate) leaves: Vec<Location>,
    /// The location where operators are mixed without parentheses, or empty if they are not.
    pub(crate) mixed: Location,
}

impl Schema {
    /// Returns whether the schema is known to be the [shared](Shared) result of compiling this text.
    pub fn is_compiled_from(&self, text: &str) -> bool {
        self.1.as_ref().is_some_and(|shared| shared.text() == text)
    }

    /// INVARIANT: the items have been checked, and their names are unique.
    pub(crate) fn new(directives: Vec<Directive>, items: Vec<Item>, graph: Graph) -> Self {
        let mut definitions = BTreeMap::new();
        let mut caveats = BTreeMap::new();
        for (index, item) in items.iter().enumerate() {
            match item {
                Item::Definition(definition) => drop(definitions.insert(definition.name.clone(), index)),
                Item::Caveat(caveat) => drop(caveats.insert(caveat.name.clone(), index)),
            }
        }
        let subtracted = dependency::subtracted(&graph);
        let wavering = dependency::wavering(&graph);
        let granting = granted::dependents(&items, &graph);
        let containers = containers::declared(&items);
        let ways = Ways::of(&items, &graph);
        let inner =
            Inner { directives, items, definitions, caveats, graph, subtracted, wavering, granting, ways, containers };
        Self(Arc::new(inner), None)
    }

    /// Returns a copy that keeps `shared` alive, so that its text is not compiled again while the copy is in use.
    pub(crate) fn holding(&self, shared: Shared) -> Self {
        Self(Arc::clone(&self.0), Some(shared))
    }

    pub fn directives(&self) -> &[Directive] {
        &self.0.directives
    }

    /// Returns the definitions and caveats, in source order.
    pub fn items(&self) -> &[Item] {
        &self.0.items
    }

    /// Returns the definitions, in source order.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.0.items.iter().filter_map(Item::as_definition)
    }

    /// Returns the caveats, in source order.
    pub fn caveats(&self) -> impl Iterator<Item = &Caveat> {
        self.0.items.iter().filter_map(Item::as_caveat)
    }

    pub fn definition(&self, name: &TypeName) -> Option<&Definition> {
        self.0.definitions.get(name).and_then(|index| self.0.items[*index].as_definition())
    }

    pub fn caveat(&self, name: &CaveatName) -> Option<&Caveat> {
        self.0.caveats.get(name).and_then(|index| self.0.items[*index].as_caveat())
    }

    pub(crate) fn graph(&self) -> &Graph {
        &self.0.graph
    }

    pub(crate) fn subtracted(&self) -> &BTreeSet<usize> {
        &self.0.subtracted
    }

    pub(crate) fn wavering(&self) -> &BTreeSet<usize> {
        &self.0.wavering
    }

    pub(crate) fn containers(&self) -> &BTreeMap<TypeName, Vec<RelationName>> {
        &self.0.containers
    }

    pub(crate) fn ways(&self) -> &Ways {
        &self.0.ways
    }

    pub(crate) fn granting(&self) -> &BTreeSet<usize> {
        &self.0.granting
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || (self.0.directives == other.0.directives && self.0.items == other.0.items)
    }
}

impl Eq for Schema {}

impl Item {
    pub(crate) fn as_definition(&self) -> Option<&Definition> {
        match self {
            Self::Definition(definition) => Some(definition),
            Self::Caveat(_) => None,
        }
    }

    pub(crate) fn as_caveat(&self) -> Option<&Caveat> {
        match self {
            Self::Caveat(caveat) => Some(caveat),
            Self::Definition(_) => None,
        }
    }
}

impl Directive {
    /// Returns the word after `use`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Expiration => "expiration",
            Self::Grants => "grants",
            Self::OpenFga => "openfga",
            Self::SelfObject => "self",
            Self::Typechecking => "typechecking",
        }
    }
}

impl Definition {
    pub(crate) fn new(name: TypeName, doc: Option<String>, location: Location) -> Self {
        let relations = Vec::new();
        let permissions = Vec::new();
        Self { name, doc, location, relations, permissions, order: Vec::new(), by_name: BTreeMap::new() }
    }

    /// Adds a relation. Returns false if its name is already taken.
    pub(crate) fn add_relation(&mut self, relation: Relation) -> bool {
        let slot = Slot::Relation(self.relations.len());
        self.take(relation.name.as_str(), slot) && {
            self.relations.push(relation);
            true
        }
    }

    /// Adds a permission. Returns false if its name is already taken.
    pub(crate) fn add_permission(&mut self, permission: Permission) -> bool {
        let slot = Slot::Permission(self.permissions.len());
        self.take(permission.name.as_str(), slot) && {
            self.permissions.push(permission);
            true
        }
    }

    fn take(&mut self, name: &str, slot: Slot) -> bool {
        let free = !self.by_name.contains_key(name);
        if free {
            self.by_name.insert(name.into(), slot);
            self.order.push(slot);
        }
        free
    }

    pub fn name(&self) -> &TypeName {
        &self.name
    }

    pub fn doc(&self) -> Option<&str> {
        self.doc.as_deref()
    }

    /// Returns the source location of the name.
    pub fn location(&self) -> Location {
        self.location
    }

    /// Returns the relations, in source order.
    pub fn relations(&self) -> &[Relation] {
        &self.relations
    }

    /// Returns the permissions, in source order.
    pub fn permissions(&self) -> &[Permission] {
        &self.permissions
    }

    /// Returns the relations and permissions, in source order.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.order.iter().map(|slot| self.at(*slot))
    }

    /// Looks up a relation or permission by name.
    pub fn member(&self, name: &str) -> Option<Member<'_>> {
        self.by_name.get(name).map(|slot| self.at(*slot))
    }

    pub fn relation(&self, name: &str) -> Option<&Relation> {
        match self.member(name)? {
            Member::Relation(relation) => Some(relation),
            Member::Permission(_) => None,
        }
    }

    pub fn permission(&self, name: &str) -> Option<&Permission> {
        match self.member(name)? {
            Member::Permission(permission) => Some(permission),
            Member::Relation(_) => None,
        }
    }

    fn at(&self, slot: Slot) -> Member<'_> {
        match slot {
            Slot::Relation(index) => Member::Relation(&self.relations[index]),
            Slot::Permission(index) => Member::Permission(&self.permissions[index]),
        }
    }
}

impl<'a> Member<'a> {
    pub fn name(self) -> &'a str {
        match self {
            Self::Relation(relation) => relation.name.as_str(),
            Self::Permission(permission) => permission.name.as_str(),
        }
    }

    /// Returns the source location of the name.
    pub fn location(self) -> Location {
        match self {
            Self::Relation(relation) => relation.location,
            Self::Permission(permission) => permission.location,
        }
    }

    pub fn is_permission(self) -> bool {
        matches!(self, Self::Permission(_))
    }
}

impl fmt::Display for AllowedSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.object_type)?;
        match &self.kind {
            SubjectKind::Direct => {}
            SubjectKind::Userset(relation) => write!(f, "#{relation}")?,
            SubjectKind::Wildcard => f.write_str(":*")?,
        }
        match (&self.caveat, self.expiration) {
            (None, false) => Ok(()),
            (None, true) => f.write_str(" with expiration"),
            (Some(caveat), false) => write!(f, " with {caveat}"),
            (Some(caveat), true) => write!(f, " with {caveat} and expiration"),
        }
    }
}
