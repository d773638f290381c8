//! Which relationships a lock passes through, and what leaves the lock when one of them changes.
//!
//! A lock on `org:acme` passes through `project:apollo#parent@org:acme`, and a lock on `group:eng#member` through
//! `group:eng#member@group:web#member` and through the members of `group:web`. Restores, quotas, `undo` and the warnings about
//! deletions all ask here. A search that reaches its limit counts every lock.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use portcullis_model::{
    Clock, Lock, Object, RelationName, Relationship, Subject, SubjectFilter, TenantId, Timestamp, TupleFilter,
    TypeName, limit,
};
use portcullis_schema::{Schema, is_container_link};

use super::{Bound, Graph, GraphSource, Search, Truth};
use crate::command::Update;
use crate::command::relationships::schemaless::MEMBER;
use crate::{LockSet, Read};

/// At this time every expiration is uncertain, so a relationship that expires keeps nothing inside a lock.
pub(super) const END_OF_TIME: Clock = Clock { reading: Timestamp::MAX, error_ms: 0 };

/// The reach of some locks in one tenant. It remembers its searches, so every call must pass the same state.
pub struct LockReach {
    tenant: TenantId,
    locks: Arc<LockSet>,
    schemas: Vec<Schema>,
    /// The containers that any of the schemas declares.
    containers: BTreeSet<(TypeName, RelationName)>,
    /// One for each kind of locked userset, in the order of [`LockSet::userset_kinds`].
    sources: Vec<MemberSources>,
    /// The locked objects above an object, or the locked usersets of one kind that take members from it. `None` stands for all.
    known: RefCell<BTreeMap<Question, Option<Vec<Subject>>>>,
}

/// An object, with the position of a kind if the question is about its members.
type Question = (Object, Option<usize>);

/// Relations by name, and by type unless the tenant has no schema.
pub(crate) type Relations = BTreeSet<(Option<TypeName>, RelationName)>;

/// The relations from which one kind of userset takes its members.
#[derive(Default)]
pub(crate) struct MemberSources {
    pub(crate) relations: Relations,
    /// Those that an arrow follows.
    followed: Relations,
    /// Those in which a relationship may add members, and those in which it may remove some.
    adding: Relations,
    subtracting: Relations,
}

/// A search along some relations, from subjects to their resources.
pub(crate) struct ReferrerSearch<'a, S> {
    state: &'a S,
    tenant: &'a TenantId,
    relations: &'a Relations,
    /// The relations in which every link is a goal, so that reading one is enough.
    pub(crate) goals: Relations,
    pub(crate) seen: BTreeSet<Object>,
    links_left: usize,
}

pub(crate) type Predicate<'a> = &'a dyn Fn(&Relationship) -> bool;

impl LockReach {
    /// `later` has further schemas under which the locks are to apply.
    pub fn new<S: GraphSource>(state: &S, tenant: &TenantId, locks: Arc<LockSet>, later: &[Schema]) -> Read<Self> {
        let schemas = if locks.is_empty() { Vec::new() } else { [&state.schemas_of(tenant)?, later].concat() };
        let mut containers = BTreeSet::new();
        for schema in &schemas {
            for of in schema.definitions().map(portcullis_schema::Definition::name) {
                containers.extend(schema.declared_containers(of).iter().map(|name| (of.clone(), name.clone())));
            }
        }
        let sources = locks.userset_kinds().map(|(of, name, _)| MemberSources::of(&schemas, of, name)).collect();
        Ok(Self { tenant: tenant.clone(), locks, schemas, containers, sources, known: RefCell::default() })
    }

    /// Returns the locks that pass through a relationship, or would if it were stored.
    pub fn through<S: GraphSource>(&self, state: &S, link: &Relationship) -> Read<Vec<&Lock>> {
        let mut found = self.around(state, link)?;
        for (kind, sources) in self.sources.iter().enumerate() {
            if has(&sources.relations, link) {
                let question = (link.resource.clone(), Some(kind));
                found.extend(self.remembered(question, || self.fed_by(state, kind, &link.resource))?);
            }
        }
        Ok(found)
    }

    /// Returns the locks on objects inside which a relationship places its resource.
    pub fn around<S: GraphSource>(&self, state: &S, link: &Relationship) -> Read<Vec<&Lock>> {
        match object_of(&link.subject) {
            Some(parent) if is_container_link(&self.schemas, link) => {
                self.remembered((parent.clone(), None), || self.above(state, parent))
            }
            Some(_) | None => Ok(Vec::new()),
        }
    }

    /// Returns a lock that something may leave through an update of `before`, and the object or the members that leave it. `after` is
    /// the graph once the whole change is written, so a move within a lock frees nothing.
    pub fn left_by<S: GraphSource, T: GraphSource>(
        &self,
        before: &S,
        update: &Update,
        after: &Graph<'_, T>,
    ) -> Read<Option<(&Lock, Subject)>> {
        let link = update.relationship();
        let locks = self.through(before, link)?;
        let existed = !locks.is_empty() && before.qualifier_of(&self.tenant, link)?.is_some();
        for lock in locks {
            let target = lock.target.as_subject();
            let Subject::Userset { object, relation } = target else {
                let is_target = |above: &Object| matches!(target, Subject::Object(locked) if locked == above);
                if existed && !after.timeless(&[])?.is_within(&link.resource, &is_target, Bound::Lower)? {
                    return Ok(Some((lock, Subject::Object(link.resource.clone()))));
                }
                continue;
            };
            let mut kinds = self.locks.userset_kinds().zip(&self.sources);
            let Some((_, sources)) = kinds.find(|((of, name, _), _)| (*of, *name) == (&object.object_type, relation))
            else {
                continue;
            };
            let may_shrink = (existed && has(&sources.adding, link))
                || (!matches!(update, Update::Delete(_)) && has(&sources.subtracting, link));
            if may_shrink && !self.keeps_members(before, after, lock, sources, link)? {
                return Ok(Some((lock, link.subject.clone())));
            }
        }
        Ok(None)
    }

    /// Returns whether those whom a relationship names were outside a locked userset, or certainly stay in it.
    fn keeps_members<S: GraphSource, T: GraphSource>(
        &self,
        before: &S,
        after: &Graph<'_, T>,
        lock: &Lock,
        sources: &MemberSources,
        link: &Relationship,
    ) -> Read<bool> {
        match &link.subject {
            Subject::Object(who) if !sources.leads_on(link) => Ok(!Graph::new(before, &self.tenant, END_OF_TIME)?
                .is_covered(who, lock, Truth::Maybe)?
                || after.timeless(&[])?.is_covered(who, lock, Truth::Yes)?),
            // A token may name the group, so even an empty one has members. The probe is such a member.
            Subject::Userset { object, relation } if relation.as_str() == MEMBER => {
                let probe = "portcullis_probe:member".parse().expect("INVARIANT: the name matches the grammar");
                after.timeless(std::slice::from_ref(object))?.is_member(&probe, lock.target.as_subject(), Bound::Lower)
            }
            Subject::Object(_) | Subject::Userset { .. } | Subject::Wildcard(_) => Ok(false),
        }
    }

    fn remembered(&self, question: Question, search: impl FnOnce() -> Read<Option<Vec<Subject>>>) -> Read<Vec<&Lock>> {
        let kind = question.1;
        let mut known = self.known.borrow_mut();
        let targets = match known.entry(question) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(search()?),
        };
        Ok(match (targets, kind) {
            (Some(targets), _) => targets.iter().flat_map(|target| self.locks.on(target)).collect(),
            (None, Some(kind)) => {
                self.locks.userset_kinds().nth(kind).iter().flat_map(|&(.., all)| all.iter()).collect()
            }
            (None, None) => {
                self.locks.iter().filter(|it| matches!(it.target.as_subject(), Subject::Object(_))).collect()
            }
        })
    }

    fn above<S: GraphSource>(&self, state: &S, object: &Object) -> Read<Option<Vec<Subject>>> {
        if self.locks.first_on_object().is_none() {
            return Ok(Some(Vec::new()));
        }
        let found = RefCell::new(Vec::new());
        let visit = |above: &Object| {
            found.borrow_mut().extend(self.if_locked(Subject::Object(above.clone())));
            false
        };
        let graph = Graph::under(None, state, &self.tenant, END_OF_TIME)?;
        let graph = Graph { more_containers: Some(&self.containers), ..graph };
        let is_exhausted = graph.is_within(object, &visit, Bound::Upper)?;
        Ok((!is_exhausted).then(|| found.into_inner()))
    }

    fn fed_by<S: GraphSource>(&self, state: &S, kind: usize, object: &Object) -> Read<Option<Vec<Subject>>> {
        let Some((of, relation, _)) = self.locks.userset_kinds().nth(kind) else { return Ok(None) };
        let sources = &self.sources[kind];
        let mut search = ReferrerSearch::new(state, &self.tenant, &sources.relations);
        if search.find(object, &|link| sources.leads_on(link), &|_| false)?.is_some() {
            return Ok(None);
        }
        let reached = search.seen.into_iter().chain([object.clone()]).filter(|it| it.object_type == *of);
        let usersets = reached.map(|object| Subject::Userset { object, relation: relation.clone() });
        Ok(Some(usersets.filter_map(|userset| self.if_locked(userset)).collect()))
    }

    fn if_locked(&self, target: Subject) -> Option<Subject> {
        self.locks.on(&target).next().map(|_| target)
    }
}

impl<S: GraphSource> Graph<'_, S> {
    /// Returns the same graph at [`END_OF_TIME`], for a subject with these groups in its token.
    fn timeless<'b>(&'b self, token_groups: &'b [Object]) -> Read<Graph<'b, S>> {
        let mut graph = self.variant(self.schema.clone(), END_OF_TIME)?;
        graph.relationships.changes = Rc::clone(&self.relationships.changes);
        Ok(Graph { token_groups, ..graph })
    }

    /// Returns whether the subject is in a lock's target at least as certainly as `least`, under any model.
    fn is_covered(&self, who: &Object, lock: &Lock, least: Truth) -> Read<bool> {
        let truth = |graph: &Self| Search::new(graph, who, Bound::Upper).is_in(lock.target.as_subject());
        Ok(self.under_any_model(&|graph| Ok((truth(graph)? >= least).then_some(lock)))?.is_some())
    }
}

impl MemberSources {
    pub(crate) fn of(schemas: &[Schema], object_type: &TypeName, userset: &RelationName) -> Self {
        let mut sources = Self::default();
        if schemas.is_empty() {
            sources.relations.extend(MEMBER.parse().map(|member| (None, member)));
            sources.adding.clone_from(&sources.relations);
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
            let read = schema.polarities([(object_type, userset.as_str())]);
            sources.adding.extend(read.positive.into_iter().map(|(of, name)| (Some(of), name)));
            sources.subtracting.extend(read.negative.into_iter().map(|(of, name)| (Some(of), name)));
        }
        sources
    }

    /// Returns whether the members come from the relationship's subject, which is not itself the member.
    pub(crate) fn leads_on(&self, relationship: &Relationship) -> bool {
        matches!(relationship.subject, Subject::Userset { .. }) || has(&self.followed, relationship)
    }
}

impl<'a, S: GraphSource> ReferrerSearch<'a, S> {
    pub(crate) fn new(state: &'a S, tenant: &'a TenantId, relations: &'a Relations) -> Self {
        Self {
            state,
            tenant,
            relations,
            goals: Relations::new(),
            seen: BTreeSet::new(),
            links_left: limit::MEMBERSHIPS_MAX,
        }
    }

    /// Returns the first link that is a goal, or the one at which the search has reached its limit.
    pub(crate) fn find(
        &mut self,
        start: &Object,
        is_link: Predicate<'_>,
        is_goal: Predicate<'_>,
    ) -> Read<Option<Relationship>> {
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
                let is_final = self.goals.contains(&(resource_type.clone(), relation.clone()));
                let max = if is_final { 1 } else { self.links_left + 1 };
                for link in self.state.links_of(self.tenant, &filter, max, is_link)? {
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

pub(crate) fn has(relations: &Relations, Relationship { resource, relation, .. }: &Relationship) -> bool {
    [Some(resource.object_type.clone()), None].into_iter().any(|of| relations.contains(&(of, relation.clone())))
}

pub(crate) fn object_of(subject: &Subject) -> Option<&Object> {
    match subject {
        Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
        Subject::Wildcard(_) => None,
    }
}
