//! Walks downwards from a resource to the subjects that may have a permission on it.

mod undecided;

use std::collections::{HashMap, HashSet};

use foldhash::fast::FixedState;
use portcullis_model::{ObjectKey as ObjectId, Permission, Subject};

use super::{IdList, SubjectCandidates, SubjectQuery, scored_subjects};
use crate::budget::{ATTEMPT_MIN, Budget, Error, GROWTH, Meter};
use crate::conditions::EvaluationContext;
use crate::granted::grants_above;
use crate::joined::require_listed_by_role;
use crate::key::RelationKey;
use crate::program::{Arrow, Expr, ItemKey, Kind, Program};
use crate::snapshot::{Edge, NodeKey, ObjectKey, Snapshot};
use undecided::Gate;
pub use undecided::missing_on_the_way;

/// The maximum nesting of trials. All operands of a deeper intersection are followed.
const TRIALS_MAX: u32 = 4;

/// Collects the candidate subjects, including those that may have to be excluded from a wildcard. `budget` applies to
/// the whole traversal.
pub fn subject_candidates<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<SubjectCandidates, Error> {
    let meter = &mut Meter::new(budget);
    let mut choices = Choices::default();
    let mut descent = Descent::new(snapshot, query, Follow::Results);
    descent.start(meter)?;
    descent.all(&mut choices, meter)?;
    if !descent.has_wildcard() {
        return Ok(SubjectCandidates { ids: descent.ids(IdList::default()), wildcard: false });
    }
    if descent.has_skipped {
        descent = Descent::new(snapshot, query, Follow::Everything);
        descent.start(meter)?;
    }
    Ok(SubjectCandidates {
        ids: descent.with_locked(scored_subjects(snapshot, query, eval_context, budget)?, meter)?,
        wildcard: true,
    })
}

/// Collects the subjects that may have less access than the wildcard of their type, sorted and without duplicates. Only
/// an exclusion, a lock, a deactivation or a risk score can cause that, so the subjects that are merely given access are not read.
pub fn wildcard_exceptions<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<Vec<ObjectId>, Error> {
    let meter = &mut Meter::new(budget);
    let mut excluded = Descent::new(snapshot, query, Follow::Everything);
    if let Some(program) = snapshot.program().filter(|program| program.has_exclusions()) {
        let mut descent = Descent::new(snapshot, query, Follow::Exclusions);
        let choices = &mut Choices::default();
        descent.start(meter)?;
        descent.all(choices, meter)?;
        for (object, expr) in descent.excluded {
            excluded.expr(program, object, expr, choices, meter)?;
        }
    }
    Ok(excluded.with_locked(scored_subjects(snapshot, query, eval_context, budget)?, meter)?.to_vec())
}

/// Calls `visit` once with each object or wildcard that may be in `set`, in arbitrary order, until it returns true. The search has
/// growing limits, so that the first members of a large group are cheap.
pub fn member_candidates<S: Snapshot>(
    snapshot: &S,
    set: &Subject,
    budget: &Budget<'_>,
    visit: &mut dyn FnMut(Subject) -> bool,
) -> Result<(), Error> {
    let Subject::Userset { object, relation } = set else {
        visit(set.clone());
        return Ok(());
    };
    let (Some(start), Ok(permission)) = (snapshot.subject(set), relation.as_str().parse()) else { return Ok(()) };
    let subject_type = &object.object_type;
    let query = SubjectQuery { permission: &permission, resource: object, subject_type, subject_relation: None };
    let mut seen = HashSet::<NodeKey, FixedState>::default();
    let mut visited = ATTEMPT_MIN.min(budget.visited);
    loop {
        let mut descent = Descent { takes_every_type: true, ..Descent::new(snapshot, query, Follow::Everything) };
        descent.arrive(start);
        let ended = descent.all(&mut Choices::default(), &mut Meter::new(&Budget { visited, ..*budget }));
        for node in descent.with_sought_relation().filter(|node| seen.insert(**node)) {
            if (budget.is_late)() {
                return Err(Error::DeadlineExceeded);
            }
            if snapshot.name(*node).parse().is_ok_and(&mut *visit) {
                return Ok(());
            }
        }
        match ended {
            Err(Error::VisitedExceeded { .. }) if visited < budget.visited => {
                visited = visited.saturating_mul(GROWTH).min(budget.visited);
            }
            ended => return ended,
        }
    }
}

/// Which parts of the schema a descent follows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Follow {
    /// Enough to reach every subject with the permission: one operand of an intersection, and no excluded side.
    Results,
    /// Enough to reach every subject that may differ from the wildcard.
    Everything,
    /// Enough to reach every exclusion.
    Exclusions,
}

/// The operand to follow in each intersection, by the intersection's address in the program. `None` means all of them.
#[derive(Default)]
struct Choices {
    operands: HashMap<usize, Option<usize>, FixedState>,
    trials: u32,
}

struct Descent<'a, S> {
    snapshot: &'a S,
    query: SubjectQuery<'a>,
    follow: Follow,
    /// Whether subjects of other types than that of the query are sought too.
    takes_every_type: bool,
    /// Subjects, and usersets that lead to them.
    reached: HashSet<NodeKey, FixedState>,
    waiting: Vec<NodeKey>,
    /// The excluded sides that were found, when looking for them.
    excluded: Vec<(ObjectKey, &'a Expr)>,
    /// Whether an operand was not followed.
    has_skipped: bool,
    /// If set, only relationships whose caveats hold are followed.
    gate: Option<Gate<'a>>,
}

impl<'a, S: Snapshot> Descent<'a, S> {
    fn new(snapshot: &'a S, query: SubjectQuery<'a>, follow: Follow) -> Self {
        let reached = HashSet::default();
        Self {
            snapshot,
            query,
            follow,
            takes_every_type: false,
            reached,
            waiting: Vec::new(),
            excluded: Vec::new(),
            has_skipped: false,
            gate: None,
        }
    }

    /// Adds the permission of the resource, and the subjects of the grants that give it.
    fn start(&mut self, meter: &mut Meter<'_>) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let SubjectQuery { permission, resource, .. } = self.query;
        let item = snapshot.program().and_then(|program| {
            program.item_named(&resource.object_type, permission.as_str()).map(|item| program.item(item))
        });
        if item.is_none() && snapshot.program().is_some() {
            require_listed_by_role(snapshot, &resource.object_type, permission)?;
        }
        let Some(object) = snapshot.object(resource) else { return Ok(()) };
        if let Some(item) = item {
            self.arrive(NodeKey { relation: item.name, object });
        }
        if item.is_some_and(|item| item.names_granted) {
            return Ok(());
        }
        let permission = Permission { object_type: resource.object_type.clone(), name: permission.clone() };
        self.by_grants(object, &permission, meter)
    }

    fn arrive(&mut self, node: NodeKey) {
        if self.reached.insert(node) && node.relation != RelationKey::NONE {
            self.waiting.push(node);
        }
    }

    /// Adds the subjects of grants on an object and its ancestors.
    fn by_grants(&mut self, object: ObjectKey, permission: &Permission, meter: &mut Meter<'_>) -> Result<(), Error> {
        if self.snapshot.has_grants() {
            for row in grants_above(self.snapshot, object, permission, meter)? {
                self.arrive(row.subject);
            }
        }
        Ok(())
    }

    fn all(&mut self, choices: &mut Choices, meter: &mut Meter<'_>) -> Result<(), Error> {
        let snapshot = self.snapshot;
        while let Some(node) = self.waiting.pop() {
            let object_type = snapshot.type_of(node.object);
            let item =
                snapshot.program().and_then(|program| Some((program, program.item_of(object_type, node.relation)?)));
            match item.map(|(program, item)| (program, &program.item(item).kind)) {
                Some((program, Kind::Permission(expr))) => self.expr(program, node.object, expr, choices, meter)?,
                Some((_, Kind::Group)) if self.follow == Follow::Exclusions => {}
                Some((_, Kind::Group | Kind::Relation(_))) | None if self.needs_objects(item) => {
                    self.edges(&mut snapshot.subjects_of(node), meter)?;
                }
                Some((_, Kind::Group | Kind::Relation(_))) | None => {
                    self.edges(&mut snapshot.usersets_in(node), meter)?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether the subjects of a relation that are not usersets can be among those sought.
    fn needs_objects(&self, relation: Option<(&Program, ItemKey)>) -> bool {
        self.follow != Follow::Exclusions
            && self.query.subject_relation.is_none()
            && (self.takes_every_type
                || relation.is_none_or(|(program, item)| program.allows_objects(item, self.query.subject_type)))
    }

    fn edges(&mut self, edges: &mut dyn Iterator<Item = Edge>, meter: &mut Meter<'_>) -> Result<(), Error> {
        for edge in edges {
            meter.visit()?;
            if self.passes(&edge, edge.node) {
                self.arrive(edge.node);
            }
        }
        Ok(())
    }

    fn expr(
        &mut self,
        program: &'a Program,
        object: ObjectKey,
        expr: &'a Expr,
        choices: &mut Choices,
        meter: &mut Meter<'_>,
    ) -> Result<(), Error> {
        let mut waiting = vec![expr];
        while let Some(expr) = waiting.pop() {
            match expr {
                Expr::Nil => {}
                Expr::Itself => self.arrive(NodeKey::object(object)),
                Expr::Granted(permission) => self.by_grants(object, permission, meter)?,
                Expr::Computed(item) => self.arrive(NodeKey { relation: program.item(*item).name, object }),
                Expr::Arrow(arrow) => self.arrow(object, arrow, meter)?,
                Expr::Union(operands) => waiting.extend(operands),
                Expr::Intersection(operands) => match self.choose(program, object, operands, choices, meter)? {
                    Some(chosen) => {
                        self.has_skipped = true;
                        waiting.push(&operands[chosen]);
                    }
                    None => waiting.extend(operands),
                },
                Expr::Exclusion(operands) => {
                    let [base, taken] = &**operands;
                    waiting.push(base);
                    match self.follow {
                        Follow::Results => self.has_skipped = true,
                        Follow::Everything => waiting.push(taken),
                        Follow::Exclusions => self.excluded.push((object, taken)),
                    }
                }
            }
        }
        Ok(())
    }

    fn arrow(&mut self, object: ObjectKey, arrow: &Arrow, meter: &mut Meter<'_>) -> Result<(), Error> {
        let mut objects = vec![object];
        for (relation, _) in &arrow.steps {
            let mut next = Vec::new();
            for object in objects {
                for edge in self.snapshot.subjects_of(NodeKey { relation: *relation, object }) {
                    meter.visit()?;
                    if self.passes(&edge, NodeKey { relation: arrow.target, ..edge.node }) {
                        next.push(edge.node.object);
                    }
                }
            }
            next.sort_unstable();
            next.dedup();
            objects = next;
        }
        for object in objects {
            self.arrive(NodeKey { relation: arrow.target, object });
        }
        Ok(())
    }

    /// Returns the operand of an intersection to follow, if one is enough: the cheapest that has no wildcard on the first
    /// object that needs a choice. Any choice is correct.
    fn choose(
        &self,
        program: &'a Program,
        object: ObjectKey,
        operands: &'a [Expr],
        choices: &mut Choices,
        meter: &mut Meter<'_>,
    ) -> Result<Option<usize>, Error> {
        if self.follow != Follow::Results {
            return Ok(None);
        }
        let key = operands.as_ptr().addr();
        let known = choices.operands.get(&key).copied();
        if known.is_some() || choices.trials == TRIALS_MAX {
            return Ok(known.flatten());
        }
        // An operand may lead back to this intersection.
        choices.operands.insert(key, None);
        choices.trials += 1;
        let chosen = meter.cheapest(operands.len(), &mut |index, meter| {
            let mut trial = Descent::new(self.snapshot, self.query, Follow::Results);
            trial.expr(program, object, &operands[index], choices, meter)?;
            trial.all(choices, meter)?;
            Ok(!trial.has_wildcard())
        });
        choices.trials -= 1;
        choices.operands.remove(&key);
        let chosen = chosen?;
        choices.operands.insert(key, chosen);
        Ok(chosen)
    }

    fn has_wildcard(&self) -> bool {
        let wildcard = self.snapshot.wildcard(self.query.subject_type).map(NodeKey::object);
        self.query.subject_relation.is_none() && wildcard.is_some_and(|wildcard| self.reached.contains(&wildcard))
    }

    /// Completes the descent, and returns its IDs with `others` and those of the subjects that may be locked or deactivated.
    fn with_locked(mut self, mut others: IdList, meter: &mut Meter<'_>) -> Result<IdList, Error> {
        let snapshot = self.snapshot;
        self.follow = Follow::Everything;
        self.descend_locks(meter)?;
        if snapshot.locks(NodeKey::USERSETS).next().is_some() {
            for other in snapshot.for_locks() {
                let mut descent = Descent::new(&other, self.query, Follow::Everything);
                descent.descend_locks(meter)?;
                self.reached.extend(descent.reached);
            }
        }
        for subject in snapshot.deactivations().filter(|subject| subject.object_type == *self.query.subject_type) {
            meter.visit()?;
            others.push(subject.key.as_str());
        }
        Ok(self.ids(others))
    }

    fn descend_locks(&mut self, meter: &mut Meter<'_>) -> Result<(), Error> {
        let snapshot = self.snapshot;
        snapshot.locks([NodeKey::FIRST, NodeKey::LAST]).for_each(|row| self.arrive(row.target));
        self.all(&mut Choices::default(), meter)
    }

    fn with_sought_relation(&self) -> impl Iterator<Item = &NodeKey> {
        let relation = match self.query.subject_relation {
            None => Some(RelationKey::NONE),
            Some(relation) => self.snapshot.relation(relation.as_str()),
        };
        self.reached.iter().filter(move |node| Some(node.relation) == relation)
    }

    /// Returns `ids` and the IDs of the reached nodes that match the query, sorted and without duplicates.
    fn ids(&self, mut ids: IdList) -> IdList {
        let snapshot = self.snapshot;
        let SubjectQuery { resource, subject_type, .. } = self.query;
        for id in self.with_sought_relation().filter_map(|node| snapshot.object_id(node.object, subject_type)) {
            ids.push(&id);
        }
        // An object may have a permission on itself even if nothing is stored about it.
        if resource.object_type == *subject_type {
            ids.push(resource.key.as_str());
        }
        ids.sorted().0
    }
}
