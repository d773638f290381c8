//! Operations on a grant by its holder: renew, keep alive, relinquish and consume.

use portcullis_machine::elevation::{EndGrant, Ending, ExtendGrant, Extension, Sight};
use portcullis_machine::outcome::GrantOrRequest;
use portcullis_machine::{Operation, Proposal};
use portcullis_model::{GrantId, TenantId};
use portcullis_node::{Concern, Right, Written};
use portcullis_wire::{self as wire, v1};

use super::{Derived, readable};
use crate::access_requests::{Details, state_only};
use crate::call::{CallContext, position};
use crate::{Error, reason};

pub(crate) enum Change {
    Extend(Extension),
    End(Ending),
}

pub(crate) struct Changed {
    pub(crate) grant: Option<v1::Grant>,
    pub(crate) position: Option<v1::Position>,
    /// The request to renew the grant, if the renewal has to be reviewed.
    pub(crate) request: Option<v1::AccessRequest>,
}

impl Changed {
    fn states_only(self) -> Self {
        let grant = self.grant.map(|v1::Grant { id, state, .. }| v1::Grant { id, state, ..v1::Grant::default() });
        Self { grant, position: self.position, request: self.request.map(state_only) }
    }
}

/// Extends or ends a grant. The caller must be its holder, or be permitted to grant or revoke for others.
pub(crate) async fn change(
    call: &CallContext,
    tenant: &str,
    id: &str,
    options: Option<&v1::WriteOptions>,
    how: Change,
) -> Result<Changed, Error> {
    let tenant = wire::tenant(tenant)?;
    let id: GrantId = wire::field("id", id)?;
    let changed = async {
        let (step, by_right) = step(call, &tenant, id.clone(), how).await?;
        let written = call.write(tenant.clone(), options, step);
        let changed = changed(call, &tenant, &id, written.await?).await?;
        Ok(if by_right && !call.may_see(&tenant, &id).await { changed.states_only() } else { changed })
    };
    match changed.await {
        Ok(changed) => Ok(changed),
        Err(error) => Err(call.hide_existence(&tenant, error).await),
    }
}

/// Returns the command, and whether the caller acts by its rights.
async fn step(
    call: &CallContext,
    tenant: &TenantId,
    grant: GrantId,
    how: Change,
) -> Result<(Proposal<GrantOrRequest>, bool), Error> {
    let for_others: &[Right] = match how {
        Change::End(_) => &[Right::Revoke],
        Change::Extend(_) => &[Right::Grant, Right::Escalate],
    };
    let find = async |call: &CallContext| {
        Ok::<_, Error>(call.node.reads().grant(&call.source(tenant, None).await?, tenant, &grant)?.found)
    };
    // A grant's holder never changes, so older rows suffice to end it behind the tenant's own long command.
    let early = if matches!(how, Change::End(_)) { call.if_held_up(tenant).await? } else { None };
    let found = match find(early.as_ref().unwrap_or(call)).await? {
        None if early.is_some() => find(call).await?,
        found => found,
    };
    // A holder's write must not depend on a right that it does not need.
    let is_holder = found.as_ref().is_some_and(|found| found.subject == *call.admission.actor.person());
    let by_right = !is_holder && call.has(for_others, tenant).await?;
    if !is_holder && !by_right {
        call.check_concerned(tenant, Concern::Access(&grant)).await?;
    }
    let step = match how {
        Change::End(how) => EndGrant { grant, how, by_right }.proposal(),
        Change::Extend(how) => {
            let found = found.ok_or_else(|| {
                reason::GRANT_NOT_FOUND.error(format!("grant `{grant}` does not exist: see `grants list`"))
            })?;
            if by_right && how != Extension::KeepAlive {
                call.check_beneficiary(&found.subject)?;
            }
            let sight = Sight { subject: found.subject, role: found.role, scope: found.scope };
            let identity = call.admission.identity();
            Box::new(ExtendGrant { grant, sight, how, identity, by_right }).proposal()
        }
    };
    Ok((step, by_right))
}

/// Returns the grant that a write changed, with its constraints.
async fn changed(
    call: &CallContext,
    tenant: &TenantId,
    id: &GrantId,
    written: Written<GrantOrRequest>,
) -> Result<Changed, Error> {
    let position = Some(position(&call.node, &written));
    // The write was applied, so a failure to read more about it must not fail the call.
    let source = call.source_after(tenant, written.revision).await.ok();
    let (grant, request) = match written.outcome {
        GrantOrRequest::Grant(grant) => (Some(*grant), None),
        GrantOrRequest::Request(request) => {
            let grant = source.as_ref().and_then(|source| call.node.reads().grant(source, tenant, id).ok()?.found);
            let details = source.as_ref().and_then(|source| Details::new(&call.node, source, tenant).of(&request).ok());
            (grant, Some(details.unwrap_or_else(|| wire::wire_access_request(&request))))
        }
    };
    let Some(grant) = grant else { return Ok(Changed { grant: None, position, request }) };
    let terms = source.and_then(|source| call.node.reads().terms(&source, tenant, id).ok()?.found);
    let derived = Derived::of_write(&call.node, tenant, &grant, call.deadline).await;
    let grant = derived.add_to(&grant, wire::wire_grant_under(&grant, terms.as_ref()));
    Ok(Changed { grant: Some(readable(call, tenant, grant).await), position, request })
}
