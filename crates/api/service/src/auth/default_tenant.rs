//! The default tenant of an API key, for calls that name no tenant.
//!
//! It is stored as a tag on the grant of each of the key's secrets, and never changes. It is filled in before the caller
//! is authenticated, and the call is then authorized as if it had named that tenant.

use http::{HeaderMap, HeaderValue};
use portcullis_call::ConnectionInfo;
use portcullis_identity::api_key::{self, ApiKey};
use portcullis_model::{KeyId, Label, TenantId, limit};
use portcullis_node::{CallScope, Freshness, Node, ROOT_GROUP, Source};
use tokio::time::Instant;

use super::cache::AuthCache;
use super::required_permissions::TENANT_HEADER;
use super::{AUTHORIZATION, bearer};
use crate::auth::required_permissions::RequiresPermissions;
use crate::call::{self, with_leader_hint};
use crate::credentials::secrets::stored_secrets;
use crate::{Error, Request, Service, error};

const TAG_PREFIX: &str = "default-tenant:";

impl Service {
    /// Sets the `portcullis-tenant` metadata to the default tenant of the caller's API key, unless it names a tenant.
    pub async fn fill_tenant_header<T: RequiresPermissions>(&self, request: &mut Request<T>) -> Result<(), Error> {
        if request.headers.get(TENANT_HEADER).is_some_and(|tenant| !tenant.is_empty()) {
            return Ok(());
        }
        let tenant = self.default_tenant(request, request.message.is_read()).await?;
        if !tenant.is_empty() {
            let value = HeaderValue::try_from(tenant).expect("INVARIANT: a tenant is printable ASCII");
            std::sync::Arc::make_mut(&mut request.headers).insert(TENANT_HEADER, value);
        }
        Ok(())
    }

    /// Returns the tenant of a call whose message names none, or an empty string for `default`.
    pub(crate) async fn default_tenant<T>(&self, request: &Request<T>, is_read: bool) -> Result<String, Error> {
        let mut tenant = String::new();
        self.fill_tenant(&mut tenant, &request.headers, request.connection.as_ref(), is_read, call::deadline(request))
            .await?;
        Ok(tenant)
    }

    /// Replaces an empty `tenant` with the one in the metadata, or else with the default tenant of the caller's API key.
    pub(crate) async fn fill_tenant(
        &self,
        tenant: &mut String,
        headers: &HeaderMap,
        connection: Option<&ConnectionInfo>,
        is_read: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        if tenant.is_empty()
            && let Some(named) = headers.get(TENANT_HEADER)
        {
            tenant.push_str(&String::from_utf8_lossy(named.as_bytes()));
        }
        if !tenant.is_empty() || !self.callers.are_authenticated() {
            return Ok(());
        }
        let key = bearer(headers).filter(|credential| credential.starts_with(api_key::PREFIX));
        let (Some(key), Some(presented)) = (key, headers.get(AUTHORIZATION)) else { return Ok(()) };
        let cache = connection.map(ConnectionInfo::state::<AuthCache>);
        let cached = cache.and_then(|cache| {
            cache.default_tenant().as_ref().filter(|(known, _)| known == presented).map(|(_, found)| found.clone())
        });
        let found = if let Some(found) = cached {
            found
        } else {
            // Authentication refuses a malformed or unknown key.
            let Ok(id) = ApiKey::parse(key).map(|key| key.id()) else { return Ok(()) };
            let Some(found) = Box::pin(self.look_up_default(id, is_read, deadline)).await? else { return Ok(()) };
            if let Some(cache) = cache {
                *cache.default_tenant() = Some((presented.clone(), found.clone()));
            }
            found
        };
        tenant.push_str(found.as_ref().map_or("", TenantId::as_str));
        Ok(())
    }
}

pub(crate) fn tag(tenant: &TenantId) -> Result<Label, Error> {
    Label::new(&format!("{TAG_PREFIX}{tenant}")).map_err(|_| {
        let max = limit::ROLE_BYTES_MAX - TAG_PREFIX.len();
        error::invalid("default_tenant", &format!("`{tenant}` is too long: a default tenant has at most {max} bytes"))
    })
}

pub(crate) fn of_key(node: &Node, source: &Source, id: KeyId) -> Result<Option<TenantId>, Error> {
    let Some(secret) = stored_secrets(node, source, id, 1)?.pop() else { return Ok(None) };
    let terms = node.reads().terms(source, &TenantId::system(), &secret.id)?;
    let tags = terms.found.map_or_default(|terms| terms.tags);
    Ok(tags.iter().find_map(|tag| tag.as_str().strip_prefix(TAG_PREFIX)?.parse().ok()))
}

impl Service {
    /// Returns the default tenant of a key, or `None` if the key does not exist. Any state that contains the key has the right
    /// one, so only the absence of the key has to be confirmed by a fresh read.
    async fn look_up_default(
        &self,
        id: KeyId,
        is_read: bool,
        deadline: Instant,
    ) -> Result<Option<Option<TenantId>>, Error> {
        let mut replicas = self.node.process().replicas();
        replicas.retain(|replica| replica.shards().may_serve(CallScope::Group).is_ok());
        let freshest = replicas.iter().min_by_key(|replica| !replica.holds_lease());
        let stale = replicas.iter().map(|replica| (replica, Freshness::MinimizeLatency));
        let reads: Vec<_> = stale.chain(freshest.map(|replica| (replica, Freshness::Linearizable))).collect();
        for (node, freshness) in reads {
            if let Some(found) = read_default(node, id, freshness, deadline).await? {
                return Ok(Some(found));
            }
        }
        // A call for `default` goes to the root, which looks again.
        if !self.node.is_root() || self.node.is_outside() {
            return if replicas.is_empty() {
                self.route_to(ROOT_GROUP, is_read).await.map(|()| None)
            } else {
                Ok(None)
            };
        }
        // An import is authorized at its first message. If a shard has brought the key back by then, it would write to `default`.
        self.node.shards().may_serve(CallScope::AnyTenant)?;
        read_default(&self.node, id, Freshness::MinimizeLatency, deadline).await
    }
}

/// Returns the default tenant of a key, or `None` if this replica lacks the key.
async fn read_default(
    node: &Node,
    id: KeyId,
    freshness: Freshness,
    deadline: Instant,
) -> Result<Option<Option<TenantId>>, Error> {
    let source = if freshness == Freshness::Linearizable {
        node.reads().tenant_rows(&TenantId::system(), deadline).await.map(Source::from)
    } else {
        node.reads().source(freshness, deadline).await
    };
    let source = source.map_err(|problem| with_leader_hint(node, error::view(&problem)))?;
    if stored_secrets(node, &source, id, 1)?.is_empty() { Ok(None) } else { of_key(node, &source, id).map(Some) }
}
