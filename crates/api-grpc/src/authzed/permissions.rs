//! `PermissionsService` and `ExperimentalService`. The methods dispatch to sibling modules.

use portcullis_service::requested_deadline;
use portcullis_transport::grpc_response;
use portcullis_wire::authzed::server::experimental_service_server::ExperimentalService;
use portcullis_wire::authzed::server::permissions_service_server::PermissionsService;
use portcullis_wire::authzed::v1;
use tonic::{Request, Streaming};

use super::{Front, Reply, bulk, check, expand, lookup, read, reply, write};
use crate::convert::{self, Messages};

#[tonic::async_trait]
impl PermissionsService for Front {
    type LookupResourcesStream = Messages<v1::LookupResourcesResponse>;
    type LookupSubjectsStream = Messages<v1::LookupSubjectsResponse>;
    type ReadRelationshipsStream = Messages<v1::ReadRelationshipsResponse>;
    type ExportBulkRelationshipsStream = Messages<v1::ExportBulkRelationshipsResponse>;

    async fn check_permission(
        &self,
        request: Request<v1::CheckPermissionRequest>,
    ) -> Reply<v1::CheckPermissionResponse> {
        Ok(grpc_response(self.check(convert::request(request)).await?))
    }

    async fn check_bulk_permissions(
        &self,
        request: Request<v1::CheckBulkPermissionsRequest>,
    ) -> Reply<v1::CheckBulkPermissionsResponse> {
        let (call, tenant) = self.call(request).await?;
        let checks = call.message.items.len();
        reply(self.service.run_batch(call, tenant, checks, check::many).await)
    }

    async fn expand_permission_tree(
        &self,
        request: Request<v1::ExpandPermissionTreeRequest>,
    ) -> Reply<v1::ExpandPermissionTreeResponse> {
        let (call, tenant) = self.call(request).await?;
        reply(expand::tree(call, tenant).await)
    }

    async fn lookup_resources(
        &self,
        request: Request<v1::LookupResourcesRequest>,
    ) -> Reply<Self::LookupResourcesStream> {
        let (call, tenant) = self.streamed(convert::request(request)).await?;
        reply(lookup::resources(&self.service, call, tenant).await)
    }

    async fn lookup_subjects(&self, request: Request<v1::LookupSubjectsRequest>) -> Reply<Self::LookupSubjectsStream> {
        let (call, tenant) = self.streamed(convert::request(request)).await?;
        reply(lookup::subjects(&self.service, call, tenant).await)
    }

    async fn read_relationships(
        &self,
        request: Request<v1::ReadRelationshipsRequest>,
    ) -> Reply<Self::ReadRelationshipsStream> {
        let (call, tenant) = self.streamed(convert::request(request)).await?;
        reply(read::relationships(call, tenant).await)
    }

    async fn write_relationships(
        &self,
        request: Request<v1::WriteRelationshipsRequest>,
    ) -> Reply<v1::WriteRelationshipsResponse> {
        let (call, tenant) = self.call(request).await?;
        reply(write::relationships(call, tenant).await)
    }

    async fn delete_relationships(
        &self,
        request: Request<v1::DeleteRelationshipsRequest>,
    ) -> Reply<v1::DeleteRelationshipsResponse> {
        let (call, tenant) = self.call(request).await?;
        reply(write::delete(call, tenant).await)
    }

    async fn import_bulk_relationships(
        &self,
        request: Request<Streaming<v1::ImportBulkRelationshipsRequest>>,
    ) -> Reply<v1::ImportBulkRelationshipsResponse> {
        let request = convert::streamed(convert::request(request));
        let deadline = requested_deadline(&request);
        let (call, tenant) = self.streamed(request).await?;
        bulk::import(call, tenant, deadline).await
    }

    async fn export_bulk_relationships(
        &self,
        request: Request<v1::ExportBulkRelationshipsRequest>,
    ) -> Reply<Self::ExportBulkRelationshipsStream> {
        let (call, tenant) = self.streamed(convert::request(request)).await?;
        reply(bulk::export(call, tenant).await)
    }
}

/// Aliases that older clients call.
#[tonic::async_trait]
impl ExperimentalService for Front {
    type BulkExportRelationshipsStream = Messages<v1::ExportBulkRelationshipsResponse>;

    async fn bulk_import_relationships(
        &self,
        request: Request<Streaming<v1::ImportBulkRelationshipsRequest>>,
    ) -> Reply<v1::ImportBulkRelationshipsResponse> {
        self.import_bulk_relationships(request).await
    }

    async fn bulk_export_relationships(
        &self,
        request: Request<v1::ExportBulkRelationshipsRequest>,
    ) -> Reply<Self::BulkExportRelationshipsStream> {
        self.export_bulk_relationships(request).await
    }

    async fn bulk_check_permission(
        &self,
        request: Request<v1::CheckBulkPermissionsRequest>,
    ) -> Reply<v1::CheckBulkPermissionsResponse> {
        self.check_bulk_permissions(request).await
    }
}
