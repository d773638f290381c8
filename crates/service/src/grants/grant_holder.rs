//! Operations on a grant by its holder: renew, keep alive, relinquish and consume.

use portcullis_machine::Outcome;
use portcullis_machine::elevation::{Elevation, EndGrant, Ending, ExtendGrant, Extension, Sight};
use portcullis_model::{GrantId, Right, TenantId, Token};
use portcullis_node::{Action, Concern, Freshness, Written};
use portcullis_wire::{self as wire, v1};

use super::Derived;
use crate::call::{Call, position};
use crate::{Error, error};

/// The requested change to a grant.
pub(crate) enum Change {
    Extend(Extension),
    End(Ending),
}

/// The updated grant and the position of the write.
type Changed = (Option<v1::Grant>, Option<v1::Position>);

/// Extends or ends a grant. The caller must be its holder, or be permitted to grant or revoke for others.
pub(crate) async fn change<T: Sync>(
    call: &Call<T>,
    tenant: &str,
    id: &str,
    options: Option<&v1::WriteOptions>,
    how: Change,
) -> Result<Changed, Error> {
    let tenant = wire::tenant(tenant).map_err(error::field)?;
    let id: GrantId = wire::field("id", id).map_err(error::field)?;
    let changed = async {
        let step = step(call, &tenant, id, how).await?;
        let written = call.write(tenant.clone(), options, Action::Elevate { step: Box::new(step), is_named: true });
        changed(call, &tenant, written.await?).await
    };
    match changed.await {
        Ok(changed) => Ok(changed),
        Err(error) => Err(call.hide_existence(&tenant, error).await),
    }
}

async fn step<T>(call: &Call<T>, tenant: &TenantId, grant: GrantId, how: Change) -> Result<Elevation, Error> {
    let for_others: &[Right] = match how {
        Change::End(_) => &[Right::Revoke],
        Change::Extend(_) => &[Right::Grant, Right::Escalate],
    };
    let by_right = call.has(for_others, tenant).await?;
    if !by_right {
        call.check_concerned(tenant, Concern::Access(&grant)).await?;
    }
    match how {
        Change::End(how) => Ok(Elevation::End(EndGrant { grant, how, by_right })),
        Change::Extend(how) => {
            let source = call.source(None).await?;
            let found = call.node.grant(&source, tenant, &grant).map_err(|error| error::view(&error))?.found;
            let found = found.ok_or_else(|| {
                error::not_found("GRANT_NOT_FOUND", format!("grant `{grant}` does not exist: see `grants list`"))
            })?;
            let sight = Sight { subject: found.subject, role: found.role, scope: found.scope };
            let identity = call.admission.identity();
            Ok(Elevation::Extend(Box::new(ExtendGrant { grant, sight, how, identity, by_right })))
        }
    }
}

/// Returns the grant that a write changed, with its constraints.
async fn changed<T>(call: &Call<T>, tenant: &TenantId, written: Written) -> Result<Changed, Error> {
    let position = position(&call.node, &written);
    let Outcome::Grant(grant) = written.outcome else { return Err(error::unexpected(&written.outcome)) };
    // The write may be acknowledged before this node has applied it.
    let token = Token { group: call.node.group_id(), revision: written.revision };
    // The write was applied, so a failure to read the constraints must not fail the call.
    let source = call.node.source(Freshness::AtLeast(token), call.deadline).await;
    let terms = source.and_then(|source| call.node.terms(&source, tenant, &grant.id)).ok().and_then(|read| read.found);
    let derived = Derived::of_write(&call.node, tenant, &grant, call.deadline).await;
    Ok((Some(derived.add_to(&grant, wire::wire_grant_under(&grant, terms.as_ref()))), Some(position)))
}
