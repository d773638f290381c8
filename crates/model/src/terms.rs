//! Constraints on a grant beyond its validity period.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

pub use crate::name::Label;
use crate::{EntitlementId, GrantId, Timestamp};

/// The constraints on a grant beyond its validity period. Most grants have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantConstraints {
    /// The grant.
    pub grant: GrantId,
    /// The entitlement, if the grant came from an access request.
    pub entitlement: Option<EntitlementId>,
    /// The session that the grant belongs to.
    pub session: Option<Label>,
    /// Tags for grouping grants.
    pub tags: BTreeSet<Label>,
    /// The limits on renewal, if the grant can be renewed.
    pub renewal: Option<Renewal>,
    /// The time at which the grant ends if its holder keeps sending keep-alives. Set only if keep-alives are required.
    pub agreed_end: Option<Timestamp>,
    /// How long the grant lasts without a keep-alive, in milliseconds.
    pub keep_alive_ms: Option<NonZeroU64>,
    /// The number of remaining uses.
    pub uses_left: Option<u32>,
}

/// The limits on renewing a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The maximum length of one renewal, measured from the time of renewal, in milliseconds.
    pub most_ms: u64,
    /// The latest possible end time.
    pub latest: Timestamp,
}
