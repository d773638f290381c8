//! A tenant's locks. Tenants have few and most have none, so they are kept in one flat list.

use std::sync::{Arc, OnceLock};

use portcullis_eval::{Bounds, LockHandle, LockRow, LockedUsersets, NodeKey, ObjectKey, TypeKey};
use portcullis_machine::LockSet;
use portcullis_model::{Lock, LockId};

#[derive(Clone, Debug, Default)]
pub(super) struct Locks {
    /// Sorted by target node. A handle is an index into the list.
    all: Arc<[(NodeKey, Arc<Lock>)]>,
    /// INVARIANT: it has every userset of `all`, because checks may ignore a lock that it lacks.
    usersets: Arc<LockedUsersets>,
    /// The same locks as commands read them. It is built at the first use after a change, and shared by all copies.
    set: Arc<OnceLock<Arc<LockSet>>>,
}

impl Locks {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Lock>> {
        self.all.iter().map(|(_, lock)| lock)
    }

    pub(super) fn set(&self) -> &Arc<LockSet> {
        self.set.get_or_init(|| {
            let mut locks: Vec<&Arc<Lock>> = self.iter().collect();
            locks.sort_by_key(|lock| &lock.id);
            Arc::new(locks.into_iter().map(|lock| Lock::clone(lock)).collect())
        })
    }

    pub(super) fn get(&self, handle: LockHandle) -> Option<&Arc<Lock>> {
        self.all.get(handle.0 as usize).map(|(_, lock)| lock)
    }

    /// Returns the locks with a target in `first..=last`.
    pub(super) fn between(&self, [first, last]: [NodeKey; 2]) -> impl Iterator<Item = LockRow> {
        let begin = self.all.partition_point(|(target, _)| target.sort_key() < first.sort_key());
        let found = self.all[begin..].iter().take_while(move |(target, _)| *target <= last);
        found.zip(begin..).map(|((target, _), position)| LockRow {
            target: *target,
            handle: LockHandle(u32::try_from(position).expect("INVARIANT: there is a limit to locks")),
            certainty: Bounds::YES,
        })
    }

    pub(super) fn usersets(&self) -> impl Iterator<Item = &[NodeKey]> {
        self.usersets.lists()
    }

    /// Whether an object, or one of its usersets, is the target of a lock.
    pub(super) fn targets(&self, object: ObjectKey) -> bool {
        self.all.iter().any(|(target, _)| target.object == object)
    }

    /// Adds a lock with an ID that no other has.
    pub(super) fn put(&mut self, object_type: TypeKey, target: NodeKey, lock: Lock) {
        Arc::make_mut(&mut self.usersets).insert(object_type, target);
        let (before, after) = self.all.split_at(self.all.partition_point(|(known, _)| *known <= target));
        self.all = before.iter().cloned().chain([(target, Arc::new(lock))]).chain(after.iter().cloned()).collect();
        self.set = Arc::default();
    }

    /// Removes a lock, and returns its target if it existed.
    pub(super) fn delete(&mut self, id: &LockId) -> Option<NodeKey> {
        let target = self.all.iter().find(|(_, lock)| lock.id == *id)?.0;
        self.all = self.all.iter().filter(|(_, lock)| lock.id != *id).cloned().collect();
        Arc::make_mut(&mut self.usersets).remove(target);
        self.set = Arc::default();
        Some(target)
    }
}
