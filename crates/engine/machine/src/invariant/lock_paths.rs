//! The refusals that keep some commands from lifting a lock as a side effect.
//!
//! Offboarding or deleting a locked organisation would delete `project:apollo#parent@org:acme` too, and let the project's viewers in
//! again while the lock is still listed. The same goes for the members of a locked group, and for a schema that drops a container.
//!
//! The list is closed. A lock covers what is inside its target now, and no set of refusals can keep everything inside, because
//! leaving a group is also a revocation. These remain because logs must replay, and programs may rely on them.
//!
//! In doubt, and when a search reaches its limit, a relationship counts as part of a lock's path.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Lock, LockId, Object, Relationship, Subject, TypeName};
use portcullis_schema::{Expression, Member, Relation, Schema};

use crate::command::{Context, Stop};
use crate::membership::reach::{MemberSources, ReferrerSearch, Relations, has, object_of};
use crate::membership::{Containers, Graph};
use crate::{Read, Refusal, State, old_rules};

/// The locks that cover others through one object.
pub(crate) struct LockPaths<'a> {
    object: &'a Object,
    containers: Containers,
    /// A lock on the object or on an ancestor.
    above: Option<LockId>,
    usersets: Vec<LockedKind>,
}

/// A kind of userset, of which a locked one takes members from the object.
struct LockedKind {
    lock: LockId,
    sources: MemberSources,
    /// The lock, if any, that takes members from each resource of which the object is a member. One that is missing counts as inside
    /// `lock`.
    parents: BTreeMap<Object, Option<LockId>>,
}

impl<'a> LockPaths<'a> {
    pub(crate) fn through<S: State>(context: &Context<'_, S>, object: &'a Object) -> Read<Self> {
        let Context { state, tenant, .. } = *context;
        let locks = if context.version >= old_rules::LOCK_PATHS { state.locks(tenant)? } else { <_>::default() };
        let containers = Containers::for_locks(state, tenant, &locks)?;
        let mut paths = Self { object, containers, above: None, usersets: Vec::new() };
        if locks.is_empty() {
            return Ok(paths);
        }
        paths.above = Graph::of(context)?.lock_on_resource(&locks, object)?.map(|lock| lock.id.clone());
        for (object_type, relation, of_kind) in locks.userset_kinds() {
            let sources = MemberSources::of(paths.containers.schemas(), object_type, relation);
            let on = |object: &Object| {
                let target = Subject::Userset { object: object.clone(), relation: relation.clone() };
                locks.on(&target).last().filter(|_| object.object_type == *object_type)
            };
            let any = || locks.on(of_kind.iter().map(|lock| lock.target.as_subject()).min()?).last();
            paths.usersets.extend(LockedKind::fed_by(context, object, sources, &on, &any)?);
        }
        Ok(paths)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.above.is_none() && self.usersets.is_empty()
    }

    /// Returns a lock that may cover others than the object through one of the relationships that name the object.
    pub(crate) fn lock_on(&self, link: &Relationship) -> Option<&LockId> {
        let is_own = link.resource == *self.object;
        if self.above.is_some() && !is_own && self.containers.is_link(link) {
            return self.above.as_ref();
        }
        self.usersets.iter().filter(|kind| has(&kind.sources.relations, link)).find_map(|kind| {
            match kind.parents.get(&link.resource) {
                _ if is_own => Some(&kind.lock),
                _ if !kind.sources.leads_on(link) => None,
                Some(lock) => lock.as_ref(),
                None => Some(&kind.lock),
            }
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

impl LockedKind {
    /// Returns `None` if no locked userset takes members from the object. `lock_on` returns the lock on an object's userset, and
    /// `any` the lock to name when a search reaches its limit.
    fn fed_by<'l, S: State>(
        context: &Context<'_, S>,
        object: &Object,
        sources: MemberSources,
        lock_on: &dyn Fn(&Object) -> Option<&'l Lock>,
        any: &dyn Fn() -> Option<&'l Lock>,
    ) -> Read<Option<Self>> {
        let new_search = || ReferrerSearch::new(context.state, context.tenant, &sources.relations);
        let leads_on = |link: &Relationship| sources.leads_on(link);
        let lock_fed_by = |search: &mut ReferrerSearch<'_, S>, object: &Object| -> Read<Option<LockId>> {
            let has_members = sources.relations.iter().any(|(of, _)| of.iter().all(|of| *of == object.object_type));
            if !has_members || lock_on(object).is_some() {
                return Ok(lock_on(object).map(|lock| lock.id.clone()));
            }
            search.seen.clear();
            let found = search.find(object, &leads_on, &|link| lock_on(&link.resource).is_some())?;
            Ok(found.and_then(|link| lock_on(&link.resource).or_else(any)).map(|lock| lock.id.clone()))
        };
        let Some(lock) = lock_fed_by(&mut new_search(), object)? else { return Ok(None) };
        let mut parents = BTreeMap::new();
        if context.version >= old_rules::LINKS_INSIDE_LOCKS {
            let is_direct = |link: &Relationship| leads_on(link) && object_of(&link.subject) == Some(object);
            let mut direct = new_search();
            direct.find(object, &is_direct, &|_| false)?;
            // The parents share one search, so that its limit bounds their total work.
            let mut search = new_search();
            for parent in direct.seen {
                let lock = lock_fed_by(&mut search, &parent)?;
                parents.insert(parent, lock);
            }
        }
        Ok(Some(Self { lock, sources, parents }))
    }
}

/// Refuses a schema that may take something out of a lock.
pub(crate) fn check_schema<S: State>(context: &Context<'_, S>, old: &Schema, new: &Schema) -> Result<(), Stop> {
    check_dropped_containers(context, old, new)?;
    check_locked_definitions(context, old, new)
}

/// Refuses a schema that may take members out of a locked userset, as changing `member = lead + staff` to `member = lead` does.
fn check_locked_definitions<S: State>(context: &Context<'_, S>, old: &Schema, new: &Schema) -> Result<(), Stop> {
    if context.version < old_rules::LOCK_PATHS {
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
fn check_dropped_containers<S: State>(context: &Context<'_, S>, old: &Schema, new: &Schema) -> Result<(), Stop> {
    if context.version < old_rules::DECLARED_CONTAINERS {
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
    let mut search = ReferrerSearch::new(context.state, context.tenant, &relations);
    for lock in context.state.locks(context.tenant)?.iter() {
        if let Subject::Object(locked) = lock.target.as_subject()
            && let Some(link) = search.find(locked, &|link| matches!(link.subject, Subject::Object(_)), &is_dropped)?
        {
            return Err(Refusal::LockPath { id: lock.id.clone(), link: Box::new(link) }.into());
        }
    }
    Ok(())
}
