//! Signing secrets, as defined by the Standard Webhooks specification.

use core::fmt;
use core::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;

/// The prefix of every secret, which lets secret scanners recognize it.
const PREFIX: &str = "whsec_";
/// The allowed length of a secret in bytes.
const BYTES: core::ops::RangeInclusive<usize> = 24..=64;

/// A secret shared by an endpoint and the cluster. Only [`reveal`](Self::reveal) returns its text.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

/// The text is not a valid secret. The message omits the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a webhook secret: give `{PREFIX}` followed by 24 to 64 bytes in base64")]
pub struct SecretError;

impl Secret {
    /// Creates a secret from cryptographically random bytes.
    pub fn generate(random: [u8; 32]) -> Self {
        Self(random.into())
    }

    /// Restores a stored secret. Returns `None` if the length is invalid.
    pub fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
        BYTES.contains(&bytes.len()).then_some(Self(bytes))
    }

    /// Returns the raw secret, for encryption at rest.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the secret as text, for the receiver of the events.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}", BASE64_STANDARD.encode(&self.0))
    }

    /// Signs a message's ID, its send time in seconds, and its body.
    pub fn sign(&self, id: &str, timestamp_s: i64, body: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        context.update(format!("{id}.{timestamp_s}.").as_bytes());
        context.update(body);
        format!("v1,{}", BASE64_STANDARD.encode(context.sign()))
    }
}

/// The secrets with which a webhook signs: the current one, and for a while after a rotation the one before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secrets {
    current: Secret,
    /// The earlier secret, and the last second in which it signs.
    previous: Option<(Secret, i64)>,
}

impl From<Secret> for Secrets {
    fn from(current: Secret) -> Self {
        Self { current, previous: None }
    }
}

impl Secrets {
    /// Replaces the current secret, which goes on signing until `until_s` if that is given.
    #[must_use]
    pub fn rotated(self, current: Secret, until_s: Option<i64>) -> Self {
        Self { current, previous: until_s.map(|until_s| (self.current, until_s)) }
    }

    /// Returns the bytes to encrypt. A single secret is stored as it is. A pair is longer than any secret: the end of the overlap,
    /// and each secret after its length and padded to the longest.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Some((previous, until_s)) = &self.previous else { return self.current.0.clone() };
        let mut bytes = until_s.to_be_bytes().to_vec();
        for Secret(secret) in [&self.current, previous] {
            bytes.push(u8::try_from(secret.len()).expect("INVARIANT: a secret has at most 64 bytes"));
            bytes.extend(secret.iter().copied().chain(core::iter::repeat(0)).take(*BYTES.end()));
        }
        bytes
    }

    /// Parses the output of [`Secrets::to_bytes`].
    pub fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
        if bytes.len() <= *BYTES.end() {
            return Secret::from_bytes(bytes).map(Self::from);
        }
        let (until_s, pair) = bytes.split_first_chunk()?;
        let mut pair = pair.chunks(1 + BYTES.end()).map(|padded| {
            let (length, secret) = padded.split_first()?;
            Secret::from_bytes(secret.get(..usize::from(*length))?.to_vec())
        });
        Some(Self { current: pair.next()??, previous: Some((pair.next()??, i64::from_be_bytes(*until_s))) })
    }

    /// Returns the signatures of a message, separated by spaces.
    pub fn sign(&self, id: &str, timestamp_s: i64, body: &[u8]) -> String {
        let previous = self.previous.iter().filter(|(_, until_s)| timestamp_s <= *until_s).map(|(secret, _)| secret);
        let signatures = [&self.current].into_iter().chain(previous).map(|secret| secret.sign(id, timestamp_s, body));
        signatures.collect::<Vec<_>>().join(" ")
    }
}

impl FromStr for Secret {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let bytes = text.strip_prefix(PREFIX).and_then(|encoded| BASE64_STANDARD.decode(encoded).ok());
        bytes.and_then(Self::from_bytes).ok_or(SecretError)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test vector from the specification's reference libraries.
    #[test]
    fn messages_are_signed_as_specified() {
        let secret: Secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".parse().unwrap();
        let signature = secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn a_secret_round_trips_and_is_never_printed() {
        let secret = Secret::generate([7; 32]);
        assert_eq!(secret.reveal().parse(), Ok(secret.clone()));
        assert_eq!(format!("{secret:?}"), "Secret(…)");
        for bad in ["", "whsec_", "whsec_c2hvcnQ=", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_!!!"] {
            let refused = bad.parse::<Secret>().unwrap_err().to_string();
            assert!(bad.len() < 8 || !refused.contains(bad), "{refused}");
        }
    }

    #[test]
    fn the_previous_secret_signs_until_the_overlap_ends() {
        let (old, new) = (Secret::from_bytes(vec![1; 24]).unwrap(), Secret::from_bytes(vec![2; 64]).unwrap());
        assert_eq!(Secrets::from_bytes(new.as_bytes().to_vec()), Some(new.clone().into()));
        let both = Secrets::from_bytes(Secrets::from(old.clone()).rotated(new.clone(), Some(9)).to_bytes()).unwrap();
        assert_eq!(both.sign("e", 9, b""), format!("{} {}", new.sign("e", 9, b""), old.sign("e", 9, b"")));
        assert_eq!(both.sign("e", 10, b""), new.sign("e", 10, b""));
        assert_eq!(both.rotated(old.clone(), None), old.into());
    }
}
