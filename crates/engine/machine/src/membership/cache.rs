//! What the searches of one command share. The state does not change while a command is decided.
//!
//! INVARIANT: only reads are cached, and never the result of a search. Each search takes the same steps as it would alone, so it
//! reaches its limits at the same point.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use portcullis_model::{
    Clock, Object, RelationName, Relationship, Subject, SubjectFilter, TenantId, Tuple, TupleFilter, TypeName, limit,
};
use portcullis_schema::Schema;

use super::relationships::{Edge, Relationships};
use super::{Graph, GraphSource, Truth};
use crate::Read;

/// The number of rows and lookups above which a cache is emptied.
const ENTRIES_MAX: usize = 200_000;

/// The caches of the graph that a command has used last.
#[derive(Default)]
pub(crate) struct Cache(Cell<Option<Cached>>);

struct Cached {
    tenant: TenantId,
    clock: Clock,
    model: Option<Schema>,
    scans: Rc<RefCell<Scans>>,
    groups: Rc<Cell<GroupIndex>>,
}

/// The stored tuples of one tenant by filter. They depend on no model, time or effect.
#[derive(Default)]
pub(super) struct Scans {
    known: BTreeMap<TupleFilter, Scan>,
    entries: usize,
}

enum Scan {
    Complete(Rc<[Tuple]>),
    MoreThan(usize),
}

/// The memberships that upward searches have read. Subjects are numbered, so that following them again compares no names.
#[derive(Default)]
pub(super) struct GroupIndex {
    keys: BTreeMap<Subject, SubjectKey>,
    subjects: Vec<Subject>,
    /// Each subject's memberships of a kind, or `None` if it has too many.
    above: BTreeMap<Kind, BTreeMap<SubjectKey, Option<Links>>>,
    /// Single memberships, by group and member.
    between: BTreeMap<(SubjectKey, SubjectKey), Option<Link>>,
    entries: usize,
}

/// A kind of userset. Without a schema, it has no type: any object can have members.
pub(super) type Kind = (Option<TypeName>, RelationName);
type Links = Rc<[Link]>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SubjectKey(usize);

/// An [`Edge`] from a member to its group.
#[derive(Clone, Copy)]
pub(super) struct Link {
    pub(super) group: SubjectKey,
    pub(super) holds: Truth,
    pub(super) is_changed: bool,
}

impl Cache {
    /// Gives a graph without effects the caches of the previous one, if both read the same relationships.
    pub(super) fn share<S>(&self, graph: &mut Graph<'_, S>) {
        let Relationships { tenant, clock, model, scans, .. } = &mut graph.relationships;
        let last = self.0.take().filter(|last| last.tenant == **tenant && last.clock == *clock && last.model == *model);
        let cached = last.unwrap_or_else(|| Cached {
            tenant: (*tenant).clone(),
            clock: *clock,
            model: model.clone(),
            scans: Rc::default(),
            groups: Rc::default(),
        });
        *scans = Rc::clone(&cached.scans);
        graph.groups = Rc::clone(&cached.groups);
        self.0.set(Some(cached));
    }
}

impl Scans {
    /// Returns the stored tuples that match, or `None` if there are more than `max`.
    pub(super) fn read(
        &mut self,
        state: &impl GraphSource,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
    ) -> Read<Option<Rc<[Tuple]>>> {
        match self.known.get(filter) {
            Some(Scan::Complete(tuples)) => return Ok((tuples.len() <= max).then(|| Rc::clone(tuples))),
            Some(Scan::MoreThan(count)) if *count >= max => return Ok(None),
            Some(Scan::MoreThan(_)) | None => {}
        }
        if self.entries > ENTRIES_MAX {
            *self = Self::default();
        }
        let stored = state.tuples_of(tenant, filter, max + 1)?;
        let tuples: Option<Rc<[Tuple]>> = (stored.len() <= max).then(|| stored.into());
        self.entries += 1 + tuples.as_ref().map_or(0, |tuples| tuples.len());
        self.known.insert(filter.clone(), tuples.clone().map_or(Scan::MoreThan(max), Scan::Complete));
        Ok(tuples)
    }
}

impl GroupIndex {
    pub(super) fn is_full(&self) -> bool {
        self.entries + self.subjects.len() + self.between.len() > ENTRIES_MAX
    }

    pub(super) fn key(&mut self, subject: Subject) -> SubjectKey {
        *self.keys.entry(subject).or_insert_with_key(|subject| {
            self.subjects.push(subject.clone());
            SubjectKey(self.subjects.len() - 1)
        })
    }

    pub(super) fn subject(&self, key: SubjectKey) -> &Subject {
        &self.subjects[key.0]
    }

    pub(super) fn userset(&mut self, object: Object, relation: RelationName) -> SubjectKey {
        self.key(Subject::Userset { object, relation })
    }

    /// Orders groups by name, because their keys depend on earlier searches.
    pub(super) fn by_name(&self, groups: &BTreeMap<SubjectKey, Truth>) -> Vec<(SubjectKey, Truth)> {
        let mut sorted: Vec<_> = groups.iter().map(|(group, is_in)| (*group, *is_in)).collect();
        sorted.sort_by_key(|(group, _)| &self.subjects[group.0]);
        sorted
    }

    /// Returns a subject's direct memberships of one kind, or `None` if there are too many.
    pub(super) fn above<S: GraphSource>(
        &mut self,
        relationships: &Relationships<'_, S>,
        member: SubjectKey,
        kind: &Kind,
    ) -> Read<Option<Links>> {
        if let Some(known) = self.above.get(kind).and_then(|of_kind| of_kind.get(&member)) {
            return Ok(known.clone());
        }
        let (resource_type, relation) = kind.clone();
        let subject = Some(SubjectFilter::from(&self.subjects[member.0]));
        let filter = TupleFilter { resource_type, relation: Some(relation), subject, ..TupleFilter::default() };
        let edges = relationships.matching(&filter, limit::MEMBERSHIPS_MAX)?;
        self.entries += 1 + edges.as_ref().map_or(0, Vec::len);
        let links: Option<Links> = edges.map(|edges| edges.into_iter().map(|edge| self.link(edge)).collect());
        self.above.entry(kind.clone()).or_default().insert(member, links.clone());
        Ok(links)
    }

    /// Returns a subject's direct membership of one group, if it is stored or changed.
    pub(super) fn between<S: GraphSource>(
        &mut self,
        relationships: &Relationships<'_, S>,
        group: SubjectKey,
        member: SubjectKey,
    ) -> Read<Option<Link>> {
        if let Some(known) = self.between.get(&(group, member)) {
            return Ok(*known);
        }
        let Subject::Userset { object, relation } = self.subjects[group.0].clone() else { return Ok(None) };
        let relationship = Relationship { resource: object, relation, subject: self.subjects[member.0].clone() };
        let link = relationships.get(relationship)?.map(|edge| self.link(edge));
        self.between.insert((group, member), link);
        Ok(link)
    }

    fn link(&mut self, Edge { relationship, holds, is_changed }: Edge) -> Link {
        Link { group: self.userset(relationship.resource, relationship.relation), holds, is_changed }
    }
}
