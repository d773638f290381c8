//! Roles.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Permission, PermissionPattern, Revision, RoleId};

/// A named set of permissions, including those of the roles that it inherits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The ID of the role within its tenant.
    pub id: RoleId,
    /// The permissions that the role lists directly.
    pub permissions: BTreeSet<PermissionPattern>,
    /// The inherited roles. Inheritance is acyclic: the state machine rejects a role that would create a cycle.
    pub inherits: BTreeSet<RoleId>,
    /// The revision at which the role was created.
    pub created: Revision,
    /// The revision at which the role was last changed.
    pub modified: Revision,
}

impl Role {
    /// Returns whether the role itself lists a permission, by name or by its wildcard.
    pub fn lists(&self, permission: &Permission) -> bool {
        let patterns =
            [PermissionPattern::One(permission.clone()), PermissionPattern::All(permission.object_type.clone())];
        patterns.iter().any(|pattern| self.permissions.contains(pattern))
    }
}
