//! Pauses the writes to a namespace in which one has hung, as they do while an admission webhook does not answer.
//!
//! Writes are sequential, so each binding there would otherwise delay all other namespaces by a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::access::Key;
use crate::target::Failure;

/// How long a failed write must have taken to pause its namespace.
const STALL_MIN: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(5);
/// The pause for a binding that has hung itself. It is longer, so that the namespace's other bindings are tried first.
const PAUSE_REPEATED: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Stalls {
    /// When and how the last write hung in each namespace.
    namespaces: BTreeMap<String, (Instant, String)>,
    /// The bindings whose last write hung.
    keys: BTreeSet<Key>,
}

impl Stalls {
    /// Fails if the binding must not be written yet.
    pub(super) fn admit(&self, namespace: &str, key: &Key, now: Instant) -> Result<(), Failure> {
        let pause = if self.keys.contains(key) { PAUSE_REPEATED } else { PAUSE };
        match self.namespaces.get(namespace) {
            Some((at, error)) if now < *at + pause => Err(Failure::Refused(error.clone())),
            Some(_) | None => Ok(()),
        }
    }

    /// Takes note of a write that has just ended.
    pub(super) fn note(&mut self, namespace: &str, key: &Key, began: Instant, result: &Result<(), Failure>) {
        if let Err(Failure::Uncertain(error) | Failure::Unavailable(error)) = result
            && began.elapsed() >= STALL_MIN
        {
            self.namespaces.insert(namespace.to_owned(), (Instant::now(), error.clone()));
            self.keys.insert(key.clone());
        } else {
            self.keys.remove(key);
        }
    }
}
