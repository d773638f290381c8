//! The cluster versions above [`VERSION_MIN`](crate::VERSION_MIN) from which each rule of `apply` holds.

/// A schema write that would lift a ban as a side effect is refused.
pub(crate) const KEPT_BANS: u32 = 14;
/// A ban beats a grant, no access flows through a locked object, and a contract's end denies everything.
pub const BANS_AND_LOCKS: u32 = 14;
/// An offboarding, and the deletion of a SCIM group, keep and mark the relationships that carry bans and locks.
pub(crate) const KEPT_RELATIONSHIPS: u32 = 14;
