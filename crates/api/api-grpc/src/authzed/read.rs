//! Reading relationships.

use portcullis_model::{RelationName, TenantId, TupleFilter, limit};
use portcullis_schema::Schema;
use portcullis_service::{Call, CallContext, Code, Error, ReadStart, Reading, Stream, error as native};
use portcullis_wire::authzed::{self as wire, v1};

use super::{error, freshness, token};

/// The name of the list in its cursors.
const LIST: &str = "authzed-read";

pub(super) async fn relationships(
    call: Call<v1::ReadRelationshipsRequest>,
    tenant: TenantId,
) -> Result<Stream<v1::ReadRelationshipsResponse>, Error> {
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
    let from =
        from(&call, LIST, &tenant, &filter, message.consistency.as_ref(), message.optional_cursor.as_ref()).await?;
    let max = match message.optional_limit {
        0 => usize::MAX,
        max => usize::try_from(max).unwrap_or(usize::MAX),
    };
    let reading = Reading::begin(&call, LIST, tenant, filter, from, max, limit::PAGE_DEFAULT).await?;
    Ok(reading.each(|cursors, tuple| v1::ReadRelationshipsResponse {
        read_at: token(cursors.token),
        relationship: Some(wire::relationship(tuple)),
        after_result_cursor: Some(wire::cursor(cursors.after(tuple))),
    }))
}

/// Returns the position at which a read starts.
pub(super) async fn from(
    call: &CallContext,
    list: &str,
    tenant: &TenantId,
    filter: &TupleFilter,
    consistency: Option<&v1::Consistency>,
    cursor: Option<&v1::Cursor>,
) -> Result<ReadStart, Error> {
    let freshness = freshness(call, tenant, consistency).await?;
    let Some(cursor) = cursor else { return Ok(ReadStart::First(freshness)) };
    ReadStart::parse(list, tenant, filter, &cursor.token)
        .map_err(|problem| error::new(Code::InvalidArgument, "INVALID_CURSOR", problem))
}

/// Rejects a filter that names a type or relation that is not in the schema.
///
/// This node's schema may be older than one acknowledged elsewhere, so a filter is only rejected after a linearizable
/// read.
pub(super) async fn check_filter(call: &CallContext, tenant: &TenantId, filter: &TupleFilter) -> Result<(), Error> {
    if is_known(call.published_schema(tenant).as_ref(), filter).is_ok() {
        return Ok(());
    }
    call.prove_schema_fresh(tenant).await?;
    is_known(call.published_schema(tenant).as_ref(), filter)
}

fn is_known(schema: Option<&Schema>, filter: &TupleFilter) -> Result<(), Error> {
    match (&filter.resource_type, &filter.relation) {
        (Some(object_type), Some(relation)) => error::check_member(schema, object_type, relation.as_str())?,
        (Some(object_type), None) => error::check_type(schema, object_type)?,
        (None, _) => {}
    }
    if let Some(subject) = &filter.subject {
        let relation: Option<&RelationName> = subject.relation.as_ref().and_then(Option::as_ref);
        error::check_kind(schema, &subject.object_type, relation)?;
    }
    Ok(())
}
