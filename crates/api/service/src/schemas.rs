//! Schemas: the reads and writes that other APIs share, and `portcullis.v1.Schemas`.

use portcullis_machine::command::WriteSchema;
use portcullis_model::{ConsistencyToken, TenantId};
use portcullis_node::Freshness;
use portcullis_schema::Schema;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, check_dry_run, position};
use crate::{Error, Request, Service, reason};

impl Service {
    pub async fn write_schema(
        &self,
        request: Request<v1::WriteSchemaRequest>,
    ) -> Result<v1::WriteSchemaResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = WriteSchema { text: call.message.schema.clone() };
        let old = call.published_schema(&tenant);
        let written = call.write(tenant.clone(), call.message.options.as_ref(), command).await?;
        let warnings = call.schema_warnings(&tenant, (old.as_ref(), &call.message.schema), false).await;
        Ok(v1::WriteSchemaResponse {
            position: Some(position(&self.node, &written)),
            warnings: warnings.unwrap_or_default(),
        })
    }

    pub async fn read_schema(&self, request: Request<v1::ReadSchemaRequest>) -> Result<v1::ReadSchemaResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().schema(&source, &tenant)?;
        let schema = read.found.ok_or_else(|| {
            let problem = format!("tenant `{tenant}` has no schema: write one with `schema write`");
            reason::SCHEMA_NOT_FOUND.error(problem)
        })?;
        Ok(v1::ReadSchemaResponse {
            schema: schema.text,
            version: schema.written.0,
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }
}

impl Service {
    /// Fails as [`Service::write_schema`] would now, and changes nothing.
    pub async fn dry_run_schema(&self, request: Request<v1::WriteSchemaRequest>) -> Result<(), Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        check_dry_run(message.options.as_ref())?;
        let write = call.write_request(tenant, message.options.as_ref(), WriteSchema { text: message.schema }).await?;
        call.dry_run(write.untyped()).await.map(drop)
    }
}

impl CallContext {
    /// Replaces a tenant's schema, and returns the consistency token of the write.
    pub async fn write_schema(&self, tenant: TenantId, text: String) -> Result<ConsistencyToken, Error> {
        Ok(self.token(
            self.write_with_new_key(tenant, crate::Transaction::default(), WriteSchema { text }).await?.revision,
        ))
    }

    /// Returns the text of a tenant's schema, if it has one, and the consistency token of the read.
    pub async fn read_schema(
        &self,
        tenant: &TenantId,
        freshness: Freshness,
    ) -> Result<(Option<String>, ConsistencyToken), Error> {
        let source = self.fresh_source(tenant, freshness).await?;
        let read = self.node.reads().schema(&source, tenant)?;
        Ok((read.found.map(|schema| schema.text), self.token(read.revision)))
    }

    /// Returns the newest schema that this node has for a tenant. It may be older than one acknowledged elsewhere.
    pub fn published_schema(&self, tenant: &TenantId) -> Option<Schema> {
        self.node.published_schema(tenant)
    }
}
