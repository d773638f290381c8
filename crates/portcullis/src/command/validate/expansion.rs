//! Computes what expected relations are compared with: all subjects of a relation or permission, as SpiceDB defines them.
//!
//! This differs from a check in three ways. Usersets are subjects too. Caveats are not evaluated: a subject is conditional if its
//! access depends on any. And a wildcard stays one subject, with a list of exceptions.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use portcullis_model::{Object, Subject, Tuple};
use portcullis_schema::{ArrowHop, Expression, Member, Mode, Schema};

/// Maximum number of relations and permissions on one path.
const DEPTH_MAX: usize = 200;
/// Maximum number of relations and permissions that one expansion visits.
const VISITS_MAX: usize = 1_000_000;

/// Subjects, and how each was found.
pub(super) type Subjects = BTreeMap<Subject, Found>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) is_conditional: bool,
    /// The relations that contain the subject, as `type:id#relation`.
    pub(super) sources: BTreeSet<String>,
    /// For a wildcard, the subjects that it does not cover.
    pub(super) exceptions: Subjects,
}

/// Expands relations and permissions over one set of relationships.
pub(super) struct Expander<'a> {
    schema: &'a Schema,
    /// Relationships by `type:id#relation`.
    tuples: BTreeMap<String, Vec<&'a Tuple>>,
    known: BTreeMap<String, Subjects>,
    path: Vec<String>,
    visits: usize,
    cycles: usize,
}

impl<'a> Expander<'a> {
    pub(super) fn new(schema: &'a Schema, all: &'a [Tuple]) -> Self {
        let mut tuples: BTreeMap<String, Vec<&Tuple>> = BTreeMap::new();
        for tuple in all {
            tuples
                .entry(key(&tuple.relationship.resource, tuple.relationship.relation.as_str()))
                .or_default()
                .push(tuple);
        }
        Self { schema, tuples, known: BTreeMap::new(), path: Vec::new(), visits: 0, cycles: 0 }
    }

    /// Returns the subjects of `object#name`. Fails if the schema lacks it.
    pub(super) fn expand(&mut self, object: &Object, name: &str) -> anyhow::Result<Subjects> {
        if self.member(object, name).is_none() {
            bail!("the schema has no `{}#{name}`", object.object_type);
        }
        self.visits = 0;
        self.visit(object, name)
    }

    fn member(&self, object: &Object, name: &str) -> Option<Member<'a>> {
        self.schema.definition(&object.object_type)?.member(name)
    }

    fn stored(&self, object: &Object, relation: &str) -> Vec<&'a Tuple> {
        self.tuples.get(&key(object, relation)).cloned().unwrap_or_default()
    }

    fn visit(&mut self, object: &Object, name: &str) -> anyhow::Result<Subjects> {
        let here = key(object, name);
        if let Some(known) = self.known.get(&here) {
            return Ok(known.clone());
        }
        if self.path.contains(&here) {
            self.cycles += 1;
            return Ok(Subjects::new());
        }
        self.visits += 1;
        ensure!(self.path.len() < DEPTH_MAX, "a chain of relations is longer than {DEPTH_MAX}");
        ensure!(self.visits <= VISITS_MAX, "more than {VISITS_MAX} relations contribute: use assertions instead");
        let cycles_before = self.cycles;
        self.path.push(here.clone());
        let subjects = match self.member(object, name) {
            Some(Member::Relation(_)) => self.relation(object, name),
            Some(Member::Permission(permission)) => self.expression(object, &here, &permission.expression),
            None => Ok(Subjects::new()),
        };
        self.path.pop();
        let subjects = subjects?;
        // Within a cycle, the result depends on where the cycle was entered.
        if self.cycles == cycles_before {
            self.known.insert(here, subjects.clone());
        }
        Ok(subjects)
    }

    fn relation(&mut self, object: &Object, name: &str) -> anyhow::Result<Subjects> {
        let mut parts = Vec::new();
        for tuple in self.stored(object, name) {
            let subject = &tuple.relationship.subject;
            parts.push(through(tuple, single(subject.clone(), key(object, name))));
            if let Subject::Userset { object, relation } = subject {
                parts.push(through(tuple, self.visit(object, relation.as_str())?));
            }
        }
        Ok(union(parts))
    }

    fn expression(&mut self, object: &Object, here: &str, expression: &Expression) -> anyhow::Result<Subjects> {
        Ok(match expression {
            // A validation file has no grants.
            Expression::Nil | Expression::Granted => Subjects::new(),
            Expression::SelfObject => single(Subject::Object(object.clone()), here.to_owned()),
            Expression::Computed(name) => self.visit(object, name.as_str())?,
            Expression::Arrow(arrow) => self.arrow(object, &arrow.steps, arrow.target.as_str())?,
            Expression::Union(operands) => union(self.each(object, here, operands)?),
            Expression::Intersection(operands) => intersection(self.each(object, here, operands)?),
            Expression::Exclusion(base, taken) => {
                difference(self.expression(object, here, base)?, &self.expression(object, here, taken)?)
            }
        })
    }

    fn each(&mut self, object: &Object, here: &str, operands: &[Expression]) -> anyhow::Result<Vec<Subjects>> {
        operands.iter().map(|operand| self.expression(object, here, operand)).collect()
    }

    fn arrow(&mut self, object: &Object, steps: &[ArrowHop], target: &str) -> anyhow::Result<Subjects> {
        let Some((step, later)) = steps.split_first() else { return self.visit(object, target) };
        let mut parts = Vec::new();
        for tuple in self.stored(object, step.relation.as_str()) {
            if let Subject::Object(next) | Subject::Userset { object: next, .. } = &tuple.relationship.subject {
                parts.push(through(tuple, self.arrow(next, later, target)?));
            }
        }
        Ok(match step.mode {
            Mode::Any => union(parts),
            Mode::All => intersection(parts),
        })
    }
}

fn key(object: &Object, name: &str) -> String {
    format!("{object}#{name}")
}

fn single(subject: Subject, source: String) -> Subjects {
    Subjects::from([(subject, Found { sources: BTreeSet::from([source]), ..Found::default() })])
}

/// Makes the subjects conditional if the relationship that leads to them has a caveat.
fn through(tuple: &Tuple, mut subjects: Subjects) -> Subjects {
    for found in subjects.values_mut() {
        found.is_conditional |= tuple.qualifier.caveat.is_some();
    }
    subjects
}

/// Returns the wildcard that covers a subject, unless it is listed as an exception.
fn wildcard_of(subject: &Subject) -> Option<Subject> {
    match subject {
        Subject::Object(object) => Some(Subject::Wildcard(object.object_type.clone())),
        Subject::Userset { .. } | Subject::Wildcard(_) => None,
    }
}

impl Found {
    /// Accounts for another way to reach the same subject.
    fn or(&mut self, other: Self) {
        self.is_conditional &= other.is_conditional;
        self.sources.extend(other.sources);
        self.exceptions = intersection(vec![std::mem::take(&mut self.exceptions), other.exceptions]);
    }

    /// Accounts for another requirement on the same subject.
    fn and(&self, other: &Self) -> Self {
        Self {
            is_conditional: self.is_conditional || other.is_conditional,
            sources: &self.sources | &other.sources,
            exceptions: union(vec![self.exceptions.clone(), other.exceptions.clone()]),
        }
    }

    /// Records that a condition on `other` decides.
    fn depend_on(&mut self, other: &Self) {
        self.is_conditional = true;
        self.sources.extend(other.sources.iter().cloned());
    }
}

fn add(subjects: &mut Subjects, subject: Subject, found: Found) {
    if let Some(known) = subjects.get_mut(&subject) {
        known.or(found);
    } else {
        subjects.insert(subject, found);
    }
}

fn union(parts: Vec<Subjects>) -> Subjects {
    let mut all = Subjects::new();
    for (subject, found) in parts.into_iter().flatten() {
        add(&mut all, subject, found);
    }
    // A subject that is found by itself is no exception to a wildcard, or only a conditional one.
    let excepted: Vec<Subject> = all.values().flat_map(|found| found.exceptions.keys().cloned()).collect();
    for subject in excepted {
        let Some(found) = all.get(&subject).cloned() else { continue };
        let Some(wildcard) = wildcard_of(&subject).and_then(|wildcard| all.get_mut(&wildcard)) else { continue };
        if found.is_conditional {
            wildcard.exceptions.entry(subject).and_modify(|exception| exception.depend_on(&found));
        } else {
            wildcard.exceptions.remove(&subject);
        }
    }
    all
}

fn intersection(parts: Vec<Subjects>) -> Subjects {
    let common = |one: Subjects, other: Subjects| {
        let mut both = Subjects::new();
        for (these, those) in [(&one, &other), (&other, &one)] {
            for (subject, found) in these {
                let exact = those.get(subject).map(|also| found.and(also));
                for found in exact.into_iter().chain(within_wildcard(subject, found, those)) {
                    add(&mut both, subject.clone(), found);
                }
            }
        }
        both
    };
    parts.into_iter().reduce(common).unwrap_or_default()
}

/// Returns what remains of a subject that must also be covered by a wildcard among `subjects`.
fn within_wildcard(subject: &Subject, found: &Found, subjects: &Subjects) -> Option<Found> {
    let wildcard = subjects.get(&wildcard_of(subject)?)?;
    let mut found = found.clone();
    match wildcard.exceptions.get(subject) {
        Some(exception) if exception.is_conditional => {
            found.depend_on(exception);
            found.depend_on(wildcard);
        }
        Some(_) => return None,
        None if wildcard.is_conditional => found.depend_on(wildcard),
        None => {}
    }
    Some(found)
}

fn difference(mut base: Subjects, taken: &Subjects) -> Subjects {
    let is_wildcard = |subject: &Subject| matches!(subject, Subject::Wildcard(_));
    for (subject, removed) in taken.iter().filter(|(subject, _)| !is_wildcard(subject)) {
        if removed.is_conditional {
            base.entry(subject.clone()).and_modify(|found| found.depend_on(removed));
        } else {
            base.remove(subject);
        }
        if let Some(wildcard) = wildcard_of(subject).and_then(|wildcard| base.get_mut(&wildcard)) {
            add(&mut wildcard.exceptions, subject.clone(), removed.clone());
        }
    }
    for (wildcard, removed) in taken.iter().filter(|(subject, _)| is_wildcard(subject)) {
        subtract_wildcard(&mut base, wildcard, removed);
    }
    base
}

fn subtract_wildcard(base: &mut Subjects, wildcard: &Subject, removed: &Found) {
    base.retain(|subject, found| {
        if wildcard_of(subject).as_ref() != Some(wildcard) {
            return true;
        }
        let spared = removed.exceptions.get(subject);
        found.is_conditional |= spared.is_none_or(|spared| spared.is_conditional);
        spared.is_some() || removed.is_conditional
    });
    let Some(mut own) = base.remove(wildcard) else { return };
    let is_conditional = own.is_conditional || removed.is_conditional;
    // Of a wildcard, only the exceptions of the subtracted one remain.
    for (subject, spared) in &removed.exceptions {
        let excepted = own.exceptions.get(subject);
        if excepted.is_none_or(|excepted| excepted.is_conditional) {
            let is_conditional = is_conditional || spared.is_conditional || excepted.is_some();
            base.insert(subject.clone(), Found { is_conditional, ..spared.clone() });
        }
    }
    if removed.is_conditional || (own.is_conditional && !removed.exceptions.is_empty()) {
        own.depend_on(removed);
        base.insert(wildcard.clone(), own);
    }
}
