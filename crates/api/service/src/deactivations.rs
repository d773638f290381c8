//! The deactivation methods of `portcullis.v1.Offboarding`.

use portcullis_machine::Refusal;
use portcullis_machine::command::{DeactivateSubject, ReactivateSubject};
use portcullis_model::{Object, Subject};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::scim::restrictions;
use crate::{Error, Request, Service, error, paging};

impl Service {
    pub async fn deactivate_subject(
        &self,
        request: Request<v1::DeactivateSubjectRequest>,
    ) -> Result<v1::DeactivateSubjectResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let subject: Object = wire::field("subject", &message.subject)?;
        restrictions::assume_right(&call, &tenant, &Subject::Object(subject.clone())).await?;
        let command = DeactivateSubject { subject: subject.clone() };
        let written = call.write(tenant.clone(), message.options.as_ref(), command).await?;
        restrictions::copy(&call, &tenant, &subject).await?;
        let deactivation = &written.outcome;
        let position = Some(position(&self.node, &written));
        let mut shown = wire::wire_deactivation(deactivation);
        // An earlier deactivation has another caller's reason.
        if deactivation.created != written.revision && !call.may_read(&tenant).await {
            shown = v1::Deactivation { subject: shown.subject, ..v1::Deactivation::default() };
        }
        Ok(v1::DeactivateSubjectResponse { deactivation: Some(shown), position })
    }

    pub async fn reactivate_subject(
        &self,
        request: Request<v1::ReactivateSubjectRequest>,
    ) -> Result<v1::ReactivateSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let command = ReactivateSubject { subject: subject.clone() };
        let written = call.write(tenant.clone(), call.message.options.as_ref(), command).await;
        if restrictions::may_have_copies(&written) {
            restrictions::reactivate_copies(&call, &tenant, subject).await?;
        }
        let written = written?;
        Ok(v1::ReactivateSubjectResponse { position: Some(position(&self.node, &written)) })
    }

    pub async fn get_deactivation(
        &self,
        request: Request<v1::GetDeactivationRequest>,
    ) -> Result<v1::GetDeactivationResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().deactivation(&source, &tenant, &subject)?;
        let deactivation = read.found.ok_or_else(|| error::refused(&Refusal::DeactivationMissing(subject)))?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::GetDeactivationResponse { deactivation: Some(wire::wire_deactivation(&deactivation)), position })
    }

    pub async fn list_deactivations(
        &self,
        request: Request<v1::ListDeactivationsRequest>,
    ) -> Result<v1::ListDeactivationsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let list = paging::list("deactivations", &[tenant.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().deactivations(&source, &tenant, after.as_deref(), max)?;
        Ok(v1::ListDeactivationsResponse {
            deactivations: read.found.items.iter().map(wire::wire_deactivation).collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }
}
