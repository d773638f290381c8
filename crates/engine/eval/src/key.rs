//! The numeric keys of types and relations, which snapshots and compiled schemas share.

use portcullis_model::PARENT;

/// An interned type name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeKey(pub u32);

/// An interned relation or permission name. The first few keys are fixed in every snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelationKey(pub u32);

impl RelationKey {
    /// No relation: the object itself.
    pub const NONE: Self = Self(0);
    /// `parent`, which places an object below another in the hierarchy.
    pub const PARENT: Self = Self(1);
    /// `member`, the group membership relation in a tenant without a schema.
    pub const MEMBER: Self = Self(2);
    /// The name of an expression that has none. No relationship has it.
    pub(crate) const UNNAMED: Self = Self(u32::MAX);
    /// The names of the relations with fixed keys, except `NONE`, which has no name.
    pub const FIXED: [&str; 2] = [PARENT, "member"];
}
