//! The term `granted`: the grants on an object and its ancestors that give a permission to the subject.
//!
//! The subject of a grant may be a userset that has the term too. The schema keeps the term out of exclusions, so such a
//! cycle is monotone and ends where it repeats, like any other.

use std::collections::BTreeSet;

use portcullis_model::Permission;

use crate::budget::{Error, Meter};
use crate::conditions::is_kept;
use crate::containers::parents_of;
use crate::members::Members;
use crate::order::Order;
use crate::snapshot::{GrantRow, NodeKey, ObjectKey, Snapshot, UNKNOWN};
use crate::value::Value;
use crate::walk::{Reached, Targets};

impl<S: Snapshot> Members<'_, '_, S> {
    /// Evaluates the term on an object.
    pub(crate) fn granted(&mut self, object: ObjectKey, permission: &Permission) -> Result<Value, Error> {
        let mut value = Value::NO;
        let mut grant = None;
        self.visit_grants(object, permission, |row, by_grant| {
            grant = by_grant.is_yes().then_some(row.handle);
            value = std::mem::take(&mut value).or(by_grant);
            value.is_yes()
        })?;
        self.grant = grant.or(self.grant);
        self.memory.grants.extend(grant);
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
        let mut scopes = self.memory.scopes.pop().unwrap_or_default();
        let conditions = &mut self.conditions;
        let start = Some(NodeKey::object(object));
        let targets = Targets::GrantsOf(self.checked);
        scopes.ancestors(snapshot, Order::AsStored, start, targets, &mut self.meter, |edge| {
            conditions.giving(snapshot, edge)
        })?;
        self.grants_on(&scopes, |members, row, on_scope| {
            let in_role = snapshot.holds(row.role, &permission.object_type, &permission.name);
            if !in_role.upper {
                return Ok(false);
            }
            let joined = on_scope.and(in_role.and(row.certainty).into()).and(members.is_in(row.subject)?);
            Ok(!joined.is_no() && visit(row, joined.and(members.conditions.is_before(row.end).into())))
        })?;
        self.memory.scopes.push(scopes);
        Ok(())
    }

    /// Calls `visit` with each grant on `scopes` that may be to the subject, and the value of its scope, until it returns
    /// true. It may also get grants to other subjects.
    pub(crate) fn grants_on(
        &mut self,
        scopes: &Reached,
        mut visit: impl FnMut(&mut Self, GrantRow, Value) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        for scope in &scopes.nodes {
            let count = snapshot.grants_on_count(scope.object);
            if count == 0 {
                continue;
            }
            let grantees = self.grantees(count)?;
            let is_done = each_grant_on(snapshot, scope.object, grantees.as_deref(), &mut |row| {
                self.meter.visit()?;
                row.map_or(Ok(false), |row| visit(self, row, scopes.value(*scope)))
            })?;
            if is_done {
                break;
            }
        }
        Ok(())
    }
}

/// Calls `visit` with each grant on a scope, or only with those to `grantees`, and returns true as soon as it does. Each
/// search for a grantee is reported as `None`, so that it can be counted.
pub(crate) fn each_grant_on<S: Snapshot>(
    snapshot: &S,
    scope: ObjectKey,
    grantees: Option<&[NodeKey]>,
    visit: &mut dyn FnMut(Option<GrantRow>) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let Some(grantees) = grantees else {
        for row in snapshot.grants_on(scope) {
            if visit(Some(row))? {
                return Ok(true);
            }
        }
        return Ok(false);
    };
    for grantee in grantees {
        visit(None)?;
        for row in snapshot.grants_between(*grantee, scope) {
            if visit(Some(row))? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the grants on an object and its ancestors that may give a permission to anyone, regardless of caveats.
pub(crate) fn grants_above<S: Snapshot>(
    snapshot: &S,
    object: ObjectKey,
    permission: &Permission,
    meter: &mut Meter<'_>,
) -> Result<Vec<GrantRow>, Error> {
    let mut rows = Vec::new();
    let mut scopes = BTreeSet::from([object]);
    let mut waiting = if object == UNKNOWN { Vec::new() } else { vec![object] };
    while let Some(scope) = waiting.pop() {
        for row in snapshot.grants_on(scope) {
            meter.visit()?;
            if snapshot.holds(row.role, &permission.object_type, &permission.name).upper {
                rows.push(row);
            }
        }
        for edge in parents_of(snapshot, NodeKey::object(scope)) {
            meter.visit()?;
            if !is_kept(snapshot, &edge) && scopes.insert(edge.node.object) {
                waiting.push(edge.node.object);
            }
        }
    }
    Ok(rows)
}
