//! A tenant's locks, indexed so that a command does not pay for those that cannot concern it. Copies share their contents.

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use portcullis_model::{Lock, LockId, RelationName, Subject, TenantId, TypeName, limit};

use crate::idp::is_signal_lock;
use crate::old_rules;

/// The locks that operators may hold in a tenant other than `system`, which every shard copies.
const MANY_LOCKS_MAX: usize = 100_000;

/// Every list that it returns is in the order of the IDs.
#[derive(Clone, Debug, Default)]
pub struct LockSet {
    all: OrdSet<Entry>,
    by_target: OrdMap<Subject, Vec<Entry>>,
    by_kind: OrdMap<TargetKind, LocksOfKind>,
    signals: usize,
}

/// The type of a target, and its relation if it is a userset.
type TargetKind = (TypeName, Option<RelationName>);

#[derive(Clone, Debug, Default)]
pub(crate) struct LocksOfKind(OrdSet<Entry>);

/// A restore considers the locks of several revisions at once, in which one ID may have several targets.
#[derive(Clone, Debug)]
struct Entry(Arc<Lock>);

impl LockSet {
    pub fn insert(&mut self, lock: Arc<Lock>) {
        let entry = Entry(lock);
        if self.all.contains(&entry) {
            return;
        }
        let target = entry.0.target.as_subject();
        self.signals += usize::from(is_signal_lock(&entry.0.id));
        self.by_kind.entry(kind_of(target)).or_default().0.insert(entry.clone());
        let on_target = self.by_target.entry(target.clone()).or_default();
        on_target.insert(on_target.partition_point(|known| *known < entry), entry.clone());
        self.all.insert(entry);
    }

    pub fn remove(&mut self, lock: Arc<Lock>) {
        let entry = Entry(lock);
        if self.all.remove(&entry).is_none() {
            return;
        }
        let target = entry.0.target.as_subject();
        self.signals -= usize::from(is_signal_lock(&entry.0.id));
        let of_kind = self.by_kind.entry(kind_of(target)).or_default();
        of_kind.0.remove(&entry);
        if of_kind.0.is_empty() {
            self.by_kind.remove(&kind_of(target));
        }
        let on_target = self.by_target.entry(target.clone()).or_default();
        on_target.retain(|known| *known != entry);
        if on_target.is_empty() {
            self.by_target.remove(target);
        }
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Lock> {
        self.all.iter().map(|entry| &*entry.0)
    }

    /// Returns the first lock for each kind of target, such as `user` or `group#member`. They are in the order of the kinds.
    pub fn one_of_each_kind(&self) -> impl Iterator<Item = &Lock> {
        self.kinds().filter_map(|locks| locks.iter().next())
    }

    /// Returns the number of locks that no security event has added.
    pub(crate) fn of_operators(&self) -> usize {
        self.len() - self.signals
    }

    pub(crate) fn on<'l>(&'l self, target: &Subject) -> impl Iterator<Item = &'l Lock> + use<'l> {
        self.by_target.get(target).into_iter().flatten().map(|entry| &*entry.0)
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = &LocksOfKind> {
        self.by_kind.values()
    }

    /// Returns each kind of locked userset, with its locks.
    pub(crate) fn userset_kinds(&self) -> impl Iterator<Item = (&TypeName, &RelationName, &LocksOfKind)> {
        self.by_kind.iter().filter_map(|((of, relation), locks)| Some((of, relation.as_ref()?, locks)))
    }

    pub(crate) fn first_on_object(&self) -> Option<&Lock> {
        let on_objects = self.one_of_each_kind().filter(|lock| matches!(lock.target.as_subject(), Subject::Object(_)));
        on_objects.min_by_key(|lock| &lock.id)
    }
}

impl LocksOfKind {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lock> {
        self.0.iter().map(|entry| &*entry.0)
    }
}

/// Returns how many locks the operators of a tenant may hold.
pub(crate) fn locks_max(version: u32, tenant: &TenantId) -> usize {
    if version >= old_rules::MANY_LOCKS && *tenant != TenantId::system() { MANY_LOCKS_MAX } else { limit::LOCKS_MAX }
}

fn kind_of(target: &Subject) -> TargetKind {
    match target {
        Subject::Object(object) => (object.object_type.clone(), None),
        Subject::Wildcard(of) => (of.clone(), None),
        Subject::Userset { object, relation } => (object.object_type.clone(), Some(relation.clone())),
    }
}

/// Returns what orders the locks of a set.
pub(crate) fn order_of(lock: &Lock) -> (&LockId, &Subject) {
    (&lock.id, lock.target.as_subject())
}

impl FromIterator<Lock> for LockSet {
    fn from_iter<I: IntoIterator<Item = Lock>>(locks: I) -> Self {
        let mut set = Self::default();
        locks.into_iter().for_each(|lock| set.insert(Arc::new(lock)));
        set
    }
}

impl PartialEq for LockSet {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for LockSet {}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        order_of(&self.0).cmp(&order_of(&other.0))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}
