//! Decides which shard answers a call. Every call passes here before its caller is authorized.
//!
//! 1. The message names its [`Home`], which is usually a tenant.
//! 2. The node resolves that to a shard. It looks again for a name that it does not know, because its directory may lag.
//! 3. A call for another shard goes back to the listener, which repeats it there.
//! 4. A call for this shard continues if the shard is serving. One that was routed by tenant gets an [`OwnershipGuard`].
//!
//! INVARIANT: the guard holds the tenant's residence from before the tenant was located, so no move in between goes unnoticed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use portcullis_call::routing::{self, OwnershipGuard, Redirect, Undelivered};
use portcullis_machine::shard::{ROOT_NAME, Refusal};
use portcullis_model::{GroupId, Revision, TenantId, limit};
use portcullis_node::{CallScope, Location, ROOT_GROUP};
use portcullis_wire::{self as wire, SHARD_HEADER, v1};
use tokio::time::Instant;

use crate::auth::required_permissions::RequiresPermissions;
use crate::{Error, Request, Service, Streamed, error, reason};

/// Where a call is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home<'a> {
    /// In the shard of the tenant that it names or needs rights over. That of `system` is the root.
    OfRights,
    /// In the shard of this tenant.
    Tenant(&'a str),
    /// In the shard of this name.
    Named(&'a str),
    /// In the shard that its metadata names, or else in the root.
    Selected,
    Shard(GroupId),
    /// In any shard, because it reads only what all of them have of `system`. One at this node is preferred.
    Nearest,
    /// Its handler routes it, once it knows the tenant.
    Later,
}

/// How a call came to its replica.
#[derive(Clone, Debug)]
pub(crate) enum Routed {
    /// The node knew of no shard.
    Not,
    ToShard,
    ToTenant(TenantId),
}

/// Reaches the services of other shards, for the one call that spans them: a stream of checks.
pub trait Router: Send + Sync {
    /// Returns the service of a shard that this node hosts.
    fn service(&self, shard: GroupId) -> Option<Service>;

    fn forward_check(
        &self,
        to: Redirect,
        request: Request<v1::CheckRequest>,
    ) -> BoxFuture<'_, Result<v1::CheckResponse, Error>>;
}

impl Service {
    pub fn with_router(self, router: Weak<dyn Router>) -> Self {
        Self { router: Some(router), ..self }
    }

    /// Returns a service whose calls about one Raft group, such as those for an audit log, mean this replica's.
    pub fn pinned(&self) -> Self {
        Self { is_pinned: true, ..self.clone() }
    }

    pub fn is_sharded(&self) -> bool {
        self.node.process().is_sharded()
    }

    /// Continues only at a replica of a tenant's shard. A handler calls it before a step that cannot be repeated there.
    pub async fn route_to_tenant(&self, tenant: &str) -> Result<(), Error> {
        if !self.is_sharded() {
            return Ok(());
        }
        let deadline = Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS);
        Box::pin(self.route(Home::Tenant(tenant), &HeaderMap::new(), false, deadline)).await.map(drop)
    }

    /// Continues only at a replica of the message's shard.
    pub(crate) async fn route_message(
        &self,
        message: &mut dyn RequiresPermissions,
        headers: &HeaderMap,
        deadline: Instant,
    ) -> Result<Routed, Error> {
        let is_read = self.is_read(message);
        let tenant = match message.tenant_field() {
            Some(tenant) => tenant.clone(),
            None => message.over(headers).into_owned(),
        };
        let home = match message.home() {
            Home::OfRights => Home::Tenant(&tenant),
            home => home,
        };
        self.route(home, headers, is_read, deadline).await
    }

    /// Returns whether the client's call certainly changes nothing. A form of the console reads before it writes.
    pub(crate) fn is_read(&self, message: &dyn RequiresPermissions) -> bool {
        message.is_read() && !self.is_pinned
    }

    /// Returns whether a message names a tenant or a shard that this replica lacks. A node that knows of no shard may be behind.
    pub(crate) fn lacks_home(&self, message: &mut dyn RequiresPermissions, headers: &HeaderMap) -> bool {
        match message.home() {
            Home::OfRights => match message.tenant_field() {
                Some(tenant) => self.lacks(tenant),
                None => self.lacks(&message.over(headers)),
            },
            Home::Tenant(tenant) => self.lacks(tenant),
            Home::Named(name) => name != ROOT_NAME,
            Home::Shard(shard) => shard != ROOT_GROUP,
            Home::Selected | Home::Nearest | Home::Later => false,
        }
    }

    fn lacks(&self, tenant: &str) -> bool {
        !tenant.is_empty() && wire::tenant(tenant).is_ok_and(|tenant| self.node.shards().residence(&tenant).is_none())
    }

    /// Routes a streamed request by the tenant of its first message.
    pub(crate) async fn route_stream<M: Send + 'static>(
        &self,
        request: Request<Streamed<M>>,
        default: &str,
        tenant: fn(&M) -> &str,
    ) -> Result<Request<Streamed<M>>, Error> {
        let deadline = crate::call::deadline(&request);
        Box::pin(self.learn_of_shards(&request, false, deadline)).await?;
        if !self.node.shards().exist().await? && !request.headers.contains_key(SHARD_HEADER) {
            return Ok(request);
        }
        let Request { headers, connection, message } = request;
        let mut messages = message.into_stream();
        let first = messages.try_next().await?;
        let named = first.as_ref().map(tenant).filter(|named| !named.is_empty()).unwrap_or(default).to_owned();
        self.route(Home::Tenant(&named), &headers, false, deadline).await?;
        let message = Streamed::new(stream::iter(first.map(Ok)).chain(messages).boxed());
        Ok(Request { headers, connection, message })
    }

    pub(crate) async fn route(
        &self,
        home: Home<'_>,
        headers: &HeaderMap,
        is_read: bool,
        deadline: Instant,
    ) -> Result<Routed, Error> {
        if !self.is_sharded() && matches!(home, Home::Tenant(tenant) if self.lacks(tenant)) {
            self.node.shards().look_for_shards(deadline).await?;
        }
        let selected = headers.get(SHARD_HEADER).map(|name| name.to_str().unwrap_or("?"));
        let shard = match (home, selected) {
            (Home::Later, _) => return Ok(Routed::ToShard),
            (Home::Selected, Some(name)) | (Home::Named(name), None) => self.shard_named(name, deadline).await?,
            (Home::Selected, None) if self.is_pinned => self.node.group_id(),
            (Home::Selected | Home::OfRights, None) => ROOT_GROUP,
            (_, Some(_)) => {
                return Err(error::invalid(
                    SHARD_HEADER,
                    "only a call about one Raft group takes this header: omit it",
                ));
            }
            (Home::Shard(shard), None) => shard,
            (Home::Nearest, None) if routing::origin().is_some() => self.node.group_id(),
            (Home::Nearest, None) => self.node.shards().nearest(),
            // The root reports an invalid name, after it has authenticated the caller.
            (Home::Tenant(tenant), None) => match wire::tenant(tenant) {
                Ok(tenant) if self.is_sharded() => return self.route_by_tenant(tenant, is_read, deadline).await,
                Ok(_) | Err(_) => ROOT_GROUP,
            },
        };
        self.route_to(shard, is_read).await?;
        self.node.shards().may_serve(CallScope::Group)?;
        Ok(Routed::ToShard)
    }

    async fn route_by_tenant(&self, tenant: TenantId, is_read: bool, deadline: Instant) -> Result<Routed, Error> {
        let known = routing::origin().map(|by| Location { epoch: by.epoch, shard: by.shard });
        let shards = self.node.shards();
        loop {
            let before = shards.residence(&tenant);
            let absent = before.is_none().then(|| shards.whereabouts(&tenant));
            let Location { epoch, shard } = shards.locate(&tenant, known, routing::is_open(), deadline).await?;
            let to = Redirect { shard, is_read, epoch };
            if shard != self.node.group_id() || self.node.is_outside() {
                return Err(undelivered(routing::redirect(to).await));
            }
            // Otherwise a fence may have been published just after the tenant was located.
            if shards.residence(&tenant) == before {
                let node = Arc::clone(&self.node);
                let guarded_tenant = tenant.clone();
                let is_unchanged = Box::new(move || {
                    let shards = node.shards();
                    shards.residence(&guarded_tenant) == before
                        && !absent.is_some_and(|earlier| shards.whereabouts(&guarded_tenant).has_moved_since(earlier))
                });
                routing::settle(Some(OwnershipGuard { is_unchanged, retry: to })).map_err(undelivered)?;
                shards.may_serve(CallScope::Tenant(&tenant))?;
                return Ok(Routed::ToTenant(tenant));
            }
        }
    }

    pub(crate) async fn route_to(&self, shard: GroupId, is_read: bool) -> Result<(), Error> {
        if shard == self.node.group_id() && !self.node.is_outside() {
            return routing::settle(None).map_err(undelivered);
        }
        Err(undelivered(routing::redirect(Redirect { shard, is_read, epoch: Revision::default() }).await))
    }

    async fn shard_named(&self, name: &str, deadline: Instant) -> Result<GroupId, Error> {
        if name == ROOT_NAME {
            return Ok(ROOT_GROUP);
        }
        let find = || {
            let directory = self.node.process().directory();
            let shard = directory.named(name).ok_or_else(|| Refusal::Missing(name.chars().take(100).collect()))?;
            shard.require_serving().map(|()| shard.id)
        };
        if find().is_err() {
            self.node.shards().refresh(deadline).await?;
        }
        find().map_err(|refusal| error::refused(&refusal.into()))
    }
}

fn undelivered(Undelivered { why, may_have_written }: Undelivered) -> Error {
    if may_have_written {
        error::write(&portcullis_node::WriteError::Unknown(why))
    } else {
        reason::SHARD_UNREACHABLE.error(why)
    }
}
