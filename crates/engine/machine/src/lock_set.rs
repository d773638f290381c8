//! A tenant's locks, indexed so that a command does not pay for those that cannot concern it.

use std::collections::BTreeMap;
use std::ops::Deref;

use portcullis_model::{Lock, RelationName, Subject, TypeName};

/// It dereferences to the locks, in the order in which they were given.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LockSet {
    all: Vec<Lock>,
    by_target: BTreeMap<Subject, Vec<usize>>,
    by_kind: BTreeMap<TargetKind, Vec<usize>>,
}

/// The type of a target, and its relation if it is a userset.
type TargetKind = (TypeName, Option<RelationName>);

impl LockSet {
    /// Returns one lock for each kind of target, such as `user` or `group#member`.
    pub fn one_of_each_kind(&self) -> impl Iterator<Item = &Lock> {
        self.by_kind.values().filter_map(|positions| self.all.get(*positions.first()?))
    }

    /// Returns the positions of the locks on a target.
    pub(crate) fn positions_of(&self, target: &Subject) -> &[usize] {
        self.by_target.get(target).map_or(&[], Vec::as_slice)
    }

    /// Returns each kind of locked userset, with the positions of its locks.
    pub(crate) fn userset_kinds(&self) -> impl Iterator<Item = (&TypeName, &RelationName, &[usize])> {
        let kinds = self.by_kind.iter();
        kinds.filter_map(|((of, relation), positions)| Some((of, relation.as_ref()?, positions.as_slice())))
    }
}

impl FromIterator<Lock> for LockSet {
    fn from_iter<I: IntoIterator<Item = Lock>>(locks: I) -> Self {
        let mut set = Self::default();
        for (position, lock) in locks.into_iter().enumerate() {
            let target = lock.target.as_subject();
            let kind = match target {
                Subject::Object(object) => (object.object_type.clone(), None),
                Subject::Wildcard(of) => (of.clone(), None),
                Subject::Userset { object, relation } => (object.object_type.clone(), Some(relation.clone())),
            };
            set.by_kind.entry(kind).or_default().push(position);
            set.by_target.entry(target.clone()).or_default().push(position);
            set.all.push(lock);
        }
        set
    }
}

impl Deref for LockSet {
    type Target = [Lock];

    fn deref(&self) -> &[Lock] {
        &self.all
    }
}
