//! An index of locked usersets, with which a check skips the locks that cannot cover its subject.

use std::collections::BTreeMap;

use crate::key::{RelationKey, TypeKey};
use crate::snapshot::NodeKey;

/// The data behind [`Snapshot::locked_usersets`](crate::Snapshot::locked_usersets). A userset appears once for each of its locks.
#[derive(Clone, Debug, Default)]
pub struct LockedUsersets(BTreeMap<(TypeKey, RelationKey), Vec<NodeKey>>);

impl LockedUsersets {
    /// Adds the target of a lock, if it is a userset.
    pub fn insert(&mut self, object_type: TypeKey, target: NodeKey) {
        if target.relation != RelationKey::NONE {
            let targets = self.0.entry((object_type, target.relation)).or_default();
            targets.insert(targets.partition_point(|known| *known < target), target);
        }
    }

    /// Undoes one [`LockedUsersets::insert`].
    pub fn remove(&mut self, target: NodeKey) {
        self.0.retain(|_, targets| {
            if let Ok(position) = targets.binary_search(&target) {
                targets.remove(position);
            }
            !targets.is_empty()
        });
    }

    #[inline]
    pub fn lists(&self) -> impl Iterator<Item = &[NodeKey]> {
        self.0.values().map(Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::ObjectKey;

    #[test]
    fn a_userset_stays_until_its_last_lock_is_removed() {
        let [one, two, other] = [1, 2, 3].map(|key| NodeKey { relation: RelationKey::MEMBER, object: ObjectKey(key) });
        let mut locked = LockedUsersets::default();
        for (object_type, target) in [(0, two), (1, other), (0, one), (0, two), (0, NodeKey::object(one.object))] {
            locked.insert(TypeKey(object_type), target);
        }
        locked.remove(two);
        assert_eq!(locked.lists().collect::<Vec<_>>(), [vec![one, two], vec![other]]);
        locked.remove(two);
        locked.remove(other);
        assert_eq!(locked.lists().collect::<Vec<_>>(), [vec![one]]);
    }
}
