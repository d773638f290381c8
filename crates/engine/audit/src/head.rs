//! Signed tree heads: the size and root hash of the tree.
//!
//! A head is a checkpoint (c2sp.org/tlog-checkpoint) signed with Ed25519 as a signed note (c2sp.org/signed-note), so
//! that transparency log witnesses and tools can read it. The checkpoint's origin is the key name.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use sha2::{Digest, Sha256};
use tlog_tiles::{Checkpoint, tlog};

use crate::tree::Hash;

/// The prefix of a signature line.
const DASH: &str = "\u{2014} ";
/// The signed-note key type for Ed25519.
const TYPE: u8 = 1;
const ID_BYTES: usize = 4;
const KEY_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The number of leaves.
    pub size: u64,
    pub root: Hash,
}

/// Signs the tree heads of one cluster. The private key is never printed.
pub struct Signer {
    pair: Ed25519KeyPair,
    public: PublicKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed {
    /// The checkpoint with its signature, as stored and as read by [`PublicKey::open`].
    pub checkpoint: String,
    /// The raw signature.
    pub signature: Vec<u8>,
}

/// A key that verifies signed heads. Its text form is the signed-note verifier format: name, ID and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    name: String,
    key: [u8; KEY_BYTES],
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a public key: give the line that `audit keys` prints, `name+id+key`")]
pub struct KeyError(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    #[error("the head is not a signed checkpoint: it was modified or truncated")]
    Malformed,
    #[error("the head is for `{found}` but the key is for `{expected}`: they belong to different clusters or shards")]
    OtherLog { found: String, expected: String },
    #[error("the head is not signed by key {0:08x}: use the key that was active at the time, see `audit keys`")]
    OtherKey(u32),
    #[error("the signature does not match the head: one of them was changed")]
    Forged,
}

impl Signer {
    /// Creates the signer for a log. The seed is the private key and must be kept secret.
    pub fn new(name: &str, seed: &[u8; KEY_BYTES]) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("INVARIANT: a seed has the length of one");
        let key = pair.public_key().as_ref().try_into().expect("INVARIANT: a public key has the length of one");
        Self { pair, public: PublicKey::new(name, key) }
    }

    /// Returns the key that verifies this signer's signatures.
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Signs a head. The output is deterministic.
    pub fn sign(&self, head: Head) -> Signed {
        let PublicKey { name, .. } = &self.public;
        let Head { size, root } = head;
        let checkpoint = Checkpoint::new(name, size, tlog::Hash(root), "").expect("INVARIANT: a log has a name");
        let text = String::from_utf8(checkpoint.to_bytes()).expect("INVARIANT: a checkpoint is text");
        let signature = self.pair.sign(text.as_bytes()).as_ref().to_vec();
        let line = STANDARD.encode([self.public.id().to_be_bytes().as_slice(), &signature].concat());
        Signed { checkpoint: format!("{text}\n{DASH}{name} {line}\n"), signature }
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({})", self.public)
    }
}

impl PublicKey {
    pub fn new(name: &str, key: [u8; KEY_BYTES]) -> Self {
        Self { name: name.to_owned(), key }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.key
    }

    /// Returns the key ID used in signature lines.
    pub fn id(&self) -> u32 {
        let hash = Sha256::new().chain_update(&self.name).chain_update([b'\n', TYPE]).chain_update(self.key).finalize();
        u32::from_be_bytes(*hash.first_chunk().expect("INVARIANT: a hash is longer than an id"))
    }

    /// Verifies a signed head against several keys, and returns the head and the key that signed it.
    pub fn open_by<'k>(keys: &'k [Self], signed: &str) -> Result<(Head, &'k Self), HeadError> {
        let mut refused = None;
        for key in keys {
            match key.open(signed) {
                Ok(head) => return Ok((head, key)),
                // With several keys, `OtherKey` is the least informative error.
                Err(HeadError::OtherKey(_)) if refused.is_some() => {}
                Err(problem) => refused = Some(problem),
            }
        }
        Err(refused.unwrap_or(HeadError::Malformed))
    }

    /// Verifies a signed head against this key and returns it. Other signatures, such as those of witnesses, are
    /// ignored.
    pub fn open(&self, signed: &str) -> Result<Head, HeadError> {
        let (text, signatures) = signed.split_once("\n\n").ok_or(HeadError::Malformed)?;
        let text = format!("{text}\n");
        let checkpoint = Checkpoint::from_bytes(text.as_bytes()).map_err(|_| HeadError::Malformed)?;
        if checkpoint.origin() != self.name {
            return Err(HeadError::OtherLog { found: checkpoint.origin().to_owned(), expected: self.name.clone() });
        }
        let lines = signatures.strip_suffix('\n').ok_or(HeadError::Malformed)?.split('\n');
        let mut own = None;
        for line in lines {
            let (name, signature) =
                line.strip_prefix(DASH).and_then(|line| line.split_once(' ')).ok_or(HeadError::Malformed)?;
            let signature = STANDARD.decode(signature).map_err(|_| HeadError::Malformed)?;
            let (id, signature) = signature.split_first_chunk::<ID_BYTES>().ok_or(HeadError::Malformed)?;
            if name == self.name && u32::from_be_bytes(*id) == self.id() {
                own = Some(signature.to_vec());
            }
        }
        let signature = own.ok_or_else(|| HeadError::OtherKey(self.id()))?;
        let key = UnparsedPublicKey::new(&ED25519, self.key);
        key.verify(text.as_bytes(), &signature).map_err(|_| HeadError::Forged)?;
        Ok(Head { size: checkpoint.size(), root: checkpoint.hash().0 })
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = STANDARD.encode([&[TYPE][..], &self.key].concat());
        write!(f, "{}+{:08x}+{key}", self.name, self.id())
    }
}

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let parsed = || {
            let mut parts = text.splitn(3, '+');
            let name = parts.next()?;
            let id = parts.next()?;
            let key = parts.next()?;
            let key = STANDARD.decode(key).ok()?;
            let key = Self::new(name, key.strip_prefix(&[TYPE])?.try_into().ok()?);
            (!name.is_empty() && format!("{:08x}", key.id()) == id).then_some(key)
        };
        parsed().ok_or_else(|| KeyError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: Head = Head { size: 5, root: [9; 32] };

    #[test]
    fn a_signed_head_verifies_only_with_its_key() {
        let signer = Signer::new("log.example", &[1; 32]);
        let checkpoint = signer.sign(HEAD).checkpoint;
        let key: PublicKey = signer.public_key().to_string().parse().unwrap();
        assert_eq!(key.open(&checkpoint), Ok(HEAD));
        let other = Signer::new("log.example", &[2; 32]);
        assert_eq!(other.public_key().open(&checkpoint), Err(HeadError::OtherKey(other.public_key().id())));
        let rotated = [other.public_key().clone(), key.clone()];
        assert_eq!(PublicKey::open_by(&rotated, &checkpoint), Ok((HEAD, &key)));
        assert!(PublicKey::open_by(&rotated[..1], &checkpoint).is_err());
        let elsewhere = Signer::new("log.elsewhere", &[1; 32]);
        assert!(matches!(elsewhere.public_key().open(&checkpoint), Err(HeadError::OtherLog { .. })));
        assert!(!format!("{signer:?}").contains(&STANDARD.encode([1; 32])));
    }

    #[test]
    fn a_flipped_bit_is_detected_at_any_position() {
        let signer = Signer::new("log.example", &[1; 32]);
        let checkpoint = signer.sign(HEAD).checkpoint;
        for at in 0..checkpoint.len() {
            for bit in 0..8 {
                let mut changed = checkpoint.clone().into_bytes();
                changed[at] ^= 1 << bit;
                let opened = String::from_utf8(changed).map(|changed| signer.public_key().open(&changed));
                assert!(!matches!(opened, Ok(Ok(_))), "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn an_invalid_key_is_rejected_and_quoted_in_the_error() {
        for text in [
            "",
            "log",
            "log+00000000+AQ==",
            "+00+",
            "log.example+12345678+AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB",
        ] {
            let refused = text.parse::<PublicKey>().unwrap_err().to_string();
            assert!(refused.contains(&format!("`{text}`")), "{refused}");
        }
    }
}
