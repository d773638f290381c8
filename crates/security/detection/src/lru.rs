//! State for the most recently seen keys.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;

use portcullis_model::TenantId;

use crate::rule::Who;

/// A bounded map that evicts from the tenant with the most subjects, so that a flood of names hides nothing in other tenants.
#[derive(Debug)]
pub(crate) struct TenantLruMap<T> {
    max: usize,
    len: usize,
    tenants: BTreeMap<TenantId, LruMap<Who, T>>,
    by_len: BTreeSet<(usize, TenantId)>,
    evicted: u64,
}

impl<T: Default> TenantLruMap<T> {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, len: 0, tenants: BTreeMap::new(), by_len: BTreeSet::new(), evicted: 0 }
    }

    pub(crate) fn forget(&mut self, is_gone: &dyn Fn(&Who) -> bool) {
        for (_, tenant) in self.by_len.clone() {
            self.shrink(&tenant, |subjects| subjects.forget(is_gone));
        }
    }

    pub(crate) fn remove(&mut self, who: &Who) -> Option<T> {
        self.shrink(&who.0, |subjects| subjects.remove(who))?
    }

    /// Returns how many values that were still needed have been evicted since the last call.
    pub(crate) fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }

    /// Like [`LruMap::of`]. An eviction is counted if its value `is_needed`.
    pub(crate) fn of(&mut self, who: Who, is_needed: impl FnOnce(&T) -> bool) -> &mut T {
        let tenant = &who.0;
        if self.tenants.get(tenant).is_none_or(|subjects| !subjects.known.contains_key(&who)) {
            if self.len >= self.max
                && let Some((_, largest)) = self.by_len.last().cloned()
                && let Some(value) = self.shrink(&largest, LruMap::evict).flatten()
            {
                self.evicted += u64::from(is_needed(&value));
            }
            let len = self.tenants.get(tenant).map_or(0, |subjects| subjects.known.len());
            self.resize(tenant, len, len + 1);
        }
        self.tenants.entry(tenant.clone()).or_insert_with(|| LruMap::new(usize::MAX)).of(who)
    }

    fn shrink<R>(&mut self, tenant: &TenantId, remove: impl FnOnce(&mut LruMap<Who, T>) -> R) -> Option<R> {
        let subjects = self.tenants.get_mut(tenant)?;
        let before = subjects.known.len();
        let removed = remove(subjects);
        let after = subjects.known.len();
        subjects.known.shrink_to(4 * after);
        self.resize(tenant, before, after);
        Some(removed)
    }

    fn resize(&mut self, tenant: &TenantId, before: usize, after: usize) {
        self.len = self.len + after - before;
        self.by_len.remove(&(before, tenant.clone()));
        if after == 0 {
            self.tenants.remove(tenant);
        } else {
            self.by_len.insert((after, tenant.clone()));
        }
    }
}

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
        } else if self.known.len() >= self.max {
            self.evict();
        }
        self.by_last_use.insert(self.tick, who.clone());
        let known = self.known.entry(who).or_default();
        known.0 = self.tick;
        &mut known.1
    }

    fn evict(&mut self) -> Option<T> {
        let (_, oldest) = self.by_last_use.pop_first()?;
        self.known.remove(&oldest).map(|(_, value)| value)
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
