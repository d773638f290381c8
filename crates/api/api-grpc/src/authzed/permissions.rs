//! `PermissionsService` and `ExperimentalService`. The methods dispatch to sibling modules.

use portcullis_service::{Request, Streamed, requested_deadline};
use portcullis_transport::grpc_response;
use portcullis_wire::authzed::v1;
use portcullis_wire::rpc::{ExperimentalService as Experimental, PermissionsService as Api};

use super::{Front, bulk, check, expand, lookup, read, reply, write};
use crate::convert::Messages;
use crate::router::{Reply, Router, add_method};

pub(super) fn add_to(methods: &mut Router<Front>) {
    add_method!(methods, Api::check_permission(), |front, request| front.check(request).await.map(grpc_response));
    add_method!(methods, Api::check_bulk_permissions(), |front, request| check_bulk(front, request).await);
    add_method!(methods, Api::expand_permission_tree(), |front, request| {
        let (call, tenant) = front.admit(request).await?;
        reply(expand::tree(call, tenant).await)
    });
    add_method!(methods, Api::lookup_resources(), |front, request| {
        let (call, tenant) = front.streamed(request).await?;
        reply(lookup::resources(&front.service, call, tenant).await)
    });
    add_method!(methods, Api::lookup_subjects(), |front, request| {
        let (call, tenant) = front.streamed(request).await?;
        reply(lookup::subjects(&front.service, call, tenant).await)
    });
    add_method!(methods, Api::read_relationships(), |front, request| {
        let (call, tenant) = front.streamed(request).await?;
        reply(read::relationships(call, tenant).await)
    });
    add_method!(methods, Api::write_relationships(), |front, request| {
        let (call, tenant) = front.admit(request).await?;
        reply(write::relationships(call, tenant).await)
    });
    add_method!(methods, Api::delete_relationships(), |front, request| {
        let (call, tenant) = front.admit(request).await?;
        reply(write::delete(call, tenant).await)
    });
    add_method!(methods, Api::import_bulk_relationships(), |front, stream request| import(front, request).await);
    add_method!(methods, Api::export_bulk_relationships(), |front, request| export(front, request).await);

    // Aliases that older clients call.
    add_method!(methods, Experimental::bulk_check_permission(), |front, request| check_bulk(front, request).await);
    add_method!(methods, Experimental::bulk_import_relationships(), |front, stream request| import(front, request).await);
    add_method!(methods, Experimental::bulk_export_relationships(), |front, request| export(front, request).await);
}

async fn check_bulk(
    front: &Front,
    request: Request<v1::CheckBulkPermissionsRequest>,
) -> Reply<v1::CheckBulkPermissionsResponse> {
    let (call, tenant) = front.admit(request).await?;
    let checks = call.message.items.len();
    reply(front.service.run_batch(call, tenant, checks, check::many).await)
}

async fn import(
    front: &Front,
    request: Request<Streamed<v1::ImportBulkRelationshipsRequest>>,
) -> Reply<v1::ImportBulkRelationshipsResponse> {
    let deadline = requested_deadline(&request);
    let (call, tenant) = front.streamed(request).await?;
    bulk::import(call, tenant, deadline).await
}

async fn export(
    front: &Front,
    request: Request<v1::ExportBulkRelationshipsRequest>,
) -> Reply<Messages<v1::ExportBulkRelationshipsResponse>> {
    let (call, tenant) = front.streamed(request).await?;
    reply(bulk::export(call, tenant).await)
}
