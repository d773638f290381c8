//! Maps from nodes to sets, which hold no empty set.

use portcullis_eval::{NodeKey, ObjectKey};

use crate::resident::Map;
use crate::resident::set::{self, Set};

pub(super) trait Key: Copy + Eq + std::hash::Hash {}

impl Key for NodeKey {}
impl Key for ObjectKey {}

/// Adds an item to a node's set; returns whether it is new.
pub(super) fn insert<K: Key, T: Copy + Ord>(sets: &mut Map<K, Set<T>>, node: K, item: T) -> bool {
    if let Some(set) = sets.get_mut(&node) {
        return set.insert(item);
    }
    let mut set = Set::default();
    set.insert(item);
    sets.insert(node, set);
    true
}

/// Removes an item from a node's set, and removes the set if it becomes empty.
pub(super) fn remove<K: Key, T: Copy + Ord>(sets: &mut Map<K, Set<T>>, node: K, item: &T) -> bool {
    let Some(set) = sets.get_mut(&node) else { return false };
    let removed = set.remove(item);
    if set.len() == 0 {
        sets.remove(&node);
    }
    removed
}

pub(super) fn items<K: Key, T: Copy + Ord>(sets: &Map<K, Set<T>>, node: K) -> set::Iter<'_, T> {
    sets.get(&node).map_or_else(set::Iter::empty, Set::iter)
}

pub(super) fn count<K: Key, T: Copy + Ord>(sets: &Map<K, Set<T>>, node: K) -> usize {
    sets.get(&node).map_or(0, Set::len)
}
