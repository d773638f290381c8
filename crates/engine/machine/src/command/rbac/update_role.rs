use std::collections::BTreeSet;

use portcullis_model::{PermissionPattern, Role, RoleId, TenantId};
use serde::{Deserialize, Serialize};

use super::inheritance;
use crate::command::{Context, Decided, Stop};
use crate::invariant::rights;
use crate::outcome::WrittenRole;
use crate::{Effect, Refusal, State, Touch, WriteSet, elevation, old_rules};

/// Replaces a role's permissions and inherited roles, which affects all its grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateRole {
    pub id: RoleId,
    pub permissions: BTreeSet<PermissionPattern>,
    pub inherits: BTreeSet<RoleId>,
}

impl UpdateRole {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let touch = vec![Touch::Role(tenant.clone(), self.id.clone())];
        WriteSet { may_add: touch.clone(), may_remove: touch }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenRole>, Stop> {
        elevation::kept(context, self)
    }

    /// Updates the role, whether or not it is elevated-only.
    pub(crate) fn change<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenRole>, Stop> {
        let Self { id, permissions, inherits } = self;
        rights::check_role(context, id)?;
        let old = context.state.role(context.tenant, id)?.ok_or_else(|| Refusal::RoleMissing(id.clone()))?;
        inheritance::check(context, id, permissions, inherits)?;
        let role =
            Role { permissions: permissions.clone(), inherits: inherits.clone(), modified: context.revision, ..old };
        if context.version >= old_rules::ELEVATION {
            elevation::check_role(context, &role)?;
        }
        let effect = Effect::PutRole { tenant: context.tenant.clone(), role: role.clone() };
        Ok((WrittenRole { role, dormant: None }, vec![effect]))
    }
}
