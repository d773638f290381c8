//! Writing relationships.

use std::collections::BTreeSet;

use portcullis_machine::command::{DeleteTuples, Update};
use portcullis_machine::{Precondition, Refusal, Target};
use portcullis_model::{Context, TenantId, TupleFilter, limit};
use portcullis_service::error::Cause;
use portcullis_service::{Call, Code, Error, Transaction, error as native};
use portcullis_wire::FieldError;
use portcullis_wire::authzed::{self as wire, v1};
use v1::delete_relationships_response::DeletionProgress;
use v1::precondition::Operation as Expected;
use v1::relationship_update::Operation;

use super::read::check_filter;
use super::{error, token};

pub(super) async fn relationships(
    call: Call<v1::WriteRelationshipsRequest>,
    tenant: TenantId,
) -> Result<v1::WriteRelationshipsResponse, Error> {
    let message = &call.message;
    let count = message.updates.len();
    if count > limit::UPDATES_MAX {
        let message = format!("{count} updates exceed the limit of {}: split the request", limit::UPDATES_MAX);
        return Err(too_many("TOO_MANY_UPDATES_IN_REQUEST", message, "update_count", count));
    }
    let parse = |(index, given)| update(given).map_err(|error| error.within(&format!("updates[{index}]")));
    let updates: Result<Vec<Update>, FieldError> = message.updates.iter().enumerate().map(parse).collect();
    let updates = updates.map_err(native::field)?;
    let mut named = BTreeSet::new();
    if let Some(twice) = updates.iter().map(Update::relationship).find(|relationship| !named.insert(*relationship)) {
        let message = format!("`{twice}` is updated more than once: send one update per relationship");
        let about = [("definition_name", twice.resource.object_type.to_string()), ("relationship", twice.to_string())];
        let error = error::new(Code::InvalidArgument, "UPDATES_ON_SAME_RELATIONSHIP", message);
        return Err(error::with_metadata(error, &about));
    }
    let transaction = transaction(&message.optional_preconditions, message.optional_transaction_metadata.as_ref())?;
    let written = call.update_relationships(tenant, updates, transaction).await?;
    Ok(v1::WriteRelationshipsResponse { written_at: token(written) })
}

pub(super) async fn delete(
    call: Call<v1::DeleteRelationshipsRequest>,
    tenant: TenantId,
) -> Result<v1::DeleteRelationshipsResponse, Error> {
    let message = &call.message;
    let filter = wire::filter("relationship_filter", message.relationship_filter.as_ref());
    let filter = filter.map_err(native::field)?;
    if filter == TupleFilter::default() {
        return Err(native::invalid(
            "relationship_filter",
            "the filter matches every relationship: set at least one field",
        ));
    }
    check_filter(&call, &tenant, &filter).await?;
    let max = message.optional_limit;
    let partly = message.optional_allow_partial_deletions;
    let max = if max == 0 { limit::ENDED_BY_FILTER_MAX as u64 } else { u64::from(max) };
    let transaction = transaction(&message.optional_preconditions, message.optional_transaction_metadata.as_ref())?;
    let deleted = call.delete_relationships(tenant, DeleteTuples { filter, max, partly }, transaction).await;
    let (written, deleted, more) = deleted.map_err(|error| with_filter(error, message.relationship_filter.as_ref()))?;
    let progress = if more { DeletionProgress::Partial } else { DeletionProgress::Complete };
    Ok(v1::DeleteRelationshipsResponse {
        deleted_at: token(written),
        deletion_progress: progress.into(),
        relationships_deleted_count: deleted,
    })
}

/// Adds the filter to the refusal of a deletion that exceeds its limit.
fn with_filter(error: Error, filter: Option<&v1::RelationshipFilter>) -> Error {
    let translated = match &error.details().cause {
        Some(Cause::Refused(refusal @ Refusal::FilterTooWide { .. })) => error::refused(refusal),
        _ => None,
    };
    let (Some(translated), Some(filter)) = (translated, filter) else { return error };
    let mut names = vec![("filter_resource_type", filter.resource_type.clone())];
    let optional =
        [("filter_resource_id", &filter.optional_resource_id), ("filter_relation", &filter.optional_relation)];
    names.extend(optional.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key, value.clone())));
    error::with_metadata(translated, &names)
}

fn too_many(reason: &str, message: String, key: &str, count: usize) -> Error {
    let counts = [(key, count.to_string()), ("maximum_updates_allowed", limit::UPDATES_MAX.to_string())];
    error::with_metadata(error::new(Code::InvalidArgument, reason, message), &counts)
}

fn update(given: &v1::RelationshipUpdate) -> Result<Update, FieldError> {
    let tuple = wire::tuple("relationship", given.relationship.as_ref())?;
    match given.operation() {
        Operation::Create => Ok(Update::create(tuple)),
        Operation::Touch => Ok(Update::touch(tuple)),
        Operation::Delete => Ok(Update::Delete(tuple.relationship)),
        Operation::Unspecified => {
            Err(FieldError::new("operation", "missing or unknown operation: specify create, touch or delete"))
        }
    }
}

fn transaction(conditions: &[v1::Precondition], given: Option<&wire::Struct>) -> Result<Transaction, Error> {
    Ok(Transaction { preconditions: preconditions(conditions)?, metadata: metadata(given)? })
}

fn preconditions(given: &[v1::Precondition]) -> Result<Vec<Precondition>, Error> {
    if given.len() > limit::UPDATES_MAX {
        let message = format!("{} preconditions exceed the limit of {}", given.len(), limit::UPDATES_MAX);
        return Err(too_many("TOO_MANY_PRECONDITIONS_IN_REQUEST", message, "precondition_count", given.len()));
    }
    let parse =
        |(index, given)| precondition(given).map_err(|error| error.within(&format!("optional_preconditions[{index}]")));
    let parsed: Result<_, FieldError> = given.iter().enumerate().map(parse).collect();
    parsed.map_err(native::field)
}

fn precondition(given: &v1::Precondition) -> Result<Precondition, FieldError> {
    let filter = wire::filter("filter", given.filter.as_ref())?;
    if filter == TupleFilter::default() {
        return Err(FieldError::new("filter", "the filter matches every relationship: set at least one field"));
    }
    let target = Target::tuples(filter);
    match given.operation() {
        Expected::MustMatch => Ok(Precondition::Exists(target)),
        Expected::MustNotMatch => Ok(Precondition::Missing(target)),
        Expected::Unspecified => {
            Err(FieldError::new("operation", "missing or unknown operation: specify must match or must not match"))
        }
    }
}

fn metadata(given: Option<&wire::Struct>) -> Result<Context, Error> {
    wire::context("optional_transaction_metadata", given)
        .map_err(|error| error::new(Code::InvalidArgument, "TRANSACTION_METADATA_TOO_LARGE", error.to_string()))
}
