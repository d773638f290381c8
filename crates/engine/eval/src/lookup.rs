//! Reverse queries: the resources that a subject can access, and the subjects that can access a resource.
//!
//! A lookup has two phases. The first collects candidates, walking upwards from the subject to the resources it may
//! reach, or downwards from the resource to the subjects that may reach it. It ignores exclusions and caveats, and
//! follows one operand of an intersection, so the candidates are a superset of the results. The second runs an ordinary check on each candidate.
//! Lookups and checks therefore cannot disagree, and results are produced one at a time in ID order.
//!
//! Under an OpenFGA model, a first phase that had nothing to ignore has proved its resources, and their checks only apply locks.
//! Other tenants repeat the proof, because their lookups must fail wherever a check exceeds a limit.
//!
//! Uncertain results are omitted: those that a change not yet visible, or a possible expiry, could remove.

mod dependency_set;
mod descent;
mod id_list;
mod scope;

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{
    Object, ObjectKey as ObjectId, Permission, PermissionName, RelationName, SUBJECT_RISK, Subject, TypeName, limit,
};

use crate::budget::{Budget, Error, Meter};
use crate::climb::{Choices, Climb, Goal};
use crate::conditions::EvaluationContext;
use crate::joined::{Evaluator, require_listed_by_role};
use crate::locked_objects::stops_access;
use crate::program::Program;
use crate::scratch::Scratch;
use crate::snapshot::{ObjectKey, PREFETCH, Snapshot, UNKNOWN};
use crate::subject::CheckedSubject;
use crate::value::Value;

pub use dependency_set::DependencySet;
pub use descent::{member_candidates, missing_on_the_way, subject_candidates, wildcard_exceptions};
pub use id_list::IdList;

/// On which resources of a type does `subject` have `permission`?
#[derive(Clone, Copy, Debug)]
pub struct ResourceQuery<'a> {
    pub subject: &'a Subject,
    pub permission: &'a PermissionName,
    pub object_type: &'a TypeName,
    /// Limits the results to this object and its descendants.
    pub within: Option<&'a Object>,
}

/// Which subjects have `permission` on `resource`?
#[derive(Clone, Copy, Debug)]
pub struct SubjectQuery<'a> {
    pub permission: &'a PermissionName,
    pub resource: &'a Object,
    pub subject_type: &'a TypeName,
    /// The relation, to look up usersets such as `group:eng#member`.
    pub subject_relation: Option<&'a RelationName>,
}

/// The result of checking one lookup candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The candidate is a result.
    Yes,
    /// Whether the candidate is a result depends on these missing parameters.
    Conditional(BTreeSet<Arc<str>>),
    /// The candidate is not a result, or is uncertain.
    No,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceCandidates {
    /// The candidate IDs, sorted and without duplicates.
    pub ids: IdList,
    pub hints: Vec<Hint>,
}

/// What the collection of a candidate found out, which shortens its check in the same data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hint {
    /// Its probable key, which saves finding it by its name.
    pub(crate) key: ObjectKey,
    /// Whether the schema gives the subject the permission on it.
    pub(crate) is_proven: bool,
}

impl Hint {
    const NONE: Self = Self { key: UNKNOWN, is_proven: false };
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectCandidates {
    /// The candidate IDs, sorted and without duplicates.
    pub ids: IdList,
    /// Whether the wildcard of the subject type is also a candidate.
    pub wildcard: bool,
}

impl SubjectQuery<'_> {
    /// Returns the subject for a candidate ID.
    pub fn subject(&self, id: &ObjectId) -> Subject {
        let object = Object { object_type: self.subject_type.clone(), key: id.clone() };
        match self.subject_relation {
            None => Subject::Object(object),
            Some(relation) => Subject::Userset { object, relation: relation.clone() },
        }
    }
}

/// Collects the candidate resources. `budget` applies to the whole traversal.
pub fn resource_candidates<S: Snapshot>(
    snapshot: &S,
    query: ResourceQuery<'_>,
    budget: &Budget<'_>,
) -> Result<ResourceCandidates, Error> {
    let ResourceQuery { subject, permission, object_type, within } = query;
    let item = snapshot.program().and_then(|program| program.item_named(object_type, permission.as_str()));
    if item.is_none() && snapshot.program().is_some() {
        require_listed_by_role(snapshot, object_type, permission)?;
    }
    let has_term = snapshot.program().zip(item).is_some_and(|(program, item)| program.item(item).names_granted);
    let permission = Permission { object_type: object_type.clone(), name: permission.clone() };
    let reach = |meter: &mut Meter<'_>| {
        let goal = Goal::Resources(item, (!has_term).then_some(&permission));
        let choices = &mut Choices::default();
        let mut climb = Climb::new(snapshot, CheckedSubject::new(snapshot, subject), choices);
        climb.to(goal, meter).map(|nodes| (nodes, climb.is_exact()))
    };
    let (nodes, is_exact) = match within.map(|scope| snapshot.object(scope)) {
        None => reach(&mut Meter::new(budget))?,
        Some(Some(scope)) => (scope::candidates(snapshot, scope, &|meter| Ok(reach(meter)?.0), budget)?, false),
        Some(None) => (Vec::new(), false),
    };
    let is_proven = is_exact && snapshot.program().is_some_and(Program::is_model) && !stops_access(snapshot);
    let mut ids = IdList::default();
    let mut hints = Vec::with_capacity(nodes.len() + 1);
    for node in nodes {
        if let Some(id) = snapshot.object_id(node.object, object_type) {
            ids.push(&id);
            hints.push(Hint { key: node.object, is_proven });
        }
    }
    // An object may have a permission on itself even if nothing is stored about it.
    match subject {
        Subject::Object(object) | Subject::Userset { object, .. } if object.object_type == *object_type => {
            ids.push(object.key.as_str());
            hints.push(Hint::NONE);
        }
        Subject::Object(_) | Subject::Userset { .. } | Subject::Wildcard(_) => {}
    }
    let (ids, positions) = ids.sorted();
    Ok(ResourceCandidates { ids, hints: positions.map(|at| hints[at]).collect() })
}

/// Checks each candidate in turn, each with the full budget of a check. Cached results for the subject are shared
/// between them, but never take one deeper than its check goes. `hints` are empty, or those of [`ResourceCandidates`] for the same query and data.
pub fn check_resources<S: Snapshot>(
    snapshot: &S,
    query: ResourceQuery<'_>,
    candidates: &[ObjectId],
    hints: &[Hint],
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<Vec<Verdict>, Error> {
    let checked = check_each_resource(snapshot, query, candidates, hints, eval_context, budget);
    if query.within.is_none() || matches!(checked, Ok(_) | Err(Error::DeadlineExceeded)) {
        return checked;
    }
    // A scope's descendants include objects that the subject cannot reach. Their errors must neither fail its lookup nor name them.
    let whole = Budget { visited: limit::LOOKUP_VISITED_MAX, ..*budget };
    let reached = resource_candidates(snapshot, ResourceQuery { within: None, ..query }, &whole)?.ids;
    let own: Vec<ObjectId> = candidates.iter().filter(|id| reached.contains(id)).cloned().collect();
    let mut verdicts =
        own.iter().zip(check_each_resource(snapshot, query, &own, &[], eval_context, budget)?).peekable();
    Ok(candidates
        .iter()
        .map(|id| verdicts.next_if(|(own, _)| *own == id).map_or(Verdict::No, |(_, verdict)| verdict))
        .collect())
}

fn check_each_resource<S: Snapshot>(
    snapshot: &S,
    query: ResourceQuery<'_>,
    candidates: &[ObjectId],
    hints: &[Hint],
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<Vec<Verdict>, Error> {
    let object = |id: &ObjectId| Object { object_type: query.object_type.clone(), key: id.clone() };
    let resources: Vec<Object> = candidates.iter().map(object).collect();
    let Some(first) = resources.first() else { return Ok(Vec::new()) };
    let mut scratch = Scratch::default();
    let subject = query.subject;
    let mut joined = Evaluator::new(snapshot, subject, first, eval_context, budget);
    joined.begin_list(resources.len());
    let item = joined.item(query.permission);
    let mut verdicts = Vec::with_capacity(resources.len());
    for (index, resource) in resources.iter().enumerate() {
        let hint = hints.get(index).copied().unwrap_or(Hint::NONE);
        joined.switch_resource(resource, hint);
        let mut value = joined.value_of(&mut scratch, item, query.permission)?;
        if joined.has_passed_limits() {
            // Only a check decides what happens at a limit.
            joined = Evaluator::new(snapshot, subject, resource, eval_context, budget);
            joined.begin_list(1);
            joined.switch_resource(resource, hint);
            value = joined.value_of(&mut scratch, item, query.permission)?;
        }
        if let Some(scope) = query.within
            && !value.is_no()
        {
            value = value.and(joined.is_within(&mut scratch, scope, budget)?);
        }
        verdicts.push(verdict(&joined, &value)?);
    }
    Ok(verdicts)
}

/// Checks each candidate in turn, each with the full budget of a check.
pub fn check_subjects<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    candidates: &[ObjectId],
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<Vec<Verdict>, Error> {
    let mut scratch = Scratch::default();
    let mut verdicts = Vec::with_capacity(candidates.len());
    for ids in candidates.chunks(PREFETCH) {
        snapshot.prefetch(ids.iter().map(|id| (query.subject_type.as_str(), id.as_str())));
        for id in ids {
            let subject = query.subject(id);
            let mut joined =
                Evaluator::in_memory(snapshot, &subject, query.resource, eval_context, budget, &mut scratch.members);
            let value = joined.value(&mut scratch, query.permission)?;
            verdicts.push(verdict(&joined, &value)?);
            joined.release(&mut scratch);
        }
    }
    Ok(verdicts)
}

/// Checks the permission for a subject of the type that no stored data mentions, which is the case that a wildcard
/// represents.
pub fn check_anyone<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<Verdict, Error> {
    let wildcard = Subject::Wildcard(query.subject_type.clone());
    let mut joined = Evaluator::for_anyone(snapshot, &wildcard, query.resource, eval_context, budget);
    let value = joined.value(&mut Scratch::default(), query.permission)?;
    verdict(&joined, &value)
}

/// Returns the subjects whose stored risk score may give them another result than the wildcard of their type.
fn scored_subjects<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<IdList, Error> {
    let mut ids = IdList::default();
    if !snapshot.program().is_some_and(Program::reads_risk) {
        return Ok(ids);
    }
    // A result that is certain without a score is the same for every score.
    let context = eval_context.context.map(|context| context.without(SUBJECT_RISK));
    let eval_context = EvaluationContext { clock: eval_context.clock, context: context.as_ref() };
    let wildcard = Subject::Wildcard(query.subject_type.clone());
    let mut joined = Evaluator::for_anyone(snapshot, &wildcard, query.resource, eval_context, budget);
    let value = joined.value(&mut Scratch::default(), query.permission)?;
    if !value.is_yes() && !value.is_no() {
        let mut meter = Meter::new(budget);
        for subject in snapshot.scored().filter(|subject| subject.object_type == *query.subject_type) {
            meter.visit()?;
            ids.push(subject.key.as_str());
        }
    }
    Ok(ids)
}

fn verdict<S: Snapshot>(joined: &Evaluator<'_, '_, S>, value: &Value) -> Result<Verdict, Error> {
    if let Some(failure) = joined.failure(value) {
        return Err(failure);
    }
    if value.is_conditional() {
        return Ok(Verdict::Conditional(value.missing_names()));
    }
    Ok(if value.is_yes() { Verdict::Yes } else { Verdict::No })
}
