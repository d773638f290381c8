use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use super::{Put, Relations, Store};
use crate::command::{Context, CreateTenant, Decided, Stop};
use crate::{State, WriteSet};

/// Creates a tenant that is a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateStore {
    pub tenant: CreateTenant,
    pub name: String,
}

impl CreateStore {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.tenant.write_set(tenant)
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let (_, mut effects) = self.tenant.decide(context)?;
        let store = Store {
            name: self.name.clone(),
            created_at: context.clock.reading,
            newest: None,
            exclusions: Relations::default(),
            conditional: Relations::default(),
        };
        effects.push(Put::Store(Box::new(store)).in_tenant(&self.tenant.id));
        Ok(((), effects))
    }
}
