//! Bulk import and export of relationships.

use futures::stream::{StreamExt, TryStreamExt};
use portcullis_machine::command::Update;
use portcullis_model::{TenantId, limit};
use portcullis_service::{Call, Error, Reading, Stream, Streamed, error as native};
use portcullis_transport::DEADLINE_MAX;
use portcullis_wire::FieldError;
use portcullis_wire::authzed::{self as wire, v1};
use tonic::{Response, Status};

use super::{Reply, error, read};

/// The name of the list in its cursors.
const LIST: &str = "authzed-export";
/// Default number of relationships per export message.
const EXPORTED: usize = 1_000;

/// Creates the relationships of a stream in batches. Each batch is written atomically.
pub(super) async fn import(
    call: Call<Streamed<v1::ImportBulkRelationshipsRequest>>,
    tenant: TenantId,
    deadline: Option<tokio::time::Instant>,
) -> Reply<v1::ImportBulkRelationshipsResponse> {
    // After this deadline the listener aborts a call whose response has not started, without reporting how much was
    // written.
    let latest = tokio::time::Instant::now() + DEADLINE_MAX;
    let deadline = deadline.map_or(latest, |deadline| deadline.min(latest));
    let (call, messages) = call.split();
    let updates = messages.into_stream().map(|message| creations(&message?.relationships).map_err(native::field));
    let mut written = call.import(tenant, updates.boxed(), deadline);
    let mut num_loaded = 0;
    loop {
        match written.try_next().await {
            Ok(Some(count)) => num_loaded += count as u64,
            Ok(None) => return Ok(Response::new(v1::ImportBulkRelationshipsResponse { num_loaded })),
            Err(problem) => return Err(so_far(&error::status(problem), num_loaded)),
        }
    }
}

/// Adds the number of relationships already written to an error.
fn so_far(status: &Status, num_loaded: u64) -> Status {
    let message = format!(
        "{}; at least {num_loaded} relationships were written, in batches of {}",
        status.message(),
        limit::UPDATES_MAX
    );
    let details = status.details().to_vec().into();
    Status::with_details_and_metadata(status.code(), message, details, status.metadata().clone())
}

fn creations(given: &[v1::Relationship]) -> Result<Vec<Update>, FieldError> {
    let create = |(index, given)| Ok(Update::create(wire::tuple(&format!("relationships[{index}]"), Some(given))?));
    given.iter().enumerate().map(create).collect()
}

/// Streams all matching relationships at a single revision.
pub(super) async fn export(
    call: Call<v1::ExportBulkRelationshipsRequest>,
    tenant: TenantId,
) -> Result<Stream<v1::ExportBulkRelationshipsResponse>, Error> {
    let message = &call.message;
    let filter = wire::filter("optional_relationship_filter", message.optional_relationship_filter.as_ref());
    let filter = filter.map_err(native::field)?;
    read::check_filter(&call, &tenant, &filter).await?;
    let from =
        read::from(&call, LIST, &tenant, &filter, message.consistency.as_ref(), message.optional_cursor.as_ref())
            .await?;
    // In this method the limit applies to each message, not to the whole export.
    let max = usize::try_from(message.optional_limit).unwrap_or(usize::MAX);
    let page_size = if max == 0 { EXPORTED } else { max.min(limit::PAGE_MAX) };
    let reading = Reading::begin(&call, LIST, tenant, filter, from, usize::MAX, page_size).await?;
    Ok(reading.pages(|cursors, tuples| v1::ExportBulkRelationshipsResponse {
        after_result_cursor: tuples.last().map(|last| wire::cursor(cursors.after(last))),
        relationships: tuples.iter().map(wire::relationship).collect(),
    }))
}
