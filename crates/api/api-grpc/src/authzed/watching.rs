//! `WatchService`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_machine::Effect;
use portcullis_model::{ConsistencyToken, GroupId, Revision, TenantId, limit};
use portcullis_service::{
    Call, ChangeKind, Commit, Error, Service, Stream, WatchEvent, WatchFilter, Watched, error as native, size,
};
use portcullis_wire::FieldError;
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::rpc::WatchService;
use v1::WatchKind;
use v1::relationship_update::Operation;

use super::{Front, reply};
use crate::router::{Router, add_method};

pub(super) fn add_to(methods: &mut Router<Front>) {
    add_method!(methods, WatchService::watch(), |front, request| {
        let (call, tenant) = front.admit(request).await?;
        reply(watch(&front.service, call, tenant).await)
    });
}

async fn watch(
    service: &Service,
    call: Call<v1::WatchRequest>,
    tenant: TenantId,
) -> Result<Stream<v1::WatchResponse>, Error> {
    let message = &call.message;
    let kind = |(index, given): (usize, &i32)| {
        let field = format!("optional_update_kinds[{index}]");
        WatchKind::try_from(*given)
            .map_err(|_| native::invalid(&field, &format!("unknown value `{given}`: see `WatchKind`")))
    };
    let kinds: BTreeSet<WatchKind> =
        message.optional_update_kinds.iter().enumerate().map(kind).collect::<Result<_, _>>()?;
    let since = message.optional_start_cursor.as_ref().filter(|since| !since.token.is_empty());
    let since = since
        .map(|since| portcullis_wire::field::<ConsistencyToken>("optional_start_cursor", &since.token))
        .transpose();
    let since = since.map_err(native::field)?;
    let watch_filter = watch_filter(message, &kinds).map_err(native::field)?;
    let watched =
        Watched { tenant, filter: watch_filter, checkpoint_every: Duration::from_millis(limit::CHECKPOINT_MS) };
    let with_checkpoints = kinds.contains(&WatchKind::IncludeCheckpoints);
    let messages = service.stream_changes(&call, watched, since, move |group, event| {
        (with_checkpoints || !matches!(event, WatchEvent::Checkpoint(_))).then(|| Ok(responses(group, event)))
    });
    Ok(messages.await?.map_ok(|parts| stream::iter(parts).map(Ok::<_, Error>)).try_flatten().boxed())
}

fn watch_filter(message: &v1::WatchRequest, kinds: &BTreeSet<WatchKind>) -> Result<WatchFilter, FieldError> {
    // SpiceDB sends relationship updates whichever kinds are requested, and `zed` relies on that.
    let mut changes = BTreeSet::from([ChangeKind::Relationship]);
    if kinds.contains(&WatchKind::IncludeSchemaUpdates) {
        changes.insert(ChangeKind::Schema);
    }
    let filter = |(index, given)| wire::filter(&format!("optional_relationship_filters[{index}]"), Some(given));
    Ok(WatchFilter {
        kinds: changes,
        types: portcullis_wire::fields("optional_object_types", &message.optional_object_types)?,
        relationships: message
            .optional_relationship_filters
            .iter()
            .enumerate()
            .map(filter)
            .collect::<Result<_, _>>()?,
    })
}

/// Converts an event. A commit that a stock client could not receive is split, and only its last message advances the
/// token, so that a client that resumes misses nothing.
fn responses(group: GroupId, event: WatchEvent) -> Vec<v1::WatchResponse> {
    let before = wire::zed_token(group, Revision(event.position().0.saturating_sub(1)));
    let mut whole = response(group, event);
    if size::fits(&whole) {
        return vec![whole];
    }
    let mut parts = size::split(std::mem::take(&mut whole.updates));
    let last = parts.pop().unwrap_or_default();
    let part = |updates| v1::WatchResponse { updates, changes_through: Some(before.clone()), ..whole.clone() };
    let mut responses: Vec<_> = parts.into_iter().map(part).collect();
    responses.push(v1::WatchResponse { updates: last, ..whole });
    responses
}

fn response(group: GroupId, event: WatchEvent) -> v1::WatchResponse {
    let changes_through = Some(wire::zed_token(group, event.position()));
    match event {
        WatchEvent::Checkpoint(_) | WatchEvent::Handover(_) => {
            v1::WatchResponse { changes_through, is_checkpoint: true, ..Default::default() }
        }
        WatchEvent::Commit(Commit { effects, metadata, .. }) => v1::WatchResponse {
            updates: effects.iter().filter_map(update).collect(),
            changes_through,
            optional_transaction_metadata: metadata.as_ref().map(wire::struct_of),
            schema_updated: effects.iter().any(|effect| matches!(effect, Effect::PutSchema { .. })),
            is_checkpoint: false,
            full_revision_metadata: metadata.as_ref().map(wire::struct_of).into_iter().collect(),
        },
    }
}

/// Converts an effect to an update. As in SpiceDB, a creation is reported as a touch.
fn update(effect: &Effect) -> Option<v1::RelationshipUpdate> {
    let (operation, relationship) = match effect {
        Effect::PutRelationship { relationship, .. } => {
            (Operation::Touch, wire::relationship(&relationship.clone().into()))
        }
        Effect::PutTuple { tuple, .. } => (Operation::Touch, wire::relationship(tuple)),
        Effect::DeleteRelationship { relationship, .. } => {
            (Operation::Delete, wire::relationship(&relationship.clone().into()))
        }
        _ => return None,
    };
    Some(v1::RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) })
}
