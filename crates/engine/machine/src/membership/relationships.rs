//! A tenant's relationships, as they are stored or as a command's effects leave them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use portcullis_model::{Clock, Qualifier, RelationName, Relationship, SubjectFilter, TenantId, Tuple, TupleFilter};
use portcullis_schema::{Edition, Schema};

use super::cache::Scans;
use super::{GraphSource, Truth};
use crate::command::relationships::typed::check_tuple_in;
use crate::{Effect, Read, Stored};

pub(super) struct Relationships<'a, S> {
    pub(super) state: &'a S,
    pub(super) tenant: &'a TenantId,
    pub(super) clock: Clock,
    pub(super) changes: Rc<Changes<'a>>,
    /// The OpenFGA model, which ignores the relationships that it does not allow.
    pub(super) model: Option<Schema>,
    pub(super) edition: Edition,
    pub(super) scans: Rc<RefCell<Scans>>,
}

/// The relationships that a command writes and deletes.
#[derive(Default)]
pub(super) struct Changes<'a> {
    all: BTreeMap<&'a Relationship, Change<'a>>,
    /// The keys of `all` that are not deleted, ordered by the resource's id.
    by_resource: Vec<&'a Relationship>,
    /// The same, ordered by subject.
    by_subject: Vec<&'a Relationship>,
}

#[derive(Clone, Copy)]
enum Change<'a> {
    Deleted,
    Plain,
    Qualified(&'a Qualifier),
}

/// A relationship, which does not hold if the command deletes it.
pub(super) struct Edge {
    pub(super) relationship: Relationship,
    pub(super) holds: Truth,
    /// Whether the command writes or deletes it.
    pub(super) is_changed: bool,
}

impl Edge {
    fn named(mut self, relation: &RelationName) -> Self {
        self.relationship.relation = relation.clone();
        self
    }
}

impl<'a> Changes<'a> {
    pub(super) fn of(tenant: &TenantId, effects: &'a [Effect]) -> Self {
        let changes = effects.iter().filter_map(|effect| {
            let (_, relationship, stored) = effect.relationship().filter(|(of, ..)| *of == tenant)?;
            Some((
                relationship,
                match stored {
                    Stored::Plain => Change::Plain,
                    Stored::Qualified(tuple) => Change::Qualified(&tuple.qualifier),
                    Stored::Deleted => Change::Deleted,
                },
            ))
        });
        let all: BTreeMap<_, _> = changes.collect();
        let written = all.iter().filter(|(_, change)| !matches!(change, Change::Deleted)).map(|(one, _)| *one);
        let mut by_resource: Vec<&Relationship> = written.collect();
        let mut by_subject = by_resource.clone();
        by_resource.sort_by_key(|&one| &one.resource.key);
        by_subject.sort_by_key(|&one| &one.subject);
        Self { all, by_resource, by_subject }
    }

    /// Returns the written relationships that may match. Scanning all of them for each search would make a large write quadratic.
    fn candidates(&self, filter: &TupleFilter) -> &[&'a Relationship] {
        if let Some(subject) = filter.subject.as_ref().and_then(SubjectFilter::whole) {
            let start = self.by_subject.partition_point(|one| one.subject < subject);
            &self.by_subject[start..self.by_subject.partition_point(|one| one.subject <= subject)]
        } else if let Some(key) = &filter.resource_key {
            let start = self.by_resource.partition_point(|one| one.resource.key < *key);
            &self.by_resource[start..self.by_resource.partition_point(|one| one.resource.key <= *key)]
        } else {
            &self.by_resource
        }
    }

    /// Returns the relationships that the command writes or deletes.
    pub(super) fn relationships(&self) -> impl Iterator<Item = &'a Relationship> {
        self.all.keys().copied()
    }
}

impl<S: GraphSource> Relationships<'_, S> {
    /// Returns one relationship, if it is stored or changed.
    pub(super) fn get(&self, mut relationship: Relationship) -> Read<Option<Edge>> {
        let Some(stored) = self.stored_name(&relationship.relation) else { return self.get_stored(relationship) };
        let relation = std::mem::replace(&mut relationship.relation, stored);
        Ok(self.get_stored(relationship)?.map(|edge| edge.named(&relation)))
    }

    /// Returns the relationships that match, or `None` if more than `max` are stored.
    pub(super) fn matching(&self, filter: &TupleFilter, max: usize) -> Read<Option<Vec<Edge>>> {
        let names = filter.relation.as_ref().and_then(|name| Some((name, self.stored_name(name)?)));
        let Some((relation, stored)) = names else { return self.matching_stored(filter, max) };
        let edges = self.matching_stored(&TupleFilter { relation: Some(stored), ..filter.clone() }, max)?;
        Ok(edges.map(|edges| edges.into_iter().map(|edge| edge.named(relation)).collect()))
    }

    /// Returns the name that a relation's relationships are stored under, if that is not its own.
    fn stored_name(&self, relation: &RelationName) -> Option<RelationName> {
        let stored = self.model.as_ref()?.stored_name(relation.as_str());
        stored.parse().ok().filter(|stored| stored != relation)
    }

    fn get_stored(&self, relationship: Relationship) -> Read<Option<Edge>> {
        if let Some(change) = self.changes.all.get(&relationship) {
            return Ok(Some(self.changed(relationship, *change)));
        }
        let qualifier = self.state.qualifier_of(self.tenant, &relationship)?;
        Ok(qualifier.map(|qualifier| Edge {
            holds: self.holds(&relationship, &qualifier),
            relationship,
            is_changed: false,
        }))
    }

    fn matching_stored(&self, filter: &TupleFilter, max: usize) -> Read<Option<Vec<Edge>>> {
        let Some(stored) = self.scans.borrow_mut().read(self.state, self.tenant, filter, max)? else { return Ok(None) };
        let mut edges = Vec::with_capacity(stored.len());
        for Tuple { relationship, qualifier } in stored.iter().cloned() {
            match self.changes.all.get(&relationship) {
                None => {
                    edges.push(Edge { holds: self.holds(&relationship, &qualifier), relationship, is_changed: false });
                }
                Some(Change::Deleted) => edges.push(self.changed(relationship, Change::Deleted)),
                Some(Change::Plain | Change::Qualified(_)) => {}
            }
        }
        for relationship in self.changes.candidates(filter).iter().filter(|one| filter.matches(one)) {
            edges.extend(self.get_stored((*relationship).clone())?);
        }
        // Implementations of `State` return different orders, and the order decides where a limit is reached.
        edges.sort_unstable_by(|a, b| a.relationship.cmp(&b.relationship));
        Ok(Some(edges))
    }

    fn changed(&self, relationship: Relationship, change: Change<'_>) -> Edge {
        let holds = match change {
            Change::Deleted => Truth::No,
            Change::Plain => self.holds(&relationship, &Qualifier::default()),
            Change::Qualified(qualifier) => self.holds(&relationship, qualifier),
        };
        Edge { relationship, holds, is_changed: true }
    }

    /// An expired relationship stays uncertain until it is deleted, as it does for checks.
    fn holds(&self, relationship: &Relationship, qualifier: &Qualifier) -> Truth {
        let tuple = || Tuple { relationship: relationship.clone(), qualifier: qualifier.clone() };
        if self.model.as_ref().is_some_and(|model| check_tuple_in(self.edition, model, &tuple()).is_err()) {
            return Truth::No;
        }
        let is_certain = qualifier.caveat.is_none() && qualifier.expires.is_none_or(|end| self.clock.latest() < end);
        if is_certain { Truth::Yes } else { Truth::Maybe }
    }
}
