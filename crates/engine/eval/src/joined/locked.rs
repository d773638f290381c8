//! Locks, which deny access regardless of relationships and grants.
//!
//! A lock covers a subject that is its target, is a userset of its target, or is a member of its target by the same
//! rules as for the subject of a grant. It covers a resource that is its target or a descendant of it, by the same
//! rules as for the scope of a grant. A deactivation, or the end of a contract, counts as a lock that covers only its subject.

use portcullis_model::{Clock, Object, Subject};

use super::{Evaluator, Groups, Side};
use crate::bounds::Bounds;
use crate::budget::{Budget, Error, Meter};
use crate::conditions::{Conditions, EvaluationContext};
use crate::key::RelationKey;
use crate::locked_objects::{LockedObjects, each_lock_over};
use crate::members::{Members, Purpose};
use crate::order::Order;
use crate::program::{Kind, Leads};
use crate::scratch::Scratch;
use crate::snapshot::{Edge, LockRow, NodeKey, Snapshot};
use crate::value::Value;
use crate::walk::{Reached, Targets};

/// Returns whether a lock covers the subject or the resource, which denies the subject all access to the resource.
pub fn locked<'a, S: Snapshot>(
    snapshot: &'a S,
    (subject, resource): (&'a Subject, &'a Object),
    eval_context: impl Into<EvaluationContext<'a>>,
    budget: &Budget<'_>,
) -> Result<Bounds, Error> {
    if !snapshot.has_locks() {
        return Ok(Bounds::NO);
    }
    let mut joined = Evaluator::new(snapshot, subject, resource, eval_context.into(), budget);
    Ok(joined.locked(&mut Scratch::default())?.within_depth()?.bounds())
}

/// Returns whether a subject is deactivated, or its contract has ended.
pub fn deactivated<S: Snapshot>(snapshot: &S, subject: &Object, clock: Option<Clock>) -> Bounds {
    let has_ended = snapshot.contract_end(subject).map_or(Bounds::NO, |end| Bounds {
        lower: clock.is_some_and(|clock| clock.earliest() >= end),
        upper: clock.is_none_or(|clock| clock.latest() >= end),
    });
    snapshot.deactivated(subject).or(has_ended)
}

/// Returns whether locks deny everybody the access that a grant gives. Unlike [`locked`], it is about the members of a userset or
/// a wildcard, not about the set as the subject of a check.
pub fn grant_locked<S: Snapshot>(
    snapshot: &S,
    holder: &Subject,
    scope: &Object,
    clock: Clock,
    budget: &Budget<'_>,
) -> Result<Bounds, Error> {
    if matches!(holder, Subject::Object(_)) {
        return locked(snapshot, (holder, scope), Some(clock), budget);
    }
    let mut joined = Evaluator::new(snapshot, holder, scope, Some(clock).into(), budget);
    let mut scratch = Scratch::default();
    let own = joined.checked.subject;
    let mut locked = Value::NO;
    joined.subject_locks(&mut scratch, Order::AsStored, |row, covers| {
        let covers_all = match row.target {
            // A lock on a group as an object does not cover its members. It stops the grant, which is tested below.
            NodeKey { relation: RelationKey::NONE, .. } => Bounds::NO,
            target if Some(target) != own && may_exclude(snapshot, target) => Bounds::MAYBE,
            _ => Bounds::YES,
        };
        locked = std::mem::take(&mut locked).or(covers.and(covers_all.into()));
        locked.is_yes()
    })?;
    if let Some(group) = own.filter(|own| own.relation != RelationKey::NONE) {
        let conditions = &mut Conditions::new(holder, Some(clock).into());
        locked =
            locked.or(LockedObjects::default().value(snapshot, group.object, conditions, &mut Meter::new(budget))?);
    }
    if !locked.is_yes() {
        locked = locked.or(joined.resource_locked(&mut scratch)?);
    }
    Ok(locked.within_depth()?.bounds())
}

/// Returns whether a userset that contains a set may still lack some of its members.
fn may_exclude<S: Snapshot>(snapshot: &S, userset: NodeKey) -> bool {
    let Some(program) = snapshot.program().filter(|program| program.has_exclusions()) else { return false };
    let item = program.item_of(snapshot.type_of(userset.object), userset.relation);
    item.is_some_and(|item| matches!(program.item(item).kind, Kind::Permission(_) | Kind::Relation(Leads::ToUsersets)))
}

/// Returns whether a lock or a deactivation covers an object as a subject, whatever the resource.
pub fn subject_locked<S: Snapshot>(
    snapshot: &S,
    who: &Object,
    clock: Clock,
    budget: &Budget<'_>,
) -> Result<Bounds, Error> {
    if !snapshot.has_locks() {
        return Ok(Bounds::NO);
    }
    let subject = Subject::Object(who.clone());
    let mut joined = Evaluator::new(snapshot, &subject, who, Some(clock).into(), budget);
    Ok(joined.subject_locked(&mut Scratch::default())?.within_depth()?.bounds())
}

impl<S: Snapshot> Evaluator<'_, '_, S> {
    /// Returns whether a lock covers the subject or the resource.
    pub(crate) fn locked(&mut self, scratch: &mut Scratch) -> Result<Value, Error> {
        if !self.snapshot.has_locks() {
            return Ok(Value::NO);
        }
        let mut locked = self.subject_locked(scratch)?;
        if !locked.is_yes() {
            locked = locked.or(self.resource_locked(scratch)?);
        }
        Ok(locked)
    }

    /// Returns whether a lock covers either in a [further view](Snapshot::for_locks), which a list of this view's locks misses.
    pub(crate) fn locked_in_other_views(&self, scratch: &mut Scratch) -> Result<Value, Error> {
        if !self.snapshot.has_locks() {
            return Ok(Value::NO);
        }
        let locked = self.or_in_other_views(Value::NO, |other| other.subject_locked_here(scratch))?;
        self.or_in_other_views(locked, |other| other.resource_locked_here(scratch))
    }

    fn or_in_other_views(
        &self,
        mut locked: Value,
        mut covers: impl FnMut(&mut Evaluator<'_, '_, S>) -> Result<Value, Error>,
    ) -> Result<Value, Error> {
        for other in self.snapshot.for_locks() {
            if locked.is_yes() {
                break;
            }
            locked = locked.or(covers(&mut self.over(&other))?);
        }
        Ok(locked)
    }

    fn resource_locked(&mut self, scratch: &mut Scratch) -> Result<Value, Error> {
        if self.snapshot.locks(NodeKey::all_of(RelationKey::NONE)).next().is_none() {
            return Ok(Value::NO);
        }
        let locked = self.resource_locked_here(scratch)?;
        self.or_in_other_views(locked, |other| other.resource_locked_here(scratch))
    }

    fn resource_locked_here(&mut self, scratch: &mut Scratch) -> Result<Value, Error> {
        let mut locked = Value::NO;
        self.resource_locks(scratch, Order::AsStored, |_, covers| {
            locked = std::mem::take(&mut locked).or(covers);
            locked.is_yes()
        })?;
        Ok(locked)
    }

    /// Returns an evaluator of the same question in another view.
    pub(crate) fn over<'s>(&'s self, snapshot: &'s S) -> Evaluator<'s, 's, S> {
        Evaluator::new(snapshot, self.subject, self.resource, self.eval_context, self.budget())
    }

    fn budget(&self) -> &Budget<'_> {
        match &self.side {
            Side::Plain(meter) => meter.budget,
            Side::BySchema(members) => members.meter.budget,
        }
    }

    fn subject_locked(&mut self, scratch: &mut Scratch) -> Result<Value, Error> {
        let mut locked = self.deactivated();
        if let Some(known) = &self.locked_subject {
            locked = known.clone();
        } else if !locked.is_yes() {
            locked = locked.or(self.subject_locked_here(scratch)?);
            // Only memberships differ between views.
            if self.snapshot.locked_usersets().next().is_some() {
                locked = self.or_in_other_views(locked, |other| other.subject_locked_here(scratch))?;
            }
            self.locked_subject = Some(locked.clone());
        }
        Ok(locked)
    }

    fn subject_locked_here(&mut self, scratch: &mut Scratch) -> Result<Value, Error> {
        let mut locked = Value::NO;
        self.subject_locks(scratch, Order::AsStored, |_, covers| {
            locked = std::mem::take(&mut locked).or(covers);
            locked.is_yes()
        })?;
        Ok(locked)
    }

    /// Returns whether the subject is deactivated.
    pub(crate) fn deactivated(&self) -> Value {
        match self.subject {
            Subject::Object(subject) => deactivated(self.snapshot, subject, self.eval_context.clock).into(),
            Subject::Userset { .. } | Subject::Wildcard(_) => Value::NO,
        }
    }

    /// Calls `visit` with each lock that covers the subject, and the certainty that it does, until `visit` returns
    /// true.
    pub(crate) fn subject_locks(
        &mut self,
        scratch: &mut Scratch,
        order: Order,
        mut visit: impl FnMut(LockRow, Value) -> bool,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let subjects = &mut scratch.subjects;
        let own = match self.subject {
            Subject::Object(_) => self.checked.subject,
            Subject::Userset { object, .. } => snapshot.object(object).map(NodeKey::object),
            Subject::Wildcard(_) => None,
        };
        for row in own.into_iter().flat_map(|own| snapshot.locks([own, own])) {
            if visit(row, row.certainty.into()) {
                return Ok(());
            }
        }
        let count: usize = snapshot.locked_usersets().map(<[NodeKey]>::len).sum();
        if count == 0 {
            return Ok(());
        }
        if let Side::Plain(meter) = &mut self.side {
            // This overwrites the groups that were walked for grants.
            self.groups = Groups::Unknown;
            let evaluate = |edge: &Edge| edge.certainty.into();
            subjects.groups_to(snapshot, order, self.checked, Targets::Locks(NodeKey::USERSETS), meter, evaluate)?;
        }
        // An explanation evaluates every lock if it can, because the paths that it shows depend on what was evaluated.
        if count <= self.budget().wide || (order == Order::ByName && count <= portcullis_model::limit::LOCKS_MAX) {
            return self.visit_covering(snapshot.locks(NodeKey::USERSETS), subjects, visit);
        }
        let candidates = self.candidate_locks(subjects)?;
        self.visit_covering(candidates.into_iter(), subjects, visit)
    }

    /// Returns the locks on usersets that may cover the subject. Without a schema, `subjects` must have its groups.
    fn candidate_locks(&mut self, subjects: &Reached) -> Result<Vec<LockRow>, Error> {
        let snapshot = self.snapshot;
        let mut found = Vec::new();
        for targets in snapshot.locked_usersets() {
            match &mut self.side {
                Side::Plain(meter) => subjects.intersect(targets, meter, &mut found),
                Side::BySchema(members) => members.lock_candidates(targets, &mut found)?,
            }
        }
        found.sort_unstable();
        found.dedup();
        let mut rows: Vec<LockRow> = found.into_iter().flat_map(|target| snapshot.locks([target, target])).collect();
        // In the order of a full scan, the same lock ends the evaluation.
        rows.sort_unstable_by_key(|row| row.handle);
        Ok(rows)
    }

    /// Like `subject_locks`, for some of the locks on usersets.
    fn visit_covering(
        &mut self,
        rows: impl Iterator<Item = LockRow>,
        subjects: &Reached,
        mut visit: impl FnMut(LockRow, Value) -> bool,
    ) -> Result<(), Error> {
        for row in rows {
            let is_in = match &mut self.side {
                Side::Plain(meter) => {
                    meter.visit()?;
                    subjects.value(row.target)
                }
                Side::BySchema(members) => {
                    members.meter.visit()?;
                    members.for_purpose(Purpose::Lock, |members| members.decide_is_in(row.target))?
                }
            };
            let covers = is_in.and(row.certainty.into());
            if !covers.is_no() && visit(row, covers) {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Returns the locks on the objects at which the evaluation so far found access stopped.
    pub(crate) fn stopping_locks(&self) -> Result<Vec<(LockRow, Value)>, Error> {
        let (conditions, meter) =
            (&mut Conditions::new(self.subject, self.eval_context), &mut Meter::new(self.budget()));
        let mut found = Vec::new();
        let mut add = |row, covers| found.push((row, covers));
        for object in self.stopped_at() {
            each_lock_over(self.snapshot, *object, &mut Reached::default(), conditions, meter, &mut add)?;
        }
        found.sort_by_key(|(row, covers)| (*row, std::cmp::Reverse((covers.lower, covers.upper))));
        found.dedup_by_key(|(row, _)| *row);
        Ok(found)
    }

    /// Like `subject_locks`, for the locks that cover the resource.
    pub(crate) fn resource_locks(
        &mut self,
        scratch: &mut Scratch,
        order: Order,
        mut visit: impl FnMut(LockRow, Value) -> bool,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let scopes = &mut scratch.scopes;
        let objects = NodeKey::all_of(RelationKey::NONE);
        if snapshot.locks(objects).next().is_none() {
            return Ok(());
        }
        let start = self.object.map(NodeKey::object);
        let targets = Targets::Locks(objects);
        match &mut self.side {
            Side::Plain(meter) => {
                scopes.ancestors(snapshot, order, start, targets, meter, |edge| edge.certainty.into())?;
            }
            Side::BySchema(members) => {
                let Members { conditions, meter, .. } = members;
                scopes.ancestors(snapshot, order, start, targets, meter, |edge| conditions.evaluate(snapshot, edge))?;
            }
        }
        for scope in &scopes.nodes {
            for row in snapshot.locks([*scope, *scope]) {
                let covers = scopes.value(*scope).and(row.certainty.into());
                if !covers.is_no() && visit(row, covers) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
