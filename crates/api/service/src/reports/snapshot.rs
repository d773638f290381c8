//! Reads the parts of a tenant that a report needs, at a single revision and as the report's caller.

use std::time::Duration;

use portcullis_model::TenantId;
use portcullis_node::{Source, ViewError};
use portcullis_schema::Schema;
use portcullis_wire::v1::consistency::Mode;
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use crate::call::{Call, CallContext, freshness};
use crate::{Error, Freshness, Request, RequiresPermissions, Service, error};

const PIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A tenant at one point in history.
pub(super) struct TenantSnapshot {
    pub(super) service: Service,
    pub(super) tenant: TenantId,
    pub(super) when: v1::Consistency,
    pub(super) source: Source,
    caller: Request<()>,
    pub(super) call: CallContext,
}

/// Collects a list field from all pages of a method.
macro_rules! all {
    ($then:ident.$method:ident($request:expr).$items:ident) => {{
        let mut request = $request;
        let mut items = Vec::new();
        loop {
            let page = $then.service.$method($then.request(request.clone())).await?;
            items.extend(page.$items);
            $then.pause().await?;
            if page.next_page_token.is_empty() {
                break Ok::<_, Error>(items);
            }
            request.page_token = page.next_page_token;
        }
    }};
}

impl TenantSnapshot {
    /// Authorizes a report, and uses the requested point in history or pins a revision that is fresh enough.
    pub(super) async fn pin<T: RequiresPermissions>(
        service: &Service,
        request: Request<T>,
        consistency: Option<v1::Consistency>,
    ) -> Result<Self, Error> {
        let caller = Request { headers: request.headers.clone(), connection: request.connection.clone(), message: () };
        let (call, mut message) = Call::streamed(service, request).await?.split();
        let tenant = wire::tenant(message.tenant_field().map_or("", |tenant| tenant.as_str()))?;
        // The client waits for the response to begin, so it should hear why a revision is not available before it gives up.
        let mut pinning = call.context();
        pinning.deadline = call.deadline.min(Instant::now() + PIN_TIMEOUT);
        let when = match (freshness(consistency.as_ref())?, consistency) {
            (Freshness::Exactly(_) | Freshness::ExactlyAt(_), Some(when)) => when,
            (freshness, _) => v1::Consistency {
                mode: Some(Mode::AtExact(pinning.snapshot_token(&tenant, freshness).await?.to_string())),
            },
        };
        let source = pinning.source(&tenant, Some(&when)).await?;
        pinning.require_tenant(&source, &tenant).await?;
        Ok(Self { service: service.clone(), tenant, when, source, caller, call })
    }

    /// Returns a request by the report's caller.
    pub(super) fn request<M>(&self, message: M) -> Request<M> {
        Request { headers: self.caller.headers.clone(), connection: self.caller.connection.clone(), message }
    }

    /// Lets other calls run, and enforces the report's deadline. Reads of a pinned revision never wait by themselves.
    pub(super) async fn pause(&self) -> Result<(), Error> {
        // The history of a deleted tenant reads as empty, which would end a list early.
        if self.call.node.reads().tenant(&self.source, &self.tenant)?.found.is_none() {
            return Err(error::view(&ViewError::TenantDeleted(self.tenant.clone())));
        }
        tokio::task::yield_now().await;
        if Instant::now() < self.call.deadline { Ok(()) } else { Err(error::view(&ViewError::Late)) }
    }

    /// Returns the fields `tenant` and `consistency` of a read.
    pub(super) fn scope(&self) -> (String, Option<v1::Consistency>) {
        (self.tenant.to_string(), Some(self.when.clone()))
    }

    /// Returns the grants that had not ended.
    pub(super) async fn grants(&self) -> Result<Vec<v1::Grant>, Error> {
        let (tenant, consistency) = self.scope();
        all!(
            self.list_grants(v1::ListGrantsRequest { tenant, consistency, active_only: true, ..Default::default() })
                .grants
        )
    }

    pub(super) async fn roles(&self) -> Result<Vec<v1::Role>, Error> {
        let (tenant, consistency) = self.scope();
        all!(self.list_roles(v1::ListRolesRequest { tenant, consistency, ..Default::default() }).roles)
    }

    pub(super) async fn entitlements(&self) -> Result<Vec<v1::Entitlement>, Error> {
        let (tenant, consistency) = self.scope();
        all!(
            self.list_entitlements(v1::ListEntitlementsRequest { tenant, consistency, ..Default::default() })
                .entitlements
        )
    }

    pub(super) async fn external_subjects(&self) -> Result<Vec<v1::ExternalSubject>, Error> {
        let (tenant, consistency) = self.scope();
        let request = v1::ListExternalSubjectsRequest { tenant, consistency, ..Default::default() };
        all!(self.list_external_subjects(request).external_subjects)
    }

    /// Returns the API keys as they are now, because their use is not replicated.
    pub(super) async fn api_keys(&self) -> Result<Vec<v1::ApiKey>, Error> {
        all!(self.list_api_keys(v1::ListApiKeysRequest::default()).api_keys)
    }

    /// Returns one grant of a role that had not ended, if there was any.
    pub(super) async fn grant_of(&self, role: &str) -> Result<Option<v1::Grant>, Error> {
        let (tenant, consistency) = self.scope();
        let filter = Some(v1::GrantFilter { role: role.to_owned(), ..Default::default() });
        let request = v1::ListGrantsRequest {
            tenant,
            consistency,
            filter,
            active_only: true,
            page_size: 1,
            ..Default::default()
        };
        let found = self.service.list_grants(self.request(request)).await?.grants.pop();
        self.pause().await?;
        Ok(found)
    }

    pub(super) async fn has_relationship(&self, filter: v1::RelationshipFilter) -> Result<bool, Error> {
        let (tenant, consistency) = self.scope();
        let request = v1::ReadRelationshipsRequest {
            tenant,
            consistency,
            filter: Some(filter),
            page_size: 1,
            page_token: String::new(),
        };
        Ok(!self.service.read_relationships(self.request(request)).await?.relationships.is_empty())
    }

    pub(super) async fn schema(&self) -> Result<Option<Schema>, Error> {
        let (tenant, consistency) = self.scope();
        let call = Call::new(&self.service, self.request(v1::ReadSchemaRequest { tenant, consistency })).await?;
        let (text, _) = call.read_schema(&self.tenant, freshness(Some(&self.when))?).await?;
        let compiled = text.map(|text| portcullis_schema::compile(&text)).transpose();
        compiled.map_err(|problems| {
            error::invalid("consistency", &format!("the schema of that time is invalid: {problems}"))
        })
    }
}
