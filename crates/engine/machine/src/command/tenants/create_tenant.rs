use portcullis_model::{Tenant, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Creates a tenant. Runs in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTenant {
    pub id: TenantId,
}

impl CreateTenant {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Tenant(self.id.clone())], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Tenant>, Stop> {
        if context.state.has_tenant(&self.id)? || context.state.placement(&self.id)?.is_some() {
            return Err(Refusal::TenantExists(self.id.clone()).into());
        }
        crate::shard::moves::require_not_moving(context, &self.id)?;
        let tenant = Tenant { id: self.id.clone(), created: context.revision };
        Ok((tenant.clone(), vec![Effect::PutTenant(tenant)]))
    }
}
