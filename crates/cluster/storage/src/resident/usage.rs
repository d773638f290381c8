//! Per-tenant storage usage.

/// A tenant's storage usage, which quotas are checked against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Usage {
    /// The number of live grants, including scheduled ones.
    pub grants: u64,
    /// The number of relationships, even if the tenant is spilled.
    pub relationships: u64,
    /// The uncompressed size of the rows of these grants and relationships, roles and the schema, including keys.
    /// Excludes data that the tenant cannot delete: indexes, history, change records, ended grants and idempotency
    /// records.
    pub bytes: u64,
}

impl Usage {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            grants: self.grants + other.grants,
            relationships: self.relationships + other.relationships,
            bytes: self.bytes + other.bytes,
        }
    }

    /// For an estimate, whose start may be older than the rows that were removed.
    pub(crate) fn saturating_minus(self, other: Self) -> Self {
        Self {
            grants: self.grants.saturating_sub(other.grants),
            relationships: self.relationships.saturating_sub(other.relationships),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        let less = |ours: u64, theirs| ours.checked_sub(theirs).expect("INVARIANT: subtracted usage was added earlier");
        Self {
            grants: less(self.grants, other.grants),
            relationships: less(self.relationships, other.relationships),
            bytes: less(self.bytes, other.bytes),
        }
    }
}

/// The usage that a change added to and removed from a tenant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsageDelta {
    pub(crate) gained: Usage,
    pub(crate) lost: Usage,
}
