//! `portcullis.v1.Entitlements`.

mod edit;
pub(crate) mod reviewers;
mod sizes;
mod warnings;

pub(crate) use sizes::check as check_size;

use portcullis_machine::elevation::{DeleteEntitlement, Elevation, PutEntitlement, WriteEntitlement};
use portcullis_machine::{Command, Operation, Proposal};
use portcullis_model::{Entitlement, EntitlementId, Object, TenantId};
use portcullis_node::{Right, Source};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, position};
use crate::warnings::Change;
use crate::{Error, Request, Service, paging, reason};

impl Service {
    pub async fn create_entitlement(
        &self,
        request: Request<v1::CreateEntitlementRequest>,
    ) -> Result<v1::CreateEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let (call, message) = call.split();
        let step = put(message.entitlement.as_ref(), false)?;
        let Stored { entitlement, position, warnings } = write(&call, &tenant, message.options.as_ref(), step).await?;
        Ok(v1::CreateEntitlementResponse { entitlement, position, warnings })
    }

    pub async fn get_entitlement(
        &self,
        request: Request<v1::GetEntitlementRequest>,
    ) -> Result<v1::GetEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id: EntitlementId = wire::field("id", &call.message.id)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().entitlement(&source, &tenant, &id)?;
        let entitlement = read.found.ok_or_else(|| missing(&id))?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::GetEntitlementResponse {
            entitlement: Some(to_message(&call, &source, &tenant, &entitlement)?),
            position,
        })
    }

    pub async fn list_entitlements(
        &self,
        request: Request<v1::ListEntitlementsRequest>,
    ) -> Result<v1::ListEntitlementsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let mut who: Option<Object> = wire::optional("who", &message.who)?;
        let own = call.person();
        // Without `read`, a caller sees only the entitlements that it may request itself.
        if (who.is_none() || who != own) && !call.has(&[Right::Read], &tenant).await? {
            let caller = call.admission.actor.person();
            if who.is_some() {
                return Err(call.denied(format!(
                    "`{caller}` lacks the `read` permission in tenant `{tenant}`, which `who` requires for another \
                     subject: omit the field"
                )));
            }
            who = Some(own.ok_or_else(|| call.denied(format!("`{caller}` may not read tenant `{tenant}`")))?);
        }
        let list = paging::list("entitlements", &[tenant.as_str(), &message.who]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let after = after.as_deref();
        let read = if let Some(who) = who {
            let read = call.node.reads().entitlements_of(&source, &tenant, &who, after, max);
            read?
        } else {
            call.node.reads().entitlements(&source, &tenant, after, max)?
        };
        Ok(v1::ListEntitlementsResponse {
            entitlements: read
                .found
                .items
                .iter()
                .map(|one| to_message(&call, &source, &tenant, one))
                .collect::<Result<_, _>>()?,
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn edit_entitlement(
        &self,
        request: Request<v1::EditEntitlementRequest>,
    ) -> Result<v1::EditEntitlementResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let step = if message.update_mask.as_ref().is_some_and(|mask| mask.paths == ["*"]) {
            put(message.entitlement.as_ref(), true)?
        } else {
            sizes::check(message.entitlement.as_ref())?;
            let edit = edit::parse(&message)?;
            sizes::check_edit(&call, &tenant, &edit.id, &message).await?;
            edit.proposal()
        };
        let Stored { entitlement, position, warnings } = write(&call, &tenant, message.options.as_ref(), step).await?;
        Ok(v1::EditEntitlementResponse { entitlement, position, warnings })
    }

    pub async fn delete_entitlement(
        &self,
        request: Request<v1::DeleteEntitlementRequest>,
    ) -> Result<v1::DeleteEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id = wire::field("id", &call.message.id)?;
        let step = DeleteEntitlement { id };
        let written = call.write(tenant, call.message.options.as_ref(), step).await?;
        Ok(v1::DeleteEntitlementResponse { position: Some(position(&self.node, &written)) })
    }
}

fn put(given: Option<&v1::Entitlement>, replaces: bool) -> Result<Proposal<Box<Entitlement>>, Error> {
    sizes::check(given)?;
    let (id, policy) = wire::entitlement(given)?;
    let put = PutEntitlement { id, policy, replaces };
    Ok(match given.and_then(|given| given.strict) {
        Some(strict) if strict || replaces => Box::new(WriteEntitlement { put, strict }).proposal(),
        Some(_) | None => Box::new(put).proposal(),
    })
}

struct Stored {
    entitlement: Option<v1::Entitlement>,
    position: Option<v1::Position>,
    warnings: Vec<String>,
}

async fn write(
    call: &CallContext,
    tenant: &TenantId,
    options: Option<&v1::WriteOptions>,
    step: Proposal<Box<Entitlement>>,
) -> Result<Stored, Error> {
    let is_edit = matches!(step.command(), Command::Elevate(Elevation::EditEntitlement(_)));
    let written = call.write(tenant.clone(), options, step).await?;
    let position = Some(position(&call.node, &written));
    let entitlement = written.outcome;
    let mut message = wire::wire_entitlement(&entitlement);
    let mut warnings = Vec::new();
    if !call.may_read(tenant).await {
        let shown = if is_edit { v1::Entitlement { id: message.id, ..v1::Entitlement::default() } } else { message };
        return Ok(Stored { entitlement: sizes::fit(shown, &mut warnings), position, warnings });
    }
    let call = &call.for_warnings(tenant, written.revision).await;
    let examined = async {
        let source = call.source_after(tenant, written.revision).await?;
        message = to_message(call, &source, tenant, &entitlement)?;
        warnings = likely_mistakes(call, &source, tenant, &entitlement, !is_edit).await?;
        Ok::<(), Error>(())
    };
    // The write has committed, so it must not be reported as failed.
    if examined.await.is_err() {
        warnings.push(
            "the entitlement was written, but could not be examined for warnings: see `entitlement get`".to_owned(),
        );
    }
    warnings.extend(call.warnings(tenant, Change::Grants(&[message.clone().into()])).await);
    let entitlement = sizes::fit(message, &mut warnings);
    Ok(Stored { entitlement, position, warnings })
}

/// Returns the warnings about an entitlement that was just written, and that `replaces` any earlier one as a whole.
async fn likely_mistakes(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    entitlement: &Entitlement,
    replaces: bool,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    // The write may be a retry of one from before the tenant moved here.
    let has_history = call.node.reads().tenant_created(tenant) <= Some(entitlement.modified);
    if replaces && entitlement.created != entitlement.modified && has_history {
        let before = call.source_before(tenant, entitlement.modified).await?;
        let old = call.node.reads().entitlement(&before, tenant, &entitlement.id)?.found;
        warnings.extend(old.and_then(|old| warnings::dropped(&old.policy, &entitlement.policy)));
    }
    warnings.extend(warnings::not_strict(&to_message(call, source, tenant, entitlement)?));
    warnings.extend(warnings::unreachable_rules(call, source, tenant, &entitlement.policy).await?);
    Ok(warnings)
}

/// Returns the warnings about an entitlement, if the write at `revision` changed it. That write has committed, so this cannot fail.
pub(crate) async fn examine(
    call: &CallContext,
    tenant: &TenantId,
    id: &EntitlementId,
    revision: portcullis_model::Revision,
) -> Vec<String> {
    let call = &call.for_warnings(tenant, revision).await;
    let examined = async {
        let source = call.source_after(tenant, revision).await?;
        match call.node.reads().entitlement(&source, tenant, id)?.found.filter(|found| found.modified == revision) {
            // The files state every setting, and `apply` prints what changes.
            Some(entitlement) => likely_mistakes(call, &source, tenant, &entitlement, false).await,
            None => Ok(Vec::new()),
        }
    };
    examined.await.unwrap_or_else(|_: Error| vec![format!("entitlement `{id}` could not be examined for warnings")])
}

fn to_message(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    entitlement: &Entitlement,
) -> Result<v1::Entitlement, Error> {
    let strict = call.node.reads().is_strict(source, tenant, &entitlement.id)?;
    Ok(v1::Entitlement { strict: Some(strict), ..wire::wire_entitlement(entitlement) })
}

pub(crate) fn missing(id: &EntitlementId) -> Error {
    reason::ENTITLEMENT_NOT_FOUND.error(format!("entitlement `{id}` does not exist: see `entitlement list`"))
}
