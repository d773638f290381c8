use portcullis_model::{TenantId, Ulid};
use portcullis_schema::{Edition, Schema, Shared};
use serde::{Deserialize, Serialize};

use super::{Model, Put, Refusal, require_store};
use crate::command::relationships::write_schema::check_locks;
use crate::command::{Context, Decided, Stop, WriteSchema};
use crate::{Effect, State, StoredSchema, Touch, WriteSet};

/// Adds a model to a store, and makes it the newest. It reads no tuple.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteModel {
    pub id: Ulid,
    pub schema: WriteSchema,
    pub definition: String,
}

impl WriteModel {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let model = Touch::Model(tenant.clone(), self.schema.text.as_str().into());
        // The model may ignore the membership that a strict entitlement requires.
        WriteSet { may_add: vec![model.clone()], may_remove: vec![model, Touch::StrictGrants(tenant.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, revision, .. } = *context;
        let mut store = require_store(context)?;
        if state.model(tenant, &self.id)?.is_some() {
            return Err(Refusal::ModelExists(self.id.clone()).into());
        }
        let text = &self.schema.text;
        let schema = compile(context, text)?;
        check_locks(context, &schema)?;
        store.include(&schema);
        let previous = store.newest.replace(self.id.clone());
        let model = Model { id: self.id.clone(), previous, schema: text.clone(), definition: self.definition.clone() };
        let schema = Box::new(StoredSchema { text: text.clone(), written: revision });
        let effects = vec![
            Put::Model(Box::new(model)).in_tenant(tenant),
            Put::Store(Box::new(store)).in_tenant(tenant),
            Effect::PutSchema { tenant: tenant.clone(), schema },
        ];
        Ok(((), effects))
    }
}

/// Compiles the schema of a model.
pub(crate) fn compile<S>(context: &Context<'_, S>, text: &str) -> Result<Schema, Stop> {
    let compiled = Shared::compile(crate::command::relationships::write_schema::edition(context.version), text);
    let schema =
        compiled.schema().map_err(|problems| crate::Refusal::SchemaInvalid(problems.message(Edition::LATEST)))?;
    if schema.is_model() { Ok(schema) } else { Err(Refusal::SchemaOfStore(context.tenant.clone()).into()) }
}
