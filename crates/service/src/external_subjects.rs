//! `portcullis.v1.ExternalSubjects`.

use portcullis_machine::Outcome;
use portcullis_machine::elevation::{ChangeContract, Elevation, RegisterExternal, RemoveExternal};
use portcullis_model::Object;
use portcullis_node::Action;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service, error, paging};

#[expect(missing_docs, reason = "each method is documented as an RPC in the proto files")]
impl Service {
    pub async fn create_external_subject(
        &self,
        request: Request<v1::CreateExternalSubjectRequest>,
    ) -> Result<v1::CreateExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
        let until = message
            .until
            .as_ref()
            .ok_or_else(|| error::invalid("until", "a value is required: specify when the contract ends"))?;
        let step = Elevation::RegisterExternal(RegisterExternal {
            subject: wire::field("subject", &message.subject).map_err(error::field)?,
            sponsor: wire::field("sponsor", &message.sponsor).map_err(error::field)?,
            until: wire::timestamp("until", until).map_err(error::field)?,
        });
        let written = call.write(tenant, message.options.clone().as_ref(), action(step)).await?;
        let position = Some(position(&self.node, &written));
        let (external_subject, capped_grants) = external(written.outcome)?;
        Ok(v1::CreateExternalSubjectResponse { external_subject, position, capped_grants })
    }

    pub async fn get_external_subject(
        &self,
        request: Request<v1::GetExternalSubjectRequest>,
    ) -> Result<v1::GetExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let subject: Object = wire::field("subject", &call.message.subject).map_err(error::field)?;
        let source = call.source(call.message.consistency.as_ref()).await?;
        let read = call.node.external(&source, &tenant, &subject).map_err(|error| error::view(&error))?;
        let external = read.found.ok_or_else(|| {
            let message = format!("`{subject}` is not registered as external: see `external list`");
            error::not_found("EXTERNAL_NOT_FOUND", message)
        })?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        let external_subject = Some(wire::wire_external(&external));
        Ok(v1::GetExternalSubjectResponse { external_subject, position })
    }

    pub async fn list_external_subjects(
        &self,
        request: Request<v1::ListExternalSubjectsRequest>,
    ) -> Result<v1::ListExternalSubjectsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
        let list = paging::list("external-subjects", &[tenant.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.externals(&source, &tenant, after.as_deref(), max);
        let read = read.map_err(|error| error::view(&error))?;
        Ok(v1::ListExternalSubjectsResponse {
            external_subjects: read.found.items.iter().map(wire::wire_external).collect(),
            next_page_token: paging::token(&call, &list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn update_external_subject(
        &self,
        request: Request<v1::UpdateExternalSubjectRequest>,
    ) -> Result<v1::UpdateExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
        let until = message.until.as_ref().map(|until| wire::timestamp("until", until));
        let step = Elevation::ChangeContract(ChangeContract {
            subject: wire::field("subject", &message.subject).map_err(error::field)?,
            sponsor: wire::optional("sponsor", &message.sponsor).map_err(error::field)?,
            until: until.transpose().map_err(error::field)?,
        });
        let written = call.write(tenant.clone(), message.options.clone().as_ref(), action(step)).await?;
        let position = Some(position(&self.node, &written));
        let (mut external_subject, capped_grants) = external(written.outcome)?;
        if !call.may_read(&tenant).await {
            external_subject = Some(v1::ExternalSubject { subject: message.subject.clone(), ..<_>::default() });
        }
        Ok(v1::UpdateExternalSubjectResponse { external_subject, position, capped_grants })
    }

    pub async fn delete_external_subject(
        &self,
        request: Request<v1::DeleteExternalSubjectRequest>,
    ) -> Result<v1::DeleteExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let subject = wire::field("subject", &call.message.subject).map_err(error::field)?;
        let options = call.message.options.clone();
        let step = Elevation::RemoveExternal(RemoveExternal { subject });
        let written = call.write(tenant, options.as_ref(), action(step)).await?;
        Ok(v1::DeleteExternalSubjectResponse { position: Some(position(&self.node, &written)) })
    }
}

fn action(step: Elevation) -> Action {
    Action::Elevate { step: Box::new(step), is_named: true }
}

/// Returns the updated subject and the number of its grants that were shortened.
fn external(outcome: Outcome) -> Result<(Option<v1::ExternalSubject>, u64), Error> {
    match outcome {
        Outcome::External { external, capped } => Ok((Some(wire::wire_external(&external)), capped)),
        other => Err(error::unexpected(&other)),
    }
}
