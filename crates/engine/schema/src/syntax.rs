//! The syntax tree. Names are well-formed but not yet resolved.

use std::collections::BTreeSet;

use portcullis_model::TypeName;

use crate::caveat::Caveat;
use crate::location::Location;
use crate::schema::{Permission, Relation};

/// A parsed schema.
#[derive(Debug, Default)]
pub(crate) struct File {
    /// The features enabled by `use`.
    pub(crate) features: BTreeSet<&'static str>,
    pub(crate) items: Vec<Item>,
}

#[derive(Debug)]
pub(crate) enum Item {
    Definition(Block),
    Partial(Block),
    Caveat(Caveat),
}

/// A definition or partial.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) name: TypeName,
    pub(crate) location: Location,
    pub(crate) doc: Option<String>,
    pub(crate) members: Vec<BlockMember>,
}

#[derive(Clone, Debug)]
pub(crate) enum BlockMember {
    Relation(Relation),
    Permission(Permission),
    Spread(TypeName, Location),
}

impl BlockMember {
    /// Returns the member's doc comments, or `None` for a spread, which cannot have any.
    pub(crate) fn doc(&mut self) -> Option<&mut Option<String>> {
        match self {
            Self::Relation(relation) => Some(&mut relation.doc),
            Self::Permission(permission) => Some(&mut permission.doc),
            Self::Spread(..) => None,
        }
    }
}
