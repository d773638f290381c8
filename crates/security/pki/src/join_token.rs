//! The text format of join tokens.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use portcullis_model::{Fingerprint, JoinTokenId};
use sha2::{Digest, Sha256};

use crate::cluster_key::random;

/// The prefix of every token, which lets secret scanners recognize it.
const PREFIX: &str = "pclj_";
const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;

/// A join token, including its secret: `pclj_` followed by 76 bytes in unpadded URL-safe base64. The bytes are the ID,
/// the CA fingerprint, the secret, and a CRC-32C of those three. Secret scanners can match `pclj_[A-Za-z0-9_-]{102}`.
///
/// A token lets one node join. The node authenticates the cluster by the fingerprint, so that it sends the secret to no
/// other server. Only [`reveal`](Self::reveal) returns the token's text.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret {
    id: [u8; ID_BYTES],
    authority: Fingerprint,
    secret: [u8; SECRET_BYTES],
}

/// The reason a string is not a valid join token. The message omits the string, which may be a mistyped real token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinSecretError {
    #[error("this is not a join token: join tokens begin with `{PREFIX}`; create one with `cluster join-token create`")]
    Malformed,
    #[error("the join token is truncated or mistyped: its checksum is wrong")]
    Checksum,
}

impl JoinSecret {
    /// Generates a random token for the cluster with this CA.
    ///
    /// # Panics
    ///
    /// Panics if the system's random number generator fails.
    pub fn generate(authority: Fingerprint) -> Self {
        Self { id: random(), authority, secret: random() }
    }

    /// Returns the token's ID, which is not secret.
    ///
    /// # Panics
    ///
    /// Never panics, because sixteen hexadecimal digits are always a valid ID.
    pub fn id(&self) -> JoinTokenId {
        let digits = format!("{:016x}", u64::from_be_bytes(self.id));
        JoinTokenId::new(&digits).expect("INVARIANT: digits are an id")
    }

    /// Returns the fingerprint of the issuing cluster's CA.
    pub fn authority(&self) -> Fingerprint {
        self.authority
    }

    /// Returns the SHA-256 of the secret, which is what the cluster stores.
    pub fn proof(&self) -> [u8; 32] {
        Sha256::digest(self.secret).into()
    }

    /// Returns the token as text, for the operator who starts the node.
    pub fn reveal(&self) -> String {
        let mut bytes = self.bytes();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    fn bytes(&self) -> Vec<u8> {
        [self.id.as_slice(), &self.authority.0, &self.secret].concat()
    }
}

impl FromStr for JoinSecret {
    type Err = JoinSecretError;

    fn from_str(text: &str) -> Result<Self, JoinSecretError> {
        let encoded = text.strip_prefix(PREFIX).ok_or(JoinSecretError::Malformed)?;
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(encoded).map_err(|_| JoinSecretError::Checksum)?;
        let (bytes, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(JoinSecretError::Checksum)?;
        if crc32c::crc32c(bytes).to_be_bytes() != *checksum {
            return Err(JoinSecretError::Checksum);
        }
        let parts = || {
            let (id, rest) = bytes.split_first_chunk()?;
            let (authority, secret) = rest.split_first_chunk()?;
            Some(Self { id: *id, authority: Fingerprint(*authority), secret: secret.try_into().ok()? })
        };
        parts().ok_or(JoinSecretError::Checksum)
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinSecret({}, …)", self.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_round_trips() {
        let token = JoinSecret::generate(Fingerprint([9; 32]));
        let text = token.reveal();
        assert_eq!(text.parse(), Ok(token.clone()));
        assert_eq!(text.len(), PREFIX.len() + 102);
        assert!(!format!("{token:?}").contains(&text[20..]));
        assert_ne!(token.proof(), JoinSecret::generate(Fingerprint([9; 32])).proof());
    }

    #[test]
    fn a_mistyped_token_is_rejected() {
        let text = JoinSecret::generate(Fingerprint([9; 32])).reveal();
        for at in PREFIX.len()..text.len() {
            let other = if text.as_bytes()[at] == b'A' { "B" } else { "A" };
            let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
            assert_eq!(changed.parse::<JoinSecret>(), Err(JoinSecretError::Checksum), "{at}");
        }
        assert_eq!(text[..50].parse::<JoinSecret>(), Err(JoinSecretError::Checksum));
        assert_eq!("hunter2".parse::<JoinSecret>(), Err(JoinSecretError::Malformed));
    }
}
