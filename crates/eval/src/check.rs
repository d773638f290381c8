//! Evaluates a single permission check.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{GrantId, Object, PermissionName, Subject};

use crate::bounds::Bounds;
use crate::budget::{Budget, Error};
use crate::conditions::EvaluationContext;
use crate::joined::Evaluator;
use crate::snapshot::Snapshot;
use crate::value::Value;
use crate::walk::Scratch;

/// A check request: does `subject` have `permission` on `resource`?
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    /// The subject requesting access.
    pub subject: &'a Subject,
    /// The permission to check.
    pub permission: &'a PermissionName,
    /// The resource being accessed.
    pub resource: &'a Object,
}

/// The decision of a check and its cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The bounds on the decision.
    pub bounds: Bounds,
    /// The missing parameters if the decision is conditional, and otherwise empty.
    pub missing: BTreeSet<Arc<str>>,
    /// The grant that allowed the check, if it is a certain allow that the schema alone does not give, or one for which
    /// the term `granted` held. If several grants certainly apply, this is an arbitrary one of them.
    pub grant: Option<GrantId>,
    /// Whether a lock on the subject or the resource overrode access that would otherwise be possible.
    pub locked: bool,
    /// The number of tuples visited.
    pub visited: u64,
    /// Whether the evaluation examined a relationship or grant that expires.
    pub ends: bool,
}

impl Outcome {
    pub(crate) fn new(value: &Value, grant: Option<GrantId>, locked: bool, (visited, ends): (u64, bool)) -> Self {
        let missing = value.missing.as_ref().filter(|_| value.is_conditional());
        Self {
            bounds: value.bounds(),
            missing: missing.map(|names| (**names).clone()).unwrap_or_default(),
            grant,
            locked,
            visited,
            ends,
        }
    }
}

/// Evaluates one check.
pub fn check<'a, S: Snapshot>(
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Outcome, Error> {
    check_with(&mut Scratch::default(), snapshot, query, eval_context, budget)
}

/// Like [`check`], but reuses the caller's buffers. For batches and for threads that run many checks.
pub fn check_with<'a, S: Snapshot>(
    scratch: &mut Scratch,
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Outcome, Error> {
    let ends = (query.subject, query.resource);
    let mut joined = Evaluator::in_memory(snapshot, ends, eval_context.into(), budget, &mut scratch.members);
    let value = joined.value(scratch, query.permission)?;
    let outcome = joined.outcome(&value);
    joined.release(scratch);
    outcome
}

/// Like [`check`], but no wildcard matches the subject. That also lifts exclusions, so it is only an additional condition.
pub fn check_by_name<'a, S: Snapshot>(
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Outcome, Error> {
    let mut joined = Evaluator::by_name(snapshot, query.subject, query.resource, eval_context.into(), budget);
    let value = joined.value(&mut Scratch::default(), query.permission)?;
    joined.outcome(&value)
}
