//! Relationships: the writes that other APIs share, and `portcullis.v1.Relationships`.

mod bulk;
pub(crate) mod fencing;
mod impact;
mod objects;
pub(crate) mod reading;
mod schema_check;

use futures::{StreamExt, TryStreamExt};
use portcullis_machine::Precondition;
use portcullis_machine::command::{DeleteRelationships, DeleteTuples, Update, WriteRelationships};
use portcullis_machine::outcome::{Counts, Deleted};
use portcullis_model::{ConsistencyToken, Context, TenantId, Tuple, TupleFilter, limit};
use portcullis_wire::v1::relationship_update::Operation;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::call::{Call, CallContext, Caller, position};
use crate::{Error, Request, Service, Stream, Streamed, error, paging};

impl Service {
    pub async fn import_relationships(
        &self,
        request: Request<Streamed<v1::ImportRelationshipsRequest>>,
    ) -> Result<Stream<v1::ImportRelationshipsResponse>, Error> {
        let deadline = crate::call::requested_deadline(&request);
        let default = self.default_tenant(&request, false).await?;
        let request = self.route_stream(request, &default, |first| &first.tenant).await?;
        let (caller, messages) = Caller::new(self, request).await?;
        let touch = |v1::ImportRelationshipsRequest { tenant, options, relationships }| {
            let on_conflict = v1::OnConflict::Touch.into();
            v1::LoadRelationshipsRequest { tenant, options, relationships, on_conflict, validate_only: false }
        };
        bulk::load(caller, messages.into_stream().map_ok(touch).boxed(), default, deadline).await
    }

    pub async fn load_relationships(
        &self,
        request: Request<Streamed<v1::LoadRelationshipsRequest>>,
    ) -> Result<Stream<v1::ImportRelationshipsResponse>, Error> {
        let deadline = crate::call::requested_deadline(&request);
        let default = self.default_tenant(&request, false).await?;
        let request = self.route_stream(request, &default, |first| &first.tenant).await?;
        let (caller, messages) = Caller::new(self, request).await?;
        bulk::load(caller, messages.into_stream(), default, deadline).await
    }

    pub async fn export_relationships(
        &self,
        request: Request<v1::ExportRelationshipsRequest>,
    ) -> Result<Stream<v1::ExportRelationshipsResponse>, Error> {
        bulk::export(Call::streamed(self, request).await?).await
    }

    pub async fn write_relationships(
        &self,
        request: Request<v1::WriteRelationshipsRequest>,
    ) -> Result<v1::WriteRelationshipsResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let given = &call.message.updates;
        if given.is_empty() {
            return Err(error::invalid("updates", "at least one update is required"));
        }
        let updates = updates(given)?;
        call.check_deletions(&tenant, &updates).await?;
        let written = call.write(tenant, call.message.options.as_ref(), WriteRelationships { updates }).await?;
        let position = Some(position(&self.node, &written));
        let Counts { created, deleted } = written.outcome;
        Ok(v1::WriteRelationshipsResponse { position, created, deleted })
    }

    pub async fn delete_relationships(
        &self,
        request: Request<v1::DeleteRelationshipsRequest>,
    ) -> Result<v1::DeleteRelationshipsResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let filter = wire::relationship_filter(call.message.filter.as_ref())?;
        if filter == TupleFilter::default() {
            return Err(error::invalid("filter", "the filter matches every relationship: set at least one field"));
        }
        call.check_deletion_filter(&tenant, &filter).await?;
        let v1::DeleteRelationshipsRequest { limit: max, allow_partial: partly, .. } = call.message;
        // The oldest command that can express the deletion keeps the digest of a retry across an upgrade.
        if max == 0
            && !partly
            && let Some(filter) = filter.simple()
        {
            let written = call.write(tenant, call.message.options.as_ref(), DeleteRelationships { filter }).await?;
            let position = Some(position(&self.node, &written));
            return Ok(v1::DeleteRelationshipsResponse { position, deleted: written.outcome.deleted, more: false });
        }
        let max = if max == 0 { limit::ENDED_BY_FILTER_MAX as u64 } else { u64::from(max) };
        let command = DeleteTuples { filter, max, partly };
        let written = call.write(tenant, call.message.options.as_ref(), command).await?;
        let position = Some(position(&self.node, &written));
        let Deleted { deleted, more } = written.outcome;
        Ok(v1::DeleteRelationshipsResponse { position, deleted, more })
    }

    pub async fn read_relationships(
        &self,
        request: Request<v1::ReadRelationshipsRequest>,
    ) -> Result<v1::ReadRelationshipsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let filter = wire::relationship_filter(message.filter.as_ref())?;
        let list = paging::list("relationships", &[tenant.as_str(), &filter.to_string()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let mut read = call.node.reads().relationships(&source, &tenant, &filter, after.as_deref(), max)?;
        reading::fit_message(&mut read.found.items, &mut read.found.next);
        Ok(v1::ReadRelationshipsResponse {
            relationships: read.found.items.iter().map(ToString::to_string).collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }
}

/// The conditions and metadata of a write in an API that has no `WriteOptions`.
#[derive(Default)]
pub struct Transaction {
    /// The write is refused unless all of these hold.
    pub preconditions: Vec<Precondition>,
    /// Stored with the change, and reported to watchers.
    pub metadata: Context,
}

impl CallContext {
    /// Applies updates atomically, and returns the consistency token of the write.
    pub async fn update_relationships(
        &self,
        tenant: TenantId,
        updates: Vec<Update>,
        transaction: Transaction,
    ) -> Result<ConsistencyToken, Error> {
        self.check_deletions(&tenant, &updates).await?;
        let command = WriteRelationships { updates };
        Ok(self.token(self.write_with_new_key(tenant, transaction, command).await?.revision))
    }

    /// Deletes by a filter. Returns the consistency token, the number deleted, and whether more match the filter.
    pub async fn delete_relationships(
        &self,
        tenant: TenantId,
        delete: DeleteTuples,
        transaction: Transaction,
    ) -> Result<(ConsistencyToken, u64, bool), Error> {
        self.check_deletion_filter(&tenant, &delete.filter).await?;
        let written = self.write_with_new_key(tenant, transaction, delete).await?;
        let Deleted { deleted, more } = written.outcome;
        Ok((self.token(written.revision), deleted, more))
    }
}

fn updates(given: &[v1::RelationshipUpdate]) -> Result<Vec<Update>, FieldError> {
    let parse = |(index, given)| update(given).map_err(|error| error.within(&format!("updates[{index}]")));
    given.iter().enumerate().map(parse).collect()
}

fn update(update: &v1::RelationshipUpdate) -> Result<Update, FieldError> {
    let tuple: Tuple = wire::field("relationship", &update.relationship)?;
    match Operation::try_from(update.operation) {
        Ok(Operation::Create) => Ok(Update::create(tuple)),
        Ok(Operation::Touch) => Ok(Update::touch(tuple)),
        Ok(Operation::Delete) => Ok(Update::Delete(tuple.relationship)),
        Ok(Operation::Unspecified) | Err(_) => {
            let problem = format!("`{}` is not a valid operation: see `RelationshipUpdate`", update.operation);
            Err(FieldError::new("operation", problem))
        }
    }
}
