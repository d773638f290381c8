//! Explains the decision of a check.
//!
//! Every node gives the same explanation for the same data. Rows have no inherent order, so they are sorted by name
//! here, which a check does not need to do.

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use portcullis_model::{Permission, Subject};

use crate::bounds::Bounds;
use crate::budget::{Budget, Error};
use crate::check::Query;
use crate::conditions::{EvaluationContext, before};
use crate::joined::Evaluator;
use crate::key::RelationKey;
use crate::members::Passage;
use crate::order::Order;
use crate::outcome::Outcome;
use crate::path::{Path, allow_steps, describe, membership_steps, path_over};
use crate::reasons::Reasons;
use crate::scratch::Scratch;
use crate::snapshot::{GrantRow, LockRow, Snapshot};
use crate::statement::{ExplainedStep, Flaw, Statement, Truth, contributing};
use crate::subject::wildcard_of;
use crate::value::{self, Value};
use crate::walk::Reached;

/// The maximum number of steps in an explanation: enough for three chains at the default depth limit.
const STEPS_MAX: usize = 200;
/// The maximum number of names listed in one step.
const NAMES_MAX: usize = 50;

/// A decision and the steps that led to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The decision, which is the same as that of [`check`](crate::check).
    pub outcome: Outcome,
    /// For an allow through a grant, the path from the subject to the resource.
    pub path: Option<Path>,
    /// For an allow, the path from the subject to the resource. For a deny, the locks that cover
    /// either, and the paths that were tried if the check would be denied even without the locks.
    pub steps: Vec<ExplainedStep>,
    /// Whether steps, or names within a step, were omitted.
    pub truncated: bool,
}

/// Evaluates a check and explains the decision. It examines every grant, so it may exceed a budget within which
/// [`check`](crate::check) finds an allow and stops early.
pub fn explain<'a, S: Snapshot>(
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Explanation, Error> {
    let eval_context = eval_context.into();
    match explain_every_path(snapshot, query, eval_context, budget, false) {
        // The check may not need the path that failed.
        Err(error @ (Error::DepthExceeded { .. } | Error::NestingExceeded { .. } | Error::ExclusionCycle)) => {
            Ok(unexplained(crate::check(snapshot, query, eval_context, budget)?, &error))
        }
        explained => explained,
    }
}

/// Like [`explain`], for reports: the steps name every grant that gives the permission, however many there are, and it fails only
/// if the check does.
pub fn explain_all<'a, S: Snapshot>(
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Explanation, Error> {
    let eval_context = eval_context.into();
    match explain_every_path(snapshot, query, eval_context, budget, true) {
        Err(error) if error.is_local() => Ok(unexplained(crate::check(snapshot, query, eval_context, budget)?, &error)),
        explained => explained,
    }
}

fn unexplained(outcome: Outcome, error: &Error) -> Explanation {
    Explanation { outcome, path: None, steps: vec![Statement::Omitted(error.to_string()).at(0)], truncated: true }
}

fn explain_every_path<'a, S: Snapshot>(
    snapshot: &'a S,
    query: Query<'a>,
    eval_context: EvaluationContext<'a>,
    budget: &Budget<'_>,
    names_every_grant: bool,
) -> Result<Explanation, Error> {
    let mut scratch = Scratch::default();
    let mut joined = Evaluator::new(snapshot, query.subject, query.resource, eval_context, budget);
    let by_schema = joined.by_schema(query.permission)?;
    let mut value = by_schema.clone();
    let mut rows = Vec::new();
    let adds_grants = !joined.names_granted(query.permission);
    if adds_grants {
        joined.by_grants(&mut scratch, Order::ByName, |row, joined| {
            let evaluated = EvaluatedGrant {
                row,
                joined,
                in_role: snapshot.holds(row.role, &query.resource.object_type, query.permission),
                now: before(row.end, eval_context.clock),
                bans: BTreeSet::new(),
            };
            rows.push(evaluated);
            false
        })?;
    }
    for evaluated in rows.iter_mut().filter(|evaluated| !evaluated.value().is_no()) {
        let Passage { value: is_past, bans } = joined.passage(joined.item(query.permission), evaluated.row.scope)?;
        if is_past.is_no() {
            evaluated.bans = bans.into_iter().map(|ban| snapshot.name(ban)).collect();
        }
        evaluated.joined = std::mem::take(&mut evaluated.joined).and(is_past);
        value = value.or(evaluated.value());
    }
    // Explaining the branches may come upon further locks, on which the decision does not depend.
    let mut stopping = if value.is_yes() { Vec::new() } else { joined.stopping_locks()? };
    stopping.sort_by_cached_key(|(row, _)| snapshot.lock(row.handle).map(|lock| lock.id.clone()));
    rows.sort_by_cached_key(|evaluated| snapshot.grant_id(evaluated.row.handle));
    let (locked, lock_reasons) = locks(&mut joined, snapshot)?;
    let winner = if locked.is_no() { rows.iter().find(|evaluated| evaluated.value().is_yes()) } else { None };
    let (path, mut steps, mut truncated) = match winner {
        Some(winner) if !by_schema.is_yes() => {
            let permission =
                Permission { object_type: query.resource.object_type.clone(), name: query.permission.clone() };
            let subjects = joined.path_to(&scratch, winner.row.subject);
            let path = path_over(snapshot, &permission, subjects, &scratch.scopes, &winner.row);
            let steps = allow_steps(&path, describe(snapshot, &winner.row));
            (Some(path), flat(steps), false)
        }
        // If only a lock prevents the allow, no other reason is needed.
        _ if !locked.is_no() && !value.is_no() => (None, Vec::new(), false),
        _ => {
            let reasons = joined.schema_root(query.permission).map(|(members, object, item)| {
                let name = format!("{}#{}", query.resource, query.permission);
                Reasons::explain(members, query.subject.to_string().into(), object, &name, item, STEPS_MAX)
            });
            let reasons = reasons.transpose()?;
            // With a schema, grants are mentioned only if there are any, or if one could have overturned the denial.
            let object_type = &query.resource.object_type;
            let is_in_a_role =
                snapshot.names_permission(object_type, query.permission) || snapshot.names_all(object_type);
            let lacks_grant = adds_grants && by_schema.is_no() && is_in_a_role;
            let is_explained = by_schema.is_yes() || (reasons.is_some() && rows.is_empty() && !lacks_grant);
            let (steps, truncated) =
                if is_explained { (Vec::new(), false) } else { deny_steps(snapshot, query, &scratch, &rows) };
            (None, reasons.into_iter().flatten().chain(flat(steps)).collect(), truncated)
        }
    };
    if locked.is_no() {
        steps.extend(flat(stopping.iter().map(|(row, covers)| describe_lock(snapshot, row, covers))));
    }
    steps.splice(0..0, flat(lock_reasons));
    steps.splice(0..0, flat(describe_deactivation(query.subject, &joined.deactivated())));
    let value = joined.apply_locks(value, locked).without_cycles();
    let outcome = joined.outcome(&value)?;
    let outcome = outcome.led_by(path.as_ref().map(|path| path.grant.clone()));
    truncated |= steps.len() > STEPS_MAX;
    steps.truncate(STEPS_MAX);
    if names_every_grant && !value.is_no() {
        truncated |= add_other_grants(snapshot, query, &joined, &scratch, &rows, &mut steps);
    }
    Ok(Explanation { outcome, path, steps, truncated })
}

/// Adds the paths through the grants that give the permission and are not among the steps. Beyond the limit on steps it adds only
/// the grants themselves, and returns true.
fn add_other_grants<S: Snapshot>(
    snapshot: &S,
    query: Query<'_>,
    joined: &Evaluator<'_, '_, S>,
    scratch: &Scratch,
    rows: &[EvaluatedGrant],
    steps: &mut Vec<ExplainedStep>,
) -> bool {
    let named: BTreeSet<_> = contributing(steps).filter_map(Statement::grant).cloned().collect();
    let permission = Permission { object_type: query.resource.object_type.clone(), name: query.permission.clone() };
    let mut truncated = false;
    for evaluated in rows {
        let value = evaluated.value();
        let grant = describe(snapshot, &evaluated.row);
        if value.lower == value::Truth::No || named.contains(&grant.id) {
            continue;
        }
        if value.is_yes() && steps.len() < STEPS_MAX {
            let subjects = joined.path_to(scratch, evaluated.row.subject);
            let path = path_over(snapshot, &permission, subjects, &scratch.scopes, &evaluated.row);
            steps.extend(flat(allow_steps(&path, grant)));
        } else {
            truncated |= value.is_yes();
            let flaw = (!value.is_yes()).then(|| Flaw::Uncertain(Truth::of(&value)));
            steps.push(Statement::Grant { grant, flaw }.at(0));
        }
    }
    truncated
}

fn flat(statements: impl IntoIterator<Item = Statement>) -> Vec<ExplainedStep> {
    statements.into_iter().map(|statement| statement.at(0)).collect()
}

/// Returns whether locks cover the subject or the resource, and the steps that describe each lock and its path, in
/// order of lock ID.
fn locks<S: Snapshot>(joined: &mut Evaluator<'_, '_, S>, snapshot: &S) -> Result<(Value, Vec<Statement>), Error> {
    let mut reasons = lock_reasons(joined, snapshot)?;
    if snapshot.has_locks() {
        for other in snapshot.for_locks() {
            let mut further = lock_reasons(&mut joined.over(&other), &other)?;
            further.retain(|(row, covers, _)| {
                !reasons.iter().any(|known| known.0 == *row && (known.1.is_yes() || known.1 == *covers))
            });
            reasons.extend(further);
        }
    }
    reasons.sort_by_cached_key(|(row, ..)| snapshot.lock(row.handle).map(|lock| lock.id.clone()));
    let locked = reasons.iter().fold(joined.deactivated(), |locked, (_, covers, _)| locked.or(covers.clone()));
    Ok((locked, reasons.into_iter().flat_map(|(_, _, steps)| steps).collect()))
}

/// Returns the locks that cover the subject or the resource in one view, each with its certainty and its steps.
fn lock_reasons<S: Snapshot>(
    joined: &mut Evaluator<'_, '_, S>,
    snapshot: &S,
) -> Result<Vec<(LockRow, Value, Vec<Statement>)>, Error> {
    let mut scratch = Scratch::default();
    let mut reasons = Vec::new();
    let mut found = Vec::new();
    joined.subject_locks(&mut scratch, Order::ByName, |row, covers| {
        found.push((row, covers));
        false
    })?;
    for (row, covers) in found.drain(..) {
        // A lock on an object covers the object and its usersets directly, so there is no path.
        let is_group = row.target.relation != RelationKey::NONE;
        let way = if is_group { joined.path_to(&scratch, row.target) } else { Vec::new() };
        let way = membership_steps(&way).into_iter();
        reasons.push((row, covers.clone(), way.chain([describe_lock(snapshot, &row, &covers)]).collect::<Vec<_>>()));
    }
    joined.resource_locks(&mut scratch, Order::ByName, |row, covers| {
        found.push((row, covers));
        false
    })?;
    for (row, covers) in found {
        let way = scratch.scopes.path_to(row.target);
        let way = way.windows(2).rev();
        let way = way.map(|pair| Statement::Parent { parent: snapshot.name(pair[1]), child: snapshot.name(pair[0]) });
        let steps = iter::once(describe_lock(snapshot, &row, &covers)).chain(way).collect();
        reasons.push((row, covers, steps));
    }
    Ok(reasons)
}

fn describe_deactivation(subject: &Subject, deactivated: &Value) -> Option<Statement> {
    (!deactivated.is_no())
        .then(|| Statement::Deactivated { subject: subject.to_string().into(), is_certain: deactivated.is_yes() })
}

fn describe_lock<S: Snapshot>(snapshot: &S, row: &LockRow, covers: &Value) -> Statement {
    let lock = snapshot.lock(row.handle);
    let lock = lock.as_deref();
    let reason = lock.and_then(|lock| lock.reason.as_ref());
    Statement::Lock {
        id: lock.map(|lock| lock.id.clone()),
        target: snapshot.name(row.target),
        end: lock.and_then(|lock| lock.end),
        // A step is one line.
        reason: reason.map(|reason| reason.as_str().split_whitespace().collect::<Vec<_>>().join(" ")),
        truth: Truth::of(covers),
    }
}

/// A grant that connects the subject to the resource, and the results of evaluating it.
struct EvaluatedGrant {
    row: GrantRow,
    joined: Value,
    in_role: Bounds,
    now: Bounds,
    /// The bans that override it.
    bans: BTreeSet<Arc<str>>,
}

impl EvaluatedGrant {
    fn value(&self) -> Value {
        self.joined.clone().and(self.in_role.into()).and(self.now.into())
    }
}

fn deny_steps<S: Snapshot>(
    snapshot: &S,
    query: Query<'_>,
    scratch: &Scratch,
    rows: &[EvaluatedGrant],
) -> (Vec<Statement>, bool) {
    let mut truncated = false;
    // Always list the names from the request, because a snapshot may or may not still have them interned.
    let mut names = |reached: &Reached, own: Vec<String>| {
        let others = reached.nodes.iter().map(|node| snapshot.name(*node).to_string());
        let mut others: Vec<String> = others.filter(|name| !own.contains(name)).take(NAMES_MAX + 1).collect();
        truncated |= others.len() > NAMES_MAX || reached.is_partial;
        others.truncate(NAMES_MAX);
        [own, others].concat()
    };
    let wildcard = wildcard_of(query.subject).map(|object_type| Subject::Wildcard(object_type.clone()));
    let subject = iter::once(query.subject.clone()).chain(wildcard);
    let subject = subject.map(|subject| subject.to_string()).collect();
    let mut steps = vec![
        Statement::Holders(names(&scratch.subjects, subject)),
        Statement::Scopes(names(&scratch.scopes, vec![query.resource.to_string()])),
    ];
    if rows.is_empty() {
        steps.push(Statement::NoGrant);
    }
    // One step over the limit is enough to detect truncation.
    steps.extend(rows.iter().take(STEPS_MAX).map(|evaluated| {
        let flaw = match evaluated {
            EvaluatedGrant { in_role: Bounds::NO, .. } => Flaw::Lacks(Permission {
                object_type: query.resource.object_type.clone(),
                name: query.permission.clone(),
            }),
            EvaluatedGrant { bans, .. } if !bans.is_empty() => Flaw::Banned(bans.iter().cloned().collect()),
            EvaluatedGrant { now: Bounds::MAYBE, .. } => Flaw::MayHaveEnded,
            EvaluatedGrant { joined, .. } if joined.is_conditional() => Flaw::Uncertain(Truth::of(joined)),
            EvaluatedGrant { .. } => Flaw::Uncertain(Truth::Pending),
        };
        Statement::Grant { grant: describe(snapshot, &evaluated.row), flaw: Some(flaw) }
    }));
    (steps, truncated)
}
