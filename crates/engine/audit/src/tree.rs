//! The RFC 9162 Merkle tree: a leaf is hashed with the prefix byte 0, an inner node with the prefix byte 1.
//!
//! The hash of every complete subtree is stored at a position derived from its level and index, so appending a leaf
//! costs two hashes on average and a proof costs a few reads. `tlog_tiles` builds and verifies the proofs.

use std::cell::Cell;

use data_encoding::HEXLOWER;
use tlog_tiles::tlog;

/// A SHA-256 hash.
pub type Hash = [u8; 32];

/// Formats a hash in hexadecimal.
pub fn hex(hash: &[u8]) -> String {
    HEXLOWER.encode(hash)
}

/// Returns the SHA-256 of the concatenated parts. Every write hashes several rows, and `ring` is faster than `sha2` on processors
/// without SHA instructions.
pub fn sha256(parts: &[&[u8]]) -> Hash {
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    for part in parts {
        context.update(part);
    }
    context.finish().as_ref().try_into().expect("INVARIANT: SHA-256 has 32 bytes")
}

pub fn leaf_hash(leaf: &[u8]) -> Hash {
    sha256(&[&[0], leaf])
}

/// Returns the hashes to store for a new leaf, each with its position. `size` is the previous number of leaves, and
/// `kept` reads a stored hash.
pub fn append<E>(size: u64, leaf: Hash, kept: impl Fn(u64) -> Result<Hash, E>) -> Result<Vec<(u64, Hash)>, E> {
    let hashes = reading(kept, |kept| tlog::stored_hashes_for_record_hash(size, tlog::Hash(leaf), kept))?;
    Ok((stored(size)..).zip(hashes.into_iter().map(|hash| hash.0)).collect())
}

/// Returns the root of the tree of the first `size` leaves.
pub fn root<E>(size: u64, kept: impl Fn(u64) -> Result<Hash, E>) -> Result<Hash, E> {
    reading(kept, |kept| tlog::tree_hash(size, kept)).map(|root| root.0)
}

/// Returns the inclusion proof for leaf `index` in the tree of the first `size` leaves.
///
/// # Panics
///
/// Panics if `index >= size`.
pub fn prove_inclusion<E>(index: u64, size: u64, kept: impl Fn(u64) -> Result<Hash, E>) -> Result<Vec<Hash>, E> {
    assert!(index < size, "INVARIANT: leaf {index} is one of {size}");
    reading(kept, |kept| tlog::prove_record(size, index, kept)).map(plain)
}

/// Returns the consistency proof between the trees of the first `from` and the first `to` leaves.
///
/// # Panics
///
/// Panics if `from > to`.
pub fn prove_consistency<E>(from: u64, to: u64, kept: impl Fn(u64) -> Result<Hash, E>) -> Result<Vec<Hash>, E> {
    assert!(from <= to, "INVARIANT: a tree of {from} leaves comes before one of {to}");
    if from == 0 || from == to {
        return Ok(Vec::new());
    }
    reading(kept, |kept| tlog::prove_tree(to, from, kept)).map(plain)
}

/// Verifies an inclusion proof for a leaf against the tree with the given size and root.
pub fn is_included(proof: &[Hash], (size, root): (u64, Hash), index: u64, leaf: Hash) -> bool {
    index < size && tlog::check_record(&theirs(proof), size, tlog::Hash(root), index, tlog::Hash(leaf)).is_ok()
}

/// Verifies a consistency proof: that a tree is an append-only extension of an earlier one.
pub fn is_consistent(proof: &[Hash], (size, root): (u64, Hash), (before, known): (u64, Hash)) -> bool {
    match before {
        0 => proof.is_empty() && known == tlog::EMPTY_HASH.0,
        _ if before == size => proof.is_empty() && known == root,
        _ if before > size => false,
        _ => tlog::check_tree(&theirs(proof), size, tlog::Hash(root), before, tlog::Hash(known)).is_ok(),
    }
}

/// Returns the number of hashes that are stored for the first `size` leaves.
pub fn stored(size: u64) -> u64 {
    tlog::stored_hash_index(0, size)
}

/// Returns the storage positions of the largest complete subtrees of the first `size` leaves, from left to right.
pub fn largest(size: u64) -> impl Iterator<Item = u64> {
    whole(size).map(|(level, index)| tlog::stored_hash_index(level, index))
}

/// Returns the level and index of each of the largest complete subtrees.
fn whole(size: u64) -> impl Iterator<Item = (u8, u64)> {
    let levels = (0..u64::BITS).rev().filter(move |level| size >> level & 1 == 1);
    levels.map(move |level| (u8::try_from(level).expect("INVARIANT: a number has few bits"), (size >> level) - 1))
}

/// A contiguous range of leaves, stored as the largest complete subtrees that it contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The level, index within the level, and hash of each subtree, from left to right.
    whole: Vec<(u8, u64, Hash)>,
    size: u64,
}

impl Span {
    /// Creates an empty span that starts after `size` leaves whose hashes are not yet known.
    pub fn behind(size: u64) -> Self {
        Self { whole: Vec::new(), size }
    }

    /// Returns the tree size at the end of the span.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn push(&mut self, leaf: Hash) {
        self.join((0, self.size, leaf));
        self.size += 1;
    }

    /// Returns the root, given the hashes of the [`largest`] subtrees before the span. Returns `None` if `before` has
    /// the wrong length.
    pub fn root(&self, before: &[Hash]) -> Option<Hash> {
        let first = self.whole.first().map_or(self.size, |(level, index, _)| index << level);
        let mut whole = Self::default();
        let positions: Vec<_> = self::whole(first).collect();
        if positions.len() != before.len() {
            return None;
        }
        whole.whole = positions.into_iter().zip(before).map(|((level, index), hash)| (level, index, *hash)).collect();
        self.whole.iter().for_each(|subtree| whole.join(*subtree));
        let hashes = whole.whole.into_iter().rev().map(|(_, _, hash)| hash);
        Some(hashes.reduce(|right, left| node_hash(left, right)).unwrap_or(tlog::EMPTY_HASH.0))
    }

    /// Adds a subtree and merges it with its left sibling for as long as there is one.
    fn join(&mut self, subtree: (u8, u64, Hash)) {
        let (mut level, mut index, mut hash) = subtree;
        while index % 2 == 1
            && let Some((left_level, left_index, left)) = self.whole.last().copied()
            && (left_level, left_index + 1) == (level, index)
        {
            self.whole.pop();
            level += 1;
            index /= 2;
            hash = node_hash(left, hash);
        }
        self.whole.push((level, index, hash));
    }
}

fn node_hash(left: Hash, right: Hash) -> Hash {
    tlog::node_hash(tlog::Hash(left), tlog::Hash(right)).0
}

/// Reads stored hashes for `tlog_tiles` and saves the read error, which that crate's error type cannot carry.
struct Reading<F, E> {
    kept: F,
    failed: Cell<Option<E>>,
}

impl<F: Fn(u64) -> Result<Hash, E>, E> tlog::HashReader for Reading<F, E> {
    fn read_hashes(&self, positions: &[u64]) -> Result<Vec<tlog::Hash>, tlog::Error> {
        let read = |position: &u64| {
            (self.kept)(*position).map(tlog::Hash).map_err(|error| {
                self.failed.set(Some(error));
                tlog::Error::IndexesNotInTree
            })
        };
        positions.iter().map(read).collect()
    }
}

fn reading<F, E, T>(kept: F, ask: impl FnOnce(&Reading<F, E>) -> Result<T, tlog::Error>) -> Result<T, E>
where
    F: Fn(u64) -> Result<Hash, E>,
{
    let reading = Reading { kept, failed: Cell::new(None) };
    ask(&reading).map_err(|error| match reading.failed.into_inner() {
        Some(failed) => failed,
        None => panic!("INVARIANT: the requested range is within the tree: {error}"),
    })
}

fn plain(proof: Vec<tlog::Hash>) -> Vec<Hash> {
    proof.into_iter().map(|hash| hash.0).collect()
}

fn theirs(proof: &[Hash]) -> Vec<tlog::Hash> {
    proof.iter().copied().map(tlog::Hash).collect()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use sha2::{Digest, Sha256};

    use super::*;

    /// The largest tree size that is tested exhaustively.
    const SIZE_MAX: u64 = 130;

    /// A literal implementation of RFC 9162, section 2.1.1.
    fn naive_root(leaves: &[Hash]) -> Hash {
        match leaves {
            [] => Sha256::digest([]).into(),
            [leaf] => *leaf,
            leaves => {
                let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
                Sha256::new()
                    .chain_update([1])
                    .chain_update(naive_root(left))
                    .chain_update(naive_root(right))
                    .finalize()
                    .into()
            }
        }
    }

    fn leaf(index: u64) -> Hash {
        Sha256::new().chain_update([0]).chain_update(index.to_be_bytes()).finalize().into()
    }

    /// Returns the stored hashes of a tree.
    fn kept(size: u64) -> Vec<Hash> {
        let mut kept: Vec<Hash> = Vec::new();
        for index in 0..size {
            let new = append(index, leaf(index), |position| read(&kept, position)).unwrap();
            for (position, hash) in new {
                assert_eq!(position, kept.len() as u64, "places are taken one after another");
                kept.push(hash);
            }
        }
        kept
    }

    #[expect(clippy::unnecessary_wraps, reason = "matches the signature of a hash reader")]
    fn read(kept: &[Hash], position: u64) -> Result<Hash, Infallible> {
        Ok(kept[usize::try_from(position).unwrap()])
    }

    #[test]
    fn the_published_vectors_hold() {
        // From the test data of the RFC 6962 reference implementation.
        let leaves: [&[u8]; 3] = [b"", b"\x00", b"\x10"];
        let roots = [
            "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
            "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
            "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
        ];
        let mut span = Span::default();
        for (leaf, root) in leaves.iter().zip(roots) {
            span.push(leaf_hash(leaf));
            assert_eq!(hex(&span.root(&[]).unwrap()), root);
        }
    }

    #[test]
    fn every_root_matches_rfc_9162() {
        let kept = kept(SIZE_MAX);
        let leaves: Vec<Hash> = (0..SIZE_MAX).map(leaf).collect();
        for size in 0..=SIZE_MAX {
            let expected = naive_root(&leaves[..usize::try_from(size).unwrap()]);
            assert_eq!(root(size, |position| read(&kept, position)).unwrap(), expected, "{size} leaves");
            for from in 0..=size {
                let mut span = Span::behind(from);
                (from..size).for_each(|index| span.push(leaf(index)));
                let before: Vec<Hash> = largest(from).map(|position| read(&kept, position).unwrap()).collect();
                assert_eq!(span.root(&before), Some(expected), "leaves {from} to {size}");
            }
        }
    }

    #[test]
    fn inclusion_proofs_verify_unless_modified() {
        let kept = kept(SIZE_MAX);
        for size in 1..=SIZE_MAX {
            let head = (size, root(size, |position| read(&kept, position)).unwrap());
            for index in 0..size {
                let proof = prove_inclusion(index, size, |position| read(&kept, position)).unwrap();
                assert!(is_included(&proof, head, index, leaf(index)), "leaf {index} of {size}");
                assert!(!is_included(&proof, head, index, leaf(index + 1)));
                assert!(!is_included(&proof, head, size, leaf(index)));
                for changed in changed(&proof) {
                    assert!(!is_included(&changed, head, index, leaf(index)), "leaf {index} of {size}");
                }
            }
        }
    }

    #[test]
    fn consistency_proofs_verify_unless_modified() {
        let kept = kept(SIZE_MAX);
        let head = |size| (size, root(size, |position| read(&kept, position)).unwrap());
        for to in 0..=SIZE_MAX {
            for from in 0..=to {
                let proof = prove_consistency(from, to, |position| read(&kept, position)).unwrap();
                assert!(is_consistent(&proof, head(to), head(from)), "{from} to {to}");
                assert!(!is_consistent(&proof, head(to), (from, leaf(0))) || from == 1, "{from} to {to}");
                assert!(from == to || !is_consistent(&proof, head(from), head(to)));
                for changed in changed(&proof) {
                    assert!(!is_consistent(&changed, head(to), head(from)), "{from} to {to}");
                }
            }
        }
    }

    /// Returns variants of a proof with one hash changed, removed or added.
    fn changed(proof: &[Hash]) -> impl Iterator<Item = Vec<Hash>> {
        let flipped = (0..proof.len()).map(|index| {
            let mut proof = proof.to_vec();
            proof[index][index % 32] ^= 1;
            proof
        });
        let shorter = proof.split_last().map(|(_, rest)| rest.to_vec());
        flipped.chain(shorter).chain([[proof, &[[0; 32]]].concat()])
    }
}
