//! A cache of verified tokens. Verifying a signature takes many times as long as a lookup.
//!
//! Tokens are keyed by their SHA-256, so that memory use does not depend on their length and they cannot be read from
//! memory. An entry records that the signature and claims were valid under one generation of the issuer's keys; the
//! validity period is checked on every lookup. Eviction uses the CLOCK (second chance) algorithm.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::fast::FixedState;

use super::claims::Lifetime;
use crate::Identity;

/// The number of separately locked shards, which reduces contention. A power of two.
const SHARDS: usize = 16;

/// The SHA-256 of a token.
pub(super) type TokenDigest = [u8; 32];

#[derive(Clone, Debug)]
pub(super) struct Verified {
    pub(super) identity: Arc<Identity>,
    pub(super) lifetime: Lifetime,
    /// The index of the token's issuer.
    pub(super) issuer: usize,
    /// The generation of the issuer's keys.
    pub(super) generation: u64,
}

#[derive(Debug)]
pub(super) struct Cache {
    shards: Vec<Mutex<Shard>>,
}

#[derive(Debug)]
struct Shard {
    capacity: usize,
    /// INVARIANT: maps exactly the digests in `slots` to their indexes. It is never iterated.
    positions: HashMap<TokenDigest, usize, FixedState>,
    slots: Vec<Slot>,
    /// The clock hand: the next slot to consider for eviction.
    hand: usize,
}

#[derive(Debug)]
struct Slot {
    digest: TokenDigest,
    verified: Verified,
    /// Whether the entry was read since the hand last passed it.
    used: bool,
}

impl Cache {
    /// Creates a cache for `tokens` entries, rounded up to a multiple of the shard count. 0 disables it.
    pub(super) fn new(tokens: usize) -> Self {
        let capacity = tokens.div_ceil(SHARDS);
        let shard = || Shard { capacity, positions: HashMap::default(), slots: Vec::new(), hand: 0 };
        Self { shards: (0..SHARDS).map(|_| Mutex::new(shard())).collect() }
    }

    pub(super) fn get(&self, digest: &TokenDigest) -> Option<Verified> {
        self.shard(digest).get(digest)
    }

    pub(super) fn insert(&self, digest: TokenDigest, verified: Verified) {
        self.shard(&digest).insert(digest, verified);
    }

    pub(super) fn tokens(&self) -> usize {
        self.shards.iter().map(|shard| locked(shard).slots.len()).sum()
    }

    fn shard(&self, digest: &TokenDigest) -> MutexGuard<'_, Shard> {
        // Use a byte other than the leading ones, which the map's hash starts with.
        locked(&self.shards[usize::from(digest[31]) % SHARDS])
    }
}

/// Locks a shard, ignoring poisoning: a panic under the lock at worst loses an entry.
fn locked(shard: &Mutex<Shard>) -> MutexGuard<'_, Shard> {
    shard.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shard {
    fn get(&mut self, digest: &TokenDigest) -> Option<Verified> {
        let slot = &mut self.slots[*self.positions.get(digest)?];
        slot.used = true;
        Some(slot.verified.clone())
    }

    fn insert(&mut self, digest: TokenDigest, verified: Verified) {
        let slot = Slot { digest, verified, used: false };
        if let Some(position) = self.positions.get(&digest) {
            self.slots[*position] = slot;
        } else if self.slots.len() < self.capacity {
            self.positions.insert(digest, self.slots.len());
            self.slots.push(slot);
        } else if let Some(position) = self.room() {
            self.positions.remove(&self.slots[position].digest);
            self.positions.insert(digest, position);
            self.slots[position] = slot;
        }
    }

    /// Returns the slot to evict. The loop terminates because it clears `used` on every slot that it passes.
    fn room(&mut self) -> Option<usize> {
        loop {
            let position = self.hand;
            let slot = self.slots.get_mut(position)?;
            self.hand = (position + 1) % self.capacity;
            if !std::mem::take(&mut slot.used) {
                return Some(position);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::{Context, Timestamp};

    use super::*;
    use crate::Method;

    fn verified(generation: u64) -> Verified {
        let identity = Identity {
            subject: "user:alice".parse().unwrap(),
            groups: Vec::new(),
            context: Context::default(),
            method: Method::Jwt { issuer: "https://example.org".into() },
            issued_at: None,
            presenter: crate::Presenter::Subject,
            expires: None,
        };
        Verified { identity: Arc::new(identity), lifetime: Lifetime::until(Timestamp(9)), issuer: 0, generation }
    }

    /// Returns a digest in a fixed shard.
    fn digest(number: u32) -> TokenDigest {
        let mut digest = [0; 32];
        digest[..4].copy_from_slice(&number.to_le_bytes());
        digest
    }

    #[test]
    fn memory_is_bounded_and_recently_used_tokens_stay() {
        let cache = Cache::new(4 * SHARDS);
        for number in 0..1_000 {
            cache.insert(digest(number), verified(u64::from(number)));
            assert!(cache.get(&digest(0)).is_some(), "after {number}");
            assert!(cache.tokens() <= 4);
        }
        assert_eq!(cache.get(&digest(999)).unwrap().generation, 999);
        let shard = cache.shard(&digest(0));
        assert!(shard.slots.iter().enumerate().all(|(position, slot)| shard.positions[&slot.digest] == position));
        assert_eq!((shard.slots.len(), shard.positions.len()), (4, 4));
    }

    #[test]
    fn a_reverified_token_replaces_its_entry() {
        let cache = Cache::new(1);
        for generation in 0..3 {
            cache.insert(digest(7), verified(generation));
            assert_eq!(cache.get(&digest(7)).unwrap().generation, generation);
            assert_eq!(cache.tokens(), 1);
        }
    }

    #[test]
    fn a_cache_of_size_zero_holds_nothing() {
        let cache = Cache::new(0);
        cache.insert(digest(7), verified(1));
        assert!(cache.get(&digest(7)).is_none());
        assert_eq!(cache.tokens(), 0);
    }
}
