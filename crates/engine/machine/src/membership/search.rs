//! Evaluates the memberships of one subject.
//!
//! A relation is searched upwards from the subject, through only those relations that the schema nests in it, because a subject
//! usually has few groups and a group may have many members. If the subject has too many, or a permission is nested in the
//! relation, it is searched downwards through its usersets instead. Permissions are always evaluated downwards.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use portcullis_model::{
    Lock, Object, RelationName, Relationship, Subject, SubjectFilter, TupleFilter, TypeName, limit,
};
use portcullis_schema::{Arrow, Edition, Expression, Member, Mode, Schema, SubjectKind};

use super::cache::{GroupIndex, Kind, Link, SubjectKey};
use super::relationships::Edge;
use super::{Bound, Graph, Truth};
use crate::command::relationships::schemaless::MEMBER;
use crate::lock_set::order_of;
use crate::{LockSet, Read, old_rules};

/// The most rows and lookups that all downward searches for one subject take.
const WORK_MAX: usize = 10 * limit::MEMBERSHIPS_MAX;
/// The deepest nesting of expressions, which bounds stack usage.
const DEPTH_MAX: usize = 200;

/// A relation or permission of an object.
type Node = (Object, RelationName);

/// A subject, its wildcard and its groups.
struct Groups {
    all: BTreeMap<SubjectKey, Truth>,
    by_name: OnceCell<Vec<(SubjectKey, Truth)>>,
}

pub(super) struct Search<'g, 'a, S> {
    graph: &'g Graph<'a, S>,
    /// The graph's index, which it gets back when the search ends.
    index: GroupIndex,
    who: &'g Object,
    bound: Bound,
    /// The result of each upward search, by the kinds that it follows; `None` if there were too many groups.
    groups: BTreeMap<BTreeSet<Kind>, Option<Rc<Groups>>>,
    /// The permissions that are being evaluated, outermost first.
    path: Vec<Node>,
    /// The length of `path` at the innermost exclusion.
    excluded_at: usize,
    /// The number of cycles that were cut. A result that saw one holds only for its path.
    cycles: usize,
    known: BTreeMap<Node, Truth>,
    depth: usize,
    work_left: usize,
    has_read_change: bool,
    is_exhausted: bool,
}

impl<'g, 'a, S: super::GraphSource> Search<'g, 'a, S> {
    pub(super) fn new(graph: &'g Graph<'a, S>, who: &'g Object, bound: Bound) -> Self {
        Self {
            graph,
            index: graph.groups.take(),
            who,
            bound,
            groups: BTreeMap::new(),
            path: Vec::new(),
            excluded_at: 0,
            cycles: 0,
            known: BTreeMap::new(),
            depth: 0,
            work_left: WORK_MAX,
            has_read_change: false,
            is_exhausted: false,
        }
    }

    pub(super) fn is_in(&mut self, target: &Subject) -> Read<Truth> {
        match target {
            Subject::Userset { object, relation } => self.member(object, relation),
            Subject::Object(_) | Subject::Wildcard(_) if self.own().contains(target) => Ok(Truth::Yes),
            Subject::Object(_) | Subject::Wildcard(_) => Ok(Truth::No),
        }
    }

    /// Returns, in their order, the locks for which [`Self::is_in`] may not be [`Truth::No`].
    pub(super) fn candidates<'l>(&mut self, locks: &'l LockSet) -> Read<Vec<&'l Lock>> {
        if self.graph.relationships.edition < Edition::of(old_rules::INDEXED_LOCKS) {
            return Ok(locks.iter().collect());
        }
        let mut found: Vec<&Lock> = self.own().iter().flat_map(|own| locks.on(own)).collect();
        for (object_type, relation, of_kind) in locks.userset_kinds() {
            // Reading more memberships than there are locks would cost more than trying each lock.
            match self.usersets_of_kind(object_type, relation, of_kind.len())? {
                Some(usersets) => found.extend(usersets.iter().flat_map(|userset| locks.on(userset))),
                None => found.extend(of_kind.iter()),
            }
        }
        found.sort_by_key(|lock| order_of(lock));
        found.dedup_by_key(|lock| order_of(lock));
        Ok(found)
    }

    /// Returns usersets that include all of one kind that the subject may be in. Returns `None` if no upward search finds them, or if
    /// the search would have to read more than `max` further memberships of one member.
    fn usersets_of_kind(
        &mut self,
        object_type: &TypeName,
        relation: &RelationName,
        max: usize,
    ) -> Read<Option<Vec<Subject>>> {
        let resource_type = match &self.graph.schema {
            Some(schema) if matches!(member_of(schema, object_type, relation), Some(Member::Relation(_))) => {
                Some(object_type.clone())
            }
            None if relation.as_str() == MEMBER => None,
            Some(_) | None => return Ok(None),
        };
        let Some(kinds) = self.nested_kinds(object_type, relation) else { return Ok(None) };
        let is_nested = kinds.contains(&(resource_type.clone(), relation.clone()));
        let Some(groups) = self.upwards(kinds)? else { return Ok(None) };
        let members = || groups.all.keys().map(|member| self.index.subject(*member));
        let mut usersets: Vec<Subject> = members().cloned().collect();
        if !is_nested {
            let mut filter = TupleFilter { resource_type, relation: Some(relation.clone()), ..TupleFilter::default() };
            for member in members() {
                filter.subject = Some(SubjectFilter::from(member));
                let Some(edges) = self.graph.relationships.matching(&filter, max)? else { return Ok(None) };
                let found = edges.into_iter().map(|edge| edge.relationship);
                usersets.extend(found.map(|one| Subject::Userset { object: one.resource, relation: one.relation }));
            }
        }
        Ok(Some(usersets))
    }

    /// Returns whether a result so far may depend on a relationship that the command changes.
    pub(super) fn depends_on_changes(&self) -> bool {
        let is_own = |changed: &Relationship| matches!(&changed.subject, Subject::Object(who) if who == self.who);
        self.has_read_change || (self.is_exhausted && self.graph.relationships.changes.relationships().any(is_own))
    }

    fn own(&self) -> [Subject; 2] {
        [Subject::Object(self.who.clone()), Subject::Wildcard(self.who.object_type.clone())]
    }

    fn is_in_token(&self, object: &Object, name: &RelationName) -> bool {
        name.as_str() == MEMBER && self.graph.token_groups.contains(object)
    }

    fn member(&mut self, object: &Object, name: &RelationName) -> Read<Truth> {
        if self.is_in_token(object, name) {
            return Ok(Truth::Yes);
        }
        let Some(schema) = &self.graph.schema else {
            return if name.as_str() == MEMBER { self.relation(object, name) } else { Ok(Truth::No) };
        };
        match member_of(schema, &object.object_type, name) {
            Some(Member::Relation(_)) => self.relation(object, name),
            Some(Member::Permission(permission)) if self.bound == Bound::Upper => {
                self.permission((object.clone(), name.clone()), &permission.expression)
            }
            Some(Member::Permission(_)) => match schema.sufficient_tuples(&object.object_type, name) {
                Some(direct) => self.permission((object.clone(), name.clone()), direct),
                None => Ok(Truth::No),
            },
            None => Ok(Truth::No),
        }
    }

    fn relation(&mut self, object: &Object, relation: &RelationName) -> Read<Truth> {
        let Some(kinds) = self.nested_kinds(&object.object_type, relation) else {
            return self.downwards(object, relation);
        };
        let is_nested =
            kinds.iter().any(|(of, name)| name == relation && of.iter().all(|of| *of == object.object_type));
        let Some(groups) = self.upwards(kinds)? else { return self.downwards(object, relation) };
        let target = self.index.userset(object.clone(), relation.clone());
        if is_nested {
            return Ok(groups.all.get(&target).copied().unwrap_or(Truth::No));
        }
        let members = groups.by_name.get_or_init(|| self.index.by_name(&groups.all));
        self.any_member(members.iter().copied(), |search, member| {
            let link = search.index.between(&search.graph.relationships, target, member)?;
            Ok(link.map_or(Truth::No, |link| search.follow(link)))
        })
    }

    /// Returns the relations through which a subject can be in a relation, or `None` if a permission matters too.
    fn nested_kinds(&self, object_type: &TypeName, relation: &RelationName) -> Option<BTreeSet<Kind>> {
        let Some(schema) = &self.graph.schema else { return Some(BTreeSet::from([(None, relation.clone())])) };
        nested_kinds(schema, object_type, relation, self.bound)
    }

    /// Collects the subject's groups of the given kinds, unless there are too many.
    fn upwards(&mut self, kinds: BTreeSet<Kind>) -> Read<Option<Rc<Groups>>> {
        if let Some(known) = self.groups.get(&kinds) {
            return Ok(known.clone());
        }
        let groups = self.collect(&kinds)?.map(Rc::new);
        self.groups.insert(kinds, groups.clone());
        Ok(groups)
    }

    fn collect(&mut self, kinds: &BTreeSet<Kind>) -> Read<Option<Groups>> {
        let mut groups = BTreeMap::new();
        for own in self.own() {
            groups.insert(self.index.key(own), Truth::Yes);
        }
        for group in self.graph.token_groups {
            let relation = MEMBER.parse().expect("INVARIANT: the name matches the grammar");
            groups.insert(self.index.userset(group.clone(), relation), Truth::Yes);
        }
        let mut ahead = VecDeque::from(self.index.by_name(&groups));
        while let Some((member, is_in)) = ahead.pop_front() {
            for kind in kinds {
                let Some(links) = self.index.above(&self.graph.relationships, member, kind)? else { return Ok(None) };
                for link in &*links {
                    let is_in = is_in.min(self.follow(*link));
                    if is_in > groups.get(&link.group).copied().unwrap_or(Truth::No) {
                        groups.insert(link.group, is_in);
                        ahead.push_back((link.group, is_in));
                    }
                }
                if groups.len() > limit::MEMBERSHIPS_MAX {
                    return Ok(None);
                }
            }
        }
        Ok(Some(Groups { all: groups, by_name: OnceCell::new() }))
    }

    fn direct(
        &mut self,
        object: &Object,
        relation: &RelationName,
        members: impl Iterator<Item = (Subject, Truth)>,
    ) -> Read<Truth> {
        self.any_member(members, |search, subject| {
            let relationship = Relationship { resource: object.clone(), relation: relation.clone(), subject };
            Ok(search.graph.relationships.get(relationship)?.map_or(Truth::No, |edge| search.read(&edge)))
        })
    }

    /// Returns whether the subject is in any of the members for which `holds` finds a relationship.
    fn any_member<M>(
        &mut self,
        members: impl Iterator<Item = (M, Truth)>,
        holds: impl Fn(&mut Self, M) -> Read<Truth>,
    ) -> Read<Truth> {
        let mut found = Truth::No;
        for (member, is_in) in members {
            if !self.spend(1) {
                return Ok(Truth::Maybe);
            }
            found = found.max(is_in.min(holds(self, member)?));
            if found == Truth::Yes {
                break;
            }
        }
        Ok(found)
    }

    fn downwards(&mut self, object: &Object, relation: &RelationName) -> Read<Truth> {
        let first = (object.clone(), relation.clone());
        let mut reached = BTreeMap::from([(first.clone(), Truth::Yes)]);
        let mut ahead = VecDeque::from([(first, Truth::Yes)]);
        let mut found = Truth::No;
        while found != Truth::Yes
            && let Some(((object, name), leads)) = ahead.pop_front()
        {
            let schema = self.graph.schema.as_ref();
            if self.is_in_token(&object, &name) {
                found = found.max(leads);
                continue;
            }
            if schema
                .and_then(|schema| member_of(schema, &object.object_type, &name))
                .is_some_and(Member::is_permission)
            {
                found = found.max(leads.min(self.member(&object, &name)?));
                continue;
            }
            let own = self.own().into_iter().map(|own| (own, leads));
            found = found.max(self.direct(&object, &name, own)?);
            let Some(usersets) = self.usersets_in(&object, &name)? else { return Ok(found.max(Truth::Maybe)) };
            for edge in usersets {
                let Subject::Userset { object, relation } = edge.relationship.subject.clone() else { continue };
                let node = (object, relation);
                let leads = leads.min(self.read(&edge));
                if leads > reached.get(&node).copied().unwrap_or(Truth::No) {
                    reached.insert(node.clone(), leads);
                    ahead.push_back((node, leads));
                }
            }
        }
        Ok(found)
    }

    /// Returns a relation's subjects, including all that are usersets, or `None` if that takes too much work.
    fn usersets_in(&mut self, object: &Object, relation: &RelationName) -> Read<Option<Vec<Edge>>> {
        let Some(schema) = &self.graph.schema else { return self.subjects(object, relation, None) };
        let kinds: BTreeSet<_> = usersets_allowed(schema, &object.object_type, relation).collect();
        let mut all = Vec::new();
        for (object_type, name) in kinds {
            let kind =
                SubjectFilter { object_type: object_type.clone(), which: None, relation: Some(Some(name.clone())) };
            let Some(edges) = self.subjects(object, relation, Some(kind))? else { return Ok(None) };
            all.extend(edges);
        }
        Ok(Some(all))
    }

    fn subjects(
        &mut self,
        object: &Object,
        relation: &RelationName,
        subject: Option<SubjectFilter>,
    ) -> Read<Option<Vec<Edge>>> {
        let filter = TupleFilter {
            resource_type: Some(object.object_type.clone()),
            resource_key: Some(object.key.clone()),
            relation: Some(relation.clone()),
            subject,
            ..TupleFilter::default()
        };
        let edges = self.graph.relationships.matching(&filter, self.work_left)?;
        let work = edges.as_ref().map_or(usize::MAX, |edges| edges.len() + 1);
        Ok(if self.spend(work) { edges } else { None })
    }

    fn permission(&mut self, node: Node, expression: &Expression) -> Read<Truth> {
        if let Some(known) = self.known.get(&node) {
            return Ok(*known);
        }
        if let Some(position) = self.path.iter().position(|outer| *outer == node) {
            self.cycles += 1;
            // A shortest proof never repeats, but a cycle through an exclusion has no consistent result.
            return Ok(if position < self.excluded_at { Truth::Maybe } else { Truth::No });
        }
        let cycles = self.cycles;
        self.path.push(node.clone());
        let result = self.expression(&node.0, expression)?;
        self.path.pop();
        if self.cycles == cycles {
            self.known.insert(node, result);
        }
        Ok(result)
    }

    fn expression(&mut self, object: &Object, expression: &Expression) -> Read<Truth> {
        self.deeper(|search| {
            Ok(match expression {
                Expression::SelfObject if object == search.who => Truth::Yes,
                Expression::Nil | Expression::SelfObject => Truth::No,
                Expression::Granted => Truth::Maybe,
                Expression::Computed(name) => search.member(object, name)?,
                Expression::Arrow(arrow) => search.arrow(object, arrow, 0)?,
                Expression::Union(operands) => operands
                    .iter()
                    .try_fold(Truth::No, |any, operand| search.expression(object, operand).map(|one| any.max(one)))?,
                Expression::Intersection(operands) => operands
                    .iter()
                    .try_fold(Truth::Yes, |all, operand| search.expression(object, operand).map(|one| all.min(one)))?,
                Expression::Exclusion(base, excluded) => {
                    let base = search.expression(object, base)?;
                    if base == Truth::No {
                        return Ok(base);
                    }
                    let outer = std::mem::replace(&mut search.excluded_at, search.path.len());
                    let excluded = search.expression(object, excluded)?;
                    search.excluded_at = outer;
                    base.min(excluded.negated())
                }
            })
        })
    }

    /// Evaluates an arrow from the step at `step_index` on.
    fn arrow(&mut self, object: &Object, arrow: &Arrow, step_index: usize) -> Read<Truth> {
        let Some(step) = arrow.steps.get(step_index) else { return self.member(object, &arrow.target) };
        let Some(edges) = self.subjects(object, &step.relation, None)? else { return Ok(Truth::Maybe) };
        let mut any = Truth::No;
        let mut all = Truth::Yes;
        for edge in edges {
            let holds = self.read(&edge);
            let (Subject::Object(next) | Subject::Userset { object: next, .. }) = &edge.relationship.subject else {
                continue;
            };
            if holds != Truth::No {
                let rest = holds.min(self.deeper(|search| search.arrow(next, arrow, step_index + 1))?);
                // An uncertain relationship may be absent, and then does not make `all` fail.
                any = any.max(rest);
                all = all.min(rest.max(holds.negated()));
            }
        }
        Ok(match step.mode {
            Mode::Any => any,
            Mode::All => any.min(all),
        })
    }

    fn deeper(&mut self, evaluate: impl FnOnce(&mut Self) -> Read<Truth>) -> Read<Truth> {
        if self.depth == DEPTH_MAX || !self.spend(1) {
            self.is_exhausted = true;
            return Ok(Truth::Maybe);
        }
        self.depth += 1;
        let result = evaluate(self)?;
        self.depth -= 1;
        Ok(result)
    }

    fn read(&mut self, edge: &Edge) -> Truth {
        self.has_read_change |= edge.is_changed;
        edge.holds
    }

    fn follow(&mut self, link: Link) -> Truth {
        self.has_read_change |= link.is_changed;
        link.holds
    }

    /// Returns whether the work is within the limit.
    fn spend(&mut self, work: usize) -> bool {
        let left = self.work_left.checked_sub(work);
        self.work_left = left.unwrap_or(0);
        self.is_exhausted |= left.is_none();
        left.is_some()
    }
}

impl<S> Drop for Search<'_, '_, S> {
    fn drop(&mut self) {
        if !self.index.is_full() {
            self.graph.groups.set(std::mem::take(&mut self.index));
        }
    }
}

/// Returns whether the members of a userset of this kind are found only by evaluating a permission.
pub(crate) fn needs_permission(schema: &Schema, object_type: &TypeName, name: &RelationName) -> bool {
    member_of(schema, object_type, name).is_some_and(Member::is_permission)
        || nested_kinds(schema, object_type, name, Bound::Upper).is_none()
}

fn nested_kinds(
    schema: &Schema,
    object_type: &TypeName,
    relation: &RelationName,
    bound: Bound,
) -> Option<BTreeSet<Kind>> {
    let mut kinds = BTreeSet::new();
    let mut ahead = vec![(object_type, relation)];
    while let Some((object_type, relation)) = ahead.pop() {
        for (object_type, name) in usersets_allowed(schema, object_type, relation) {
            if member_of(schema, object_type, name).is_some_and(Member::is_permission) {
                if bound == Bound::Upper || schema.sufficient_tuples(object_type, name).is_some() {
                    return None;
                }
            } else if kinds.insert((Some(object_type.clone()), name.clone())) {
                ahead.push((object_type, name));
            }
        }
    }
    Some(kinds)
}

fn member_of<'s>(schema: &'s Schema, object_type: &TypeName, name: &RelationName) -> Option<Member<'s>> {
    schema.definition(object_type)?.member(name.as_str())
}

/// Returns the types and names of the usersets that a relation allows as subjects.
fn usersets_allowed<'s>(
    schema: &'s Schema,
    object_type: &TypeName,
    relation: &RelationName,
) -> impl Iterator<Item = (&'s TypeName, &'s RelationName)> + use<'s> {
    let relation = schema.definition(object_type).and_then(|definition| definition.relation(relation.as_str()));
    relation.into_iter().flat_map(|relation| &relation.subjects).filter_map(|allowed| match &allowed.kind {
        SubjectKind::Userset(name) => Some((&allowed.object_type, name)),
        SubjectKind::Direct | SubjectKind::Wildcard => None,
    })
}
