//! Pauses the writes to a namespace in which one has hung, as they do while an admission webhook does not answer.
//!
//! Writes are sequential, so each binding there would otherwise delay all other namespaces by a timeout.

use std::collections::BTreeMap;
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
    /// When and how a write last hung in each namespace.
    namespaces: BTreeMap<String, (Instant, String)>,
    /// When each binding's last write hung, if it did.
    keys: BTreeMap<Key, Instant>,
}

/// For each namespace, the pending binding that hung longest ago.
pub(super) struct Turns(BTreeMap<String, Key>);

impl Stalls {
    /// Chooses among the pending bindings, which are given with their namespaces.
    pub(super) fn turns<'a>(&self, pending: impl Iterator<Item = (&'a str, &'a Key)>) -> Turns {
        let mut hung: Vec<_> =
            pending.filter_map(|(namespace, key)| Some((self.keys.get(key)?, namespace, key))).collect();
        hung.sort_unstable();
        let mut turns = BTreeMap::new();
        for (_, namespace, key) in hung {
            turns.entry(namespace.to_owned()).or_insert_with(|| key.clone());
        }
        Turns(turns)
    }

    /// Fails if another binding that has hung goes first. One that always hangs would otherwise pause its namespace for ever.
    pub(super) fn await_turn(&self, turns: &Turns, namespace: &str, key: &Key) -> Result<(), Failure> {
        let is_behind = self.keys.contains_key(key) && turns.0.get(namespace).is_some_and(|next| next != key);
        match self.namespaces.get(namespace) {
            Some((_, error)) if is_behind => Err(Failure::Refused(error.clone())),
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if the binding must not be written yet.
    pub(super) fn admit(&self, namespace: &str, key: &Key, now: Instant) -> Result<(), Failure> {
        let pause = if self.keys.contains_key(key) { PAUSE_REPEATED } else { PAUSE };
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
            self.keys.insert(key.clone(), Instant::now());
        } else {
            self.keys.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binding_that_hung_longest_ago_goes_first_in_each_namespace() {
        let [a, b, c, other] =
            ["a", "b", "c", "d"].map(|digit| Key::parse(&format!("e{}", digit.repeat(Key::CHARS - 1))).unwrap());
        let pending = [("first", &a), ("first", &b), ("second", &c)];
        let began = Instant::now().checked_sub(STALL_MIN).unwrap();
        let hang = Err(Failure::Uncertain("timeout".to_owned()));
        let mut stalls = Stalls::default();
        for (namespace, key) in pending {
            stalls.note(namespace, key, began, &hang);
        }
        let admitted = |stalls: &Stalls| {
            let turns = stalls.turns(pending.into_iter());
            pending.map(|(namespace, key)| stalls.await_turn(&turns, namespace, key).is_ok())
        };
        assert_eq!(admitted(&stalls), [true, false, true]);
        stalls.note("first", &a, began, &hang);
        stalls.note("first", &other, began, &Ok(()));
        assert_eq!(admitted(&stalls), [false, true, true]);
        stalls.note("first", &b, began, &Ok(()));
        assert_eq!(admitted(&stalls), [true, true, true]);
    }
}
