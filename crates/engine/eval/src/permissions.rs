//! Lists the permissions that a subject has on a resource.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{Object, PermissionName, Subject};

use crate::bounds::Bounds;
use crate::budget::{Budget, Error};
use crate::conditions::EvaluationContext;
use crate::joined::Evaluator;
use crate::scratch::Scratch;
use crate::snapshot::Snapshot;

/// The permissions that a subject has on a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectivePermissions {
    /// The permissions that are certainly or possibly held, sorted. Covers those in the schema and those that roles
    /// list for the type.
    pub permissions: Vec<(PermissionName, Bounds)>,
    /// The conditional permissions and their missing parameters, sorted.
    pub conditional: Vec<(PermissionName, BTreeSet<Arc<str>>)>,
    /// Whether every permission of the type is held, including those that are not listed anywhere.
    pub all: Bounds,
    /// The number of tuples visited.
    pub visited: u64,
}

/// Lists the permissions that `subject` has on `resource`.
pub fn permissions<'a, S: Snapshot>(
    snapshot: &'a S,
    subject: &'a Subject,
    resource: &'a Object,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<EffectivePermissions, Error> {
    let eval_context = eval_context.into();
    let mut joined = Evaluator::new(snapshot, subject, resource, eval_context, budget);
    let mut scratch = Scratch::default();
    let locked = joined.locked(&mut scratch)?;
    let held = joined.held(&mut scratch, |_| true)?;
    let object_type = &resource.object_type;
    let mut all = joined.by_held(&held, None, |role| snapshot.holds_all(role, object_type))?.without(locked.clone());
    let mut effective =
        EffectivePermissions { permissions: Vec::new(), conditional: Vec::new(), all: Bounds::NO, visited: 0 };
    let mut names: BTreeSet<PermissionName> = snapshot.named_permissions(object_type).into_iter().collect();
    names.extend(snapshot.program().into_iter().flat_map(|it| it.schema().reported_names(object_type)));
    for name in names {
        let mut value = joined.by_schema(&name)?;
        if joined.has_passed_limits() {
            value = Evaluator::new(snapshot, subject, resource, eval_context, budget).by_schema(&name)?;
        }
        if !joined.names_granted(&name) {
            let item = joined.item(&name);
            value = joined.by_held(&held, item, |role| snapshot.holds(role, object_type, &name))?.or(value);
        }
        // Even a role with every permission of the type gives this one only on the terms of the schema.
        all = all.and(value.clone());
        let value = value.without(locked.clone()).without_cycles();
        if let Some(failure) = joined.failure(&value) {
            return Err(failure);
        }
        if value.is_conditional() {
            effective.conditional.push((name, value.missing_names()));
        } else if !value.is_no() {
            effective.permissions.push((name, value.bounds()));
        }
    }
    effective.all = all.within_depth()?.definite_bounds();
    effective.visited = joined.visited();
    Ok(effective)
}
