//! Where access stops although the relationships are there: at a locked object, and at a relationship that an offboarding kept.
//!
//! Both still carry bans and locks, so the result of a subproblem depends on what it is used for.
//!
//! INVARIANT: a result that gives access can only fall, and one that bans can only rise. So neither turns a denial into an allow.

use super::Members;
use crate::bounds::Bounds;
use crate::budget::Error;
use crate::conditions::is_kept;
use crate::containers::is_container;
use crate::key::RelationKey;
use crate::memo::Subproblem;
use crate::program::ItemKey;
use crate::snapshot::{Edge, NodeKey, ObjectKey, Snapshot};
use crate::value::Value;

/// What the result that is being evaluated is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It gives access, and every object on the way to it has been tested for locks, with its ancestors.
    Access,
    /// It is subtracted.
    Ban,
    /// It is subtracted from a ban, and so gives access too.
    Exemption,
    /// It decides who is in the target of a lock, which no other lock changes.
    Lock,
    /// It says whether any ban applies on the ways to an item.
    Ways,
}

impl Purpose {
    /// Returns the purpose of the right side of a `-`.
    pub(crate) fn subtracted(self) -> Self {
        match self {
            Self::Access | Self::Exemption | Self::Ways => Self::Ban,
            Self::Ban => Self::Exemption,
            Self::Lock => Self::Lock,
        }
    }

    #[inline]
    pub(super) fn gives(self) -> bool {
        matches!(self, Self::Access | Self::Exemption)
    }

    /// Returns the key under which a result for this purpose is cached. A schema has far fewer than 2^28 items.
    #[inline]
    pub(super) fn key(self, (object, item): Subproblem) -> Subproblem {
        (object, ItemKey(item.0 | (self as u32) << 28))
    }
}

impl<S: Snapshot> Members<'_, '_, S> {
    /// Runs an evaluation for another purpose.
    #[inline]
    pub(crate) fn for_purpose<T>(&mut self, purpose: Purpose, evaluate: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.purpose, purpose);
        let result = evaluate(self);
        self.purpose = outer;
        result
    }

    /// Returns false if a relationship was kept by an offboarding, and would give access here.
    #[inline]
    pub(crate) fn counts(&self, edge: &Edge) -> Bounds {
        if is_kept(self.snapshot, edge) && self.purpose.gives() { Bounds::NO } else { Bounds::YES }
    }

    /// Returns whether a relationship holds and [counts](Members::counts).
    #[inline]
    pub(crate) fn holds(&mut self, edge: &Edge) -> Value {
        if self.counts(edge).upper { self.conditions.evaluate(self.snapshot, edge) } else { Value::NO }
    }

    /// Returns what is left of a result on an object once it has flowed through that object.
    #[inline]
    pub(crate) fn flowing(&mut self, object: ObjectKey, value: Value) -> Result<Value, Error> {
        if value.is_no() || !self.purpose.gives() || !self.memory.locked.has_any(self.snapshot) {
            return Ok(value);
        }
        self.unless_locked(object, value)
    }

    /// Few results get this far, so this stays out of the callers.
    #[inline(never)]
    fn unless_locked(&mut self, object: ObjectKey, value: Value) -> Result<Value, Error> {
        Ok(value.without(self.memory.locked.value(self.snapshot, object, &mut self.conditions, &mut self.meter)?))
    }

    /// Like [`Members::flowing`], for the subject of a relationship that an arrow follows from `userset`.
    #[inline]
    pub(crate) fn flowing_by_arrow(&mut self, userset: NodeKey, edge: &Edge, value: Value) -> Result<Value, Error> {
        if value.is_no() || !self.memory.locked.has_any(self.snapshot) {
            return Ok(value);
        }
        let is_parent = edge.node.relation == RelationKey::NONE && is_container(self.snapshot, userset);
        if (is_parent && self.purpose == Purpose::Access)
            || self.program.is_person(self.snapshot.type_of(edge.node.object))
        {
            return Ok(value);
        }
        self.flowing(edge.node.object, value)
    }

    /// Returns the result for a group from the subject's collected groups. Returns `None` if they are too many, or if access may stop
    /// on the way, so that the group must be evaluated downwards.
    #[inline]
    pub(super) fn by_groups(&mut self, group: NodeKey) -> Result<Option<Value>, Error> {
        if !self.collected()? {
            return Ok(None);
        }
        let value = self.memory.reached.value(group);
        if value.is_no() || !self.purpose.gives() {
            return Ok(Some(value));
        }
        Ok(self.is_clear(group)?.then_some(value))
    }

    /// Returns whether nothing stops access on the subject's way into one of its groups. Most groups are not the subject's, so this
    /// stays out of the callers.
    #[inline(never)]
    fn is_clear(&mut self, group: NodeKey) -> Result<bool, Error> {
        let Self { snapshot, memory, conditions, meter, .. } = self;
        Ok(!self.has_kept_group && memory.locked.is_clear(*snapshot, (&memory.reached, group), conditions, meter)?)
    }

    /// Returns whether the subject is or is in one of its collected groups, as the subject of a relationship.
    pub(super) fn in_collected(&mut self, group: NodeKey) -> Result<Value, Error> {
        if group.relation == RelationKey::NONE || self.checked.subject == Some(group) {
            return Ok(Value::YES);
        }
        match self.by_groups(group)? {
            Some(value) => self.flowing(group.object, value),
            None => self.is_in(group),
        }
    }
}
