//! Revisions and consistency tokens.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{GroupId, NameError};

/// A position in the log of a group: the state after the entry at this index was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(pub u64);

/// A consistency token: a read that presents it sees a state at least as new as the one that the token was issued at.
/// Opaque to callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsistencyToken {
    /// The Raft group that the revision belongs to.
    pub group: GroupId,
    /// The minimum revision for a read with this token.
    pub revision: Revision,
}

/// The format version, which is the first byte of a token. A new layout needs a new version.
const TOKEN_VERSION: u8 = 1;
const TOKEN_BYTES: usize = 1 + 4 + 8;

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for ConsistencyToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Every decision has a token, and padded formatting writes one character at a time.
        let number = u128::from(TOKEN_VERSION) << 96 | u128::from(self.group.0) << 64 | u128::from(self.revision.0);
        let digit = |index: usize| b"0123456789abcdef"[(number >> (4 * (2 * TOKEN_BYTES - 1 - index)) & 15) as usize];
        let digits: [u8; 2 * TOKEN_BYTES] = std::array::from_fn(digit);
        f.write_str(str::from_utf8(&digits).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for ConsistencyToken {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let malformed = || NameError::Malformed {
            kind: "token",
            value: text.to_owned(),
            expected: "the token of an earlier answer, unchanged",
        };
        if text.len() != TOKEN_BYTES * 2 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(malformed());
        }
        let version = u8::from_str_radix(&text[..2], 16).map_err(|_| malformed())?;
        let group = u32::from_str_radix(&text[2..10], 16).map_err(|_| malformed())?;
        let revision = u64::from_str_radix(&text[10..], 16).map_err(|_| malformed())?;
        if version != TOKEN_VERSION {
            return Err(malformed());
        }
        Ok(Self { group: GroupId(group), revision: Revision(revision) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_encoding_is_stable() {
        let token = ConsistencyToken { group: GroupId(1), revision: Revision(0x1234) };
        assert_eq!(token.to_string(), "01000000010000000000001234");
        assert_eq!(token.to_string().parse::<ConsistencyToken>().unwrap(), token);
        for bad in
            ["", "1234", "02000000010000000000001234", "0100000001000000000000123g", "é1000000010000000000001234"]
        {
            assert!(bad.parse::<ConsistencyToken>().is_err(), "{bad}");
        }
    }
}
