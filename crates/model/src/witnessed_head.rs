use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The latest head of another audit log that this cluster has witnessed, kept so that the log can be verified
/// independently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessedHead {
    /// The name of the log, as it appears in its keys and heads.
    pub log: String,
    /// The Ed25519 public key that signed the head.
    pub key: [u8; 32],
    /// The number of leaves in the log.
    pub size: u64,
    /// The Merkle root of those leaves.
    pub root: [u8; 32],
    /// The time at which the head was witnessed.
    pub seen: Timestamp,
}
