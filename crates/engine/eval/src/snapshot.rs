//! The read interface that the evaluator uses.
//!
//! Objects, relations, roles and grants are interned as small integers, so that rows are copied and compared without
//! touching their names. The keys are arbitrary: they depend on the order in which an implementation first saw the
//! names.
//!
//! A relationship `document:plan#viewer@group:eng#member` is an edge between two nodes, from the subject
//! `group:eng#member` up to the userset `document:plan#viewer`. It can be looked up from either end.
//!
//! INVARIANT: no result depends on the order of the keys or of the rows. Human-readable output is sorted by name.
//!
//! Reads are infallible. An implementation that reads from disk records its first error, and the caller that started
//! the evaluation must then discard the result. Returning a `Result` for every row would slow every check for the sake
//! of a few tenants.

use std::borrow::Cow;
use std::num::NonZeroU32;
use std::sync::Arc;

use portcullis_model::{
    GrantId, Lock, Object, ObjectKey as ObjectId, PermissionName, Qualifier, RiskScore, Role, RoleId, Subject,
    Timestamp, TypeName,
};

use crate::key::{RelationKey, TypeKey};
use crate::{Bounds, Program};

/// An interned object. A wildcard such as `user:*` is interned as an object too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey(pub u32);

/// The key for an object that no relationship mentions.
pub const UNKNOWN: ObjectKey = ObjectKey(u32::MAX);

/// An object or a userset. Nodes with the same relation sort next to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeKey {
    /// The `member` of `group:eng#member`.
    pub relation: RelationKey,
    /// The `group:eng` of `group:eng#member`.
    pub object: ObjectKey,
}

impl NodeKey {
    pub const FIRST: Self = Self { relation: RelationKey(0), object: ObjectKey(0) };
    pub const LAST: Self = Self { relation: RelationKey(u32::MAX), object: ObjectKey(u32::MAX) };

    /// The inclusive key range of all usersets.
    pub const USERSETS: [Self; 2] = [Self { relation: RelationKey(1), ..Self::FIRST }, Self::LAST];

    /// Returns the inclusive key range of the nodes with `relation`.
    pub fn all_of(relation: RelationKey) -> [Self; 2] {
        [Self::FIRST, Self::LAST].map(|end| Self { relation, object: end.object })
    }

    /// Returns the node for the object itself.
    pub fn object(object: ObjectKey) -> Self {
        Self { relation: RelationKey::NONE, object }
    }

    /// Returns a number that has the order of the nodes, and is compared without branches.
    #[inline]
    pub fn sort_key(self) -> u64 {
        u64::from(self.relation.0) << 32 | u64::from(self.object.0)
    }
}

/// Identifies the qualifier (caveat and expiry) of a relationship within a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QualifierKey(pub NonZeroU32);

/// An interned role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoleKey(pub u32);

/// Identifies a grant within a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrantHandle(pub u32);

/// Identifies a lock within a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockHandle(pub u32);

/// A relationship, seen from one of its ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edge {
    /// The other end.
    pub node: NodeKey,
    /// [`Bounds::YES`], or [`Bounds::MAYBE`] while a pending write may add or remove the relationship, or replace its
    /// qualifier.
    pub certainty: Bounds,
    /// The caveat and expiry, if any.
    pub qualifier: Option<QualifierKey>,
}

/// The fields of an active grant that checks need. Rows with the same subject and scope sort next to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GrantRow {
    /// The subject that has the role.
    pub subject: NodeKey,
    /// The object that the role is granted on.
    pub scope: ObjectKey,
    pub handle: GrantHandle,
    pub role: RoleKey,
    pub end: Option<Timestamp>,
    /// [`Bounds::YES`], or [`Bounds::MAYBE`] while a pending write may add or remove the grant.
    pub certainty: Bounds,
}

/// The fields of a lock that checks need. The expiry time is omitted: removing a lock restores access, so a lock
/// applies until its removal is visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockRow {
    /// The locked object or userset.
    pub target: NodeKey,
    pub handle: LockHandle,
    /// [`Bounds::YES`], or [`Bounds::MAYBE`] while a pending write may add or remove the lock.
    pub certainty: Bounds,
}

/// The risk score of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scored {
    /// The current score.
    At(RiskScore),
    /// A pending write may set or change the score.
    InDoubt,
}

/// How many objects to pass to one call of [`Snapshot::prefetch`]. Their data fits in the CPU's first-level cache.
pub const PREFETCH: usize = 32;

/// A view of one tenant at one revision.
pub trait Snapshot {
    /// Returns the key of an object, or `None` if the snapshot knows that no stored data mentions it.
    fn object(&self, object: &Object) -> Option<ObjectKey>;
    /// Like [`Snapshot::object`], but faster if the key is `hint`, which may be any number.
    fn object_with_hint(&self, object: &Object, _hint: ObjectKey) -> Option<ObjectKey> {
        self.object(object)
    }
    /// Loads objects, given by type and ID, into the CPU cache before they are looked up, so that their cache misses
    /// overlap. It affects the cost, never a result.
    fn prefetch<'a>(&self, _objects: impl Iterator<Item = (&'a str, &'a str)>) {}
    /// Returns the key of a type's wildcard, or `None` if no stored data mentions it.
    fn wildcard(&self, object_type: &TypeName) -> Option<ObjectKey>;
    /// Returns the key of a relation or permission, or `None` if no stored data mentions it.
    fn relation(&self, relation: &str) -> Option<RelationKey>;
    /// Returns the type of an object or a wildcard.
    fn type_of(&self, object: ObjectKey) -> TypeKey;
    /// Returns the compiled schema, if there is one.
    fn program(&self) -> Option<&Program>;
    /// Returns the other views in which locks apply too: those of a store's other models, with and without the call's tuples. No model
    /// and no such tuple may take a subject out of a lock.
    fn for_locks(&self) -> impl Iterator<Item = Self>
    where
        Self: Sized,
    {
        std::iter::empty()
    }
    /// Returns the key of a subject, or `None` if no stored data mentions it.
    fn subject(&self, subject: &Subject) -> Option<NodeKey> {
        match subject {
            Subject::Object(object) => self.object(object).map(NodeKey::object),
            Subject::Userset { object, relation } => {
                Some(NodeKey { relation: self.relation(relation.as_str())?, object: self.object(object)? })
            }
            Subject::Wildcard(object_type) => self.wildcard(object_type).map(NodeKey::object),
        }
    }
    /// Returns the usersets with `relation` that directly contain `subject`.
    fn usersets_of(&self, subject: NodeKey, relation: RelationKey) -> impl Iterator<Item = Edge>;
    /// Returns the direct subjects of a userset.
    fn subjects_of(&self, userset: NodeKey) -> impl Iterator<Item = Edge>;
    /// Returns the direct subjects of a userset that are themselves usersets.
    fn usersets_in(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        self.subjects_of(userset).filter(|edge| edge.node.relation != RelationKey::NONE)
    }
    /// Returns the relationship between a userset and a subject, if any. Here and in the lists, one appears twice if a pending
    /// write or a contextual tuple gives it another qualifier.
    fn between(&self, userset: NodeKey, subject: NodeKey) -> impl Iterator<Item = Edge>;
    /// Like [`Snapshot::between`], for the subject of a check. A contextual tuple of an object then hides the stored one, even in a
    /// relation whose arrows follow both.
    fn direct(&self, userset: NodeKey, subject: NodeKey) -> impl Iterator<Item = Edge> {
        self.between(userset, subject)
    }
    /// Like [`Snapshot::usersets_of`], with the rule of [`Snapshot::direct`].
    fn direct_usersets(&self, subject: NodeKey, relation: RelationKey) -> impl Iterator<Item = Edge> {
        self.usersets_of(subject, relation)
    }
    /// Returns whether an adapter derived a relationship that the schema does not allow. Such an edge is uncertain, so it
    /// counts for exclusions and locks but never towards an allow. A `parent` still places its object in a scope.
    fn is_disallowed(&self, _userset: NodeKey, _subject: NodeKey) -> bool {
        false
    }
    /// Returns whether an adapter may have derived a relationship that this view's schema does not allow.
    fn may_have_disallowed(&self) -> bool {
        false
    }
    /// Returns the caveat and expiry of a relationship.
    fn qualifier(&self, qualifier: QualifierKey) -> &Qualifier;
    /// Returns whether the tenant may have any grants.
    fn has_grants(&self) -> bool;
    /// Returns the grants directly on an object.
    fn grants_on(&self, scope: ObjectKey) -> impl Iterator<Item = GrantRow>;
    /// Returns the number of grants directly on an object.
    fn grants_on_count(&self, scope: ObjectKey) -> usize;
    /// Returns the grants made directly to a subject.
    fn grants_of(&self, subject: NodeKey) -> impl Iterator<Item = GrantRow>;
    /// Returns the number of grants made directly to a subject.
    fn grants_of_count(&self, subject: NodeKey) -> usize;
    /// Returns the grants made directly to a subject, directly on an object.
    fn grants_between(&self, subject: NodeKey, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        self.grants_of(subject).filter(move |row| row.scope == scope)
    }
    /// Returns the distinct types and relations of the usersets that have grants.
    fn granted_usersets(&self) -> Vec<(TypeKey, RelationKey)>;
    /// Returns whether the revision precedes cluster version 14. Until then a grant met no ban, access flowed through locked objects,
    /// and the end of a contract denied nothing.
    fn has_old_rules(&self) -> bool;
    /// Returns whether the tenant may have any locks, deactivations or contracts.
    fn has_locks(&self) -> bool;
    fn deactivated(&self, subject: &Object) -> Bounds;
    /// Returns the time from which an external subject counts as deactivated.
    fn contract_end(&self, subject: &Object) -> Option<Timestamp>;
    /// Returns the subjects that may be deactivated or have a contract, in arbitrary order and possibly repeated. Used only by lookups.
    fn deactivations(&self) -> impl Iterator<Item = &Object>;
    /// Returns the risk score of a subject, or `None` if none was set.
    fn risk(&self, subject: &Object) -> Option<Scored>;
    /// Returns the subjects that may have a risk score, in arbitrary order and possibly repeated. Used only by lookups.
    fn scored(&self) -> impl Iterator<Item = &Object>;
    /// Returns the locks on the nodes in an inclusive key range, in arbitrary order.
    fn locks(&self, ends: [NodeKey; 2]) -> impl Iterator<Item = LockRow>;
    /// Returns the usersets that may have a lock, in sorted lists that each have one type and relation. Lists may overlap.
    fn locked_usersets(&self) -> impl Iterator<Item = &[NodeKey]>;
    /// Returns whether a role has a permission, directly or by inheritance.
    fn holds(&self, role: RoleKey, object_type: &TypeName, permission: &PermissionName) -> Bounds;
    /// Returns whether a role has every permission of a type.
    fn holds_all(&self, role: RoleKey, object_type: &TypeName) -> Bounds;
    /// Returns whether any role may have every permission of a type.
    fn names_all(&self, object_type: &TypeName) -> bool;
    /// Returns the permissions of a type that roles list, sorted.
    fn named_permissions(&self, object_type: &TypeName) -> Vec<PermissionName>;
    /// Returns whether a role lists a permission by name.
    fn names_permission(&self, object_type: &TypeName, permission: &PermissionName) -> bool {
        self.named_permissions(object_type).contains(permission)
    }

    /// Returns the ID of an object, unless it is a wildcard or of another type. Used only by lookups.
    fn object_id(&self, object: ObjectKey, object_type: &TypeName) -> Option<Cow<'_, str>> {
        let name = self.name(NodeKey::object(object));
        ObjectId::new(name.strip_prefix(object_type.as_str())?.strip_prefix(':')?).ok().map(|id| Cow::Owned(id.into()))
    }
    /// Returns the name of a relation or permission. Used only by explanations.
    fn relation_name(&self, relation: RelationKey) -> Arc<str>;
    /// Returns the name of a node. Used only by explanations.
    fn name(&self, node: NodeKey) -> Arc<str>;
    fn grant_id(&self, grant: GrantHandle) -> GrantId;
    /// Returns the full lock, or `None` if its creation is still pending. Used only by explanations.
    fn lock(&self, lock: LockHandle) -> Option<Arc<Lock>>;
    /// Returns the ID of a role. Used only by explanations.
    fn role_id(&self, role: RoleKey) -> RoleId;
    /// Returns the definition of a role, if it exists. Used only by explanations.
    fn role(&self, role: &RoleId) -> Option<Arc<Role>>;
}
