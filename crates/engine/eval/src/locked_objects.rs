//! The objects through which no access flows, because a lock covers them as resources.

use crate::budget::{Error, Meter};
use crate::conditions::Conditions;
use crate::containers::parents_of;
use crate::key::RelationKey;
use crate::memo::{Extent, Memo};
use crate::order::Order;
use crate::program::ItemKey;
use crate::snapshot::{LockRow, NodeKey, ObjectKey, Snapshot, UNKNOWN};
use crate::value::Value;
use crate::walk::{Reached, Targets};

/// What one evaluation has found out about locked objects.
#[derive(Debug, Default)]
pub(crate) struct LockedObjects {
    has_any: Option<bool>,
    known: Memo,
    scopes: Reached,
    /// The objects that were asked about and may be locked, for explanations.
    pub(crate) met: Vec<ObjectKey>,
}

impl LockedObjects {
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.has_any = None;
        self.known.clear();
        self.met.clear();
    }

    /// Returns whether a lock can stop access at any object.
    #[inline]
    pub(crate) fn has_any<S: Snapshot>(&mut self, snapshot: &S) -> bool {
        *self.has_any.get_or_insert_with(|| stops_access(snapshot))
    }

    /// Returns whether a lock stops the access that would flow through an object.
    pub(crate) fn value<S: Snapshot>(
        &mut self,
        snapshot: &S,
        object: ObjectKey,
        conditions: &mut Conditions<'_>,
        meter: &mut Meter<'_>,
    ) -> Result<Value, Error> {
        if object == UNKNOWN || !self.has_any(snapshot) {
            return Ok(Value::NO);
        }
        let question = (object, ItemKey(0));
        if let Some((known, _)) = self.known.get(question) {
            return Ok(known.clone());
        }
        let mut locked = Value::NO;
        let mut add = |_, covers: Value| locked = std::mem::take(&mut locked).or(covers);
        each_lock_over(snapshot, object, &mut self.scopes, conditions, meter, &mut add)?;
        for other in snapshot.for_locks() {
            each_lock_over(&other, object, &mut self.scopes, &mut conditions.for_other_view(), meter, &mut add)?;
        }
        if !locked.is_no() {
            self.met.push(object);
        }
        self.known.add(question, locked.clone(), Extent::default());
        Ok(locked)
    }

    /// Returns whether the value of a group among a subject's `groups` holds whatever is locked. That is so if the chain by which it
    /// was first reached is certain, and passes no locked group before its end.
    pub(crate) fn is_clear<S: Snapshot>(
        &mut self,
        snapshot: &S,
        (groups, group): (&Reached, NodeKey),
        conditions: &mut Conditions<'_>,
        meter: &mut Meter<'_>,
    ) -> Result<bool, Error> {
        if !self.has_any(snapshot) {
            return Ok(true);
        }
        let passed: &mut dyn Iterator<Item = NodeKey> =
            if groups.value(group).is_yes() { &mut groups.between(group) } else { &mut groups.beyond_starts() };
        for node in passed {
            if !self.value(snapshot, node.object, conditions, meter)?.is_no() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns whether a tenant has a lock on an object, and the rules by which that stops access.
#[inline]
pub(crate) fn stops_access<S: Snapshot>(snapshot: &S) -> bool {
    snapshot.locks(NodeKey::all_of(RelationKey::NONE)).next().is_some() && !snapshot.has_old_rules()
}

/// Calls `visit` with each lock on an object or above it, and the certainty that it covers the object.
pub(crate) fn each_lock_over<S: Snapshot>(
    snapshot: &S,
    object: ObjectKey,
    scopes: &mut Reached,
    conditions: &mut Conditions<'_>,
    meter: &mut Meter<'_>,
    visit: &mut impl FnMut(LockRow, Value),
) -> Result<(), Error> {
    let node = NodeKey::object(object);
    // Few groups are inside anything.
    if parents_of(snapshot, node).next().is_none() {
        snapshot.locks([node, node]).for_each(|row| visit(row, row.certainty.into()));
        return Ok(());
    }
    let targets = Targets::Locks(NodeKey::all_of(RelationKey::NONE));
    scopes
        .ancestors(snapshot, Order::AsStored, Some(node), targets, meter, |edge| conditions.evaluate(snapshot, edge))?;
    for scope in &scopes.nodes {
        snapshot.locks([*scope, *scope]).for_each(|row| visit(row, scopes.value(*scope).and(row.certainty.into())));
    }
    Ok(())
}
