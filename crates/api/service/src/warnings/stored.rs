//! Finds the warnings about a write in this node's own replica.

use portcullis_machine::since;
use portcullis_model::{GrantFilter, TenantId, limit};
use portcullis_node::{Freshness, Source};
use portcullis_schema::{Edition, Schema, Shared};
use portcullis_wire::{self as wire, v1};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::{Change, Read, SEARCH_FAILED, Tenant, Warnings, upgrade};
use crate::{Call, CallContext, Error, Request, Service};

/// A tenant as this node has it now. Warnings are advice, so they do not wait for newer entries.
struct Replica<'a> {
    call: &'a CallContext,
    tenant: &'a TenantId,
}

impl Service {
    /// Returns the warnings about a change that is not written yet, under a draft or else the stored schema. It needs the right to list
    /// roles, and `request` names the tenant.
    pub async fn preview_warnings(
        &self,
        request: Request<v1::ListRolesRequest>,
        draft: Option<&Schema>,
        change: Change<'_>,
    ) -> Result<Vec<String>, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let replica = Replica { call: &call, tenant: &wire::tenant(&message.tenant)? };
        let Some(schema) = draft.cloned().or_else(|| call.published_schema(replica.tenant)) else {
            return Ok(Vec::new());
        };
        Ok(off_worker(async { Warnings::new(&schema).about(&replica, change).await }).await)
    }
}

impl CallContext {
    /// Returns the warnings about a write under the stored schema, if the caller may read it. The write has committed, so this cannot fail.
    pub(crate) async fn warnings(&self, tenant: &TenantId, change: Change<'_>) -> Vec<String> {
        let Some(schema) = self.published_schema(tenant) else { return Vec::new() };
        let found = Box::pin(Warnings::new(&schema).about(&Replica { call: self, tenant }, change)).await;
        if found.is_empty() || self.may_read(tenant).await { found } else { Vec::new() }
    }

    /// Returns the warnings about a valid schema that replaces `old`, or `None` if the caller may not read. A dry run also lists what
    /// the next cluster version changes.
    pub(crate) async fn schema_warnings(
        &self,
        tenant: &TenantId,
        (old, new): (Option<&Schema>, &str),
        is_dry_run: bool,
    ) -> Option<Vec<String>> {
        let search = async {
            let schema = Shared::compile(Edition::LATEST, new).schema().ok()?;
            let replica = Replica { call: self, tenant };
            let mut found = Warnings::new(&schema).about(&replica, Change::Schema(old)).await;
            if is_dry_run && self.node.active_version().is_some_and(|active| active < since::BANS_AND_LOCKS) {
                let changes = upgrade::changes(Some(&schema), &replica).await;
                found.extend(changes.unwrap_or_else(|why| vec![format!("{SEARCH_FAILED}: {why}")]));
            }
            Some(found)
        };
        if self.may_read(tenant).await { off_worker(search).await } else { None }
    }
}

/// A large schema takes long to search, so the worker's other tasks move to another thread.
async fn off_worker<T>(search: impl Future<Output = T>) -> T {
    let mut search = Box::pin(search);
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return search.await;
    }
    std::future::poll_fn(|task| tokio::task::block_in_place(|| search.as_mut().poll(task))).await
}

impl Replica<'_> {
    fn read<'a, T>(&'a self, read: impl FnOnce(&Source) -> Result<T, Error> + Send + 'a) -> Read<'a, T> {
        Box::pin(async move {
            let source = self.call.node.reads().source(Freshness::MinimizeLatency, self.call.deadline).await;
            read(&source.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
        })
    }
}

impl Tenant for Replica<'_> {
    fn role(&self, request: v1::GetRoleRequest) -> Read<'_, v1::GetRoleResponse> {
        self.read(move |source| {
            let found = self.call.node.reads().role(source, self.tenant, &wire::field("id", &request.id)?)?.found;
            Ok(v1::GetRoleResponse { role: found.map(|role| wire::wire_role(&role, false)), position: None })
        })
    }

    fn roles(&self, _: v1::ListRolesRequest) -> Read<'_, v1::ListRolesResponse> {
        self.read(|source| {
            let all = self.call.node.reads().roles(source, self.tenant, None, usize::MAX)?.found.items;
            let roles = all.iter().map(|role| wire::wire_role(role, false)).collect();
            Ok(v1::ListRolesResponse { roles, ..Default::default() })
        })
    }

    fn entitlements(&self, _: v1::ListEntitlementsRequest) -> Read<'_, v1::ListEntitlementsResponse> {
        self.read(|source| {
            let page = self.call.node.reads().entitlements(source, self.tenant, None, limit::PAGE_DEFAULT)?.found.items;
            let entitlements = page.iter().map(wire::wire_entitlement).collect();
            Ok(v1::ListEntitlementsResponse { entitlements, ..Default::default() })
        })
    }

    fn grants(&self, request: v1::ListGrantsRequest) -> Read<'_, v1::ListGrantsResponse> {
        self.read(move |source| {
            let filter: GrantFilter = wire::grant_filter(request.filter.as_ref())?;
            let page = self.call.node.reads().grants(source, self.tenant, &filter, true, None, limit::PAGE_DEFAULT)?;
            Ok(v1::ListGrantsResponse {
                grants: page.found.items.iter().map(wire::wire_grant).collect(),
                ..Default::default()
            })
        })
    }

    fn locks(&self, _: v1::ListLocksRequest) -> Read<'_, v1::ListLocksResponse> {
        self.read(|source| {
            let page = self.call.node.reads().locks(source, self.tenant, None, limit::PAGE_DEFAULT)?.found.items;
            Ok(v1::ListLocksResponse { locks: page.iter().map(wire::wire_lock).collect(), ..Default::default() })
        })
    }
}
