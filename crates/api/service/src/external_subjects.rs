//! `portcullis.v1.ExternalSubjects`.

use portcullis_machine::elevation::{ChangeContract, RegisterExternal, RemoveExternal};
use portcullis_model::{Object, Subject};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::scim::restrictions::{self, contracts};
use crate::{Error, Request, Service, error, paging, reason};

impl Service {
    pub async fn create_external_subject(
        &self,
        request: Request<v1::CreateExternalSubjectRequest>,
    ) -> Result<v1::CreateExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let until = message
            .until
            .as_ref()
            .ok_or_else(|| error::invalid("until", "a value is required: specify when the contract ends"))?;
        let step = RegisterExternal {
            subject: wire::field("subject", &message.subject)?,
            sponsor: wire::field("sponsor", &message.sponsor)?,
            until: wire::timestamp("until", until)?,
        };
        let subject = step.subject.clone();
        restrictions::assume_right(&call, &tenant, &Subject::Object(subject.clone())).await?;
        let written = call.write(tenant.clone(), message.options.clone().as_ref(), step).await;
        if restrictions::may_have_copies(&written) {
            contracts::copy(&call, &tenant, &subject).await?;
        }
        let written = written?;
        let position = Some(position(&self.node, &written));
        let external_subject = Some(wire::wire_external(&written.outcome.external));
        Ok(v1::CreateExternalSubjectResponse { external_subject, position, capped_grants: written.outcome.capped })
    }

    pub async fn get_external_subject(
        &self,
        request: Request<v1::GetExternalSubjectRequest>,
    ) -> Result<v1::GetExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().external(&source, &tenant, &subject)?;
        let external = read.found.ok_or_else(|| {
            let message = format!("`{subject}` is not registered as external: see `external list`");
            reason::EXTERNAL_NOT_FOUND.error(message)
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
        let tenant = wire::tenant(&message.tenant)?;
        let list = paging::list("external-subjects", &[tenant.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().externals(&source, &tenant, after.as_deref(), max)?;
        Ok(v1::ListExternalSubjectsResponse {
            external_subjects: read.found.items.iter().map(wire::wire_external).collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn update_external_subject(
        &self,
        request: Request<v1::UpdateExternalSubjectRequest>,
    ) -> Result<v1::UpdateExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let until = message.until.as_ref().map(|until| wire::timestamp("until", until));
        let step = ChangeContract {
            subject: wire::field("subject", &message.subject)?,
            sponsor: wire::optional("sponsor", &message.sponsor)?,
            until: until.transpose()?,
        };
        let subject = step.subject.clone();
        if step.until.is_some() {
            restrictions::assume_right(&call, &tenant, &Subject::Object(subject.clone())).await?;
        }
        let written = call.write(tenant.clone(), message.options.clone().as_ref(), step).await?;
        contracts::copy(&call, &tenant, &subject).await?;
        contracts::relax_copies(&call, &tenant, subject).await?;
        let position = Some(position(&self.node, &written));
        let mut external_subject = Some(wire::wire_external(&written.outcome.external));
        if !call.may_read(&tenant).await {
            external_subject = Some(v1::ExternalSubject { subject: message.subject.clone(), ..<_>::default() });
        }
        Ok(v1::UpdateExternalSubjectResponse { external_subject, position, capped_grants: written.outcome.capped })
    }

    pub async fn delete_external_subject(
        &self,
        request: Request<v1::DeleteExternalSubjectRequest>,
    ) -> Result<v1::DeleteExternalSubjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let step = RemoveExternal { subject: subject.clone() };
        let written = call.write(tenant.clone(), call.message.options.as_ref(), step).await;
        if restrictions::may_have_copies(&written) {
            contracts::relax_copies(&call, &tenant, subject).await?;
        }
        let written = written?;
        Ok(v1::DeleteExternalSubjectResponse { position: Some(position(&self.node, &written)) })
    }
}
