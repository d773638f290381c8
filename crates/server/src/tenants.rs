//! `portcullis.v1.Tenants`.

use portcullis_machine::Outcome;
use portcullis_machine::command::ConfigureTenant;
use portcullis_model::{Tenant, TenantId};
use portcullis_node::{Action, Node};
use portcullis_wire::v1::tenants_server::Tenants;
use portcullis_wire::{self as wire, v1};
use tonic::{Request, Response, Status};

use crate::call::{Call, position};
use crate::callers::AuthGate;
use crate::{error, paging};

pub(crate) struct Service {
    pub(crate) gate: AuthGate,
}

#[tonic::async_trait]
impl Tenants for Service {
    async fn create_tenant(
        &self,
        request: Request<v1::CreateTenantRequest>,
    ) -> Result<Response<v1::CreateTenantResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let id: TenantId = wire::field("id", &call.message.id).map_err(error::field)?;
        let options = call.message.options.clone();
        let written = call.write(TenantId::system(), options.as_ref(), Action::CreateTenant(id)).await?;
        let position = Some(position(&self.gate.node, &written));
        let Outcome::Tenant(tenant) = written.outcome else { return Err(error::unexpected(&written.outcome)) };
        Ok(Response::new(v1::CreateTenantResponse { tenant: Some(wire::wire_tenant(&tenant)), position }))
    }

    async fn list_tenants(
        &self,
        request: Request<v1::ListTenantsRequest>,
    ) -> Result<Response<v1::ListTenantsResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let message = &call.message;
        let (most, after) = paging::parse("tenants", message.page_size, &message.page_token)?;
        let source = call.source_of_now(message.consistency.as_ref()).await?;
        let read = call.node.tenants(&source, after.as_deref(), most).map_err(|error| error::view(&error))?;
        Ok(Response::new(v1::ListTenantsResponse {
            tenants: read.found.items.iter().map(|tenant| measured(&call.node, tenant)).collect(),
            next_page_token: paging::token(&call, "tenants", read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        }))
    }

    async fn get_tenant(
        &self,
        request: Request<v1::GetTenantRequest>,
    ) -> Result<Response<v1::GetTenantResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let id: TenantId = wire::field("id", &call.message.id).map_err(error::field)?;
        let source = call.source_of_now(call.message.consistency.as_ref()).await?;
        let read = call.node.tenant(&source, &id).map_err(|error| error::view(&error))?;
        let missing = || {
            let message = format!("tenant `{id}` does not exist: see `tenant list`");
            error::not_found("TENANT_NOT_FOUND", message)
        };
        Ok(Response::new(v1::GetTenantResponse {
            tenant: Some(measured(&call.node, &read.found.ok_or_else(missing)?)),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        }))
    }

    async fn configure_tenant(
        &self,
        request: Request<v1::ConfigureTenantRequest>,
    ) -> Result<Response<v1::ConfigureTenantResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let id: TenantId = wire::field("id", &call.message.id).map_err(error::field)?;
        let quotas = wire::quotas(call.message.quotas.as_ref(), &call.message.lifted).map_err(error::field)?;
        let (options, action) = (call.message.options.clone(), Action::ConfigureTenant(ConfigureTenant { id, quotas }));
        let written = call.write(TenantId::system(), options.as_ref(), action).await?;
        Ok(Response::new(v1::ConfigureTenantResponse { position: Some(position(&self.gate.node, &written)) }))
    }

    async fn delete_tenant(
        &self,
        request: Request<v1::DeleteTenantRequest>,
    ) -> Result<Response<v1::DeleteTenantResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let id: TenantId = wire::field("id", &call.message.id).map_err(error::field)?;
        let options = call.message.options.clone();
        let written = call.write(TenantId::system(), options.as_ref(), Action::DeleteTenant(id)).await?;
        Ok(Response::new(v1::DeleteTenantResponse { position: Some(position(&self.gate.node, &written)) }))
    }
}

/// Converts a tenant to its wire form, with its quotas and usage.
fn measured(node: &Node, tenant: &Tenant) -> v1::Tenant {
    let measured = node.measured(&tenant.id).unwrap_or_default();
    v1::Tenant {
        quotas: Some(wire::wire_quotas(&measured.quotas)),
        usage: Some(v1::TenantUsage {
            grants: measured.stored.grants,
            relationships: measured.stored.relationships,
            storage_bytes: measured.stored.bytes,
            writes: measured.writes,
            checks: measured.checks,
            watchers: measured.watchers,
        }),
        ..wire::wire_tenant(tenant)
    }
}
