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
}
