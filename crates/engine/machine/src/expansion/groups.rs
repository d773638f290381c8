//! Finds the relationships that make their author a member of a userset that has a grant, however indirectly.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use portcullis_model::{
    GrantFilter, Object, RelationName, Relationship, Subject, SubjectFilter, SubjectIdSelector, TenantId, TupleFilter,
    limit,
};
use portcullis_schema::{Definition, Expression, Mode, Schema};

use super::{Holdings, Person};
use crate::Read;
use crate::membership::{Bound, Graph};

/// The number of usersets above which earlier searches are forgotten.
const SEARCHED_MAX: usize = 100_000;

/// What the searches for one change in one tenant share.
pub(super) struct GroupSearch<'a, S> {
    pub(super) person: &'a Person<'a, S>,
    pub(super) tenant: &'a TenantId,
    pub(super) schema: Option<Schema>,
    /// Created on first use, because that reads the schema again.
    before: Option<Graph<'a, S>>,
    after: Graph<'a, S>,
    arrows: BTreeMap<RelationName, Rc<Arrows>>,
    /// Whether a relationship with this relation and subject may matter to the author.
    involved: BTreeMap<(RelationName, Subject), bool>,
    /// The usersets from which a complete search has found nothing.
    searched: BTreeSet<(Object, RelationName)>,
}

/// The arrows that follow a relation.
pub(super) enum Arrows {
    None,
    /// They matter only to the members of these usersets of the subject.
    To(BTreeSet<RelationName>),
    /// One has several steps or is an `all`, under which leaving out an object without the author gives access too.
    Complex,
}

impl<'a, S: Holdings> GroupSearch<'a, S> {
    pub(super) fn new(person: &'a Person<'a, S>, tenant: &'a TenantId) -> Read<Self> {
        Ok(Self {
            person,
            tenant,
            schema: person.after.schema_of(tenant)?,
            before: None,
            after: person.graph(person.after, tenant)?,
            arrows: BTreeMap::new(),
            involved: BTreeMap::new(),
            searched: BTreeSet::new(),
        })
    }

    /// Returns whether the author has joined a userset with a grant at or above a written or deleted relationship.
    pub(super) fn gives_access(&mut self, relationship: &Relationship) -> Read<bool> {
        if !self.involves_author(relationship)? {
            return Ok(false);
        }
        let state = self.person.after;
        let written = (relationship.resource.clone(), relationship.relation.clone());
        let mut known = BTreeSet::from([written.clone()]);
        let mut ahead = VecDeque::from([written.clone()]);
        let mut is_complete = true;
        while let Some(userset) = ahead.pop_front() {
            let is_written = userset == written;
            let (object, relation) = userset;
            let group = Subject::Userset { object: object.clone(), relation: relation.clone() };
            let filter = GrantFilter { subject: Some(group.clone()), ..GrantFilter::default() };
            if !state.grants_of(self.tenant, &filter, 1)?.is_empty() {
                let is_put = is_written && state.qualifier_of(self.tenant, relationship)?.is_some();
                if self.has_joined(&group, is_put)? {
                    return Ok(true);
                }
            }
            // A permission may include the relation, directly or through an arrow from another object.
            let definition = self.schema.as_ref().and_then(|schema| schema.definition(&object.object_type));
            let permissions = definition.iter().flat_map(|one| one.members()).filter(|member| member.is_permission());
            let computed = permissions.filter_map(|member| Some((object.clone(), member.name().parse().ok()?)));
            let subject =
                SubjectFilter { relation: self.schema.is_none().then_some(Some(relation)), ..naming(&object) };
            let room = limit::MEMBERSHIPS_MAX.saturating_sub(known.len());
            let above = self.above(subject, room)?;
            is_complete &= above.len() < room;
            let unsearched = computed.chain(above).filter(|userset| !self.searched.contains(userset));
            ahead.extend(unsearched.filter(|userset| known.insert(userset.clone())));
        }
        if self.searched.len() > SEARCHED_MAX {
            self.searched.clear();
        }
        if is_complete {
            self.searched.extend(known);
        }
        Ok(false)
    }

    /// Returns whether the author may be in the subject, or in what an arrow evaluates on it.
    fn involves_author(&mut self, Relationship { relation, subject, .. }: &Relationship) -> Read<bool> {
        let key = (relation.clone(), subject.clone());
        if let Some(known) = self.involved.get(&key) {
            return Ok(*known);
        }
        let who = self.person.who;
        let arrows = self.arrows(relation);
        let is_involved = self.after.is_member(who, subject, Bound::Upper)?
            || match (subject, &*arrows) {
                (Subject::Wildcard(_), _) | (_, Arrows::None) => false,
                (_, Arrows::Complex) => true,
                (Subject::Object(object) | Subject::Userset { object, .. }, Arrows::To(names)) => {
                    let userset =
                        |name: &RelationName| Subject::Userset { object: object.clone(), relation: name.clone() };
                    let targets: Vec<_> = names.iter().map(userset).collect();
                    self.after.is_among(who, &targets, Bound::Upper)?
                }
            };
        self.involved.insert(key, is_involved);
        Ok(is_involved)
    }

    /// Returns whether the author may be in `group` now, and was not before. If the change put a relationship into the group
    /// itself, a membership that was conditional counts as new. That cannot hold for others: a permission has no lower bound.
    pub(super) fn has_joined(&mut self, group: &Subject, is_put: bool) -> Read<bool> {
        let person = self.person;
        if !self.after.is_member(person.who, group, Bound::Upper)? {
            return Ok(false);
        }
        let before = match self.before.take() {
            Some(graph) => graph,
            None => person.graph(person.before, self.tenant)?,
        };
        let bound = if is_put { Bound::Lower } else { Bound::Upper };
        Ok(!self.before.insert(before).is_member(person.who, group, bound)?)
    }

    /// Returns the resource and relation of up to `max` relationships with such a subject.
    pub(super) fn above(&self, subject: SubjectFilter, max: usize) -> Read<Vec<(Object, RelationName)>> {
        let filter = TupleFilter { subject: Some(subject), ..TupleFilter::default() };
        let tuples = self.person.after.tuples_of(self.tenant, &filter, max)?;
        Ok(tuples.into_iter().map(|tuple| (tuple.relationship.resource, tuple.relationship.relation)).collect())
    }

    pub(super) fn arrows(&mut self, relation: &RelationName) -> Rc<Arrows> {
        if let Some(known) = self.arrows.get(relation) {
            return Rc::clone(known);
        }
        let arrows = Rc::new(self.schema.as_ref().map_or(Arrows::None, |schema| Arrows::of(schema, relation)));
        self.arrows.insert(relation.clone(), Rc::clone(&arrows));
        arrows
    }
}

impl Arrows {
    fn of(schema: &Schema, relation: &RelationName) -> Self {
        let mut targets = BTreeSet::new();
        let permissions = schema.definitions().flat_map(Definition::permissions);
        for (leaf, _) in permissions.flat_map(|permission| permission.expression.leaves()) {
            let Expression::Arrow(arrow) = leaf else { continue };
            match arrow.steps.as_slice() {
                steps if steps.iter().all(|step| step.relation != *relation) => {}
                [step] if step.mode == Mode::Any => {
                    targets.insert(arrow.target.clone());
                }
                _ => return Self::Complex,
            }
        }
        if targets.is_empty() { Self::None } else { Self::To(targets) }
    }
}

/// Selects an object and all its usersets.
pub(super) fn naming(object: &Object) -> SubjectFilter {
    SubjectFilter {
        object_type: object.object_type.clone(),
        which: Some(SubjectIdSelector::One(object.key.clone())),
        relation: None,
    }
}
