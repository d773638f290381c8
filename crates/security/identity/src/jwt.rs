//! Verifies JSON Web Tokens from configured issuers.
//!
//! A token goes through these checks, and the first that fails determines the error:
//!
//! 1. Length (`token.rs`).
//! 2. Cache lookup by SHA-256 (`cache.rs`). On a hit, only 8 and 9 follow.
//! 3. Format: three base64url parts, with the header and claims as JSON objects without duplicate names (`token.rs`,
//!    `json.rs`).
//! 4. Header: an asymmetric algorithm, no critical extensions, and an access token type.
//! 5. Issuer, by exact match of `iss`, which is not trusted yet and only selects the keys (`verifier.rs`).
//! 6. The issuer allows the algorithm and has the key, and the key fits the algorithm (`jwks.rs`).
//! 7. Signature, and only then the claims: audience, times, subject, groups and agent (`claims.rs`).
//! 8. Validity period, allowing for the clock's error bound.
//! 9. The subject's not-before time, which invalidates tokens issued earlier.
//!
//! Only a [`JwksRefresher`] fetches keys, and only from the configured or discovered location. After an unknown key,
//! the caller may [demand](Keys::demand) a fetch.

mod agent;
mod algorithm;
mod cache;
mod claims;
mod discovery;
mod error;
mod fetch;
mod issuers;
mod issuers_error;
mod json;
mod jwks;
mod key_source;
mod keys;
mod schedule;
mod security_event;
mod sign_in;
mod token;
mod verifier;

pub use agent::{FetchError, TIME_LIMIT};
pub use algorithm::Algorithm;
pub use discovery::DiscoveryError;
pub use error::{Error, Kind, Part, TOKEN_BYTES_MAX};
pub use fetch::JwksRefresher;
pub use issuers::{Issuer, Issuers};
pub use issuers_error::IssuersError;
pub use json::JsonError;
pub use jwks::{FETCHED_BYTES_MAX, KEYS_MAX, KeyName, KeySet, RSA_BITS_MAX, RSA_BITS_MIN, SET_BYTES_MAX, SetError};
pub use key_source::{KeySource, ProxyUrl, Remote};
pub use keys::Keys;
pub use security_event::{EventVerifier, SecurityEvent, TransmitterError, TransmitterKeys};
pub use sign_in::{Attempt, SignInClient, SignInError};
pub use verifier::{CACHED_TOKENS, Trusted, Verifier};
