//! The term `granted`: the grants on an object and its ancestors that give a permission to the subject.
//!
//! The subject of a grant may be a userset that has the term too. The schema keeps the term out of exclusions, so such a
//! cycle is monotone and ends where it repeats, like any other.

use std::collections::BTreeSet;

use portcullis_model::Permission;

use crate::budget::{Error, Meter};
use crate::members::{Members, UNKNOWN};
use crate::snapshot::{GrantRow, NodeKey, ObjectKey, Snapshot};
use crate::value::Value;
use crate::walk::{self, Reached};

impl<S: Snapshot> Members<'_, '_, S> {
    /// Evaluates the term on an object.
    pub(crate) fn granted(&mut self, object: ObjectKey, permission: &Permission) -> Result<Value, Error> {
        let (mut value, mut grant) = (Value::NO, None);
        self.visit_grants(object, permission, |row, by_grant| {
            grant = by_grant.is_yes().then_some(row.handle);
            value = std::mem::take(&mut value).or(by_grant);
            value.is_yes()
        })?;
        self.grant = grant.or(self.grant);
        Ok(value)
    }

    /// Returns the grants that may make the term hold, each with its result, in order of ID.
    pub(crate) fn grants(
        &mut self,
        object: ObjectKey,
        permission: &Permission,
    ) -> Result<Vec<(GrantRow, Value)>, Error> {
        let mut rows = Vec::new();
        self.visit_grants(object, permission, |row, by_grant| {
            rows.push((row, by_grant));
            false
        })?;
        rows.sort_by_cached_key(|(row, _)| self.snapshot.grant_id(row.handle));
        Ok(rows)
    }

    /// Calls `visit` with each grant that may make the term hold, until it returns true.
    fn visit_grants(
        &mut self,
        object: ObjectKey,
        permission: &Permission,
        mut visit: impl FnMut(GrantRow, Value) -> bool,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        if object == UNKNOWN || !snapshot.has_grants() {
            return Ok(());
        }
        let (mut scopes, conditions) = (Reached::default(), &mut self.conditions);
        let parents = |node| walk::parents_of(snapshot, node);
        scopes.walk([NodeKey::object(object)], usize::MAX, &mut self.meter, parents, |edge| {
            conditions.evaluate(snapshot, edge)
        })?;
        for scope in &scopes.nodes {
            for row in snapshot.grants_on(scope.object) {
                self.meter.visit()?;
                let held = snapshot.holds(row.role, &permission.object_type, &permission.name);
                if !held.upper {
                    continue;
                }
                let joined = scopes.value(*scope).and(held.and(row.certainty).into()).and(self.is_in(row.subject)?);
                if !joined.is_no() && visit(row, joined.and(self.conditions.is_before(row.end).into())) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Returns the grants on an object and its ancestors that may give a permission to anyone, regardless of caveats.
pub(crate) fn grants_above<S: Snapshot>(
    snapshot: &S,
    object: ObjectKey,
    permission: &Permission,
    meter: &mut Meter<'_>,
) -> Result<Vec<GrantRow>, Error> {
    let (mut rows, mut scopes) = (Vec::new(), BTreeSet::from([object]));
    let mut waiting = if object == UNKNOWN { Vec::new() } else { vec![object] };
    while let Some(scope) = waiting.pop() {
        for row in snapshot.grants_on(scope) {
            meter.visit()?;
            if snapshot.holds(row.role, &permission.object_type, &permission.name).upper {
                rows.push(row);
            }
        }
        for edge in walk::parents_of(snapshot, NodeKey::object(scope)) {
            meter.visit()?;
            if scopes.insert(edge.node.object) {
                waiting.push(edge.node.object);
            }
        }
    }
    Ok(rows)
}
