//! The public part of an API key.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// The public part of an API key: 80 random bits, encoded in lower-case RFC 4648 base32. It identifies a key but is not
/// a credential.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyId([u8; Self::BYTES]);

/// An error from parsing an API key ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not an API key id: give the 16 characters (`a-z` and `2-7`) that follow `pcl_`")]
pub struct KeyIdError;

impl KeyId {
    /// The length in bytes.
    pub const BYTES: usize = 10;
    /// The length of the encoded form, in characters.
    pub const LETTERS: usize = 16;

    /// Creates an ID from random bytes.
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the raw bytes.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        self.0
    }

    /// Parses the form that [`Display`](fmt::Display) writes. Returns `None` for any other input.
    pub fn of_letters(letters: &[u8]) -> Option<Self> {
        let letters: &[u8; Self::LETTERS] = letters.try_into().ok()?;
        let mut number: u128 = 0;
        for letter in letters {
            let value = match letter {
                b'a'..=b'z' => letter - b'a',
                b'2'..=b'7' => letter - b'2' + 26,
                _ => return None,
            };
            number = number << 5 | u128::from(value);
        }
        number.to_be_bytes().last_chunk().copied().map(Self)
    }
}

impl FromStr for KeyId {
    type Err = KeyIdError;

    fn from_str(text: &str) -> Result<Self, KeyIdError> {
        Self::of_letters(text.as_bytes()).ok_or(KeyIdError)
    }
}

impl TryFrom<String> for KeyId {
    type Error = KeyIdError;

    fn try_from(text: String) -> Result<Self, KeyIdError> {
        text.parse()
    }
}

impl From<KeyId> for String {
    fn from(id: KeyId) -> Self {
        id.to_string()
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0.iter().fold(0_u128, |number, byte| number << 8 | u128::from(*byte));
        (0..Self::LETTERS).rev().try_for_each(|position| {
            let value = usize::try_from(number >> (5 * position) & 31).expect("INVARIANT: five bits");
            write!(f, "{}", char::from(ALPHABET[value]))
        })
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{self}`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_ids_round_trip() {
        for bytes in [[0; KeyId::BYTES], [255; KeyId::BYTES], [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]] {
            let id = KeyId::from_bytes(bytes);
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        for wrong in ["", "aaaaaaaaaaaaaaa", "aaaaaaaaaaaaaaaaa", "aaaaaaaaaaaaaaa1", "AAAAAAAAAAAAAAAA"] {
            assert!(wrong.parse::<KeyId>().is_err(), "{wrong}");
        }
    }
}
