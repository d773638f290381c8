//! Clusters, groups and nodes.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};

use crate::NameError;
pub use crate::name::RegionName as Region;

/// The ID of a node in a cluster. IDs are never reused, even after a node is removed or its disk is wiped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// The ID of a Raft group. Each shard is one, and every key, message and token carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u32);

impl GroupId {
    /// The root shard.
    pub const FIRST: Self = Self(1);
}

/// The identity of a cluster, generated once when it is initialised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

/// A cluster member and its addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node ID.
    pub id: NodeId,
    /// The node's region, if configured.
    pub region: Option<Region>,
    /// `host:port` of its peer listener.
    pub peer: String,
    /// `host:port` of its client listener.
    pub client: String,
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER_PERMISSIVE.encode_write(&self.0, f)
    }
}

impl FromStr for ClusterId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let malformed =
            || NameError::Malformed { kind: "cluster id", value: text.to_owned(), expected: "32 hexadecimal digits" };
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| malformed())?;
        bytes.try_into().map(Self).map_err(|_| malformed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fingerprint;

    #[test]
    fn hexadecimal_ids_take_no_sign() {
        assert!("0a".repeat(16).parse::<ClusterId>().is_ok());
        assert!(format!("+{}", "a".repeat(31)).parse::<ClusterId>().is_err());
        assert!("0a".repeat(32).parse::<Fingerprint>().is_ok());
        assert!("+a".repeat(32).parse::<Fingerprint>().is_err());
    }
}
