//! Keys that sign audit log heads.

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A current or retired signing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// The Ed25519 public key.
    pub public: [u8; 32],
    /// The time at which the key became active, or `None` for the cluster's initial key.
    pub since: Option<Timestamp>,
}

/// The keys that have signed heads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKeys {
    /// All keys, at most [`limit::SIGNING_KEYS_MAX`](crate::limit::SIGNING_KEYS_MAX). The last one is active. Empty
    /// until the first rotation.
    pub keys: Vec<SigningKey>,
    /// The private key of the last one, encrypted with the cluster key that every node stores next to its data.
    pub sealed: Vec<u8>,
}
