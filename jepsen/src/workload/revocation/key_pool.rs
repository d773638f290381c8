//! The pool of keys that readers check.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use crate::workload::revocation::Access;

/// The number of recent keys that readers check.
const RECENT_MAX: usize = 24;
/// The minimum and maximum number of keys kept for later revocation.
const STOCK_MIN: usize = 20;
const STOCK_MAX: usize = 60;
/// The probability that a reader picks a key that is being revoked, if there is one.
const HOT_SHARE: f64 = 0.7;

/// The keys in use.
#[derive(Default)]
pub(super) struct KeyPool(Mutex<Interests>);

#[derive(Default)]
struct Interests {
    recent: VecDeque<Access>,
    /// The keys being revoked, at most one per writer.
    hot: Vec<Access>,
    /// The granted keys that will be revoked later.
    stock: Vec<Access>,
}

impl KeyPool {
    /// Adds a new key.
    pub(super) fn add(&self, access: Access) {
        self.lock().add(access);
    }

    /// Marks a key as being revoked.
    pub(super) fn heat(&self, access: Access) {
        self.lock().hot.push(access);
    }

    /// Marks a key's revocation as finished, and makes the key recent again.
    pub(super) fn cool(&self, access: Access) {
        let mut interests = self.lock();
        interests.hot.retain(|hot| *hot != access);
        interests.add(access);
    }

    /// Keeps a key for later revocation, if there is room.
    pub(super) fn keep(&self, access: Access) -> bool {
        let mut interests = self.lock();
        let has_room = interests.stock.len() < STOCK_MAX;
        if has_room {
            interests.stock.push(access);
        }
        has_room
    }

    /// Removes and returns a kept key to revoke, if enough are kept.
    pub(super) fn take(&self, rng: &mut StdRng) -> Option<Access> {
        let mut interests = self.lock();
        let count = interests.stock.len();
        (count > STOCK_MIN).then(|| interests.stock.swap_remove(rng.random_range(0..count)))
    }

    /// Picks a key to check, favoring those being revoked.
    pub(super) fn choose_hot(&self, rng: &mut StdRng) -> Option<Access> {
        let interests = self.lock();
        if let Some(hot) = interests.hot.iter().copied().choose(rng)
            && rng.random_bool(HOT_SHARE)
        {
            return Some(hot);
        }
        interests.recent.iter().copied().choose(rng)
    }

    /// Picks a key to check that is not being revoked.
    pub(super) fn choose_settled(&self, rng: &mut StdRng) -> Option<Access> {
        let interests = self.lock();
        interests.recent.iter().copied().filter(|recent| !interests.hot.contains(recent)).choose(rng)
    }

    fn lock(&self) -> MutexGuard<'_, Interests> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the board")
    }
}

impl Interests {
    fn add(&mut self, access: Access) {
        self.recent.retain(|recent| *recent != access);
        self.recent.push_back(access);
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;
    use crate::history::Key;

    #[test]
    fn keys_being_revoked_are_favored_or_avoided() {
        let (board, mut rng) = (KeyPool::default(), StdRng::seed_from_u64(1));
        assert_eq!((board.choose_hot(&mut rng), board.choose_settled(&mut rng)), (None, None));
        (0..100).for_each(|key| board.add(Access { key: Key(key) }));
        let hot = Access { key: Key(80) };
        board.heat(hot);
        let asked = (0..1_000).filter(|_| board.choose_hot(&mut rng) == Some(hot)).count();
        assert!((600..800).contains(&asked), "{asked}");
        assert!((0..1_000).all(|_| board.choose_settled(&mut rng).is_some_and(|access| access != hot)));
        board.cool(hot);
        assert!((0..1_000).all(|_| board.choose_hot(&mut rng).is_some_and(|access| access.key.0 >= 76)));
    }

    #[test]
    fn a_kept_key_is_taken_only_once() {
        let (board, mut rng) = (KeyPool::default(), StdRng::seed_from_u64(1));
        assert_eq!(board.take(&mut rng), None);
        let kept = (0..100).filter(|key| board.keep(Access { key: Key(*key) })).count();
        let taken: BTreeSet<u64> = std::iter::from_fn(|| board.take(&mut rng)).map(|access| access.key.0).collect();
        assert_eq!((kept, taken.len()), (STOCK_MAX, STOCK_MAX - STOCK_MIN));
    }
}
