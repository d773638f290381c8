//! Checks whether a subject holds every permission that a role would give.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{GrantId, Object, PermissionPattern, Role, RoleId, Subject};

use crate::bounds::Bounds;
use crate::budget::{Budget, Error};
use crate::conditions::EvaluationContext;
use crate::joined::Evaluator;
use crate::scratch::Scratch;
use crate::snapshot::Snapshot;
use crate::value::Value;

/// Returns whether `subject` holds, through grants, every permission of `role` on `scope` and its descendants. Access
/// through relationships is ignored, because it may apply to the scope alone. A role that does not exist has no
/// permissions. Nothing is held if a lock covers the subject or the scope. A permission of the scope must also get
/// past its bans, or hold by the schema if it has the term `granted`.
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
    let mut scratch = Scratch::default();
    let mut all = Value::YES.without(joined.locked(&mut scratch)?);
    let held = joined.held(&mut scratch, |row| is_included(&snapshot.grant_id(row.handle)))?;
    let patterns = patterns(snapshot, role);
    for pattern in &patterns {
        all = all.and(joined.by_held(&held, None, |role| match pattern {
            PermissionPattern::One(one) => snapshot.holds(role, &one.object_type, &one.name),
            PermissionPattern::All(object_type) => snapshot.holds_all(role, object_type),
        })?);
    }
    let definition = snapshot.program().and_then(|program| program.schema().definition(&scope.object_type));
    for name in definition.iter().flat_map(|definition| definition.permissions()).map(|one| &one.name) {
        let is_listed = |pattern: &PermissionPattern| match pattern {
            PermissionPattern::One(one) => one.object_type == scope.object_type && one.name == *name,
            PermissionPattern::All(object_type) => *object_type == scope.object_type,
        };
        if !patterns.iter().any(is_listed) {
            continue;
        }
        all = all.and(if joined.names_granted(name) {
            joined.by_schema(name)?
        } else {
            joined.by_held(&held, joined.item(name), |role| snapshot.holds(role, &scope.object_type, name))?
        });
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
