//! API keys: their text format and their stored digest.
//!
//! ```text
//! pcl_ aesew3uvxdpqekkm _ RPOmV8CGkf20LizBDmXj9UBCY7BPy08hfWiG3pGVoVw 1ikveA
//!      id, 80 bits        secret, 256 bits                             CRC-32 of all before
//! ```
//!
//! The ID is public and identifies the key's record; it is lower-case RFC 4648 base32. The secret and checksum are
//! base62 (`0-9A-Za-z`), so a double click selects the whole key and no quoting is needed. A secret scanner finds keys
//! with
//!
//! ```text
//! \bpcl_[a-z2-7]{16}_[0-9A-Za-z]{49}\b
//! ```
//!
//! and can reject false positives offline: the last six characters are the CRC-32 (IEEE 802.3, as computed by zlib) of
//! the preceding 64 characters, in zero-padded base62.
//!
//! A node stores the SHA-256 of a key. A slow hash is unnecessary because a 256-bit random secret cannot be guessed.
//! The checksum does not help an attacker, because it is derived from the rest of the key.

use std::fmt;

use data_encoding::HEXLOWER;
pub use portcullis_model::KeyId;
use portcullis_model::Object;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;

pub const PREFIX: &str = "pcl_";

/// The object type that represents API keys.
pub const OBJECT_TYPE: &str = "api_key";

/// Returns the object that stands for every secret of a key.
pub fn object_of_id(id: KeyId) -> Object {
    format!("{OBJECT_TYPE}:{id}").parse().expect("INVARIANT: the id of a key is the key of an object")
}

/// The number of random bytes needed to generate a key.
pub const RANDOM_BYTES: usize = ID_BYTES + SECRET_BYTES;

const ID_BYTES: usize = KeyId::BYTES;
const SECRET_BYTES: usize = 32;

const ID_LETTERS: usize = KeyId::LETTERS;
const SECRET_LETTERS: usize = 43;
const CHECKSUM_LETTERS: usize = 6;

const ID_START: usize = PREFIX.len();
const SECRET_START: usize = ID_START + ID_LETTERS + 1;
const CHECKSUM_START: usize = SECRET_START + SECRET_LETTERS;
const LETTERS: usize = CHECKSUM_START + CHECKSUM_LETTERS;

const BASE62: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The domain separator for key digests.
const DOMAIN: &[u8] = b"portcullis api key 1\0";

/// An API key, including its secret. `Debug` and `Display` omit the secret; only [`ApiKey::reveal`] returns it.
#[derive(Clone)]
pub struct ApiKey {
    id: KeyId,
    secret: [u8; SECRET_LETTERS],
}

/// The stored digest of a key. It can verify the key but cannot be used to authenticate.
///
/// It deliberately does not implement `PartialEq`: use [`ApiKey::matches`], which compares in constant time.
#[derive(Clone, Copy, Debug)]
pub struct Digest(pub [u8; 32]);

/// The reason a string is not a valid API key. The error reveals at most the key's ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("this is not an API key: API keys begin with `pcl_`")]
    Prefix,
    #[error("the API key has {length} characters and must have 70: it was truncated or has extra text; copy it again")]
    Length {
        /// The length in bytes.
        length: usize,
    },
    /// The ID contains invalid characters.
    #[error(
        "the id of the API key is malformed: `pcl_` must be followed by 16 characters from `a-z` and `2-7`, \
         then `_`; copy the key again"
    )]
    Id,
    #[error("the API key `{id}` contains a character that is not a letter or digit: copy it again")]
    Letter { id: KeyId },
    #[error("the API key `{id}` has a wrong checksum: it was mistyped; copy it again")]
    Checksum { id: KeyId },
}

impl ApiKey {
    /// Generates a key from random bytes, which must come from a cryptographically secure source.
    pub fn generate(random: [u8; RANDOM_BYTES]) -> Self {
        let (id, secret) = random.split_at(ID_BYTES);
        // INVARIANT: `random` is exactly as long as the ID and the secret together.
        let id = KeyId::from_bytes(id.try_into().expect("an id"));
        Self::new(id, secret.try_into().expect("a secret"))
    }

    /// Creates a key from an ID, which may belong to an existing key, and 32 random bytes.
    pub fn new(id: KeyId, secret: [u8; SECRET_BYTES]) -> Self {
        let mut limbs: [u32; 8] = [0; 8];
        for (limb, bytes) in limbs.iter_mut().zip(secret.as_chunks().0) {
            *limb = u32::from_be_bytes(*bytes);
        }
        let mut letters = [b'0'; SECRET_LETTERS];
        for letter in letters.iter_mut().rev() {
            let mut rest: u64 = 0;
            for limb in &mut limbs {
                let whole = rest << 32 | u64::from(*limb);
                *limb = u32::try_from(whole / 62).expect("INVARIANT: the rest is below 62");
                rest = whole % 62;
            }
            *letter = digit(rest);
        }
        Self { id, secret: letters }
    }

    /// Parses a key. A well-formed key was not necessarily ever issued.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let bytes = text.as_bytes();
        if !bytes.starts_with(PREFIX.as_bytes()) {
            return Err(KeyError::Prefix);
        }
        let whole: &[u8; LETTERS] = bytes.try_into().map_err(|_| KeyError::Length { length: bytes.len() })?;
        if whole[SECRET_START - 1] != b'_' {
            return Err(KeyError::Id);
        }
        let id = KeyId::of_letters(&whole[ID_START..SECRET_START - 1]).ok_or(KeyError::Id)?;
        if !whole[SECRET_START..].iter().all(u8::is_ascii_alphanumeric) {
            return Err(KeyError::Letter { id });
        }
        let (body, given) = whole.split_at(CHECKSUM_START);
        if checksum(body) != given {
            return Err(KeyError::Checksum { id });
        }
        let secret = body[SECRET_START..].try_into().expect("INVARIANT: the body ends with the secret");
        Ok(Self { id, secret })
    }

    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Returns the digest to store for this key.
    pub fn digest(&self) -> Digest {
        Digest(
            Sha256::new()
                .chain_update(DOMAIN)
                .chain_update(self.id.to_bytes())
                .chain_update(self.secret)
                .finalize()
                .into(),
        )
    }

    /// Returns whether the key matches a digest, comparing in constant time.
    pub fn matches(&self, digest: &Digest) -> bool {
        self.digest().0.ct_eq(&digest.0).into()
    }

    /// Returns the object that represents the key in grants, made of its ID and digest.
    pub fn object(&self) -> Object {
        let name = format!("{OBJECT_TYPE}:{}.{}", self.id, HEXLOWER.encode(&self.digest().0));
        name.parse().expect("INVARIANT: letters, digits and a dot are the key of an object")
    }

    /// Returns the full key, including the secret. It should be shown only once, to the key's owner.
    pub fn reveal(&self) -> String {
        let mut text = format!("{PREFIX}{}_", self.id);
        text.extend(self.secret.iter().copied().map(char::from));
        let checksum = checksum(text.as_bytes());
        text.extend(checksum.map(char::from));
        text
    }
}

/// Returns the base62 digit for a number below 62.
fn digit(number: u64) -> u8 {
    BASE62[usize::try_from(number).expect("INVARIANT: a digit is below 62")]
}

fn checksum(body: &[u8]) -> [u8; CHECKSUM_LETTERS] {
    let mut rest = u64::from(crc32fast::hash(body));
    let mut letters = [b'0'; CHECKSUM_LETTERS];
    for letter in letters.iter_mut().rev() {
        *letter = digit(rest % 62);
        rest /= 62;
    }
    letters
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}_…", self.id)
    }
}

impl fmt::Debug for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiKey").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(seed: u8) -> ApiKey {
        let mut random = [0; RANDOM_BYTES];
        for (index, byte) in (0_u8..).zip(&mut random) {
            *byte = index.wrapping_mul(37) ^ seed;
        }
        ApiKey::generate(random)
    }

    /// Issued keys must keep working forever.
    #[test]
    fn the_text_and_the_digest_never_change() {
        // Computed by an independent implementation.
        let frozen = [
            (
                ApiKey::generate([0; RANDOM_BYTES]),
                "pcl_aaaaaaaaaaaaaaaa_00000000000000000000000000000000000000000002EzyML",
                "d0aefbaea924b49cb57258cf28b1ce723bce549abb2a7433a057a220db5d6c8e",
            ),
            (
                ApiKey::generate([255; RANDOM_BYTES]),
                "pcl_7777777777777777_yhjskwdA6OZ1AL1YmHWZWm8LLG7HjnuCA2j5rOw8Xp11bXSXG",
                "11080442d1cd743c00a7f91a71c29ca185aa98ea09cc693b9f99e6d283073546",
            ),
            (
                key(1),
                "pcl_aesew3uvxdpqekkm_RPOmV8CGkf20LizBDmXj9UBCY7BPy08hfWiG3pGVoVw1ikveA",
                "8407edd78eb8778d61a7f8d149217c5c9edcaf91b5e5793499fb7ba13816883d",
            ),
        ];
        for (key, text, digest) in frozen {
            assert_eq!(key.reveal(), text);
            let number = u128::from_be_bytes(*key.digest().0.first_chunk().unwrap());
            assert_eq!(format!("{number:032x}"), digest[..32], "{text}");
            assert_eq!(key.object().to_string(), format!("api_key:{}.{digest}", &text[4..20]));
        }
    }

    #[test]
    fn an_invalid_key_is_rejected_without_revealing_its_secret() {
        let good = key(1).reveal();
        let other = good.replace(&good[30..33], "___");
        for (text, expected) in [
            ("", "this is not an API key"),
            ("sk_live_123", "this is not an API key"),
            ("PCL_", "this is not an API key"),
            ("pcl_", "the API key has 4 characters and must have 70"),
            (&good[..69], "the API key has 69 characters"),
            (&format!("{good} "), "the API key has 71 characters"),
            (&good.replacen("pcl_a", "pcl_A", 1), "the id of the API key is malformed"),
            (&good.to_ascii_lowercase(), "the API key `aes"),
            (&other, "the API key `aes"),
        ] {
            let refused = ApiKey::parse(text).unwrap_err().to_string();
            assert!(refused.starts_with(expected), "{text}: {refused}");
            assert!(!refused.contains(&good[25..40]));
        }
    }

    #[test]
    fn every_change_of_one_character_is_refused() {
        let good = key(7).reveal();
        for at in 0..good.len() {
            for letter in (0..128_u8).filter(|letter| *letter != good.as_bytes()[at]) {
                let mut bytes = good.clone().into_bytes();
                bytes[at] = letter;
                assert!(ApiKey::parse(str::from_utf8(&bytes).unwrap()).is_err(), "{letter} at {at}");
            }
        }
    }

    #[test]
    fn nothing_prints_the_secret() {
        let key = key(9);
        let secret = &key.reveal()[SECRET_START..CHECKSUM_START];
        for printed in [format!("{key}"), format!("{key:?}"), format!("{key:#?}")] {
            assert!(printed.contains(&key.id().to_string()), "{printed}");
            assert!((0..SECRET_LETTERS - 4).all(|at| !printed.contains(&secret[at..at + 4])), "{printed}");
        }
    }

    proptest! {
        #[test]
        fn a_revealed_key_round_trips(random in prop::array::uniform32(any::<u8>()), id in prop::array::uniform10(any::<u8>())) {
            let key = ApiKey::new(KeyId::from_bytes(id), random);
            let read = ApiKey::parse(&key.reveal()).unwrap();
            prop_assert_eq!(read.id(), key.id());
            prop_assert_eq!(read.reveal(), key.reveal());
            prop_assert!(read.matches(&key.digest()));
            prop_assert_eq!(key.id().to_string().parse(), Ok(key.id()));
        }

        #[test]
        fn another_secret_or_id_does_not_match(one in prop::array::uniform32(any::<u8>()), at in 0..32_usize, bit in 0..8_u32) {
            let id = KeyId::from_bytes([1; ID_BYTES]);
            let mut two = one;
            two[at] ^= 1 << bit;
            let (first, second) = (ApiKey::new(id, one), ApiKey::new(id, two));
            prop_assert_ne!(first.reveal(), second.reveal());
            prop_assert!(!first.matches(&second.digest()));
            prop_assert!(!first.matches(&ApiKey::new(KeyId::from_bytes([2; ID_BYTES]), one).digest()));
        }
    }
}
