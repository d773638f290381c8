//! The cluster versions above [`VERSION_MIN`](crate::VERSION_MIN) from which each rule of `apply` holds.

/// A schema write that would lift a ban as a side effect is refused.
pub(crate) const KEPT_BANS: u32 = 14;
