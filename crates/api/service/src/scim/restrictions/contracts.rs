//! The copies of a contract.

use portcullis_machine::Refusal;
use portcullis_machine::elevation::{self, ChangeContract, RegisterExternal, RemoveExternal};
use portcullis_machine::idp::Owner;
use portcullis_model::{External, Object, TenantId};

use super::{deactivate, read, write};
use crate::Error;
use crate::call::CallContext;
use crate::error::Cause;
use crate::scim::aliases::{names_beside, own_names_beside};

pub(super) fn is_copy(contract: &External) -> bool {
    Owner::by_reason(contract.reason.as_ref()) == Owner::Copy
}

/// Ends the access of a user's other names no later than the contract of `subject`, if it has one.
pub(crate) async fn copy(call: &CallContext, tenant: &TenantId, subject: &Object) -> Result<(), Error> {
    let subject = subject.clone();
    let missing = read(call, tenant, move |rows, tenant| {
        let mut missing = Vec::new();
        let Some(contract) = rows.external(tenant, &subject)? else { return Ok(missing) };
        for name in names_beside(rows, tenant, &subject)? {
            let end = rows.external(tenant, &name)?.map(|it| it.until);
            if end.is_none_or(|end| end > contract.until) {
                missing.push((name, end.is_some(), contract.clone()));
            }
        }
        Ok(missing)
    });
    for (name, is_registered, External { sponsor, until, .. }) in missing.await? {
        let subject = name.clone();
        let written = if is_registered {
            write(call, tenant, None, ChangeContract { subject, sponsor: None, until: Some(until) }).await
        } else {
            write(call, tenant, Owner::Copy.reason(), RegisterExternal { subject, sponsor, until }).await
        };
        let Err(error) = written else { continue };
        match &error.details().cause {
            // A concurrent call has made the copy.
            Some(Cause::Refused(Refusal::Elevation(it))) if matches!(**it, elevation::Refusal::ExternalExists(_)) => {}
            // The name must be denied even if it cannot be registered, as when the contract has ended.
            Some(Cause::Refused(_)) => deactivate(call, tenant, name, Owner::Copy).await?,
            _ => return Err(error),
        }
    }
    Ok(())
}

/// Extends or removes the copies after the contract of `subject` was extended or removed, unless another name has an original.
pub(crate) async fn relax_copies(call: &CallContext, tenant: &TenantId, subject: Object) -> Result<(), Error> {
    let plan = read(call, tenant, move |rows, tenant| {
        let mut copies = Vec::new();
        for name in own_names_beside(rows, tenant, &subject)? {
            copies.extend(rows.external(tenant, &name)?);
        }
        if !copies.iter().all(is_copy) {
            copies.clear();
        }
        Ok((rows.external(tenant, &subject)?.map(|it| it.until), copies))
    });
    let (end, copies) = plan.await?;
    for External { subject, until, .. } in copies {
        if end.is_none() {
            write(call, tenant, None, RemoveExternal { subject }).await?;
        } else if end > Some(until) {
            write(call, tenant, None, ChangeContract { subject, sponsor: None, until: end }).await?;
        }
    }
    Ok(())
}
