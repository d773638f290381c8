//! The order in which access is removed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::access::Key;
use crate::target::Failure;

/// The access that is due for removal. The newest comes first, so that an urgent revocation overtakes a mass removal.
#[derive(Default)]
pub(super) struct Removals {
    due: BTreeMap<Key, Priority>,
    /// The last refusal, while any refused access is left.
    refusal: Option<Failure>,
    round: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// The round in which it became due, and its position among the grants that had ended last.
    Waiting(Reverse<u64>, usize),
    /// The round in which the target last refused it.
    Refused(u64),
}

impl Removals {
    /// Starts a round, and returns the `stale` keys in order. `ended` holds hashes of grants, newest first.
    pub(super) fn order(&mut self, stale: impl Iterator<Item = Key>, ended: &[String]) -> Vec<Key> {
        self.round += 1;
        let priority = |key: &Key| {
            let position = || ended.iter().position(|hash| hash == key.grant_hash()).unwrap_or(usize::MAX);
            self.due.get(key).copied().unwrap_or_else(|| Priority::Waiting(Reverse(self.round), position()))
        };
        let mut ordered: Vec<(Priority, Key)> = stale.map(|key| (priority(&key), key)).collect();
        ordered.sort_unstable();
        self.due = ordered.iter().map(|(priority, key)| (key.clone(), *priority)).collect();
        ordered.into_iter().map(|(_, key)| key).collect()
    }

    pub(super) fn note_removed(&mut self, key: &Key) {
        self.due.remove(key);
    }

    pub(super) fn note_refused(&mut self, key: Key, failure: Failure) {
        self.due.insert(key, Priority::Refused(self.round));
        self.refusal = Some(failure);
    }

    /// Returns whether any access has not been attempted yet.
    pub(super) fn has_waiting(&self) -> bool {
        self.due.values().any(|priority| matches!(priority, Priority::Waiting(..)))
    }

    pub(super) fn refusal(&self) -> Option<Failure> {
        let refusal = self.refusal.as_ref()?;
        let is_any_refused = self.due.values().any(|priority| matches!(priority, Priority::Refused(_)));
        if is_any_refused { Some(refusal.clone()) } else { None }
    }
}
