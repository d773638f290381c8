//! Separation of duty: limits on the roles that one subject may combine.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use crate::name::SeparationId;
use crate::{Revision, RoleId};

/// A separation-of-duty rule as in ANSI INCITS 359: no subject may hold more than `most` of a set of roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Separation {
    /// The ID of the rule within its tenant.
    pub id: SeparationId,
    /// The conflicting roles. Holding one through inheritance is included.
    pub roles: BTreeSet<RoleId>,
    /// The maximum number of these roles that one subject may hold.
    pub most: u32,
    /// Which grants are considered together.
    pub kind: SeparationKind,
    /// The revision at which the rule was created.
    pub created: Revision,
}

/// Determines which grants a separation-of-duty rule considers together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeparationKind {
    /// All grants that have not ended, regardless of their validity periods.
    Static,
    /// Only grants with overlapping validity periods.
    Dynamic,
}
