use std::collections::BTreeSet;

use portcullis_model::{PermissionPattern, Role, RoleId, TenantId};
use serde::{Deserialize, Serialize};

use super::inheritance;
use crate::command::{Context, Decided, Stop};
use crate::outcome::WrittenRole;
use crate::{Effect, Refusal, State, Touch, WriteSet, elevation};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateRole {
    pub id: RoleId,
    /// The role's own permissions.
    pub permissions: BTreeSet<PermissionPattern>,
    pub inherits: BTreeSet<RoleId>,
}

impl CreateRole {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Role(tenant.clone(), self.id.clone())], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenRole>, Stop> {
        elevation::check_inheritance(context, &self.id, &self.inherits, false)?;
        self.make(context)
    }

    /// Creates the role, whether or not it is elevated-only.
    pub(crate) fn make<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<WrittenRole>, Stop> {
        let Self { id, permissions, inherits } = self;
        if context.state.role(context.tenant, id)?.is_some() {
            return Err(Refusal::RoleExists(id.clone()).into());
        }
        inheritance::check(context, id, permissions, inherits)?;
        let role = Role {
            id: id.clone(),
            permissions: permissions.clone(),
            inherits: inherits.clone(),
            created: context.revision,
            modified: context.revision,
        };
        let effect = Effect::PutRole { tenant: context.tenant.clone(), role: role.clone() };
        Ok((WrittenRole { role, dormant: None }, vec![effect]))
    }
}
