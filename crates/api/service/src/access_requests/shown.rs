//! Approvals that apply only to the terms that their approver was shown.
//!
//! The beneficiary, role and scope of a request never change, its duration only shrinks, and a change of its entitlement ends it.
//! Only the role's permissions can grow unseen.

use std::cell::Cell;
use std::collections::BTreeSet;

use portcullis_machine::elevation::effective_permissions;
use portcullis_machine::{Fact, IdempotencyRecordKey};
use portcullis_model::{AccessRequest, PermissionPattern, RequestId, RequestState, Revision, TenantId, Verdict};
use portcullis_node::{Freshness, Source, ViewError};
use portcullis_wire::{self as wire, v1};
use sha2::{Digest, Sha256};

use super::{details, missing, review};
use crate::{Call, CallContext, Error, Request, Service, error, reason};

const DIGEST_BYTES: usize = 16;

/// Returns a short text that stands for the `role_permissions` of a request.
pub fn permissions_digest(permissions: &[String]) -> String {
    wire::page_token(Some(&Sha256::digest(permissions.join(" "))[..DIGEST_BYTES]))
}

impl Service {
    pub async fn approve_access_request(
        &self,
        request: Request<v1::ApproveAccessRequestRequest>,
    ) -> Result<v1::ReviewAccessRequestResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let v1::ApproveAccessRequestRequest { tenant, id, permissions_digest: shown, duration, options } = message;
        if shown.len() != 2 * DIGEST_BYTES || !shown.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
            let problem = format!("`{shown:.40}` is not a digest: copy the one that `request get` shows");
            return Err(error::invalid("permissions_digest", &problem));
        }
        let verdict = v1::Verdict::Approve.into();
        review_shown(call, &v1::ReviewAccessRequestRequest { tenant, id, verdict, duration, options }, &shown).await
    }

    /// Like [`Service::review_access_request`], but an approval fails unless the role's permissions have the digest `shown` when it
    /// is applied, and its duration, if any, is at most that of the request.
    pub async fn review_shown_request(
        &self,
        request: Request<v1::ReviewAccessRequestRequest>,
        shown: &str,
    ) -> Result<v1::ReviewAccessRequestResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        review_shown(call, &message, shown).await
    }
}

/// Returns what the role of a pending request has gained since the request was made.
pub(super) async fn gained(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    request: &AccessRequest,
) -> Result<v1::GainedPermissions, Error> {
    let (present, modified) = role_permissions(call, source, tenant, request)?;
    let is_pending = request.state == RequestState::Pending;
    let earlier = if is_pending && !call.node.reads().is_original(tenant, request)? {
        None
    } else if is_pending && modified > request.created {
        let then = Freshness::Exactly(call.token(request.created));
        let source = call.for_warnings(tenant, request.created).await.whole_source(then).await.ok();
        source.and_then(|source| role_permissions(call, &source, tenant, request).ok()).map(|found| found.0)
    } else {
        Some(present.clone())
    };
    let gained = present.iter().filter(|it| earlier.as_ref().is_none_or(|earlier| !earlier.contains(it)));
    Ok(v1::GainedPermissions {
        permissions: gained.map(ToString::to_string).collect(),
        history_missing: earlier.is_none(),
        permissions_digest: permissions_digest(&present.iter().map(ToString::to_string).collect::<Vec<_>>()),
    })
}

/// Returns the permissions of a request's role, and the last change of it or of a role that it inherits.
fn role_permissions(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    request: &AccessRequest,
) -> Result<(BTreeSet<PermissionPattern>, Revision), ViewError> {
    let modified = Cell::new(Revision::default());
    let permissions = effective_permissions(&request.role, |role| {
        let found = call.node.reads().role(source, tenant, role)?.found;
        Ok::<_, ViewError>(found.inspect(|role| modified.set(modified.get().max(role.modified))))
    })?;
    Ok((permissions, modified.get()))
}

async fn review_shown(
    call: CallContext,
    message: &v1::ReviewAccessRequestRequest,
    shown: &str,
) -> Result<v1::ReviewAccessRequestResponse, Error> {
    let reviewed = call.replanning(|call| async move {
        rely_on_shown(&call, message, shown).await?;
        review(&call, message).await
    });
    call.hiding_unreadable(&message.tenant, &message.id, reviewed.await).await
}

async fn rely_on_shown(call: &CallContext, message: &v1::ReviewAccessRequestRequest, shown: &str) -> Result<(), Error> {
    let tenant = wire::tenant(&message.tenant)?;
    let id: RequestId = wire::field("id", &message.id)?;
    let source = call.source(&tenant, None).await?;
    let reads = call.node.reads();
    let request = reads.access_request(&source, &tenant, &id)?.found.ok_or_else(|| missing(&id))?;
    let caller = call.admission.actor.caller.clone();
    let key = wire::idempotency_key(message.options.as_ref())?;
    let key = key.map(|key| IdempotencyRecordKey { tenant: tenant.clone(), caller, key });
    // A retry gets its first outcome, whatever has changed since.
    let is_retry = key.map(|key| reads.requested_with(&key)).transpose()?.flatten().is_some();
    if is_retry || !request.is_open() || wire::verdict(message.verdict)? == Verdict::Deny {
        return Ok(());
    }
    let (permissions, _) = role_permissions(call, &source, &tenant, &request)?;
    if permissions_digest(&permissions.iter().map(ToString::to_string).collect::<Vec<_>>()) != shown {
        let problem = "the role's permissions have changed since they were shown, so nothing was approved: load the \
                       request again, and decide on its present permissions";
        return Err(reason::PERMISSIONS_CHANGED.error(problem.to_owned()));
    }
    let shorter_ms = wire::optional_ms("duration", message.duration.as_ref())?;
    if let Some(problem) = details::not_shorter(shorter_ms, request.duration_ms) {
        return Err(error::invalid("duration", &format!("{problem}: give a shorter time, or none")));
    }
    call.rely_on(&tenant, Fact::Permissions(request.role, permissions));
    Ok(())
}
