//! Checks whether a subject holds every permission that a role would give.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{GrantId, Object, PermissionPattern, Role, RoleId, Subject};

use crate::bounds::Bounds;
use crate::budget::{Budget, Error};
use crate::conditions::{EvaluationContext, before};
use crate::joined::Evaluator;
use crate::order::Order;
use crate::scratch::Scratch;
use crate::snapshot::{RoleKey, Snapshot};
use crate::value::Value;

/// Returns whether `subject` holds, through grants, every permission of `role` on `scope` and its descendants. Access
/// through relationships is ignored, because it may apply to the scope alone. A role that does not exist has no
/// permissions. Nothing is held if a lock covers the subject or the scope. A permission of the scope that has the term
/// `granted` must also hold by the schema.
pub fn covers<'a, S: Snapshot>(
    snapshot: &'a S,
    subject: &'a Subject,
    role: &RoleId,
    scope: &'a Object,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Bounds, Error> {
    covers_by(snapshot, subject, role, scope, &|_| true, eval_context, budget)
}

/// Like [`covers`], through only the grants that `is_included` selects.
pub fn covers_by<'a, S: Snapshot>(
    snapshot: &'a S,
    subject: &'a Subject,
    role: &RoleId,
    scope: &'a Object,
    is_included: &dyn Fn(&GrantId) -> bool,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Bounds, Error> {
    let eval_context = eval_context.into();
    let mut joined = Evaluator::new(snapshot, subject, scope, eval_context, budget);
    let mut by_role: Vec<(RoleKey, Value)> = Vec::new();
    let mut scratch = Scratch::default();
    let free = Value::YES.without(joined.locked(&mut scratch)?);
    joined.by_grants(&mut scratch, Order::AsStored, |row, joined| {
        if !is_included(&snapshot.grant_id(row.handle)) {
            return false;
        }
        let has = joined.and(before(row.end, eval_context.clock).into());
        match by_role.iter_mut().find(|(role, _)| *role == row.role) {
            Some((_, known)) => *known = std::mem::take(known).or(has),
            None => by_role.push((row.role, has)),
        }
        false
    })?;
    let covers = |pattern: &PermissionPattern| {
        let holds = |role| match pattern {
            PermissionPattern::One(one) => snapshot.holds(role, &one.object_type, &one.name),
            PermissionPattern::All(object_type) => snapshot.holds_all(role, object_type),
        };
        by_role.iter().fold(Value::NO, |known, (role, has)| known.or(has.clone().and(holds(*role).into())))
    };
    let patterns = patterns(snapshot, role);
    let mut all = patterns.iter().fold(free, |all, pattern| all.and(covers(pattern)));
    let definition = snapshot.program().and_then(|program| program.schema().definition(&scope.object_type));
    for name in definition.iter().flat_map(|definition| definition.permissions()).map(|one| &one.name) {
        let is_listed = |pattern: &PermissionPattern| match pattern {
            PermissionPattern::One(one) => one.object_type == scope.object_type && one.name == *name,
            PermissionPattern::All(object_type) => *object_type == scope.object_type,
        };
        if joined.names_granted(name) && patterns.iter().any(is_listed) {
            all = all.and(joined.by_schema(name)?);
        }
    }
    Ok(all.within_depth()?.definite_bounds())
}

/// Returns the permission patterns of a role, including inherited ones.
fn patterns<S: Snapshot>(snapshot: &S, role: &RoleId) -> BTreeSet<PermissionPattern> {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![role.clone()];
    let mut patterns = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        let Some(role): Option<Arc<Role>> = snapshot.role(&id) else { continue };
        if seen.insert(id) {
            patterns.extend(role.permissions.iter().cloned());
            waiting.extend(role.inherits.iter().cloned());
        }
    }
    patterns
}
