//! The current keys of an issuer.
//!
//! Readers take an immutable snapshot. A changed set starts a new generation, which invalidates tokens cached under
//! older ones. Fetching the same set again does not.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwapOption;
use portcullis_model::Timestamp;

use super::jwks::KeySet;

/// The keys of one issuer, shared between verifiers and the refresher.
#[derive(Debug, Default)]
pub struct Keys {
    current: ArcSwapOption<Snapshot>,
    /// Held while the snapshot is replaced.
    writer: Mutex<()>,
    /// The number of calls of [`Keys::demand`].
    demanded: AtomicU64,
    /// How many of those were made before the last successful fetch began.
    satisfied: AtomicU64,
}

/// A key set and when it was last fetched.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) set: Arc<KeySet>,
    /// Incremented whenever the set changes.
    pub(super) generation: u64,
    fetched: Timestamp,
    /// Whether the set is empty only because the keys were too old.
    pub(super) is_cleared: bool,
}

impl Keys {
    /// Stores a fetched set, and returns whether it differs from the previous one.
    pub fn replace(&self, set: KeySet, now: Timestamp) -> bool {
        self.store(set, now, false)
    }

    /// Asks the refresher for a fetch, because a token names an unknown key. The refresher bounds the rate. Returns a ticket for
    /// [`Keys::is_satisfied`].
    pub fn demand(&self) -> u64 {
        self.demanded.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Returns whether the keys come from a fetch that began after the ticket was issued.
    pub fn is_satisfied(&self, ticket: u64) -> bool {
        self.satisfied.load(Ordering::SeqCst) >= ticket
    }

    /// Returns the last ticket that a fetch has satisfied.
    pub fn last_satisfied(&self) -> u64 {
        self.satisfied.load(Ordering::SeqCst)
    }

    pub(super) fn last_ticket(&self) -> u64 {
        self.demanded.load(Ordering::SeqCst)
    }

    pub(super) fn satisfy(&self, ticket: u64) {
        self.satisfied.fetch_max(ticket, Ordering::SeqCst);
    }

    fn store(&self, set: KeySet, now: Timestamp, is_cleared: bool) -> bool {
        let _writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.current.load_full();
        let (snapshot, changed) = match before {
            Some(before) if *before.set == set => (Snapshot { fetched: now, is_cleared, ..(*before).clone() }, false),
            before => {
                let generation = before.map_or(0, |before| before.generation) + 1;
                (Snapshot { set: Arc::new(set), generation, fetched: now, is_cleared }, true)
            }
        };
        self.current.store(Some(Arc::new(snapshot)));
        changed
    }

    /// Starts with the keys of `other`, and the time at which they were fetched.
    pub(super) fn copy_from(&self, other: &Self) {
        self.current.store(other.current());
    }

    /// Stops trusting all keys until the next successful fetch.
    pub fn clear(&self) {
        if let Some(fetched) = self.fetched() {
            self.store(KeySet::default(), fetched, true);
        }
    }

    /// Returns the time of the last successful fetch, if any.
    pub fn fetched(&self) -> Option<Timestamp> {
        self.current.load().as_ref().map(|current| current.fetched)
    }

    pub(super) fn current(&self) -> Option<Arc<Snapshot>> {
        self.current.load_full()
    }

    pub(super) fn generation(&self) -> Option<u64> {
        self.current.load().as_ref().map(|current| current.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

    fn set(id: &str) -> KeySet {
        KeySet::parse(ONE.replace("{\"kty", &format!("{{\"kid\":\"{id}\",\"kty")).as_bytes()).unwrap()
    }

    #[test]
    fn a_changed_set_starts_a_new_generation() {
        let keys = Keys::default();
        assert_eq!((keys.generation(), keys.fetched()), (None, None));
        for (id, time, changed, generation) in
            [("a", 1, true, 1), ("a", 2, false, 1), ("b", 3, true, 2), ("a", 4, true, 3)]
        {
            assert_eq!(keys.replace(set(id), Timestamp(time)), changed);
            assert_eq!((keys.generation(), keys.fetched()), (Some(generation), Some(Timestamp(time))));
        }
    }
}
