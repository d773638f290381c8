//! Keeps a command from lifting a lock as a side effect.
//!
//! A lock on `org:acme` reaches a project through `project:apollo#parent@org:acme`. Offboarding or deleting the organisation would
//! delete that link too, and let the project's viewers in again while the lock is still listed. The same goes for the members of a
//! locked group, and for a schema that drops a container. A write that names the link is no accident, and is not restricted.
//!
//! In doubt, and when a search reaches its limit, a relationship counts as part of a lock's path.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use portcullis_model::{
    Lock, LockId, Object, RelationName, Relationship, Subject, SubjectFilter, TupleFilter, TypeName, limit,
};
use portcullis_schema::{Expression, Member, Relation, Schema};

use crate::command::relationships::schemaless::MEMBER;
use crate::command::{Context, Stop};
use crate::membership::{Containers, Graph};
use crate::{Read, Refusal, State, since};

/// The locks that cover others through one object.
pub(crate) struct LockPaths<'a> {
    object: &'a Object,
    containers: Containers,
    /// A lock on the object or on an ancestor.
    above: Option<LockId>,
    /// The locks on usersets that take members from the object.
    usersets: Vec<(LockId, MemberSources)>,
}

/// Relations by name, and by type unless the tenant has no schema.
type Relations = BTreeSet<(Option<TypeName>, RelationName)>;

/// The relations from which one kind of userset takes its members.
#[derive(Default)]
struct MemberSources {
    relations: Relations,
    /// Those that an arrow follows.
    followed: Relations,
}

impl<'a> LockPaths<'a> {
    pub(crate) fn through<S: State>(context: &Context<'_, S>, object: &'a Object) -> Read<Self> {
        let Context { state, tenant, .. } = *context;
        let locks = if context.version >= since::LOCK_PATHS { state.locks(tenant)? } else { <_>::default() };
        let containers = Containers::for_locks(state, tenant, &locks)?;
        let mut paths = Self { object, containers, above: None, usersets: Vec::new() };
        if locks.is_empty() {
            return Ok(paths);
        }
        paths.above = Graph::of(context)?.lock_on_resource(&locks, object)?.map(|lock| lock.id.clone());
        let mut kinds: BTreeMap<_, BTreeMap<&Object, &Lock>> = BTreeMap::new();
        for lock in locks.iter() {
            if let Subject::Userset { object, relation } = lock.target.as_subject() {
                kinds.entry((&object.object_type, relation)).or_default().insert(object, lock);
            }
        }
        for ((object_type, relation), locked) in kinds {
            let sources = MemberSources::of(paths.containers.schemas(), object_type, relation);
            if let Some(lock) = sources.lock_fed_by(context, object, &locked)? {
                paths.usersets.push((lock.id.clone(), sources));
            }
        }
        Ok(paths)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.above.is_none() && self.usersets.is_empty()
    }

    /// Returns a lock that may cover others than the object through one of the relationships that name the object.
    pub(crate) fn lock_on(&self, relationship: &Relationship) -> Option<&LockId> {
        let is_own = relationship.resource == *self.object;
        let is_to_child = || !is_own && self.containers.is_link(relationship);
        self.above.as_ref().filter(|_| is_to_child()).or_else(|| {
            let is_source = |sources: &MemberSources| {
                has(&sources.relations, relationship) && (is_own || sources.leads_on(relationship))
            };
            self.usersets.iter().find(|(_, sources)| is_source(sources)).map(|(lock, _)| lock)
        })
    }

    /// Refuses to delete relationships that name the object, if a lock depends on one.
    pub(crate) fn check<'r>(&self, deleted: impl IntoIterator<Item = &'r Relationship>) -> Result<(), Refusal> {
        for link in deleted {
            if let Some(id) = self.lock_on(link) {
                return Err(Refusal::LockPath { id: id.clone(), link: Box::new(link.clone()) });
            }
        }
        Ok(())
    }
}

impl MemberSources {
    fn of(schemas: &[Schema], object_type: &TypeName, userset: &RelationName) -> Self {
        let mut sources = Self::default();
        if schemas.is_empty() {
            sources.relations.extend(MEMBER.parse().map(|member| (None, member)));
        }
        for schema in schemas {
            sources.relations.insert((Some(object_type.clone()), userset.clone()));
            for read in schema.dependencies(object_type, userset.as_str()).into_iter().flatten() {
                let Ok(stored) = schema.stored_name(read.name.as_str()).parse::<RelationName>() else { continue };
                if !read.is_permission && schema.is_followed(&read.object_type, stored.as_str()) {
                    sources.followed.insert((Some(read.object_type.clone()), stored.clone()));
                }
                sources.relations.insert((Some(read.object_type), stored));
            }
        }
        sources
    }

    /// Returns whether the members come from the relationship's subject, which is not itself the member.
    fn leads_on(&self, relationship: &Relationship) -> bool {
        matches!(relationship.subject, Subject::Userset { .. }) || has(&self.followed, relationship)
    }

    /// Returns the lock on a userset that may take members from the object. `locked` has the objects of the usersets.
    fn lock_fed_by<'l, S: State>(
        &self,
        context: &Context<'_, S>,
        object: &Object,
        locked: &BTreeMap<&Object, &'l Lock>,
    ) -> Read<Option<&'l Lock>> {
        let has_members = self.relations.iter().any(|(of, _)| of.as_ref().is_none_or(|of| *of == object.object_type));
        if !has_members || locked.contains_key(object) {
            return Ok(locked.get(object).copied());
        }
        let mut search = ReferrerSearch::new(context, &self.relations);
        let found = search.find(object, &|link| self.leads_on(link), &|link| locked.contains_key(&link.resource))?;
        Ok(found.and_then(|link| locked.get(&link.resource).or(locked.values().next()).copied()))
    }
}

/// Refuses a schema that may take members out of a locked userset, as changing `member = lead + staff` to `member = lead` does.
pub(crate) fn check_locked_definitions<S: State>(
    context: &Context<'_, S>,
    old: &Schema,
    new: &Schema,
) -> Result<(), Stop> {
    if context.version < since::LOCK_PATHS {
        return Ok(());
    }
    let mut kinds = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for lock in context.state.locks(context.tenant)?.iter() {
        let Subject::Userset { object, relation } = lock.target.as_subject() else { continue };
        let own = (object.object_type.clone(), relation.clone());
        if !kinds.insert(own.clone()) {
            continue;
        }
        let read =
            [old, new].into_iter().filter_map(|it| it.dependencies(&object.object_type, relation.as_str())).flatten();
        for (of, name) in read.map(|read| (read.object_type, read.name)).chain([own]) {
            if seen.insert((of.clone(), name.clone())) && may_lose_members(old, new, &of, name.as_str()) {
                return Err(Refusal::LockedDefinition { id: lock.id.clone(), object_type: of, name }.into());
            }
        }
    }
    Ok(())
}

fn may_lose_members(old: &Schema, new: &Schema, of: &TypeName, name: &str) -> bool {
    fn operands(expression: &Expression) -> &[Expression] {
        if let Expression::Union(operands) = expression { operands } else { std::slice::from_ref(expression) }
    }
    match [old, new].map(|schema| schema.definition(of).and_then(|definition| definition.member(name))) {
        // An arrow that found nothing on this type may now subtract the permission.
        [None | Some(Member::Relation(_)), Some(Member::Permission(_))] => new.takes_away(of, name),
        [None, _] => false,
        [Some(Member::Permission(before)), Some(Member::Permission(after))] => {
            // Operands must keep their order, which makes the comparison linear.
            let mut kept = operands(&after.expression).iter();
            let only_adds = operands(&before.expression).iter().all(|operand| kept.any(|it| it == operand));
            before.expression != after.expression && (!only_adds || old.takes_away(of, name))
        }
        [Some(Member::Permission(_)), _] => true,
        // Its stored relationships are known to remain valid.
        [Some(Member::Relation(relation)), _] => has_changed_caveat(old, new, relation),
    }
}

fn has_changed_caveat(old: &Schema, new: &Schema, relation: &Relation) -> bool {
    let names = relation.subjects.iter().filter_map(|subject| subject.caveat.as_ref());
    names
        .filter_map(|name| old.caveat(name).zip(new.caveat(name)))
        .any(|(old, new)| old.expression != new.expression || old.parameters != new.parameters)
}

/// Refuses a schema that drops a container through which a lock covers an object, or changes its caveat. A store needs no such rule,
/// because its locks apply under its older models too.
pub(crate) fn check_dropped_containers<S: State>(
    context: &Context<'_, S>,
    old: &Schema,
    new: &Schema,
) -> Result<(), Stop> {
    if context.version < since::DECLARED_CONTAINERS {
        return Ok(());
    }
    let containers = old.stored_relations().filter(|(of, name, _)| old.is_container(of, name.as_str()));
    let mut by_type: BTreeMap<&TypeName, Vec<_>> = BTreeMap::new();
    let mut waiting = Vec::new();
    for (of, name, relation) in containers {
        let is_kept = new.is_container(of, name.as_str()) && !has_changed_caveat(old, new, relation);
        let list = if is_kept { by_type.entry(of).or_default() } else { &mut waiting };
        list.push((of, relation));
    }
    let dropped: Relations = waiting.iter().map(|(of, it)| (Some(TypeName::clone(of)), it.name.clone())).collect();
    // Only the dropped relations, and those above them, can be on such a path.
    let mut relations = Relations::new();
    while let Some((of, relation)) = waiting.pop() {
        relations.insert((Some(of.clone()), relation.name.clone()));
        waiting.extend(relation.subjects.iter().filter_map(|above| by_type.remove(&above.object_type)).flatten());
    }
    let is_dropped = |link: &Relationship| has(&dropped, link);
    let mut search = ReferrerSearch::new(context, &relations);
    for lock in context.state.locks(context.tenant)?.iter() {
        if let Subject::Object(locked) = lock.target.as_subject()
            && let Some(link) = search.find(locked, &|link| matches!(link.subject, Subject::Object(_)), &is_dropped)?
        {
            return Err(Refusal::LockPath { id: lock.id.clone(), link: Box::new(link) }.into());
        }
    }
    Ok(())
}

/// A search along some relations, from subjects to their resources.
struct ReferrerSearch<'a, S> {
    context: &'a Context<'a, S>,
    relations: &'a Relations,
    seen: BTreeSet<Object>,
    links_left: usize,
}

type Predicate<'a> = &'a dyn Fn(&Relationship) -> bool;

impl<'a, S: State> ReferrerSearch<'a, S> {
    fn new(context: &'a Context<'a, S>, relations: &'a Relations) -> Self {
        Self { context, relations, seen: BTreeSet::new(), links_left: limit::MEMBERSHIPS_MAX }
    }

    /// Returns the first link that is a goal, or the one at which the search has reached its limit.
    fn find(&mut self, start: &Object, is_link: Predicate<'_>, is_goal: Predicate<'_>) -> Read<Option<Relationship>> {
        let Context { state, tenant, .. } = *self.context;
        let mut ahead = VecDeque::from([start.clone()]);
        while let Some(object) = ahead.pop_front() {
            let subject = SubjectFilter { relation: None, ..SubjectFilter::from(&Subject::Object(object)) };
            for (resource_type, relation) in self.relations {
                let filter = TupleFilter {
                    resource_type: resource_type.clone(),
                    relation: Some(relation.clone()),
                    subject: Some(subject.clone()),
                    ..TupleFilter::default()
                };
                for tuple in
                    state.tuples_where(tenant, &filter, self.links_left + 1, &|it| is_link(&it.relationship))?
                {
                    let link = tuple.relationship;
                    if is_goal(&link) || self.links_left == 0 {
                        return Ok(Some(link));
                    }
                    self.links_left -= 1;
                    if self.seen.insert(link.resource.clone()) {
                        ahead.push_back(link.resource);
                    }
                }
            }
        }
        Ok(None)
    }
}

fn has(relations: &Relations, Relationship { resource, relation, .. }: &Relationship) -> bool {
    [Some(resource.object_type.clone()), None].into_iter().any(|of| relations.contains(&(of, relation.clone())))
}
