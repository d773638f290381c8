//! State for the most recently seen keys.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// A bounded map that evicts the least recently used key.
#[derive(Debug)]
pub(crate) struct LruMap<K, T> {
    max: usize,
    tick: u64,
    known: HashMap<K, (u64, T)>,
    by_last_use: BTreeMap<u64, K>,
}

impl<K: Clone + Eq + Hash, T: Default> LruMap<K, T> {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, tick: 0, known: HashMap::new(), by_last_use: BTreeMap::new() }
    }

    /// Removes the keys that `is_gone` selects.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&K) -> bool) {
        self.known.retain(|key, _| !is_gone(key));
        self.by_last_use.retain(|_, key| !is_gone(key));
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<T> {
        let (tick, value) = self.known.remove(key)?;
        self.by_last_use.remove(&tick);
        Some(value)
    }

    /// Returns the value for a key, inserting the default if needed, and marks the key as most recently used.
    pub(crate) fn of(&mut self, who: K) -> &mut T {
        self.tick += 1;
        if let Some((before, _)) = self.known.get(&who) {
            self.by_last_use.remove(before);
        } else if self.known.len() >= self.max
            && let Some((_, oldest)) = self.by_last_use.pop_first()
        {
            self.known.remove(&oldest);
        }
        self.by_last_use.insert(self.tick, who.clone());
        let known = self.known.entry(who).or_default();
        known.0 = self.tick;
        &mut known.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_key_is_evicted_first() {
        let mut recent: LruMap<&str, u32> = LruMap::new(2);
        for (who, seen_before) in [("a", 0), ("b", 0), ("a", 1), ("c", 0), ("a", 2), ("b", 0), ("c", 0)] {
            let times = recent.of(who);
            assert_eq!(*times, seen_before, "{who}");
            *times += 1;
            assert_eq!(recent.known.len(), recent.by_last_use.len());
        }
    }
}
