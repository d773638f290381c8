//! Access to grants without rights over the tenant that stores them.
//!
//! A holder reads its own grants. Rights over a tenant are grants in `system`, which that tenant's administrators
//! read and revoke. Every other caller gets the same error, whether or not the grant exists.

use portcullis_model::{Grant, GrantId, Object, Revision, Subject, TenantId, limit};
use portcullis_node::{Part, Right};
use portcullis_wire::v1;

use crate::auth::AS;
use crate::auth::required_permissions::RequiresPermissions;
use crate::call::{Call, CallContext, Caller, deadline};
use crate::{Error, Request, Service};

/// The rights over a tenant with which a caller reads the rights granted over it.
const MANAGES_RIGHTS: &[Right] = &[Right::Read, Right::Administer];
/// The rights over a tenant with which a caller revokes those. They may be another administrator's.
const REVOKES_RIGHTS: &[Right] = &[Right::Revoke, Right::Administer];

/// What a request for grants names.
pub(crate) enum About {
    /// A grant, by its id.
    Grant(String),
    Scope(String),
}

/// Why a caller may read grants.
#[derive(Clone, Copy)]
pub(crate) enum Reader {
    /// It has `read` over their tenant.
    Tenant,
    /// It holds them.
    Holder,
    /// They are rights over a tenant that it manages, and that was created at this revision.
    Manager(Revision),
}

impl Reader {
    /// Returns `false` for a right over a deleted tenant of the same name. `grant` is as it was at `revision`.
    pub(super) fn sees(self, grant: &Grant, revision: Revision) -> bool {
        match self {
            Self::Tenant | Self::Holder => true,
            Self::Manager(created) if grant.state.is_live() => grant.modified >= created || revision >= created,
            // After a recovery, a right over the earlier tenant may have ended when the later one existed already.
            Self::Manager(created) => grant.created >= created,
        }
    }

    /// Removes the state of the tenant's webhooks, unless the caller may read them.
    pub(crate) fn restrict(self, mut grants: Vec<v1::Grant>) -> Vec<v1::Grant> {
        if !matches!(self, Self::Tenant) {
            for grant in &mut grants {
                grant.confirmations.clear();
            }
        }
        grants
    }
}

/// Authenticates a request for grants. To act for another subject on the rights over a tenant, `impersonate` over that tenant is
/// enough, although they are stored in `system`.
pub(crate) async fn admit<T: RequiresPermissions + Clone>(
    service: &Service,
    request: Request<T>,
    about: About,
) -> Result<(CallContext, T), Error> {
    if service.callers.are_authenticated() && request.headers.contains_key(AS) {
        let (mut caller, mut message) = Caller::new(service, request.clone()).await?;
        caller.own.deadline = deadline(&request);
        let system = TenantId::system();
        let scope = match about {
            _ if message.tenant_field().is_none_or(|tenant| tenant.as_str() != system.as_str()) => None,
            About::Grant(id) => find(&caller.own, &system, &id).await?.0.map(|grant| grant.scope),
            About::Scope(scope) => scope.parse().ok(),
        };
        if let Some(over) = scope.and_then(|scope| managed(&system, &scope))
            && let Some(call) = caller.having(&[], &over).await?
        {
            return Ok((call, message));
        }
    }
    Ok(Call::new(service, request).await?.split())
}

pub(super) async fn may_list(
    call: CallContext,
    tenant: &TenantId,
    (subject, scope): (Option<Subject>, Option<Object>),
) -> Result<(CallContext, Reader), Error> {
    if !call.has(&[Right::Read], tenant).await? {
        if let Some(over) = scope.and_then(|scope| managed(tenant, &scope))
            && call.has(MANAGES_RIGHTS, &over).await?
        {
            call.applied_source(Part::Tenant(&over)).await?;
            if let Some(created) = call.node.shards().records_begin(&over)? {
                return Ok((call.needing(MANAGES_RIGHTS, &over).await?, Reader::Manager(created)));
            }
        }
        if subject.as_ref() == Some(call.admission.actor.person()) {
            return Ok((call, Reader::Holder));
        }
    }
    Ok((call.needing(&[Right::Read], tenant).await?, Reader::Tenant))
}

pub(crate) async fn may_get(call: CallContext, tenant: &TenantId, id: &str) -> Result<(CallContext, Reader), Error> {
    if !call.has(&[Right::Read], tenant).await?
        && let (Some(grant), revision) = find(&call, tenant, id).await?
    {
        let about = (Some(grant.subject.clone()), Some(grant.scope.clone()));
        let (delegated, reader) = may_list(call.context(), tenant, about).await?;
        if reader.sees(&grant, revision) {
            return Ok((delegated, reader));
        }
    }
    Ok((call.needing(&[Right::Read], tenant).await?, Reader::Tenant))
}

/// Authorizes revoking grants by id. The scope of a grant never changes, and its id is never reused.
pub(super) async fn may_revoke(call: CallContext, tenant: &TenantId, ids: &[String]) -> Result<CallContext, Error> {
    let mut over = None;
    if *tenant == TenantId::system() && ids.len() <= limit::UPDATES_MAX && !call.has(&[Right::Revoke], tenant).await? {
        let early = call.if_held_up(tenant).await?;
        for id in ids {
            let mut found = find(early.as_ref().unwrap_or(&call), tenant, id).await?.0;
            if found.is_none() && early.is_some() {
                found = find(&call, tenant, id).await?.0;
            }
            let of = found.and_then(|grant| managed(tenant, &grant.scope));
            if of.is_none() || (over.is_some() && over != of) {
                over = None;
                break;
            }
            over = of;
        }
    }
    match over {
        Some(over) if call.has(REVOKES_RIGHTS, &over).await? => call.needing(REVOKES_RIGHTS, &over).await,
        Some(_) | None => call.needing(&[Right::Revoke], tenant).await,
    }
}

/// Authorizes a revocation by filter in `tenant`. A caller that was admitted for the tenant in the filter's scope must
/// administer it, or a `granter` could remove the tenant's administrators.
pub(super) async fn may_revoke_by_filter(call: CallContext, tenant: &TenantId) -> Result<CallContext, Error> {
    match call.admission.tenant().filter(|over| *over != tenant).cloned() {
        Some(_) if call.has(&[Right::Revoke], tenant).await? => call.needing(&[Right::Revoke], tenant).await,
        Some(over) => call.needing(REVOKES_RIGHTS, &over).await,
        None => Ok(call),
    }
}

/// Returns a grant, and the revision that was read.
async fn find(call: &CallContext, tenant: &TenantId, id: &str) -> Result<(Option<Grant>, Revision), Error> {
    let source = call.source(tenant, None).await?;
    let Ok(id) = id.parse::<GrantId>() else { return Ok((None, source.revision())) };
    Ok((call.node.reads().grant(&source, tenant, &id)?.found, source.revision()))
}

/// Returns the tenant over which a grant in `tenant` on `scope` gives rights.
fn managed(tenant: &TenantId, scope: &Object) -> Option<TenantId> {
    let is_right = *tenant == TenantId::system() && scope.object_type == Right::object_type();
    if is_right { scope.key.as_str().parse().ok() } else { None }
}
