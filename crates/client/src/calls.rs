//! The methods of the interface.
//!
//! Each takes the message of the call and fills in the client's tenant where the message names none; writes get an
//! idempotency key where the caller gave none, so every method here may be tried again safely, and is. Futures are boxed
//! so that they are compiled here, and not again in every crate that calls.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt};
use portcullis_wire::v1;
use portcullis_wire::v1::access_requests_client::AccessRequestsClient;
use portcullis_wire::v1::access_reviews_client::AccessReviewsClient;
use portcullis_wire::v1::audit_client::AuditClient;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use portcullis_wire::v1::cluster_client::ClusterClient;
use portcullis_wire::v1::credentials_client::CredentialsClient;
use portcullis_wire::v1::entitlements_client::EntitlementsClient;
use portcullis_wire::v1::external_subjects_client::ExternalSubjectsClient;
use portcullis_wire::v1::grants_client::GrantsClient;
use portcullis_wire::v1::locks_client::LocksClient;
use portcullis_wire::v1::relationships_client::RelationshipsClient;
use portcullis_wire::v1::risk_scores_client::RiskScoresClient;
use portcullis_wire::v1::roles_client::RolesClient;
use portcullis_wire::v1::schemas_client::SchemasClient;
use portcullis_wire::v1::separations_client::SeparationsClient;
use portcullis_wire::v1::tenants_client::TenantsClient;
use portcullis_wire::v1::webhooks_client::WebhooksClient;

use crate::client::Client;
use crate::error::Error;

/// How long a stream that comes to an end may take.
pub const STREAM_TIMEOUT: Duration = Duration::from_mins(5);

/// The deadline of an import, which the server ends after a minute without progress. It is set because older servers allow a stream
/// without one only a minute in all.
const IMPORT_TIMEOUT: Duration = Duration::from_hours(7 * 24);

/// The messages of a stream.
///
/// An error that ends it later than its beginning is not tried again: what came before it is true, and the last cursor says where to
/// go on. The whole may take [`STREAM_TIMEOUT`].
pub type Messages<T> = BoxStream<'static, Result<T, Error>>;

macro_rules! tenant {
    ($client:expr, $message:expr) => {
        if $message.tenant.is_empty() {
            $message.tenant.clone_from(&$client.options.tenant);
        }
    };
}

macro_rules! key {
    ($message:expr) => {
        let options = $message.options.get_or_insert_default();
        if options.idempotency_key.is_empty() {
            options.idempotency_key = format!("{:032x}", rand::random::<u128>());
        }
    };
}

macro_rules! method {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            self.$call(message, |channel, request| async move { $service::new(channel).$name(request).await }).boxed()
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident, $($fill:ident),+) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            $(method!(@$fill self, message);)+
            self.$call(message, |channel, request| async move { $service::new(channel).$name(request).await }).boxed()
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            method!(@open self, message, $service, $name)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident, tenant) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            tenant!(self, message);
            method!(@open self, message, $service, $name)
        }
    };
    (@open $client:expr, $message:expr, $service:ident, $name:ident) => {{
        let open = |channel, request| async move { $service::new(channel).$name(request).await };
        let opened = $client.call_lasting($message, open, Some(STREAM_TIMEOUT));
        opened.map_ok(|stream| stream.map_err(|status| Error::answered(&status)).boxed()).boxed()
    }};
    (@tenant $client:expr, $message:expr) => { tenant!($client, $message) };
    (@key $client:expr, $message:expr) => { key!($message) };
}

impl Client {
    method!(
        /// Decides one question.
        check: AuthorizationClient, CheckRequest => CheckResponse, decide, tenant
    );
    method!(
        /// Decides many questions at one revision.
        batch_check: AuthorizationClient, BatchCheckRequest => BatchCheckResponse, decide, tenant
    );
    method!(
        /// Lists what a subject may do with a resource.
        lookup_permissions: AuthorizationClient, LookupPermissionsRequest => LookupPermissionsResponse, decide, tenant
    );
    method!(
        /// Lists the resources of a type on which a subject has a permission, in order, as they are found.
        lookup_resources: AuthorizationClient, LookupResourcesRequest => stream LookupResourcesResponse, tenant
    );
    method!(
        /// Lists the subjects of a type that have a permission on a resource, in order, as they are found.
        lookup_subjects: AuthorizationClient, LookupSubjectsRequest => stream LookupSubjectsResponse, tenant
    );
    method!(
        /// Lists the subjects that had a permission on a resource between two moments, with when and why.
        lookup_past_subjects: AuthorizationClient, LookupPastSubjectsRequest => stream LookupPastSubjectsResponse, tenant
    );
    method!(
        /// Decides one question and says why.
        explain: AuthorizationClient, ExplainRequest => ExplainResponse, decide, tenant
    );
    method!(
        /// Creates, touches and deletes relationships.
        write_relationships: RelationshipsClient,
        WriteRelationshipsRequest => WriteRelationshipsResponse, write, tenant, key
    );
    method!(
        /// Deletes every relationship that matches.
        delete_relationships: RelationshipsClient,
        DeleteRelationshipsRequest => DeleteRelationshipsResponse, write, tenant, key
    );
    method!(
        /// Lists relationships.
        read_relationships: RelationshipsClient, ReadRelationshipsRequest => ReadRelationshipsResponse, call, tenant
    );
    method!(
        /// Reads all relationships that match as they were at one revision.
        export_relationships: RelationshipsClient, ExportRelationshipsRequest => stream ExportRelationshipsResponse, tenant
    );

    /// Touches all relationships of a stream, each of which may come once, and tells how far it has come. Asked of one node, and
    /// not tried again: what was told of is written, and touching it again does no harm. It runs for as long as it makes progress.
    pub fn import_relationships(
        &self,
        messages: impl Stream<Item = v1::ImportRelationshipsRequest> + Send + 'static,
    ) -> BoxFuture<'static, Result<Messages<v1::ImportRelationshipsResponse>, Error>> {
        let tenant = self.options.tenant.clone();
        let messages = messages.map(move |mut message| {
            if message.tenant.is_empty() {
                message.tenant.clone_from(&tenant);
            }
            message
        });
        let (channel, request) = self.nearest(messages, IMPORT_TIMEOUT);
        async move {
            let opened = RelationshipsClient::new(channel).import_relationships(request).await;
            let stream = opened.map_err(|status| Error::answered(&status))?.into_inner();
            Ok(stream.map_err(|status| Error::answered(&status)).boxed())
        }
        .boxed()
    }

    /// Like [`Client::import_relationships`], with a choice of what happens to existing relationships, and a mode that only validates.
    pub fn load_relationships(
        &self,
        messages: impl Stream<Item = v1::LoadRelationshipsRequest> + Send + 'static,
    ) -> BoxFuture<'static, Result<Messages<v1::ImportRelationshipsResponse>, Error>> {
        let tenant = self.options.tenant.clone();
        let messages = messages.map(move |mut message| {
            if message.tenant.is_empty() {
                message.tenant.clone_from(&tenant);
            }
            message
        });
        let (channel, request) = self.nearest(messages, IMPORT_TIMEOUT);
        async move {
            let opened = RelationshipsClient::new(channel).load_relationships(request).await;
            let stream = opened.map_err(|status| Error::answered(&status))?.into_inner();
            Ok(stream.map_err(|status| Error::answered(&status)).boxed())
        }
        .boxed()
    }

    method!(
        /// Gives a tenant a schema.
        write_schema: SchemasClient, WriteSchemaRequest => WriteSchemaResponse, write, tenant, key
    );
    method!(
        /// Returns the schema of a tenant.
        read_schema: SchemasClient, ReadSchemaRequest => ReadSchemaResponse, call, tenant
    );
    method!(
        /// Makes a role.
        create_role: RolesClient, CreateRoleRequest => CreateRoleResponse, write, tenant, key
    );
    method!(
        /// Returns a role.
        get_role: RolesClient, GetRoleRequest => GetRoleResponse, call, tenant
    );
    method!(
        /// Lists roles.
        list_roles: RolesClient, ListRolesRequest => ListRolesResponse, call, tenant
    );
    method!(
        /// Replaces what a role names and inherits.
        update_role: RolesClient, UpdateRoleRequest => UpdateRoleResponse, write, tenant, key
    );
    method!(
        /// Deletes a role.
        delete_role: RolesClient, DeleteRoleRequest => DeleteRoleResponse, write, tenant, key
    );
    method!(
        /// Grants a role.
        create_grant: GrantsClient, CreateGrantRequest => CreateGrantResponse, write, tenant, key
    );
    method!(
        /// Returns a grant.
        get_grant: GrantsClient, GetGrantRequest => GetGrantResponse, call, tenant
    );
    method!(
        /// Lists grants.
        list_grants: GrantsClient, ListGrantsRequest => ListGrantsResponse, call, tenant
    );
    method!(
        /// Revokes grants. Once it returns, no node answers ALLOW because of them.
        revoke_grants: GrantsClient, RevokeGrantsRequest => RevokeGrantsResponse, write, tenant, key
    );
    method!(
        /// Revokes every live grant that matches.
        revoke_grants_by_filter: GrantsClient,
        RevokeGrantsByFilterRequest => RevokeGrantsByFilterResponse, write, tenant, key
    );
    method!(
        /// Has a grant that was asked for last longer.
        renew_grant: GrantsClient, RenewGrantRequest => RenewGrantResponse, write, tenant, key
    );
    method!(
        /// Says that the holder of a grant is still there.
        keep_grant_alive: GrantsClient, KeepGrantAliveRequest => KeepGrantAliveResponse, write, tenant, key
    );
    method!(
        /// Gives a grant back.
        relinquish_grant: GrantsClient, RelinquishGrantRequest => RelinquishGrantResponse, write, tenant, key
    );
    method!(
        /// Uses a grant once.
        consume_grant: GrantsClient, ConsumeGrantRequest => ConsumeGrantResponse, write, tenant, key
    );
    method!(
        /// Says who may ask for a role.
        create_entitlement: EntitlementsClient,
        CreateEntitlementRequest => CreateEntitlementResponse, write, tenant, key
    );
    method!(
        /// Returns an entitlement.
        get_entitlement: EntitlementsClient, GetEntitlementRequest => GetEntitlementResponse, call, tenant
    );
    method!(
        /// Lists entitlements.
        list_entitlements: EntitlementsClient, ListEntitlementsRequest => ListEntitlementsResponse, call, tenant
    );
    method!(
        /// Replaces an entitlement.
        update_entitlement: EntitlementsClient,
        UpdateEntitlementRequest => UpdateEntitlementResponse, write, tenant, key
    );
    method!(
        /// Deletes an entitlement.
        delete_entitlement: EntitlementsClient,
        DeleteEntitlementRequest => DeleteEntitlementResponse, write, tenant, key
    );
    method!(
        /// Registers a subject as external.
        create_external_subject: ExternalSubjectsClient,
        CreateExternalSubjectRequest => CreateExternalSubjectResponse, write, tenant, key
    );
    method!(
        /// Returns an external subject.
        get_external_subject: ExternalSubjectsClient,
        GetExternalSubjectRequest => GetExternalSubjectResponse, call, tenant
    );
    method!(
        /// Lists external subjects.
        list_external_subjects: ExternalSubjectsClient,
        ListExternalSubjectsRequest => ListExternalSubjectsResponse, call, tenant
    );
    method!(
        /// Has a contract end at another time.
        update_external_subject: ExternalSubjectsClient,
        UpdateExternalSubjectRequest => UpdateExternalSubjectResponse, write, tenant, key
    );
    method!(
        /// Has a subject be external no more.
        delete_external_subject: ExternalSubjectsClient,
        DeleteExternalSubjectRequest => DeleteExternalSubjectResponse, write, tenant, key
    );
    method!(
        /// Separates roles.
        create_separation: SeparationsClient, CreateSeparationRequest => CreateSeparationResponse, write, tenant, key
    );
    method!(
        /// Lists what is separated.
        list_separations: SeparationsClient, ListSeparationsRequest => ListSeparationsResponse, call, tenant
    );
    method!(
        /// Has roles no longer separated.
        delete_separation: SeparationsClient, DeleteSeparationRequest => DeleteSeparationResponse, write, tenant, key
    );
    method!(
        /// Asks for a role.
        create_access_request: AccessRequestsClient,
        CreateAccessRequestRequest => CreateAccessRequestResponse, write, tenant, key
    );
    method!(
        /// Returns a request for access.
        get_access_request: AccessRequestsClient, GetAccessRequestRequest => GetAccessRequestResponse, call, tenant
    );
    method!(
        /// Lists requests for access.
        list_access_requests: AccessRequestsClient,
        ListAccessRequestsRequest => ListAccessRequestsResponse, call, tenant
    );
    method!(
        /// Agrees to a request, or refuses it.
        review_access_request: AccessRequestsClient,
        ReviewAccessRequestRequest => ReviewAccessRequestResponse, write, tenant, key
    );
    method!(
        /// Takes back one's own request.
        withdraw_access_request: AccessRequestsClient,
        WithdrawAccessRequestRequest => WithdrawAccessRequestResponse, write, tenant, key
    );
    method!(
        /// Ends somebody's request.
        cancel_access_request: AccessRequestsClient,
        CancelAccessRequestRequest => CancelAccessRequestResponse, write, tenant, key
    );
    method!(
        /// Has people say which grants stay.
        create_access_review: AccessReviewsClient,
        CreateAccessReviewRequest => CreateAccessReviewResponse, write, tenant, key
    );
    method!(
        /// Returns an access review, with its grants.
        get_access_review: AccessReviewsClient,
        GetAccessReviewRequest => GetAccessReviewResponse, call, tenant
    );
    method!(
        /// Lists access reviews.
        list_access_reviews: AccessReviewsClient,
        ListAccessReviewsRequest => ListAccessReviewsResponse, call, tenant
    );
    method!(
        /// Certifies grants, or revokes them.
        decide_access_review: AccessReviewsClient,
        DecideAccessReviewRequest => DecideAccessReviewResponse, write, tenant, key
    );
    method!(
        /// Ends an access review before it is due.
        complete_access_review: AccessReviewsClient,
        CompleteAccessReviewRequest => CompleteAccessReviewResponse, write, tenant, key
    );
    method!(
        /// Gives an access review up.
        cancel_access_review: AccessReviewsClient,
        CancelAccessReviewRequest => CancelAccessReviewResponse, write, tenant, key
    );
    method!(
        /// Locks a subject or an object. Once it returns, no node answers ALLOW to what the lock covers.
        create_lock: LocksClient, CreateLockRequest => CreateLockResponse, write, tenant, key
    );
    method!(
        /// Returns a lock.
        get_lock: LocksClient, GetLockRequest => GetLockResponse, call, tenant
    );
    method!(
        /// Lists locks.
        list_locks: LocksClient, ListLocksRequest => ListLocksResponse, call, tenant
    );
    method!(
        /// Deletes a lock before its end.
        delete_lock: LocksClient, DeleteLockRequest => DeleteLockResponse, write, tenant, key
    );
    method!(
        /// Says how risky a subject is. Once it returns, no node decides by the score before it.
        set_risk_score: RiskScoresClient, SetRiskScoreRequest => SetRiskScoreResponse, write, tenant, key
    );
    method!(
        /// Returns the risk score of a subject.
        get_risk_score: RiskScoresClient, GetRiskScoreRequest => GetRiskScoreResponse, call, tenant
    );
    method!(
        /// Lists risk scores.
        list_risk_scores: RiskScoresClient, ListRiskScoresRequest => ListRiskScoresResponse, call, tenant
    );
    method!(
        /// Deletes the risk score of a subject.
        delete_risk_score: RiskScoresClient, DeleteRiskScoreRequest => DeleteRiskScoreResponse, write, tenant, key
    );
    method!(
        /// Makes a tenant.
        create_tenant: TenantsClient, CreateTenantRequest => CreateTenantResponse, write, key
    );
    method!(
        /// Lists tenants.
        list_tenants: TenantsClient, ListTenantsRequest => ListTenantsResponse, call
    );
    method!(
        /// Shows a tenant, what it may take, and what it does.
        get_tenant: TenantsClient, GetTenantRequest => GetTenantResponse, call
    );
    method!(
        /// Changes what a tenant may take.
        configure_tenant: TenantsClient, ConfigureTenantRequest => ConfigureTenantResponse, write, key
    );
    method!(
        /// Deletes a tenant and everything in it.
        delete_tenant: TenantsClient, DeleteTenantRequest => DeleteTenantResponse, write, key
    );
    method!(
        /// Makes a cluster of the node that is called.
        init: ClusterClient, InitRequest => InitResponse, call
    );
    method!(
        /// Shows the cluster as one node sees it.
        status: ClusterClient, StatusRequest => StatusResponse, call
    );
    method!(
        /// Lets a node in.
        join: ClusterClient, JoinRequest => JoinResponse, call
    );
    method!(
        /// Adds a node as a learner.
        add_node: ClusterClient, AddNodeRequest => AddNodeResponse, call
    );
    method!(
        /// Lets a learner vote.
        promote_node: ClusterClient, PromoteNodeRequest => PromoteNodeResponse, call
    );
    method!(
        /// Removes a node for good.
        remove_node: ClusterClient, RemoveNodeRequest => RemoveNodeResponse, call
    );
    method!(
        /// Hands leadership to another voter.
        transfer_leader: ClusterClient, TransferLeaderRequest => TransferLeaderResponse, call
    );
    method!(
        /// Returns each member's replication progress as the leader sees it.
        get_replication_status: ClusterClient, GetReplicationStatusRequest => GetReplicationStatusResponse, call
    );
    method!(
        /// Returns the hash of a node's state at a revision.
        state_hash: ClusterClient, StateHashRequest => StateHashResponse, call
    );
    method!(
        /// Shows how read leases are granted.
        get_lease_config: ClusterClient, GetLeaseConfigRequest => GetLeaseConfigResponse, call
    );
    method!(
        /// Changes how read leases are granted.
        set_lease_config: ClusterClient, SetLeaseConfigRequest => SetLeaseConfigResponse, write, key
    );
    method!(
        /// Returns the regions in which the leader should be.
        get_leader_preference: ClusterClient, GetLeaderPreferenceRequest => GetLeaderPreferenceResponse, call
    );
    method!(
        /// Sets the regions in which the leader should be.
        set_leader_preference: ClusterClient, SetLeaderPreferenceRequest => SetLeaderPreferenceResponse, write, key
    );
    method!(
        /// Sets the time of the log back to the confirmed time, and lists what began or ended early.
        reset_time: ClusterClient, ResetTimeRequest => ResetTimeResponse, write, key
    );

    method!(
        /// Makes a token that lets one node in, and is shown once. When it is tried again, it may make another, which nobody knows.
        create_join_token: ClusterClient, CreateJoinTokenRequest => CreateJoinTokenResponse, write
    );
    method!(
        /// Shows which join tokens there are.
        list_join_tokens: ClusterClient, ListJoinTokensRequest => ListJoinTokensResponse, call
    );
    method!(
        /// Has a join token let nobody in any more.
        revoke_join_token: ClusterClient, RevokeJoinTokenRequest => RevokeJoinTokenResponse, write, key
    );
    method!(
        /// Has another authority sign the certificates of nodes. When it is tried again, it may be refused because it was done.
        rotate_authority: ClusterClient, RotateAuthorityRequest => RotateAuthorityResponse, write
    );
    method!(
        /// Shows whose signatures count.
        list_authorities: ClusterClient, ListAuthoritiesRequest => ListAuthoritiesResponse, call
    );
    method!(
        /// Has the signatures of an authority count no more.
        drop_authority: ClusterClient, DropAuthorityRequest => DropAuthorityResponse, write, key
    );

    method!(
        /// Makes an API key, which is shown once. When it is tried again, it may make another, which nobody knows.
        create_api_key: CredentialsClient, CreateApiKeyRequest => CreateApiKeyResponse, write
    );
    method!(
        /// Lists API keys that count.
        list_api_keys: CredentialsClient, ListApiKeysRequest => ListApiKeysResponse, call
    );
    method!(
        /// Gives an API key a second secret. When it is tried again, it may be refused because it was done.
        rotate_api_key: CredentialsClient, RotateApiKeyRequest => RotateApiKeyResponse, write
    );
    method!(
        /// Revokes an API key. Once it returns, no node takes it.
        revoke_api_key: CredentialsClient, RevokeApiKeyRequest => RevokeApiKeyResponse, write
    );
    method!(
        /// Has certificates and tokens of a caller count no more that were issued before a time.
        set_not_before: CredentialsClient, SetNotBeforeRequest => SetNotBeforeResponse, write, key
    );
    method!(
        /// Says who calls, and what it may do.
        who_am_i: CredentialsClient, WhoAmIRequest => WhoAmIResponse, call, tenant
    );

    method!(
        /// Has an endpoint told what changes. When it is tried again, it may be refused because it was done; a secret that was made
        /// by the first attempt is known to nobody then, so delete the webhook and make it again.
        create_webhook: WebhooksClient, CreateWebhookRequest => CreateWebhookResponse, write, tenant
    );
    method!(
        /// Returns a webhook.
        get_webhook: WebhooksClient, GetWebhookRequest => GetWebhookResponse, call, tenant
    );
    method!(
        /// Lists the webhooks of a tenant.
        list_webhooks: WebhooksClient, ListWebhooksRequest => ListWebhooksResponse, call, tenant
    );
    method!(
        /// Has an endpoint told nothing more.
        delete_webhook: WebhooksClient, DeleteWebhookRequest => DeleteWebhookResponse, write, tenant, key
    );
    method!(
        /// Sends an event that tells nothing, and says what came of it.
        test_webhook: WebhooksClient, TestWebhookRequest => TestWebhookResponse, call, tenant
    );
    method!(
        /// Lists the events that a webhook has given up.
        list_dead_letters: WebhooksClient, ListDeadLettersRequest => ListDeadLettersResponse, call, tenant
    );
    method!(
        /// Has events told again that were given up.
        redeliver_events: WebhooksClient, RedeliverEventsRequest => RedeliverEventsResponse, write, tenant, key
    );

    method!(
        /// Signs how many leaves the change log has, and the root of their tree.
        get_tree_head: AuditClient, GetTreeHeadRequest => GetTreeHeadResponse, call
    );
    method!(
        /// Reads leaves of the change log in order, and the signed head behind them.
        read_leaves: AuditClient, ReadLeavesRequest => stream ReadLeavesResponse
    );
    method!(
        /// Proves that a leaf is in the change log.
        prove_inclusion: AuditClient, ProveInclusionRequest => ProveInclusionResponse, call
    );
    method!(
        /// Proves that the change log has only grown.
        prove_consistency: AuditClient, ProveConsistencyRequest => ProveConsistencyResponse, call
    );
    method!(
        /// Lists the keys that heads of the change log were signed with.
        list_signing_keys: AuditClient, ListSigningKeysRequest => ListSigningKeysResponse, call
    );
    method!(
        /// Has another key sign heads of the change log. When it is tried again, it may do so twice, which does no harm.
        rotate_signing_key: AuditClient, RotateSigningKeyRequest => RotateSigningKeyResponse, write
    );
    method!(
        /// Erases some more of who has nothing any more.
        erase_subject: AuditClient, EraseSubjectRequest => EraseSubjectResponse, write
    );
    method!(
        /// Has the head of another change log kept. To send it again changes nothing.
        witness_head: AuditClient, WitnessHeadRequest => WitnessHeadResponse, write
    );
    method!(
        /// Lists the last heads of other change logs that were witnessed.
        list_witnessed_heads: AuditClient, ListWitnessedHeadsRequest => ListWitnessedHeadsResponse, call
    );
}
