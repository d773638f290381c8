//! The IDs of OpenFGA's stores and authorization models.

use crate::{Timestamp, Ulid};

/// Crockford's base 32.
const DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
pub(crate) const LENGTH: usize = 26;

pub(crate) fn is_ulid(value: &str) -> bool {
    value.len() == LENGTH && value.bytes().all(|digit| DIGITS.contains(&digit))
}

impl Ulid {
    /// Returns the ID for a time and random bytes. Later IDs sort after earlier ones.
    pub fn generate(time: Timestamp, random: [u8; 10]) -> Self {
        let millis = u64::try_from(time.0).unwrap_or(0) & ((1 << 48) - 1);
        let bits = random.into_iter().fold(u128::from(millis), |bits, byte| bits << 8 | u128::from(byte));
        let digit =
            |position: usize| char::from(DIGITS[usize::from((bits >> (5 * position)).to_le_bytes()[0]) % DIGITS.len()]);
        Self::new(&(0..LENGTH).rev().map(digit).collect::<String>()).expect("INVARIANT: the ID matches the grammar")
    }

    /// Returns whether [`Ulid::new`] accepts a text.
    pub fn is_valid(text: &str) -> bool {
        is_ulid(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_in_the_first_ten_digits() {
        assert_eq!(Ulid::generate(Timestamp(1_469_918_176_385), [0; 10]).as_str(), "01ARYZ6S410000000000000000");
        assert_eq!(Ulid::generate(Timestamp(-1), [255; 10]).as_str(), "0000000000ZZZZZZZZZZZZZZZZ");
        assert!(["", "01ARYZ6S41000000000000000U", "01aryz6s410000000000000000"].iter().all(|id| !is_ulid(id)));
    }
}
