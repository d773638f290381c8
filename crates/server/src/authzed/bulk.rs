//! Bulk import and export of relationships.

use futures::stream::{StreamExt, TryStreamExt};
use portcullis_consensus::Ack;
use portcullis_machine::command::Update;
use portcullis_model::{Context, TenantId, limit};
use portcullis_wire::FieldError;
use portcullis_wire::authzed::{self as wire, v1};
use tonic::{Response, Status, Streaming};

use super::{error, read};
use crate::bulk::{Import, pieces};
use crate::call::Call;
use crate::lookup::Stream;
use crate::reading::{Reading, cursor_after};

/// Default number of relationships per export message.
const EXPORTED: usize = 1_000;

/// Creates the relationships of a stream in batches. Each batch is written atomically.
pub(super) async fn import(
    call: Call<Streaming<v1::ImportBulkRelationshipsRequest>>,
    tenant: TenantId,
    deadline: Option<tokio::time::Instant>,
) -> Result<Response<v1::ImportBulkRelationshipsResponse>, Status> {
    // After this deadline the listener aborts a call whose response has not started, without reporting how much was
    // written.
    let latest = tokio::time::Instant::now() + crate::call::DEADLINE_MAX;
    let deadline = deadline.map_or(latest, |deadline| deadline.min(latest));
    let (call, messages) = call.split();
    let import = Import {
        tenant,
        reason: None,
        metadata: Context::default(),
        key: None,
        ack: Ack::Everywhere,
        deadline: Some(deadline),
    };
    let writes = messages.map(|message| {
        let updates = creations(&message?.relationships).map_err(crate::error::field)?;
        Ok::<_, Status>(pieces(&updates))
    });
    let mut written = Box::pin(import.execute(call, writes.try_flatten(), error::write));
    let mut num_loaded = 0;
    loop {
        match written.try_next().await {
            Ok(Some((count, _))) => num_loaded += count as u64,
            Ok(None) => return Ok(Response::new(v1::ImportBulkRelationshipsResponse { num_loaded })),
            Err(status) => return Err(so_far(&status, num_loaded)),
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
    let create = |(nth, given)| Ok(Update::create(wire::tuple(&format!("relationships[{nth}]"), Some(given))?));
    given.iter().enumerate().map(create).collect()
}

/// Streams all matching relationships at a single revision.
pub(super) async fn export(
    call: Call<v1::ExportBulkRelationshipsRequest>,
    tenant: TenantId,
) -> Result<Response<Stream<v1::ExportBulkRelationshipsResponse>>, Status> {
    let message = &call.message;
    let filter = wire::filter("optional_relationship_filter", message.optional_relationship_filter.as_ref());
    let filter = filter.map_err(crate::error::field)?;
    read::check_filter(&call, &tenant, &filter).await?;
    let from = read::from(message.consistency.as_ref(), message.optional_cursor.as_ref())?;
    // In this method the limit applies to each message, not to the whole export.
    let most = usize::try_from(message.optional_limit).unwrap_or(usize::MAX);
    let piece = if most == 0 { EXPORTED } else { most.min(limit::PAGE_MAX) };
    let reading = Reading::begin(call.with(()), tenant, filter, from, usize::MAX, piece).await?;
    let token = reading.token;
    let messages = reading.pages().map_ok(move |tuples| v1::ExportBulkRelationshipsResponse {
        after_result_cursor: tuples.last().map(|last| wire::cursor(cursor_after(token, last))),
        relationships: tuples.iter().map(wire::relationship).collect(),
    });
    Ok(Response::new(messages.boxed()))
}
