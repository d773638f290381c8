//! `portcullis.v1`. Each RPC calls the [`Service`] method of the same name.

use futures::future::BoxFuture;
use portcullis_model::limit;
use portcullis_service::{Service, size};
use portcullis_wire::v1;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::convert::{self, Messages, Respond};
use crate::status;

struct Native(Service);

/// Calls a method. A list whose page a stock client could not receive is read again with a smaller page size.
macro_rules! call {
    ($service:expr, $method:ident, $request:ident) => {
        $service.$method($request).await
    };
    ($service:expr, $method:ident, $request:ident, $items:ident) => {{
        let mut request = $request;
        loop {
            let page = $service.$method(request.clone()).await;
            match page.as_ref().ok().and_then(|page| size::smaller_page(page, &page.$items)) {
                Some(page_size) => request.message.page_size = page_size,
                None => break page,
            }
        }
    }};
}

/// Implements the listed gRPC services, and defines `add_to`. `streamed` marks a method whose request is a stream, and
/// `=> items` a list with the field that holds its page.
macro_rules! services {
    ($($module:ident::{$api:ident, $server:ident} {
        $(type $stream:ident = $item:ident;)*
        $(fn $method:ident($request:ty) -> $response:ty $(, $streamed:ident)? $(=> $items:ident)?;)+
    })+) => {
        /// Adds the services to `routes`.
        pub(crate) fn add_to(routes: Routes, service: &Service) -> Routes {
            routes$(.add_service(
                v1::$module::$server::new(Native(service.clone())).max_decoding_message_size(limit::MESSAGE_BYTES_MAX),
            ))+
        }

        $(impl v1::$module::$api for Native {
            $(type $stream = Messages<v1::$item>;)*

            $(fn $method<'a, 'call>(
                &'a self,
                request: Request<$request>,
            ) -> BoxFuture<'call, Result<Response<$response>, Status>>
            where
                'a: 'call,
                Self: 'call,
            {
                // Under the bounds above, the compiler would prove again for each method that the node is `Sync`, which
                // takes a minute in total. Functions without bounds share one proof.
                fn run(service: &Service, request: Request<$request>) -> BoxFuture<'_, Result<Response<$response>, Status>> {
                    Box::pin(async move {
                        let request = convert::request(request);
                        $(let request = convert::$streamed(request);)?
                        call!(service, $method, request $(, $items)?).map(Respond::respond).map_err(status::of)
                    })
                }
                run(&self.0, request)
            })+
        })+
    };
}

services! {
    access_requests_server::{AccessRequests, AccessRequestsServer} {
        fn create_access_request(v1::CreateAccessRequestRequest) -> v1::CreateAccessRequestResponse;
        fn create_access_request_with_keep_alive(v1::CreateAccessRequestWithKeepAliveRequest) -> v1::CreateAccessRequestResponse;
        fn get_access_request(v1::GetAccessRequestRequest) -> v1::GetAccessRequestResponse;
        fn list_access_requests(v1::ListAccessRequestsRequest) -> v1::ListAccessRequestsResponse => requests;
        fn review_access_request(v1::ReviewAccessRequestRequest) -> v1::ReviewAccessRequestResponse;
        fn retract_review(v1::RetractReviewRequest) -> v1::RetractReviewResponse;
        fn withdraw_access_request(v1::WithdrawAccessRequestRequest) -> v1::WithdrawAccessRequestResponse;
        fn cancel_access_request(v1::CancelAccessRequestRequest) -> v1::CancelAccessRequestResponse;
        fn get_approval_status(v1::GetAccessRequestRequest) -> v1::GetApprovalStatusResponse;
        fn list_approval_statuses(v1::ListAccessRequestsRequest) -> v1::ListApprovalStatusesResponse => statuses;
        fn approve_access_request(v1::ApproveAccessRequestRequest) -> v1::ReviewAccessRequestResponse;
    }
    access_reviews_server::{AccessReviews, AccessReviewsServer} {
        fn create_access_review(v1::CreateAccessReviewRequest) -> v1::CreateAccessReviewResponse;
        fn get_access_review(v1::GetAccessReviewRequest) -> v1::GetAccessReviewResponse => grants;
        fn list_access_reviews(v1::ListAccessReviewsRequest) -> v1::ListAccessReviewsResponse => reviews;
        fn decide_access_review(v1::DecideAccessReviewRequest) -> v1::DecideAccessReviewResponse;
        fn complete_access_review(v1::CompleteAccessReviewRequest) -> v1::CompleteAccessReviewResponse;
        fn cancel_access_review(v1::CancelAccessReviewRequest) -> v1::CancelAccessReviewResponse;
    }
    audit_server::{Audit, AuditServer} {
        type ReadLeavesStream = ReadLeavesResponse;
        type ReadRecordsStream = ReadRecordsResponse;
        type ListRefusedCallsStream = ListRefusedCallsResponse;
        fn read_records(v1::ReadRecordsRequest) -> Messages<v1::ReadRecordsResponse>;
        fn list_refused_calls(v1::ListRefusedCallsRequest) -> Messages<v1::ListRefusedCallsResponse>;
        fn get_tree_head(v1::GetTreeHeadRequest) -> v1::GetTreeHeadResponse;
        fn read_leaves(v1::ReadLeavesRequest) -> Messages<v1::ReadLeavesResponse>;
        fn prove_inclusion(v1::ProveInclusionRequest) -> v1::ProveInclusionResponse;
        fn prove_consistency(v1::ProveConsistencyRequest) -> v1::ProveConsistencyResponse;
        fn list_signing_keys(v1::ListSigningKeysRequest) -> v1::ListSigningKeysResponse;
        fn rotate_signing_key(v1::RotateSigningKeyRequest) -> v1::RotateSigningKeyResponse;
        fn erase_subject(v1::EraseSubjectRequest) -> v1::EraseSubjectResponse;
        fn witness_head(v1::WitnessHeadRequest) -> v1::WitnessHeadResponse;
        fn list_leaves_with_name(v1::ListLeavesWithNameRequest) -> v1::ListLeavesWithNameResponse;
        fn list_witnessed_heads(v1::ListWitnessedHeadsRequest) -> v1::ListWitnessedHeadsResponse;
    }
    authorization_server::{Authorization, AuthorizationServer} {
        type StreamCheckStream = StreamCheckResponse;
        type WatchCheckStream = WatchCheckResponse;
        type LookupResourcesStream = LookupResourcesResponse;
        type LookupSubjectsStream = LookupSubjectsResponse;
        type LookupPastSubjectsStream = LookupPastSubjectsResponse;
        fn lookup_resources(v1::LookupResourcesRequest) -> Messages<v1::LookupResourcesResponse>;
        fn lookup_subjects(v1::LookupSubjectsRequest) -> Messages<v1::LookupSubjectsResponse>;
        fn lookup_past_subjects(v1::LookupPastSubjectsRequest) -> Messages<v1::LookupPastSubjectsResponse>;
        fn check(v1::CheckRequest) -> v1::CheckResponse;
        fn stream_check(Streaming<v1::StreamCheckRequest>) -> Messages<v1::StreamCheckResponse>, streamed;
        fn watch_check(v1::WatchCheckRequest) -> Messages<v1::WatchCheckResponse>;
        fn batch_check(v1::BatchCheckRequest) -> v1::BatchCheckResponse;
        fn lookup_permissions(v1::LookupPermissionsRequest) -> v1::LookupPermissionsResponse;
        fn explain(v1::ExplainRequest) -> v1::ExplainResponse;
    }
    backups_server::{Backups, BackupsServer} {
        type CreateBackupStream = CreateBackupResponse;
        fn create_backup(v1::CreateBackupRequest) -> Messages<v1::CreateBackupResponse>;
        fn get_backup_status(v1::GetBackupStatusRequest) -> v1::GetBackupStatusResponse;
    }
    cluster_server::{Cluster, ClusterServer} {
        fn init(v1::InitRequest) -> v1::InitResponse;
        fn status(v1::StatusRequest) -> v1::StatusResponse;
        fn get_replication_status(v1::GetReplicationStatusRequest) -> v1::GetReplicationStatusResponse;
        fn join(v1::JoinRequest) -> v1::JoinResponse;
        fn add_node(v1::AddNodeRequest) -> v1::AddNodeResponse;
        fn promote_node(v1::PromoteNodeRequest) -> v1::PromoteNodeResponse;
        fn update_node(v1::UpdateNodeRequest) -> v1::UpdateNodeResponse;
        fn remove_node(v1::RemoveNodeRequest) -> v1::RemoveNodeResponse;
        fn transfer_leader(v1::TransferLeaderRequest) -> v1::TransferLeaderResponse;
        fn state_hash(v1::StateHashRequest) -> v1::StateHashResponse;
        fn get_lease_config(v1::GetLeaseConfigRequest) -> v1::GetLeaseConfigResponse;
        fn set_lease_config(v1::SetLeaseConfigRequest) -> v1::SetLeaseConfigResponse;
        fn get_leader_preference(v1::GetLeaderPreferenceRequest) -> v1::GetLeaderPreferenceResponse;
        fn set_leader_preference(v1::SetLeaderPreferenceRequest) -> v1::SetLeaderPreferenceResponse;
        fn reset_time(v1::ResetTimeRequest) -> v1::ResetTimeResponse;
        fn create_join_token(v1::CreateJoinTokenRequest) -> v1::CreateJoinTokenResponse;
        fn list_join_tokens(v1::ListJoinTokensRequest) -> v1::ListJoinTokensResponse;
        fn revoke_join_token(v1::RevokeJoinTokenRequest) -> v1::RevokeJoinTokenResponse;
        fn rotate_authority(v1::RotateAuthorityRequest) -> v1::RotateAuthorityResponse;
        fn import_authority(v1::ImportAuthorityRequest) -> v1::ImportAuthorityResponse;
        fn list_authorities(v1::ListAuthoritiesRequest) -> v1::ListAuthoritiesResponse;
        fn drop_authority(v1::DropAuthorityRequest) -> v1::DropAuthorityResponse;
    }
    contextual_authorization_server::{ContextualAuthorization, ContextualAuthorizationServer} {
        type LookupResourcesContextualStream = LookupResourcesResponse;
        type LookupSubjectsContextualStream = LookupSubjectsResponse;
        fn check_contextual(v1::CheckContextualRequest) -> v1::CheckResponse;
        fn batch_check_contextual(v1::BatchCheckContextualRequest) -> v1::BatchCheckResponse;
        fn lookup_permissions_contextual(v1::LookupPermissionsContextualRequest) -> v1::LookupPermissionsResponse;
        fn explain_contextual(v1::ExplainContextualRequest) -> v1::ExplainResponse;
        fn lookup_resources_contextual(v1::LookupResourcesContextualRequest) -> Messages<v1::LookupResourcesResponse>;
        fn lookup_subjects_contextual(v1::LookupSubjectsContextualRequest) -> Messages<v1::LookupSubjectsResponse>;
    }
    lookups_server::{Lookups, LookupsServer} {
        type ListResourcesStream = LookupResourcesResponse;
        type ListSubjectsStream = LookupSubjectsResponse;
        fn list_resources(v1::ListResourcesRequest) -> Messages<v1::LookupResourcesResponse>;
        fn list_subjects(v1::ListSubjectsRequest) -> Messages<v1::LookupSubjectsResponse>;
    }
    credentials_server::{Credentials, CredentialsServer} {
        fn create_api_key(v1::CreateApiKeyRequest) -> v1::CreateApiKeyResponse;
        fn create_tenant_api_key(v1::CreateTenantApiKeyRequest) -> v1::CreateApiKeyResponse;
        fn list_api_keys(v1::ListApiKeysRequest) -> v1::ListApiKeysResponse => api_keys;
        fn rotate_api_key(v1::RotateApiKeyRequest) -> v1::RotateApiKeyResponse;
        fn revoke_api_key(v1::RevokeApiKeyRequest) -> v1::RevokeApiKeyResponse;
        fn set_not_before(v1::SetNotBeforeRequest) -> v1::SetNotBeforeResponse;
        fn who_am_i(v1::WhoAmIRequest) -> v1::WhoAmIResponse;
        fn get_current_api_key(v1::GetCurrentApiKeyRequest) -> v1::GetCurrentApiKeyResponse;
    }
    entitlements_server::{Entitlements, EntitlementsServer} {
        fn create_entitlement(v1::CreateEntitlementRequest) -> v1::CreateEntitlementResponse;
        fn get_entitlement(v1::GetEntitlementRequest) -> v1::GetEntitlementResponse;
        fn list_entitlements(v1::ListEntitlementsRequest) -> v1::ListEntitlementsResponse => entitlements;
        fn update_entitlement(v1::UpdateEntitlementRequest) -> v1::UpdateEntitlementResponse;
        fn edit_entitlement(v1::EditEntitlementRequest) -> v1::EditEntitlementResponse;
        fn delete_entitlement(v1::DeleteEntitlementRequest) -> v1::DeleteEntitlementResponse;
    }
    external_subjects_server::{ExternalSubjects, ExternalSubjectsServer} {
        fn create_external_subject(v1::CreateExternalSubjectRequest) -> v1::CreateExternalSubjectResponse;
        fn get_external_subject(v1::GetExternalSubjectRequest) -> v1::GetExternalSubjectResponse;
        fn list_external_subjects(v1::ListExternalSubjectsRequest) -> v1::ListExternalSubjectsResponse => external_subjects;
        fn update_external_subject(v1::UpdateExternalSubjectRequest) -> v1::UpdateExternalSubjectResponse;
        fn delete_external_subject(v1::DeleteExternalSubjectRequest) -> v1::DeleteExternalSubjectResponse;
    }
    grants_server::{Grants, GrantsServer} {
        fn create_grant(v1::CreateGrantRequest) -> v1::CreateGrantResponse;
        fn get_grant(v1::GetGrantRequest) -> v1::GetGrantResponse;
        fn list_grants(v1::ListGrantsRequest) -> v1::ListGrantsResponse => grants;
        fn revoke_grants(v1::RevokeGrantsRequest) -> v1::RevokeGrantsResponse;
        fn revoke_grants_by_filter(v1::RevokeGrantsByFilterRequest) -> v1::RevokeGrantsByFilterResponse;
        fn renew_grant(v1::RenewGrantRequest) -> v1::RenewGrantResponse;
        fn keep_grant_alive(v1::KeepGrantAliveRequest) -> v1::KeepGrantAliveResponse;
        fn relinquish_grant(v1::RelinquishGrantRequest) -> v1::RelinquishGrantResponse;
        fn consume_grant(v1::ConsumeGrantRequest) -> v1::ConsumeGrantResponse;
    }
    locks_server::{Locks, LocksServer} {
        fn create_lock(v1::CreateLockRequest) -> v1::CreateLockResponse;
        fn get_lock(v1::GetLockRequest) -> v1::GetLockResponse;
        fn list_locks(v1::ListLocksRequest) -> v1::ListLocksResponse => locks;
        fn delete_lock(v1::DeleteLockRequest) -> v1::DeleteLockResponse;
    }
    identity_providers_server::{IdentityProviders, IdentityProvidersServer} {
        fn set_scim(v1::SetScimRequest) -> v1::SetScimResponse;
        fn get_scim(v1::GetScimRequest) -> v1::GetScimResponse;
        fn set_transmitter(v1::SetTransmitterRequest) -> v1::SetTransmitterResponse;
        fn delete_transmitter(v1::DeleteTransmitterRequest) -> v1::DeleteTransmitterResponse;
        fn list_transmitters(v1::ListTransmittersRequest) -> v1::ListTransmittersResponse;
    }
    offboarding_server::{Offboarding, OffboardingServer} {
        fn offboard_subject(v1::OffboardSubjectRequest) -> v1::OffboardSubjectResponse;
        fn deactivate_subject(v1::DeactivateSubjectRequest) -> v1::DeactivateSubjectResponse;
        fn reactivate_subject(v1::ReactivateSubjectRequest) -> v1::ReactivateSubjectResponse;
        fn get_deactivation(v1::GetDeactivationRequest) -> v1::GetDeactivationResponse;
        fn list_deactivations(v1::ListDeactivationsRequest) -> v1::ListDeactivationsResponse => deactivations;
    }
    relationships_server::{Relationships, RelationshipsServer} {
        type ImportRelationshipsStream = ImportRelationshipsResponse;
        type LoadRelationshipsStream = ImportRelationshipsResponse;
        type ExportRelationshipsStream = ExportRelationshipsResponse;
        fn import_relationships(Streaming<v1::ImportRelationshipsRequest>) -> Messages<v1::ImportRelationshipsResponse>, streamed;
        fn load_relationships(Streaming<v1::LoadRelationshipsRequest>) -> Messages<v1::ImportRelationshipsResponse>, streamed;
        fn export_relationships(v1::ExportRelationshipsRequest) -> Messages<v1::ExportRelationshipsResponse>;
        fn write_relationships(v1::WriteRelationshipsRequest) -> v1::WriteRelationshipsResponse;
        fn delete_relationships(v1::DeleteRelationshipsRequest) -> v1::DeleteRelationshipsResponse;
        fn replace_subjects(v1::ReplaceSubjectsRequest) -> v1::ReplaceSubjectsResponse;
        fn delete_object(v1::DeleteObjectRequest) -> v1::DeleteObjectResponse;
        fn read_relationships(v1::ReadRelationshipsRequest) -> v1::ReadRelationshipsResponse;
    }
    reports_server::{Reports, ReportsServer} {
        type ReportGrantsStream = ReportGrantsResponse;
        type ReportUnusedStream = ReportFindingsResponse;
        type ReportOrphansStream = ReportFindingsResponse;
        type ReportAccessStream = ReportAccessResponse;
        type ReportHeldAccessStream = ReportHeldAccessResponse;
        type ReportPastAccessStream = ReportPastAccessResponse;
        fn report_grants(v1::ReportGrantsRequest) -> Messages<v1::ReportGrantsResponse>;
        fn report_unused(v1::ReportUnusedRequest) -> Messages<v1::ReportFindingsResponse>;
        fn report_orphans(v1::ReportOrphansRequest) -> Messages<v1::ReportFindingsResponse>;
        fn report_access(v1::ReportAccessRequest) -> Messages<v1::ReportAccessResponse>;
        fn report_held_access(v1::ReportHeldAccessRequest) -> Messages<v1::ReportHeldAccessResponse>;
        fn report_past_access(v1::LookupPastSubjectsRequest) -> Messages<v1::ReportPastAccessResponse>;
    }
    risk_scores_server::{RiskScores, RiskScoresServer} {
        fn set_risk_score(v1::SetRiskScoreRequest) -> v1::SetRiskScoreResponse;
        fn get_risk_score(v1::GetRiskScoreRequest) -> v1::GetRiskScoreResponse;
        fn list_risk_scores(v1::ListRiskScoresRequest) -> v1::ListRiskScoresResponse => risk_scores;
        fn delete_risk_score(v1::DeleteRiskScoreRequest) -> v1::DeleteRiskScoreResponse;
    }
    roles_server::{Roles, RolesServer} {
        fn create_role(v1::CreateRoleRequest) -> v1::CreateRoleResponse;
        fn get_role(v1::GetRoleRequest) -> v1::GetRoleResponse;
        fn list_roles(v1::ListRolesRequest) -> v1::ListRolesResponse => roles;
        fn update_role(v1::UpdateRoleRequest) -> v1::UpdateRoleResponse;
        fn edit_role(v1::EditRoleRequest) -> v1::EditRoleResponse;
        fn delete_role(v1::DeleteRoleRequest) -> v1::DeleteRoleResponse;
    }
    schemas_server::{Schemas, SchemasServer} {
        fn write_schema(v1::WriteSchemaRequest) -> v1::WriteSchemaResponse;
        fn read_schema(v1::ReadSchemaRequest) -> v1::ReadSchemaResponse;
        fn validate_schema(v1::ValidateSchemaRequest) -> v1::ValidateSchemaResponse;
    }
    routes_server::{Routes, RoutesServer} {
        fn write_routes(v1::WriteRoutesRequest) -> v1::WriteRoutesResponse;
        fn list_routes(v1::ListRoutesRequest) -> v1::ListRoutesResponse;
    }
    separations_server::{Separations, SeparationsServer} {
        fn create_separation(v1::CreateSeparationRequest) -> v1::CreateSeparationResponse;
        fn list_separations(v1::ListSeparationsRequest) -> v1::ListSeparationsResponse;
        fn delete_separation(v1::DeleteSeparationRequest) -> v1::DeleteSeparationResponse;
    }
    shards_server::{Shards, ShardsServer} {
        fn create_shard(v1::CreateShardRequest) -> v1::CreateShardResponse;
        fn list_shards(v1::ListShardsRequest) -> v1::ListShardsResponse;
        fn get_shard_status(v1::GetShardStatusRequest) -> v1::GetShardStatusResponse;
        fn delete_shard(v1::DeleteShardRequest) -> v1::DeleteShardResponse;
        fn add_shard_node(v1::AddShardNodeRequest) -> v1::AddShardNodeResponse;
        fn remove_shard_node(v1::RemoveShardNodeRequest) -> v1::RemoveShardNodeResponse;
        fn block_caller(v1::BlockCallerRequest) -> v1::BlockCallerResponse;
        fn unblock_caller(v1::UnblockCallerRequest) -> v1::UnblockCallerResponse;
        fn place_tenant(v1::PlaceTenantRequest) -> v1::PlaceTenantResponse;
        fn locate_tenants(v1::LocateTenantsRequest) -> v1::LocateTenantsResponse;
        fn move_tenant(v1::MoveTenantRequest) -> v1::MoveTenantResponse;
        fn cancel_tenant_move(v1::CancelTenantMoveRequest) -> v1::CancelTenantMoveResponse;
        fn get_tenant_move(v1::GetTenantMoveRequest) -> v1::GetTenantMoveResponse;
        fn join_without_root(v1::JoinRequest) -> v1::JoinResponse;
    }
    targets_server::{Targets, TargetsServer} {
        fn report_target(v1::ReportTargetRequest) -> v1::ReportTargetResponse;
        fn list_targets(v1::ListTargetsRequest) -> v1::ListTargetsResponse;
        fn delete_target(v1::DeleteTargetRequest) -> v1::DeleteTargetResponse;
        fn list_target_grants(v1::ListTargetGrantsRequest) -> v1::ListTargetGrantsResponse => grants;
        fn get_grant_targets(v1::GetGrantTargetsRequest) -> v1::GetGrantTargetsResponse;
    }
    tenants_server::{Tenants, TenantsServer} {
        type ExportTenantStream = ExportTenantResponse;
        fn export_tenant(v1::ExportTenantRequest) -> Messages<v1::ExportTenantResponse>;
        fn import_tenant(v1::ImportTenantRequest) -> v1::ImportTenantResponse;
        fn create_tenant(v1::CreateTenantRequest) -> v1::CreateTenantResponse;
        fn list_tenants(v1::ListTenantsRequest) -> v1::ListTenantsResponse => tenants;
        fn get_tenant(v1::GetTenantRequest) -> v1::GetTenantResponse;
        fn configure_tenant(v1::ConfigureTenantRequest) -> v1::ConfigureTenantResponse;
        fn delete_tenant(v1::DeleteTenantRequest) -> v1::DeleteTenantResponse;
    }
    watch_server::{Watch, WatchServer} {
        type WatchStream = WatchResponse;
        type WatchInPartsStream = WatchPart;
        fn watch(v1::WatchRequest) -> Messages<v1::WatchResponse>;
        fn watch_in_parts(v1::WatchRequest) -> Messages<v1::WatchPart>;
    }
    webhooks_server::{Webhooks, WebhooksServer} {
        fn create_webhook(v1::CreateWebhookRequest) -> v1::CreateWebhookResponse;
        fn create_slack_webhook(v1::CreateSlackWebhookRequest) -> v1::CreateWebhookResponse;
        fn get_webhook(v1::GetWebhookRequest) -> v1::GetWebhookResponse;
        fn list_webhooks(v1::ListWebhooksRequest) -> v1::ListWebhooksResponse;
        fn delete_webhook(v1::DeleteWebhookRequest) -> v1::DeleteWebhookResponse;
        fn test_webhook(v1::TestWebhookRequest) -> v1::TestWebhookResponse;
        fn list_dead_letters(v1::ListDeadLettersRequest) -> v1::ListDeadLettersResponse => dead_letters;
        fn rotate_webhook_secret(v1::RotateWebhookSecretRequest) -> v1::RotateWebhookSecretResponse;
        fn redeliver_events(v1::RedeliverEventsRequest) -> v1::RedeliverEventsResponse;
    }
}
