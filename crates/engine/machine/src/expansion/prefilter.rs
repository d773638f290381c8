//! Rules out most relationships before they are searched, because a search costs many times as much as the write.
//!
//! The tests run cheapest first. A relationship gives its author nothing if:
//!
//! 1. its subject is another object, and no arrow follows it;
//! 2. no type at or above its resource has a grant, as is usual for documents;
//! 3. no chain of relationships leads from the author to it, as is usual for a service account;
//! 4. those types have few usersets with grants, and the author has joined none of them;
//! 5. its resource has no grant and is the subject of nothing, as with a new folder.
//!
//! INVARIANT: a relationship through which the author has joined a userset with a grant passes every test. A test that reaches
//! its limit rules out nothing.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Object, Relationship, Subject, SubjectFilter, TypeName};
use portcullis_schema::{Definition, Schema};

use super::Holdings;
use super::groups::{Arrows, GroupSearch, naming};
use crate::{Effect, Read};

/// The number of a change's effects that pay for one row that a test reads.
const EFFECTS_PER_ROW: usize = 8;
/// The number of relationships that are followed from the author of even the smallest change.
const REACH_MIN: usize = 2;

/// The tests' results for one change in one tenant.
pub(super) struct Prefilter<'a> {
    effects: &'a [Effect],
    /// By the type of the resource.
    holders: BTreeMap<TypeName, Holders>,
    reach: Option<Reach>,
}

/// The usersets with grants that the relationships of one type can affect.
struct Holders {
    /// Empty without a schema, where they can have any type.
    types: BTreeSet<TypeName>,
    /// Those that the author may have joined, or `None` if that cannot be ruled out.
    candidates: Option<Vec<Subject>>,
}

/// The objects in whose usersets the author can be.
enum Reach {
    Only(BTreeSet<Object>),
    Unknown,
}

impl<'a> Prefilter<'a> {
    pub(super) fn new(effects: &'a [Effect]) -> Self {
        Self { effects, holders: BTreeMap::new(), reach: None }
    }

    /// Returns whether the relationship must be searched.
    pub(super) fn passes<S: Holdings>(
        &mut self,
        search: &mut GroupSearch<'_, S>,
        relationship: &Relationship,
    ) -> Read<bool> {
        let Relationship { resource, relation, subject } = relationship;
        let who = search.person.who;
        let arrows = search.arrows(relation);
        let has_arrow = !matches!(*arrows, Arrows::None);
        let through = match subject {
            Subject::Object(object) if object == who => None,
            Subject::Wildcard(object_type) if *object_type == who.object_type => None,
            Subject::Object(object) if has_arrow => Some(object),
            Subject::Userset { object, .. } => Some(object),
            Subject::Object(_) | Subject::Wildcard(_) => return Ok(false),
        };

        let rows_max = self.effects.len() / EFFECTS_PER_ROW;
        let holders = match self.holders.entry(resource.object_type.clone()) {
            Entry::Occupied(holders) => holders.into_mut(),
            Entry::Vacant(holders) => holders.insert(Holders::of(search, &resource.object_type, rows_max)?),
        };
        if holders.candidates.as_ref().is_some_and(Vec::is_empty) {
            return Ok(false);
        }

        if through.is_some() && self.reach.is_none() {
            // This test must not cost more than the next one, which evaluates each candidate.
            let max = holders.candidates.as_ref().map_or(rows_max, Vec::len);
            self.reach = Some(Reach::of(search, REACH_MIN + max)?);
        }
        if let (Some(through), Some(Reach::Only(objects))) = (through, &self.reach) {
            let is_reached = match *arrows {
                Arrows::None | Arrows::To(_) => objects.contains(through),
                Arrows::Complex => objects.iter().any(|object| holders.types.contains(&object.object_type)),
            };
            if !is_reached {
                return Ok(false);
            }
        }

        if let Some(candidates) = holders.candidates.take()
            && !has_joined_any(search, &candidates, self.effects)?
        {
            holders.candidates = Some(Vec::new());
            return Ok(false);
        }

        // Without an arrow, the search of a nested group usually ends sooner than this test.
        if through.is_some() && !has_arrow {
            return Ok(true);
        }
        Ok(!is_isolated(search, resource)?)
    }
}

impl Holders {
    fn of<S: Holdings>(search: &GroupSearch<'_, S>, resource_type: &TypeName, max: usize) -> Read<Self> {
        let types = search.schema.as_ref().map_or_default(|schema| types_above(schema, resource_type));
        let mut prefixes: BTreeSet<String> = types.iter().map(|name| format!("{name}:")).collect();
        if prefixes.is_empty() {
            prefixes.insert(String::new());
        }
        let mut holders = search.person.after.holders_of(search.tenant, &prefixes, max + 1)?;
        let is_complete = holders.len() <= max;
        holders.retain(|holder| matches!(holder, Subject::Userset { .. }));
        Ok(Self { types, candidates: is_complete.then(|| holders.into_iter().collect()) })
    }
}

impl Reach {
    /// Follows up to `max` relationships from subject to resource.
    fn of<S: Holdings>(search: &GroupSearch<'_, S>, max: usize) -> Read<Self> {
        let mut permissions = search.schema.iter().flat_map(Schema::definitions).flat_map(Definition::permissions);
        // Anyone may be in such a permission, without any relationship.
        if permissions.any(|permission| permission.expression.names_granted()) {
            return Ok(Self::Unknown);
        }
        let who = search.person.who;
        let mut objects = BTreeSet::from([who.clone()]);
        let mut ahead = vec![SubjectFilter::from(&Subject::Wildcard(who.object_type.clone())), naming(who)];
        objects.extend(search.person.groups.iter().cloned());
        ahead.extend(search.person.groups.iter().map(naming));
        let mut room = max;
        while let Some(subject) = ahead.pop() {
            let above = search.above(subject, room + 1)?;
            let Some(left) = room.checked_sub(above.len()) else { return Ok(Self::Unknown) };
            room = left;
            for (object, _) in above {
                let next = naming(&object);
                if objects.insert(object) {
                    ahead.push(next);
                }
            }
        }
        Ok(Self::Only(objects))
    }
}

/// Returns a type and all that can have it as a subject, however indirectly.
fn types_above(schema: &Schema, object_type: &TypeName) -> BTreeSet<TypeName> {
    let mut resources: BTreeMap<&TypeName, Vec<&TypeName>> = BTreeMap::new();
    for definition in schema.definitions() {
        for allowed in definition.relations().iter().flat_map(|relation| &relation.subjects) {
            resources.entry(&allowed.object_type).or_default().push(definition.name());
        }
    }
    let mut types = BTreeSet::new();
    let mut ahead = vec![object_type];
    while let Some(next) = ahead.pop() {
        types.insert(next.clone());
        ahead.extend(resources.remove(next).unwrap_or_default());
    }
    types
}

#[expect(clippy::wildcard_enum_match_arm, reason = "no other effect writes a relationship")]
fn has_joined_any<S: Holdings>(search: &mut GroupSearch<'_, S>, groups: &[Subject], effects: &[Effect]) -> Read<bool> {
    let mut written = BTreeSet::new();
    for effect in effects {
        match effect {
            Effect::PutRelationship { relationship, .. } => {
                written.insert((&relationship.resource, &relationship.relation));
            }
            Effect::PutTuple { tuple, .. } => {
                written.insert((&tuple.relationship.resource, &tuple.relationship.relation));
            }
            _ => {}
        }
    }
    for group in groups {
        let is_put = matches!(group, Subject::Userset { object, relation } if written.contains(&(object, relation)));
        if search.has_joined(group, is_put)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_isolated<S: Holdings>(search: &GroupSearch<'_, S>, resource: &Object) -> Read<bool> {
    let usersets = BTreeSet::from([format!("{resource}#")]);
    Ok(search.above(naming(resource), 1)?.is_empty()
        && search.person.after.holders_of(search.tenant, &usersets, 1)?.is_empty())
}
