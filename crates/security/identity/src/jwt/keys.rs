//! The current keys of an issuer.
//!
//! Readers take an immutable snapshot. A changed set starts a new generation, which invalidates tokens cached under
//! older ones. Fetching the same set again does not.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use portcullis_model::Timestamp;

use super::jwks::KeySet;

/// The minimum interval between fetches triggered by unknown keys.
const REFETCH_INTERVAL: Duration = Duration::from_secs(30);

/// The keys of one issuer, shared between verifiers and the refresher.
#[derive(Debug)]
pub struct Keys {
    current: ArcSwapOption<Snapshot>,
    refetch: Mutex<Refetch>,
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

/// Rate-limits fetches triggered by unknown keys to one per interval, because anyone can invent a key ID.
#[derive(Clone, Copy, Debug)]
pub struct Refetch {
    interval: Duration,
    last: Option<Timestamp>,
    requested: bool,
}

impl Keys {
    pub fn new() -> Self {
        let refetch = Mutex::new(Refetch::new(REFETCH_INTERVAL));
        Self { current: ArcSwapOption::empty(), refetch, demanded: AtomicU64::new(0), satisfied: AtomicU64::new(0) }
    }

    /// Stores a fetched set, and returns whether it differs from the previous one.
    pub fn replace(&self, set: KeySet, now: Timestamp) -> bool {
        self.store(set, now, false)
    }

    /// Asks the refresher to fetch at its next step, which bounds the rate of fetches. Returns a ticket for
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
        // The lock also serializes writers.
        let _refetch = self.refetch();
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

    /// Returns and clears the pending request for an immediate fetch.
    pub fn take_refetch(&self) -> bool {
        self.refetch().take()
    }

    pub(super) fn current(&self) -> Option<Arc<Snapshot>> {
        self.current.load_full()
    }

    pub(super) fn generation(&self) -> Option<u64> {
        self.current.load().as_ref().map(|current| current.generation)
    }

    /// Records a lookup of a key that is not in the set.
    pub(super) fn missed(&self, now: Timestamp) {
        self.refetch().ask(now);
    }

    fn refetch(&self) -> MutexGuard<'_, Refetch> {
        // Poisoning is ignored because the state is always consistent.
        self.refetch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Keys {
    fn default() -> Self {
        Self::new()
    }
}

impl Refetch {
    pub fn new(interval: Duration) -> Self {
        Self { interval, last: None, requested: false }
    }

    /// Requests a fetch, and returns whether the rate limit allows it.
    pub fn ask(&mut self, now: Timestamp) -> bool {
        let interval = u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX);
        // If the clock was set back, do not wait for it to catch up.
        let granted = self.last.is_none_or(|last| now < last || now >= last.plus_ms(interval));
        if granted {
            *self = Self { last: Some(now), requested: true, ..*self };
        }
        granted
    }

    /// Returns and clears the pending request.
    pub fn take(&mut self) -> bool {
        std::mem::take(&mut self.requested)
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
        let keys = Keys::new();
        assert_eq!((keys.generation(), keys.fetched()), (None, None));
        for (id, time, changed, generation) in
            [("a", 1, true, 1), ("a", 2, false, 1), ("b", 3, true, 2), ("a", 4, true, 3)]
        {
            assert_eq!(keys.replace(set(id), Timestamp(time)), changed);
            assert_eq!((keys.generation(), keys.fetched()), (Some(generation), Some(Timestamp(time))));
        }
    }

    #[test]
    fn unknown_keys_trigger_at_most_one_fetch_per_interval() {
        let mut refetch = Refetch::new(Duration::from_secs(30));
        assert!(!refetch.take());
        for (now, granted) in [
            (100_000, true),
            (100_000, false),
            (129_999, false),
            (130_000, true),
            (159_999, false),
            (5, true),
            (6, false),
        ] {
            assert_eq!(refetch.ask(Timestamp(now)), granted, "at {now}");
            assert_eq!(refetch.take(), granted);
            assert!(!refetch.take());
        }
    }
}
