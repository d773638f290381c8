//! Tenants.

use serde::{Deserialize, Serialize};

use crate::{Revision, TenantId};

/// An isolated set of roles, grants and relationships.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// The ID of the tenant.
    pub id: TenantId,
    /// The revision at which the tenant was created.
    pub created: Revision,
}
