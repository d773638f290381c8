//! `portcullis.v1.Tenants`.

use portcullis_machine::Refusal;
use portcullis_machine::command::{ConfigureTenant, CreateTenant, DeleteTenant};
use portcullis_machine::shard::{ROOT_NAME, ReleaseTenant};
use portcullis_model::{Tenant, TenantId};
use portcullis_node::Node;
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use crate::call::{Call, CallContext, position};
use crate::{Error, Request, Service, error, paging, reason};

impl Service {
    pub async fn create_tenant(
        &self,
        request: Request<v1::CreateTenantRequest>,
    ) -> Result<v1::CreateTenantResponse, Error> {
        let call = Call::new(self, request).await?;
        if !call.message.shard.is_empty() || !call.message.region.is_empty() {
            return Box::pin(crate::shards::place_tenant(&call, &call.message)).await;
        }
        let id: TenantId = wire::field("id", &call.message.id)?;
        let written = call.write(TenantId::system(), call.message.options.as_ref(), CreateTenant { id }).await?;
        let position = Some(position(&self.node, &written));
        Ok(v1::CreateTenantResponse {
            tenant: Some(wire::wire_tenant(&written.outcome)),
            position,
            shard: ROOT_NAME.to_owned(),
        })
    }

    pub async fn list_tenants(
        &self,
        request: Request<v1::ListTenantsRequest>,
    ) -> Result<v1::ListTenantsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let (max, after) = paging::parse("tenants", message.page_size, &message.page_token)?;
        let source = call.source_of_now(&TenantId::system(), message.consistency.as_ref()).await?;
        let read = call.node.reads().tenants(&source, after.as_deref(), max)?;
        Ok(v1::ListTenantsResponse {
            tenants: read.found.items.iter().map(|tenant| measured(&call.node, tenant)).collect(),
            next_page_token: paging::token("tenants", read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn get_tenant(&self, request: Request<v1::GetTenantRequest>) -> Result<v1::GetTenantResponse, Error> {
        let call = Call::new(self, request).await?;
        let id: TenantId = wire::field("id", &call.message.id)?;
        let source = call.source_of_now(&id, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().tenant(&source, &id)?;
        let missing = || {
            let message = format!("tenant `{id}` does not exist: see `tenant list`");
            reason::TENANT_NOT_FOUND.error(message)
        };
        Ok(v1::GetTenantResponse {
            tenant: Some(measured(&call.node, &read.found.ok_or_else(missing)?)),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn configure_tenant(
        &self,
        request: Request<v1::ConfigureTenantRequest>,
    ) -> Result<v1::ConfigureTenantResponse, Error> {
        let call = Call::new(self, request).await?;
        let id: TenantId = wire::field("id", &call.message.id)?;
        call.require_unlocked(&id).await?;
        let quotas = wire::quotas(call.message.quotas.as_ref(), &call.message.lifted)?;
        let command = ConfigureTenant { id, quotas };
        let written = call.write(TenantId::system(), call.message.options.as_ref(), command).await?;
        Ok(v1::ConfigureTenantResponse { position: Some(position(&self.node, &written)) })
    }

    pub async fn delete_tenant(
        &self,
        request: Request<v1::DeleteTenantRequest>,
    ) -> Result<v1::DeleteTenantResponse, Error> {
        delete(&Call::new(self, request).await?).await
    }
}

pub(crate) async fn delete(call: &Call<v1::DeleteTenantRequest>) -> Result<v1::DeleteTenantResponse, Error> {
    let id: TenantId = wire::field("id", &call.message.id)?;
    call.require_unlocked(&id).await?;
    if !call.node.is_root() {
        return delete_placed(call, id).await;
    }
    let written = call.write(TenantId::system(), call.message.options.as_ref(), DeleteTenant { id }).await?;
    Ok(v1::DeleteTenantResponse { position: Some(position(&call.node, &written)) })
}

/// Deletes a tenant in its shard, which does not depend on the root, and then frees its name. A repetition finishes both.
async fn delete_placed(call: &Call<v1::DeleteTenantRequest>, id: TenantId) -> Result<v1::DeleteTenantResponse, Error> {
    // The deletion must reach the log behind the tenant's own long command.
    if call.if_held_up(&id).await?.is_none() || call.node.shards().placement(&id)?.is_none() {
        call.source(&id, None).await?;
    }
    let missing = || error::refused(&Refusal::TenantMissing(id.clone()));
    let generation = call.node.shards().placement(&id)?.ok_or_else(missing)?.generation;
    if is_moving(call, &id).await {
        return Err(error::refused(&portcullis_machine::shard::Refusal::MoveUnfinished(id).into()));
    }
    let options = call.message.options.as_ref();
    // A repetition of an earlier tenant's deletion must spare this one, and gets its result from the root.
    let is_repetition = is_repetition(call).await?;
    if !is_repetition
        && let Err(problem) = call.write(TenantId::system(), options, DeleteTenant { id: id.clone() }).await
        && !matches!(problem.details().cause, Some(error::Cause::Refused(Refusal::TenantMissing(_))))
    {
        return Err(problem);
    }
    // A shard that a tenant has left lacks it too, and its name must not be freed.
    call.node.shards().placement(&id)?.ok_or_else(missing)?;
    let later = options.map(|options| v1::WriteOptions { preconditions: Vec::new(), ..options.clone() });
    let released = call.write(TenantId::system(), later.as_ref(), ReleaseTenant { id: id.clone(), generation }).await;
    let written = released.map_err(|problem| if is_repetition { problem } else { half_deleted(&id, problem) })?;
    Ok(v1::DeleteTenantResponse { position: Some(position(&call.node, &written)) })
}

/// An error of the second step alone would read as if nothing had happened.
fn half_deleted(id: &TenantId, problem: Error) -> Error {
    if problem.details().reason.as_deref() == Some("SHARD_UNCONFIRMED") {
        return problem;
    }
    let message = format!(
        "the data of tenant `{id}` is deleted, but repeat the deletion to free its name and end its rights: {problem}"
    );
    problem.with(|details| details.message = message)
}

/// Returns whether the root confirms that the tenant's move has yet to end. This shard's part in it ends earlier.
async fn is_moving(call: &CallContext, tenant: &TenantId) -> bool {
    let is_listed = || call.node.process().directory().moves.contains_key(tenant);
    is_listed() && call.node.shards().refresh(halfway(call)).await.is_ok() && is_listed()
}

fn halfway(call: &CallContext) -> Instant {
    let now = Instant::now();
    now + call.deadline.saturating_duration_since(now) / 2
}

/// Returns whether the root knows the call's idempotency key. An unreachable root does not prevent a deletion.
async fn is_repetition(call: &Call<v1::DeleteTenantRequest>) -> Result<bool, Error> {
    let Some(key) = wire::idempotency_key(call.message.options.as_ref())? else { return Ok(false) };
    Ok(call.node.shards().is_recorded(call.admission.actor.caller.clone(), key, halfway(call)).await.unwrap_or(false))
}

impl CallContext {
    /// Requires that no lock in `system` closes a tenant, for a call that changes it by rights over `system`.
    pub(crate) async fn require_unlocked(&self, tenant: &TenantId) -> Result<(), Error> {
        self.require(&[], tenant).await
    }
}

/// Converts a tenant to its wire form, with its quotas and usage.
fn measured(node: &Node, tenant: &Tenant) -> v1::Tenant {
    let measured = node.metering().measured(&tenant.id).unwrap_or_default();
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
