//! A hash index from names to positions in a list.
//!
//! The index stores only hashes and positions, in small flat buckets. The names stay in the list, where the caller
//! compares them. An entry therefore costs ten bytes, and an update copies a bucket without reading any name.
//!
//! The table grows one bucket at a time (linear hashing). Each new bucket splits one existing bucket, so no update
//! moves more than two buckets.

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use foldhash::fast::FixedState;

use super::prefetch::prefetch;
use super::vector::Vector;

/// The average number of entries per bucket.
const LOAD: usize = 16;
/// The overhead of a bucket beyond its entries.
const BUCKET_BYTES: usize = 48;

/// The hash of a name. Collisions are rare but possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hash(pub(super) u32);

impl Hash {
    pub(super) fn of(name: &str) -> Self {
        Self::folded(FixedState::default().hash_one(name))
    }

    /// Hashes a name together with its kind, because the same name may exist for every kind.
    pub(super) fn of_kind(kind: u32, name: &str) -> Self {
        let mut hasher = FixedState::default().build_hasher();
        hasher.write_u32(kind);
        hasher.write(name.as_bytes());
        Self::folded(hasher.finish())
    }

    #[expect(clippy::cast_possible_truncation, reason = "both halves are folded into the result")]
    fn folded(hash: u64) -> Self {
        Self((hash ^ (hash >> 32)) as u32)
    }
}

/// List positions, indexed by the hash of their names.
#[derive(Clone, Debug, Default)]
pub(super) struct HashIndex {
    buckets: Vector<Arc<[Entry]>>,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    hash: Hash,
    position: u32,
}

impl HashIndex {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.len * size_of::<Entry>() + self.buckets.len() * BUCKET_BYTES
    }

    /// Returns the position of a name. `is_it` checks whether the name at a candidate position matches.
    pub(super) fn find(&self, hash: Hash, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        let bucket = self.buckets.get(self.bucket_of(hash))?;
        bucket.iter().filter(|entry| entry.hash == hash).map(|entry| entry.position).find(|position| is_it(*position))
    }

    /// Prefetches the buckets of `hashes`, and returns the first position of each hash that has one.
    pub(super) fn prefetch(&self, hashes: &[Hash]) -> Vec<u32> {
        let bucket = |hash: &Hash| self.buckets.get(self.bucket_of(*hash)).map_or(&[][..], |bucket| bucket);
        let buckets: Vec<_> = hashes.iter().map(bucket).collect();
        prefetch(&buckets);
        let first = |(bucket, hash): (&[Entry], &Hash)| Some(bucket.iter().find(|entry| entry.hash == *hash)?.position);
        let mut positions = Vec::with_capacity(hashes.len());
        positions.extend(buckets.into_iter().zip(hashes).filter_map(first));
        positions
    }

    /// Adds the position of a name that is not yet indexed.
    pub(super) fn add(&mut self, hash: Hash, position: u32) {
        if self.len >= self.buckets.len() * LOAD {
            self.grow();
        }
        let added = [Entry { hash, position }];
        self.buckets.replace(self.bucket_of(hash), |bucket| *bucket = bucket.iter().chain(&added).copied().collect());
        self.len += 1;
    }

    /// Removes a position that was added.
    pub(super) fn remove(&mut self, hash: Hash, position: u32) {
        let taken = Entry { hash, position };
        self.buckets.replace(self.bucket_of(hash), |bucket| {
            let others: Arc<[Entry]> = bucket.iter().copied().filter(|entry| *entry != taken).collect();
            assert!(others.len() + 1 == bucket.len(), "INVARIANT: a removed entry was added exactly once");
            *bucket = others;
        });
        self.len -= 1;
    }

    /// Returns the bucket for a hash, using enough low bits to address all buckets, or one bit fewer if that bucket
    /// does not exist yet.
    fn bucket_of(&self, hash: Hash) -> usize {
        let all = self.buckets.len();
        let hash = hash.0 as usize;
        let mask = all.next_power_of_two() - 1;
        let bucket = hash & mask;
        if bucket < all { bucket } else { bucket & (mask >> 1) }
    }

    /// Adds a bucket by splitting an existing one on the next hash bit.
    fn grow(&mut self) {
        let added = self.buckets.len();
        self.buckets.push(Arc::new([]));
        let Some(bit) = added.checked_ilog2() else { return };
        let shared = added - (1 << bit);
        let all = self.buckets.replace(shared, |bucket| std::mem::replace(bucket, Arc::new([])));
        let (moved, kept): (Vec<Entry>, Vec<Entry>) = all.iter().partition(|entry| self.bucket_of(entry.hash) == added);
        self.buckets.replace(shared, |bucket| *bucket = kept.into());
        self.buckets.replace(added, |bucket| *bucket = moved.into());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rng::{self, TestRng};

    #[test]
    fn colliding_names_are_distinguished() {
        let names = ["a", "b", "c"];
        let (mut table, same) = (HashIndex::default(), Hash(7));
        let find = |table: &HashIndex, name: &str| {
            table.find(same, |position| names[usize::try_from(position).unwrap()] == name)
        };
        for position in 0..3 {
            table.add(same, position);
        }
        table.add(Hash(8), 9);
        let older = table.clone();
        assert_eq!(names.map(|name| find(&table, name)), [Some(0), Some(1), Some(2)]);
        table.remove(same, 1);
        assert_eq!(names.map(|name| find(&table, name)), [Some(0), None, Some(2)]);
        table.remove(same, 0);
        assert_eq!((names.map(|name| find(&table, name)), table.len()), ([None, None, Some(2)], 2));
        table.remove(same, 2);
        table.add(same, 1);
        assert_eq!(names.map(|name| find(&table, name)), [None, Some(1), None]);
        assert_eq!((names.map(|name| find(&older, name)), older.len()), ([Some(0), Some(1), Some(2)], 4));
        assert_eq!(table.find(Hash(8), |position| position == 9), Some(9));
        assert_eq!(table.find(Hash(9), |_| true), None);
    }

    /// Set `HASH_INDEX_SEED` to run other sequences.
    #[test]
    fn index_matches_a_plain_map_and_old_versions_are_immutable() {
        for seed in rng::seeds("HASH_INDEX_SEED", 4) {
            println!("replay with HASH_INDEX_SEED={seed}");
            let (mut rng, mut table, mut plain) = (TestRng(seed), HashIndex::default(), BTreeMap::new());
            let mut kept = Vec::new();
            for step in 0..6_000_u32 {
                let name = rng.below(4_000);
                let hash = Hash::of_kind(0, &name.to_string());
                match plain.get(&name).copied() {
                    Some((_, position)) if rng.below(3) == 0 => {
                        table.remove(hash, position);
                        plain.remove(&name);
                    }
                    Some(_) => {}
                    None => {
                        table.add(hash, step);
                        plain.insert(name, (hash, step));
                    }
                }
                if step % 1_500 == 1_499 {
                    kept.push((table.clone(), plain.clone()));
                }
            }
            for (table, plain) in kept {
                assert_eq!(table.len(), plain.len());
                let max = table.buckets.get(0).map_or(0, |bucket| bucket.len());
                assert!(table.buckets.len() > 50 && max < 10 * LOAD, "{} buckets, {max}", table.buckets.len());
                for (hash, position) in plain.values() {
                    assert_eq!(table.find(*hash, |found| found == *position), Some(*position));
                    assert_eq!(table.find(*hash, |_| false), None);
                }
            }
        }
    }
}
