//! Evaluates a single permission check.

use portcullis_model::{Object, PermissionName, Subject};

use crate::budget::{Budget, Error};
use crate::conditions::EvaluationContext;
use crate::joined::Evaluator;
use crate::outcome::Outcome;
use crate::scratch::Scratch;
use crate::snapshot::Snapshot;

/// A check request: does `subject` have `permission` on `resource`?
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    pub subject: &'a Subject,
    pub permission: &'a PermissionName,
    pub resource: &'a Object,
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
    let memory = &mut scratch.members;
    let mut joined = Evaluator::in_memory(snapshot, query.subject, query.resource, eval_context.into(), budget, memory);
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
