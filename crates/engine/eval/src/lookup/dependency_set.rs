//! The dependency set of a resource: the data that a check on it may depend on, for any subject and permission.
//!
//! A caller that tracks changes in access need not re-evaluate after every write. Only a limited set of objects is
//! reachable from the resource and from lock targets, through the subjects of relationships and grants. A write about
//! any other object affects no result and cannot add that object to the set.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::ops::Bound;

use foldhash::fast::FixedState;
use portcullis_model::{GrantId, Object, Subject, Timestamp, TypeName};

use crate::budget::{Budget, Error, Meter};
use crate::key::RelationKey;
use crate::snapshot::{NodeKey, ObjectKey, Snapshot};

/// The data that checks on one resource may depend on.
#[derive(Clone, Debug, Default)]
pub struct DependencySet {
    /// Hashes of the object names. There may be very many objects, and a false positive is harmless.
    objects: HashSet<u64, FixedState>,
    /// Hashes of the IDs of the grants on them.
    grants: HashSet<u64, FixedState>,
    types: BTreeSet<TypeName>,
    ends: BTreeSet<Timestamp>,
}

impl DependencySet {
    /// Collects the dependency set of `resource`. `budget` is that of a lookup.
    pub fn of<S: Snapshot>(snapshot: &S, resource: &Object, budget: &Budget<'_>) -> Result<Self, Error> {
        let mut basis = Self::default();
        // The resource may have no stored data yet.
        basis.add(&resource.to_string());
        basis.below(snapshot, snapshot.object(resource), budget)?;
        if snapshot.has_locks() {
            for other in snapshot.for_locks() {
                basis.below(&other, snapshot.object(resource), budget)?;
            }
            let contracts = snapshot.deactivations().filter_map(|who| Some((who, snapshot.contract_end(who)?)));
            let ends: Vec<Timestamp> = contracts.filter(|(who, _)| basis.is_about(who)).map(|(_, end)| end).collect();
            basis.ends.extend(ends);
        }
        Ok(basis)
    }

    /// Returns whether a result may depend on the relationships of `object` or on the grants on it.
    pub fn holds(&self, object: &Object) -> bool {
        self.objects.contains(&hash(&object.to_string()))
    }

    /// Returns whether a result may depend on an active grant.
    pub fn has_grant(&self, grant: &GrantId) -> bool {
        self.grants.contains(&hash(grant.as_str()))
    }

    /// Returns whether a result may concern `subject`, and so depend on its attributes.
    pub fn is_about(&self, subject: &Object) -> bool {
        self.holds(subject) || self.objects.contains(&hash(&Subject::Wildcard(subject.object_type.clone()).to_string()))
    }

    /// Returns the types of all subjects that a result may concern.
    pub fn types(&self) -> &BTreeSet<TypeName> {
        &self.types
    }

    /// Returns the earliest expiry of a relationship, a grant or a contract after the time `after`.
    pub fn next_end(&self, after: Timestamp) -> Option<Timestamp> {
        self.ends.range((Bound::Excluded(after), Bound::Unbounded)).next().copied()
    }

    fn below<S: Snapshot>(
        &mut self,
        snapshot: &S,
        resource: Option<ObjectKey>,
        budget: &Budget<'_>,
    ) -> Result<(), Error> {
        let mut meter = Meter::new(budget);
        let mut reached: HashSet<ObjectKey, FixedState> = resource.into_iter().collect();
        if snapshot.has_locks() {
            reached.extend(snapshot.locks([NodeKey::FIRST, NodeKey::LAST]).map(|row| row.target.object));
        }
        let mut waiting: Vec<ObjectKey> = reached.iter().copied().collect();
        while let Some(object) = waiting.pop() {
            self.add(&snapshot.name(NodeKey::object(object)));
            let mut arrive = |object| {
                if reached.insert(object) {
                    waiting.push(object);
                }
            };
            for relation in relations(snapshot, object) {
                for edge in snapshot.subjects_of(NodeKey { relation, object }) {
                    meter.visit()?;
                    self.ends.extend(edge.qualifier.and_then(|qualifier| snapshot.qualifier(qualifier).expires));
                    arrive(edge.node.object);
                }
            }
            for row in snapshot.grants_on(object) {
                meter.visit()?;
                self.ends.extend(row.end);
                self.grants.insert(hash(snapshot.grant_id(row.handle).as_str()));
                arrive(row.subject.object);
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str) {
        self.objects.insert(hash(name));
        let object_type = name.split_once(':').map_or(name, |(object_type, _)| object_type);
        if !self.types.iter().any(|known| known.as_str() == object_type) {
            self.types.extend(object_type.parse::<TypeName>());
        }
    }
}

fn hash(name: &str) -> u64 {
    FixedState::default().hash_one(name)
}

/// Returns the relations in which an object may have subjects.
fn relations<S: Snapshot>(snapshot: &S, object: ObjectKey) -> impl Iterator<Item = RelationKey> {
    let program = snapshot.program();
    let plain = program.is_none().then_some([RelationKey::PARENT, RelationKey::MEMBER]);
    let named = program.map(|program| program.names_of(snapshot.type_of(object)));
    plain.into_iter().flatten().chain(named.into_iter().flatten())
}
