//! A tenant's locks. Tenants have few and most have none, so they are kept in one flat list.

use std::sync::Arc;

use portcullis_eval::{Bounds, LockHandle, LockRow, NodeKey, ObjectKey};
use portcullis_model::{Lock, LockId};

/// The locks of a tenant, sorted by target node. A handle is an index into the list.
#[derive(Clone, Debug, Default)]
pub(super) struct Locks(Arc<[(NodeKey, Arc<Lock>)]>);

impl Locks {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Lock>> {
        self.0.iter().map(|(_, lock)| lock)
    }

    pub(super) fn get(&self, handle: LockHandle) -> Option<&Arc<Lock>> {
        self.0.get(handle.0 as usize).map(|(_, lock)| lock)
    }

    /// Returns the locks with a target in `first..=last`.
    pub(super) fn between(&self, [first, last]: [NodeKey; 2]) -> impl Iterator<Item = LockRow> {
        let begin = self.0.partition_point(|(target, _)| *target < first);
        let found = self.0[begin..].iter().take_while(move |(target, _)| *target <= last);
        found.zip(begin..).map(|((target, _), position)| LockRow {
            target: *target,
            handle: LockHandle(u32::try_from(position).expect("INVARIANT: there is a limit to locks")),
            certainty: Bounds::YES,
        })
    }

    /// Whether an object, or one of its usersets, is the target of a lock.
    pub(super) fn targets(&self, object: ObjectKey) -> bool {
        self.0.iter().any(|(target, _)| target.object == object)
    }

    /// Adds a lock with an ID that no other has.
    pub(super) fn put(&mut self, target: NodeKey, lock: Lock) {
        let (before, after) = self.0.split_at(self.0.partition_point(|(known, _)| *known <= target));
        self.0 = before.iter().cloned().chain([(target, Arc::new(lock))]).chain(after.iter().cloned()).collect();
    }

    /// Removes a lock, and returns its target if it existed.
    pub(super) fn delete(&mut self, id: &LockId) -> Option<NodeKey> {
        let target = self.0.iter().find(|(_, lock)| lock.id == *id)?.0;
        self.0 = self.0.iter().filter(|(_, lock)| lock.id != *id).cloned().collect();
        Some(target)
    }
}
