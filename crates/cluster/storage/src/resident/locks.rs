//! A tenant's locks.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_eval::{Bounds, LockHandle, LockRow, LockedUsersets, NodeKey, ObjectKey, TypeKey};
use portcullis_machine::LockSet;
use portcullis_model::{Lock, LockId};

#[derive(Clone, Debug, Default)]
pub(super) struct Locks {
    /// The target of each lock, sorted. A handle is an index into it. Checks search a flat list fastest, and a change copies it in
    /// microseconds.
    targets: Arc<Vec<NodeKey>>,
    /// Each list is in the order of the handles.
    by_target: OrdMap<NodeKey, Vec<Arc<Lock>>>,
    by_id: OrdMap<LockId, NodeKey>,
    /// INVARIANT: it has every userset of `targets`, because checks may ignore a lock that it lacks.
    usersets: Arc<LockedUsersets>,
    /// The same locks as commands read them.
    set: Arc<LockSet>,
}

impl Locks {
    pub(super) fn len(&self) -> usize {
        self.targets.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Lock>> {
        self.by_target.values().flatten()
    }

    pub(super) fn set(&self) -> &Arc<LockSet> {
        &self.set
    }

    pub(super) fn get(&self, handle: LockHandle) -> Option<&Arc<Lock>> {
        let target = *self.targets.get(handle.0 as usize)?;
        self.by_target.get(&target)?.get(handle.0 as usize - self.first_from(target))
    }

    pub(super) fn handle_of(&self, id: &LockId) -> Option<LockHandle> {
        let target = *self.by_id.get(id)?;
        let offset = self.by_target.get(&target)?.iter().position(|lock| lock.id == *id)?;
        Some(handle(self.first_from(target) + offset))
    }

    /// Returns the locks with a target in `first..=last`.
    pub(super) fn between(&self, [first, last]: [NodeKey; 2]) -> impl Iterator<Item = LockRow> {
        let begin = self.first_from(first);
        let found = self.targets[begin..].iter().take_while(move |target| **target <= last);
        found.zip(begin..).map(|(target, at)| LockRow { target: *target, handle: handle(at), certainty: Bounds::YES })
    }

    pub(super) fn usersets(&self) -> impl Iterator<Item = &[NodeKey]> {
        self.usersets.lists()
    }

    /// Whether an object, or one of its usersets, is the target of a lock.
    pub(super) fn targets(&self, object: ObjectKey) -> bool {
        let mut rest = self.targets.as_slice();
        while let Some(&NodeKey { relation, .. }) = rest.first() {
            if rest.binary_search(&NodeKey { relation, object }).is_ok() {
                return true;
            }
            rest = &rest[rest.partition_point(|target| target.relation == relation)..];
        }
        false
    }

    /// Adds a lock with an ID that no other has.
    pub(super) fn put(&mut self, object_type: TypeKey, target: NodeKey, lock: Lock) {
        let (at, lock) = (self.first_from(target), Arc::new(lock));
        Arc::make_mut(&mut self.targets).insert(at, target);
        Arc::make_mut(&mut self.usersets).insert(object_type, target);
        self.by_id.insert(lock.id.clone(), target);
        self.by_target.entry(target).or_default().push(Arc::clone(&lock));
        Arc::make_mut(&mut self.set).insert(lock);
    }

    /// Removes a lock, and returns its target if it existed.
    pub(super) fn delete(&mut self, id: &LockId) -> Option<NodeKey> {
        let target = self.by_id.remove(id)?;
        let on_target = self.by_target.get_mut(&target)?;
        let lock = on_target.remove(on_target.iter().position(|lock| lock.id == *id)?);
        if on_target.is_empty() {
            self.by_target.remove(&target);
        }
        let at = self.first_from(target);
        Arc::make_mut(&mut self.targets).remove(at);
        Arc::make_mut(&mut self.usersets).remove(target);
        Arc::make_mut(&mut self.set).remove(lock);
        Some(target)
    }

    fn first_from(&self, first: NodeKey) -> usize {
        self.targets.partition_point(|target| target.sort_key() < first.sort_key())
    }
}

fn handle(position: usize) -> LockHandle {
    LockHandle(u32::try_from(position).expect("INVARIANT: there is a limit to locks"))
}
