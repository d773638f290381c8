//! Tenant quotas.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A resource that can be limited per tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Quota {
    /// Live grants, including scheduled ones.
    Grants,
    /// Relationships.
    Relationships,
    /// Bytes of roles, live grants, relationships and the schema.
    StorageBytes,
    /// Writes per second, on each node.
    WritesPerSecond,
    /// Checks per second, on each node.
    ChecksPerSecond,
    /// Watchers, on each node.
    Watchers,
}

/// The quotas of a tenant. A resource without an entry is unlimited.
pub type Quotas = BTreeMap<Quota, u64>;

/// An unknown quota name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a quota: give one of {names}", names = Quota::ALL.map(Quota::name).join(", "))]
pub struct QuotaError(String);

impl Quota {
    /// All quotas.
    pub const ALL: [Self; 6] = [
        Self::Grants,
        Self::Relationships,
        Self::StorageBytes,
        Self::WritesPerSecond,
        Self::ChecksPerSecond,
        Self::Watchers,
    ];

    /// Returns the name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Grants => "grants",
            Self::Relationships => "relationships",
            Self::StorageBytes => "storage_bytes",
            Self::WritesPerSecond => "writes_per_second",
            Self::ChecksPerSecond => "checks_per_second",
            Self::Watchers => "watchers",
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Quota {
    type Err = QuotaError;

    fn from_str(name: &str) -> Result<Self, QuotaError> {
        Self::ALL.into_iter().find(|quota| quota.name() == name).ok_or_else(|| QuotaError(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_names_round_trip() {
        for quota in Quota::ALL {
            assert_eq!(quota.name().parse(), Ok(quota));
        }
        let refused = "grant".parse::<Quota>().unwrap_err().to_string();
        assert!(refused.starts_with("`grant` is not a quota: give one of grants, relationships, "), "{refused}");
    }
}
