use portcullis_model::{RoleId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::elevation::Put;
use crate::invariant::rights;
use crate::{Effect, Refusal, RoleUser, State, Touch, WriteSet};

/// Deletes a role that no live grant and no other role uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRole {
    pub id: RoleId,
}

impl DeleteRole {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Role(tenant.clone(), self.id.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let role = &self.id;
        rights::check_role(context, role)?;
        if context.state.role(context.tenant, role)?.is_none() {
            return Err(Refusal::RoleMissing(role.clone()).into());
        }
        match context.state.role_user(context.tenant, role)? {
            Some(RoleUser::Grant(grant)) => Err(Refusal::RoleGranted { role: role.clone(), grant }.into()),
            Some(RoleUser::Role(heir)) => Err(Refusal::RoleInherited { role: role.clone(), heir }.into()),
            None => {
                let tenant = || context.tenant.clone();
                let mut effects = vec![Effect::DeleteRole { tenant: tenant(), role: role.clone() }];
                if context.state.is_elevated_only(context.tenant, role)? {
                    let put = Put::NotElevatedOnly(role.clone());
                    effects.push(Effect::Elevation { tenant: tenant(), put });
                }
                Ok(((), effects))
            }
        }
    }
}
