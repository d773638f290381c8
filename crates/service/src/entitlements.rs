//! `portcullis.v1.Entitlements`.

use portcullis_machine::Outcome;
use portcullis_machine::elevation::{DeleteEntitlement, Elevation, PutEntitlement};
use portcullis_model::{EntitlementId, Object, Right};
use portcullis_node::{Action, MembershipError};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service, error, paging, size};

#[expect(missing_docs, reason = "each method is documented as an RPC in the proto files")]
impl Service {
    pub async fn create_entitlement(
        &self,
        request: Request<v1::CreateEntitlementRequest>,
    ) -> Result<v1::CreateEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let action = put(call.message.entitlement.as_ref(), false)?;
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action).await?;
        let position = Some(position(&self.node, &written));
        Ok(v1::CreateEntitlementResponse { entitlement: Some(entitlement(written.outcome)?), position })
    }

    pub async fn get_entitlement(
        &self,
        request: Request<v1::GetEntitlementRequest>,
    ) -> Result<v1::GetEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id: EntitlementId = wire::field("id", &call.message.id).map_err(error::field)?;
        let source = call.source(call.message.consistency.as_ref()).await?;
        let read = call.node.entitlement(&source, &tenant, &id).map_err(|error| error::view(&error))?;
        let entitlement = read.found.ok_or_else(|| missing(&id))?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::GetEntitlementResponse { entitlement: Some(wire::wire_entitlement(&entitlement)), position })
    }

    pub async fn list_entitlements(
        &self,
        request: Request<v1::ListEntitlementsRequest>,
    ) -> Result<v1::ListEntitlementsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
        let mut who: Option<Object> = wire::optional("who", &message.who).map_err(error::field)?;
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
        let (most, after) = paging::parse("entitlements", message.page_size, &message.page_token)?;
        let source = call.source(message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let after = after.as_deref();
        let read = if let Some(who) = who {
            let read = call.node.entitlements_of(&source, &tenant, &who, after, most);
            read.map_err(|error| membership(&error))?
        } else {
            call.node.entitlements(&source, &tenant, after, most).map_err(|error| error::view(&error))?
        };
        Ok(v1::ListEntitlementsResponse {
            entitlements: read.found.items.iter().map(wire::wire_entitlement).collect(),
            next_page_token: paging::token(&call, "entitlements", read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn update_entitlement(
        &self,
        request: Request<v1::UpdateEntitlementRequest>,
    ) -> Result<v1::UpdateEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let action = put(call.message.entitlement.as_ref(), true)?;
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action).await?;
        let position = Some(position(&self.node, &written));
        Ok(v1::UpdateEntitlementResponse { entitlement: Some(entitlement(written.outcome)?), position })
    }

    pub async fn delete_entitlement(
        &self,
        request: Request<v1::DeleteEntitlementRequest>,
    ) -> Result<v1::DeleteEntitlementResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id = wire::field("id", &call.message.id).map_err(error::field)?;
        let step = Box::new(Elevation::DeleteEntitlement(DeleteEntitlement { id }));
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), Action::Elevate { step, is_named: true }).await?;
        Ok(v1::DeleteEntitlementResponse { position: Some(position(&self.node, &written)) })
    }
}

fn put(given: Option<&v1::Entitlement>, replaces: bool) -> Result<Action, Error> {
    // The response repeats the entitlement, and must not fail after the write was applied.
    let (bytes, most) =
        (given.map_or(0, size::of_item), portcullis_model::limit::MESSAGE_BYTES_MAX - size::ENVELOPE_BYTES_MAX);
    if bytes > most {
        let problem = format!("{bytes} bytes exceed the limit of {most}: name groups instead of their members");
        return Err(error::invalid("entitlement", &problem));
    }
    let (id, policy) = wire::entitlement(given).map_err(error::field)?;
    let step = Elevation::PutEntitlement(Box::new(PutEntitlement { id, policy, replaces }));
    Ok(Action::Elevate { step: Box::new(step), is_named: true })
}

fn entitlement(outcome: Outcome) -> Result<v1::Entitlement, Error> {
    match outcome {
        Outcome::Entitlement(entitlement) => Ok(wire::wire_entitlement(&entitlement)),
        other => Err(error::unexpected(&other)),
    }
}

/// Returns the error for an entitlement that does not exist.
pub(crate) fn missing(id: &EntitlementId) -> Error {
    error::not_found("ENTITLEMENT_NOT_FOUND", format!("entitlement `{id}` does not exist: see `entitlement list`"))
}

/// Converts a failure to resolve a subject's group memberships.
pub(crate) fn membership(error: &MembershipError) -> Error {
    match error {
        MembershipError::Refused(refusal) => error::refused(refusal),
        MembershipError::View(error) => error::view(error),
    }
}
