//! The state hash: a sum of row hashes, so that a change costs one addition rather than a full scan.
//!
//! Each row is hashed with SHA-256, and the digests are added lane by lane modulo 2^64. Equal sets of rows have equal
//! sums regardless of order. The hash detects replicas that have diverged by accident. It does not protect against
//! deliberately forged rows; the audit log does.

use portcullis_audit::tree::sha256;

const LANES: usize = 4;

/// A sum of row digests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum([u64; LANES]);

impl Sum {
    pub fn of_row(key: &[u8], value: &[u8]) -> Self {
        Self::from_bytes(sha256(&[&(key.len() as u64).to_be_bytes(), key, value]))
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|lane| self.0[lane].wrapping_add(other.0[lane])))
    }

    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self(std::array::from_fn(|lane| self.0[lane].wrapping_sub(other.0[lane])))
    }

    /// The sum as stored and shown.
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (chunk, lane) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(self.0) {
            chunk.copy_from_slice(&lane.to_be_bytes());
        }
        bytes
    }

    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        let (lanes, _) = bytes.as_chunks::<8>();
        Self(std::array::from_fn(|lane| u64::from_be_bytes(lanes[lane])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_is_commutative_and_invertible() {
        let (a, b) = (Sum::of_row(b"a", b"1"), Sum::of_row(b"b", b"2"));
        assert_eq!(a.plus(b), b.plus(a));
        assert_eq!(a.plus(b).minus(b), a);
        assert_ne!(Sum::of_row(b"ab", b"c"), Sum::of_row(b"a", b"bc"));
        assert_eq!(Sum::from_bytes(a.to_bytes()), a);
    }
}
