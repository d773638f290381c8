//! The writes that follow one change in an application: replacing a relation's subjects, and deleting an object.

use std::collections::BTreeMap;

use portcullis_machine::command::{DeleteObject, ReplaceSubjects, Update, WriteRelationships};
use portcullis_machine::outcome::{Counts, DeletedObject};
use portcullis_model::{Object, RelationName, Tuple, limit};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service, error, reason};

impl Service {
    pub async fn replace_subjects(
        &self,
        request: Request<v1::ReplaceSubjectsRequest>,
    ) -> Result<v1::ReplaceSubjectsResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = replacement(&call.message)?;
        call.check_deletion_filter(&tenant, &command.filter()).await?;
        let written = call.write(tenant, call.message.options.as_ref(), command).await?;
        let position = Some(position(&self.node, &written));
        let Counts { created, deleted } = written.outcome;
        Ok(v1::ReplaceSubjectsResponse { position, created, deleted })
    }

    pub async fn delete_object(
        &self,
        request: Request<v1::DeleteObjectRequest>,
    ) -> Result<v1::DeleteObjectResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = DeleteObject { object: wire::field("object", &call.message.object)? };
        let written = call.write(tenant, call.message.options.as_ref(), command).await?;
        let position = Some(position(&self.node, &written));
        let DeletedObject { deleted, revoked } = written.outcome;
        Ok(v1::DeleteObjectResponse { position, deleted, revoked })
    }
}

fn replacement(message: &v1::ReplaceSubjectsRequest) -> Result<ReplaceSubjects, Error> {
    let resource: Object = wire::field("resource", &message.resource)?;
    let relation: RelationName = wire::field("relation", &message.relation)?;
    if message.subjects.len() > limit::UPDATES_MAX {
        // The usual advice, to split the request, would make each part delete the others.
        let given = message.subjects.len();
        let max = limit::UPDATES_MAX;
        let problem = format!("{given} subjects exceed the limit of {max}: use a group, or `relationship reconcile`");
        return Err(reason::TOO_MANY.error(problem));
    }
    let mut kept: BTreeMap<_, Tuple> = BTreeMap::new();
    for (index, subject) in message.subjects.iter().enumerate() {
        let field = format!("subjects[{index}]");
        let tuple: Tuple = wire::field(&field, &format!("{resource}#{relation}@{subject}"))?;
        if *kept.entry(tuple.relationship.subject.clone()).or_insert_with(|| tuple.clone()) != tuple {
            let subject = &tuple.relationship.subject;
            let problem = format!("`{subject}` is given twice, with different caveats or expirations: keep one");
            return Err(error::invalid(&field, &problem));
        }
    }
    let updates = kept.into_values().map(Update::touch).collect();
    Ok(ReplaceSubjects { resource, relation, kept: WriteRelationships { updates } })
}
