//! Commitments that replace personal data in leaves. A commitment can be opened until its opening is erased.
//!
//! Instead of a name, a leaf holds the SHA-256 of a random salt and the name, truncated to 160 bits. The salt and name
//! are stored outside the log. While they exist, anyone can verify that the leaf refers to that name and no other.
//! After they are erased the leaf is unchanged, but the name cannot be recovered from it, even by guessing.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::tree;

/// The length of a salt in bytes.
const SALT_BYTES: usize = 16;
/// The length of a commitment in bytes: short enough to read, long enough to prevent collisions.
const COMMITMENT_BYTES: usize = 20;
/// The prefix of a commitment in a leaf. It cannot occur in a subject's name.
const MARK: char = '~';

/// The random input of a commitment.
pub type Salt = [u8; SALT_BYTES];

pub fn commit(salt: &Salt, value: &str) -> [u8; COMMITMENT_BYTES] {
    let digest = crate::tree::sha256(&[salt, value.as_bytes()]);
    *digest.first_chunk().expect("INVARIANT: SHA-256 has 32 bytes")
}

/// The value of a commitment, with the salt that proves it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening<'a> {
    /// The commitment as it appears in the leaf: the value's public prefix, if any, then `~` and the digest in
    /// hexadecimal.
    #[serde(borrow)]
    pub stands: Cow<'a, str>,
    /// The salt, in hexadecimal.
    #[serde(borrow)]
    pub salt: Cow<'a, str>,
    #[serde(borrow, rename = "for")]
    pub value: Cow<'a, str>,
}

impl Opening<'static> {
    /// Creates the opening for a value. `written` is the length of the prefix that the leaf shows in clear text, such as
    /// the `user:` of `user:alice`.
    pub fn new(salt: &Salt, value: String, written: usize) -> Self {
        let stands = format!("{}{MARK}{}", &value[..written], tree::hex(&commit(salt, &value)));
        Self { stands: stands.into(), salt: tree::hex(salt).into(), value: value.into() }
    }
}

impl Opening<'_> {
    /// Returns whether the commitment matches the value and salt.
    pub fn is_true(&self) -> bool {
        let Some((text, commitment)) = self.stands.rsplit_once(MARK) else { return false };
        let Some(salt) = salt(&self.salt) else { return false };
        self.value.starts_with(text) && tree::hex(&commit(&salt, &self.value)) == commitment
    }
}

fn salt(digits: &str) -> Option<Salt> {
    HEXLOWER.decode(digits.as_bytes()).ok()?.try_into().ok()
}

/// Returns the commitments in a text, in order, with their byte offsets.
pub fn commitments(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // A commitment to a name is preceded by the name's type.
    let is_of_type = |byte: &&u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_/:".contains(byte);
    text.match_indices(MARK).filter_map(move |(at, _)| {
        let begin = at - text.as_bytes()[..at].iter().rev().take_while(is_of_type).count();
        let end = at + MARK.len_utf8() + 2 * COMMITMENT_BYTES;
        let digits = text.get(at + MARK.len_utf8()..end)?;
        let is_commitment = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        is_commitment.then(|| (begin, &text[begin..end]))
    })
}

/// Replaces each commitment that `known` resolves with its value, and leaves the others unchanged.
pub(crate) fn reveal<'a>(text: &str, known: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut reveal = String::new();
    let mut upto = 0;
    for (at, stands) in commitments(text) {
        if let Some(value) = known(stands) {
            reveal.push_str(&text[upto..at]);
            reveal.push_str(value);
            upto = at + stands.len();
        }
    }
    reveal.push_str(&text[upto..]);
    reveal
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alice() -> Opening<'static> {
        Opening::new(&[7; SALT_BYTES], "user:alice".to_owned(), "user:".len())
    }

    #[test]
    fn the_commitment_encoding_never_changes() {
        let json = r#"{"stands":"user:~90bffe27838dae1d004b45102178f69233bcb13c","salt":"07070707070707070707070707070707","for":"user:alice"}"#;
        assert_eq!(serde_json::to_string(&alice()).unwrap(), json);
        assert_eq!(serde_json::from_str::<Opening<'_>>(json).unwrap(), alice());
    }

    #[test]
    fn an_opening_is_valid_for_one_value_only() {
        assert!(alice().is_true());
        let forged = [
            Opening { value: "user:mallory".into(), ..alice() },
            Opening { value: "service:alice".into(), ..alice() },
            Opening { salt: "08".repeat(SALT_BYTES).into(), ..alice() },
            Opening { salt: "07".into(), ..alice() },
            Opening { salt: "é".repeat(SALT_BYTES).into(), ..alice() },
            Opening { stands: alice().stands.replace("user:", "group:").into(), ..alice() },
            Opening { stands: "user:alice".into(), ..alice() },
        ];
        for opening in forged {
            assert!(!opening.is_true(), "{opening:?}");
        }
    }

    #[test]
    fn known_commitments_are_replaced_and_others_are_kept() {
        let (alice, bob) = (alice(), Opening::new(&[8; SALT_BYTES], "user:bob".to_owned(), "user:".len()));
        let text = format!("relationship {}#manager@{} ~x {}#member", alice.stands, bob.stands, alice.stands);
        let known = |stands: &str| (stands == alice.stands).then_some("user:alice");
        let expected = format!("relationship user:alice#manager@{} ~x user:alice#member", bob.stands);
        assert_eq!(reveal(&text, known), expected);
        assert_eq!(reveal("grant g of editor", |_| None), "grant g of editor");
        let why = Opening::new(&[9; SALT_BYTES], "on call ~".to_owned(), 0);
        assert_eq!(reveal(&why.stands, |stands| (stands == why.stands).then_some("on call ~")), "on call ~");
    }
}
