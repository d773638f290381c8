//! The API methods.
//!
//! Each method takes the request message and fills in the client's tenant if the message has none. Most writes get an
//! idempotency key if the caller gave none, so that they can be retried safely. Futures are boxed so that they are
//! compiled once here instead of in every calling crate.
//!
//! The method's class in its `.proto` file decides how a call is retried. A removal is retried for longer: see
//! [`Client::with_removal_timeout`]. An unrepeatable write is not repeated if it may have been applied.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use portcullis_wire::v1;

use crate::client::Client;
use crate::error::Error;

/// The timeout for a finite response stream.
pub const STREAM_TIMEOUT: Duration = Duration::from_mins(5);

/// The messages of a response stream.
///
/// Only lookups resume by themselves after their first message. The messages before an error are valid, and the last cursor
/// is the position to resume from. The whole stream must finish within [`STREAM_TIMEOUT`].
pub type Messages<T> = BoxStream<'static, Result<T, Error>>;

// Declared first, because a module can use only the macros above it.
#[macro_use]
mod macros;

mod approvals;
mod audit;
mod contextual;
mod lookups;
mod objects;
pub(crate) mod openfga;
mod shards;

impl Client {
    method!(
        /// Checks one permission.
        ///
        /// # Errors
        ///
        /// `PERMISSION_NOT_FOUND` if neither the schema nor a role names the permission, and the other
        /// [evaluation errors](Error#evaluation-errors). Also the [common errors](Error#common-errors).
        ///
        /// # Examples
        ///
        /// ```no_run
        /// use portcullis_client::v1;
        ///
        /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
        /// let item = v1::CheckItem {
        ///     subject: "user:alice".into(),
        ///     permission: "view".into(),
        ///     resource: "document:plan".into(),
        ///     context: r#"{"ip": "10.0.0.1"}"#.into(),
        /// };
        /// let response = client.check(v1::CheckRequest { item: Some(item), ..Default::default() }).await?;
        /// println!("allowed: {}", response.decision() == v1::Decision::Allow);
        /// # Ok(())
        /// # }
        /// ```
        check: Authorization, CheckRequest => CheckResponse, tenant
    );
    method!(
        /// Checks many permissions at one revision.
        ///
        /// # Errors
        ///
        /// `TOO_MANY` if the batch is too large, and [`Error::TooOld`] if the response is late. A check that cannot be
        /// evaluated sets `error_reason` in its own result. Also the [common errors](Error#common-errors).
        batch_check: Authorization, BatchCheckRequest => BatchCheckResponse, tenant
    );
    method!(
        /// Lists the permissions that a subject has on a resource.
        ///
        /// # Errors
        ///
        /// The [evaluation errors](Error#evaluation-errors), such as `DEPTH_EXCEEDED`. Also the
        /// [common errors](Error#common-errors).
        lookup_permissions: Authorization, LookupPermissionsRequest => LookupPermissionsResponse, tenant
    );
    method!(
        /// Lists the subjects that had a permission on a resource during a time range, with the intervals and reasons.
        ///
        /// # Errors
        ///
        /// `TIME_NOT_RETAINED` if the range starts before the retained history, `PAST_TOO_LONG` if it has too many
        /// changes, and `PAST_TOO_LARGE` if the tenant is too large to reconstruct. Also the
        /// [common errors](Error#common-errors).
        lookup_past_subjects: Authorization, LookupPastSubjectsRequest => stream LookupPastSubjectsResponse, tenant
    );
    method!(
        /// Checks one permission and explains the decision.
        ///
        /// # Errors
        ///
        /// `PERMISSION_NOT_FOUND` if neither the schema nor a role names the permission, and the other
        /// [evaluation errors](Error#evaluation-errors). Also the [common errors](Error#common-errors).
        explain: Authorization, ExplainRequest => ExplainResponse, tenant
    );
    method!(
        /// Creates, touches and deletes relationships.
        ///
        /// # Errors
        ///
        /// `RELATIONSHIP_EXISTS` if a relationship to create exists, `TOO_MANY` for over 1,000 updates before cluster
        /// version 12, and the [schema errors](Error#schema-errors). Also the [common errors](Error#common-errors).
        ///
        /// # Examples
        ///
        /// ```no_run
        /// use portcullis_client::v1;
        ///
        /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
        /// let updates = vec![v1::RelationshipUpdate {
        ///     operation: v1::relationship_update::Operation::Touch.into(),
        ///     relationship: "group:eng#member@user:alice".into(),
        /// }];
        /// client.write_relationships(v1::WriteRelationshipsRequest { updates, ..Default::default() }).await?;
        /// # Ok(())
        /// # }
        /// ```
        write_relationships: Relationships,
        WriteRelationshipsRequest => WriteRelationshipsResponse, tenant, retry crate::write::retry_of_updates
    );
    method!(
        /// Deletes every relationship that matches a filter.
        ///
        /// # Errors
        ///
        /// `FILTER_TOO_WIDE` if too many match, and `TYPE_NOT_FOUND`, `RELATION_NOT_FOUND` or `SCHEMA_REQUIRED` if the
        /// filter does not fit the schema. Also the [common errors](Error#common-errors).
        delete_relationships: Relationships, DeleteRelationshipsRequest => DeleteRelationshipsResponse, tenant
    );
    method!(
        /// Lists relationships.
        ///
        /// # Errors
        ///
        /// `REVISION_NOT_RETAINED` if the requested revision is older than the retained history. Also the
        /// [common errors](Error#common-errors).
        read_relationships: Relationships, ReadRelationshipsRequest => ReadRelationshipsResponse, tenant
    );
    method!(
        /// Says whether each update would give access, take it away, or may do both. Writes nothing.
        ///
        /// # Errors
        ///
        /// The [common errors](Error#common-errors).
        classify_updates: Relationships, ClassifyUpdatesRequest => ClassifyUpdatesResponse, tenant
    );
    method!(
        /// Returns a precondition that holds until the same name is acquired again.
        ///
        /// # Errors
        ///
        /// `TOO_MANY` if the tenant has too many names, and `ROLE_EXISTS` if the name's role is not empty. Also the
        /// [common errors](Error#common-errors).
        acquire_fencing_token: Relationships, AcquireFencingTokenRequest => AcquireFencingTokenResponse, tenant
    );
    method!(
        /// Streams all matching relationships at one revision.
        ///
        /// # Errors
        ///
        /// `REVISION_NOT_RETAINED` if the requested revision is older than the retained history. Also the
        /// [common errors](Error#common-errors).
        export_relationships: Relationships, ExportRelationshipsRequest => stream ExportRelationshipsResponse, tenant
    );
    method!(
        /// Sets a tenant's schema.
        ///
        /// # Errors
        ///
        /// `SCHEMA_INVALID` if it does not compile, `SCHEMA_IN_USE` if it disallows stored relationships or locks, and
        /// `SCHEMA_OF_SYSTEM` in the tenant `system`. Also the [common errors](Error#common-errors).
        write_schema: Schemas, WriteSchemaRequest => WriteSchemaResponse, tenant
    );
    method!(
        /// Returns the schema of a tenant.
        ///
        /// # Errors
        ///
        /// `SCHEMA_NOT_FOUND` if the tenant has none. Also the [common errors](Error#common-errors).
        read_schema: Schemas, ReadSchemaRequest => ReadSchemaResponse, tenant
    );
    method!(
        /// Tests a draft of the schema against the stored relationships, and optionally a check with it. Changes nothing.
        ///
        /// # Errors
        ///
        /// Those of [`Client::write_schema`] and, with a check, the [evaluation errors](Error#evaluation-errors).
        validate_schema: Schemas, ValidateSchemaRequest => ValidateSchemaResponse, tenant
    );
    method!(
        /// Creates a role.
        ///
        /// # Errors
        ///
        /// `ROLE_EXISTS` if the ID is taken. `ROLE_NOT_FOUND`, `ROLE_ELEVATED_ONLY`, `INHERITANCE_CYCLE` or
        /// `INHERITANCE_TOO_DEEP` if a role cannot be inherited. Also the [common errors](Error#common-errors).
        create_role: Roles, CreateRoleRequest => CreateRoleResponse, tenant
    );
    method!(
        /// Returns a role.
        ///
        /// # Errors
        ///
        /// `ROLE_NOT_FOUND` if the role does not exist. Also the [common errors](Error#common-errors).
        get_role: Roles, GetRoleRequest => GetRoleResponse, tenant
    );
    method!(
        /// Lists roles.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_roles: Roles, ListRolesRequest => ListRolesResponse, tenant
    );
    method!(
        /// Changes the fields of a role that the mask names, and adds or removes single entries.
        ///
        /// # Errors
        ///
        /// `ROLE_NOT_FOUND`, `ROLE_BUILT_IN`, `NOT_IN_ROLE` if it removes an item that the role does not list directly,
        /// `ROLES_SEPARATED` if the change breaks a separation of duties, and the inheritance errors of [`Client::create_role`].
        /// Also the [common errors](Error#common-errors).
        edit_role: Roles, EditRoleRequest => EditRoleResponse, tenant
    );
    method!(
        /// Deletes a role.
        ///
        /// # Errors
        ///
        /// `ROLE_NOT_FOUND`, `ROLE_BUILT_IN`, or `ROLE_IN_USE` while live grants or other roles use it. Also the
        /// [common errors](Error#common-errors).
        delete_role: Roles, DeleteRoleRequest => DeleteRoleResponse, tenant
    );
    method!(
        /// Grants a role.
        ///
        /// # Errors
        ///
        /// `ROLE_NOT_FOUND` or `GRANT_EXISTS`; `ENDS_BEFORE_START` or `ENDS_IN_THE_PAST` for an invalid end;
        /// `ROLE_ELEVATED_ONLY`, `ROLES_SEPARATED`, `NOT_FOR_GROUPS` or `CONTRACT_ENDED` if policy forbids it. Also the
        /// [common errors](Error#common-errors).
        create_grant: Grants, CreateGrantRequest => CreateGrantResponse, tenant
    );
    method!(
        /// Returns a grant.
        ///
        /// # Errors
        ///
        /// `GRANT_NOT_FOUND` if the grant never existed. Also the [common errors](Error#common-errors).
        get_grant: Grants, GetGrantRequest => GetGrantResponse, tenant
    );
    method!(
        /// Lists grants.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_grants: Grants, ListGrantsRequest => ListGrantsResponse, tenant
    );
    method!(
        /// Revokes grants. After the call returns, no node returns ALLOW because of them.
        ///
        /// # Errors
        ///
        /// `GRANT_NOT_FOUND` if one of them never existed, and `TOO_MANY` if there are too many IDs. Also the
        /// [common errors](Error#common-errors).
        revoke_grants: Grants, RevokeGrantsRequest => RevokeGrantsResponse, tenant
    );
    method!(
        /// Revokes every live grant that matches a filter.
        ///
        /// # Errors
        ///
        /// `FILTER_TOO_WIDE` if more grants match than one call may revoke. Also the
        /// [common errors](Error#common-errors).
        revoke_grants_by_filter: Grants, RevokeGrantsByFilterRequest => RevokeGrantsByFilterResponse, tenant
    );
    method!(
        /// Extends a grant that was obtained through an access request.
        ///
        /// # Errors
        ///
        /// `GRANT_NOT_FOUND`, `GRANT_ENDED`, `NOT_HOLDER` or `LOCKED`; `NO_SUCH_TERM` if it is not renewable,
        /// `RENEWED_OUT` at its maximum duration, and `RENEWAL_PENDING` while a renewal awaits review. Also the
        /// [common errors](Error#common-errors).
        renew_grant: Grants, RenewGrantRequest => RenewGrantResponse, tenant
    );
    method!(
        /// Sends a keep-alive for a grant on behalf of its holder.
        ///
        /// # Errors
        ///
        /// `GRANT_NOT_FOUND`, `GRANT_ENDED`, `NOT_HOLDER` or `LOCKED`; `NO_SUCH_TERM` if it takes no keep-alives. Also
        /// the [common errors](Error#common-errors).
        keep_grant_alive: Grants, KeepGrantAliveRequest => KeepGrantAliveResponse, tenant
    );
    method!(
        /// Relinquishes a grant.
        ///
        /// # Errors
        ///
        /// `GRANT_NOT_FOUND`, `GRANT_ENDED`, or `NOT_HOLDER` if the caller is not a party to the grant. Also the
        /// [common errors](Error#common-errors).
        relinquish_grant: Grants, RelinquishGrantRequest => RelinquishGrantResponse, tenant
    );
    method!(
        /// Consumes one use of a grant.
        ///
        /// # Errors
        ///
        /// `GRANT_NOT_FOUND`, `GRANT_ENDED`, `NOT_HOLDER` or `LOCKED`; `NO_SUCH_TERM` if the grant has no use limit or
        /// has not started. Also the [common errors](Error#common-errors).
        consume_grant: Grants, ConsumeGrantRequest => ConsumeGrantResponse, tenant
    );
    method!(
        /// Creates an entitlement, which defines who may request a role.
        ///
        /// # Errors
        ///
        /// `ENTITLEMENT_EXISTS` if the ID is taken. `ROLE_NOT_FOUND`, `ENTITLEMENT_INVALID` or `CONDITION_INVALID` for
        /// an invalid definition. Also the [common errors](Error#common-errors).
        create_entitlement: Entitlements, CreateEntitlementRequest => CreateEntitlementResponse, tenant
    );
    method!(
        /// Returns an entitlement.
        ///
        /// # Errors
        ///
        /// `ENTITLEMENT_NOT_FOUND` if the entitlement does not exist. Also the [common errors](Error#common-errors).
        get_entitlement: Entitlements, GetEntitlementRequest => GetEntitlementResponse, tenant
    );
    method!(
        /// Lists entitlements.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_entitlements: Entitlements, ListEntitlementsRequest => ListEntitlementsResponse, tenant
    );
    method!(
        /// Changes the fields of an entitlement that the mask names. The mask `*` replaces all of it.
        ///
        /// # Errors
        ///
        /// `ENTITLEMENT_NOT_FOUND` if it does not exist. `ROLE_NOT_FOUND`, `ENTITLEMENT_INVALID` or `CONDITION_INVALID`
        /// for an invalid definition. Also the [common errors](Error#common-errors).
        edit_entitlement: Entitlements, EditEntitlementRequest => EditEntitlementResponse, tenant
    );
    method!(
        /// Deletes an entitlement.
        ///
        /// # Errors
        ///
        /// `ENTITLEMENT_NOT_FOUND` if the entitlement does not exist. Also the [common errors](Error#common-errors).
        delete_entitlement: Entitlements, DeleteEntitlementRequest => DeleteEntitlementResponse, tenant
    );
    method!(
        /// Registers a subject as external.
        ///
        /// # Errors
        ///
        /// `EXTERNAL_EXISTS`, `SPONSOR_INVALID`, or `ENDS_IN_THE_PAST` if the contract has already ended. Also the
        /// [common errors](Error#common-errors).
        create_external_subject: ExternalSubjects, CreateExternalSubjectRequest => CreateExternalSubjectResponse, tenant
    );
    method!(
        /// Returns an external subject.
        ///
        /// # Errors
        ///
        /// `EXTERNAL_NOT_FOUND` if the subject is not registered as external. Also the
        /// [common errors](Error#common-errors).
        get_external_subject: ExternalSubjects, GetExternalSubjectRequest => GetExternalSubjectResponse, tenant
    );
    method!(
        /// Lists external subjects.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_external_subjects: ExternalSubjects, ListExternalSubjectsRequest => ListExternalSubjectsResponse, tenant
    );
    method!(
        /// Changes the end of an external subject's contract.
        ///
        /// # Errors
        ///
        /// `EXTERNAL_NOT_FOUND`, `ENDS_IN_THE_PAST`, or `OWN_RESTRICTION` if the caller extends its own contract. Also
        /// the [common errors](Error#common-errors).
        update_external_subject: ExternalSubjects, UpdateExternalSubjectRequest => UpdateExternalSubjectResponse, tenant
    );
    method!(
        /// Removes a subject's registration as external.
        ///
        /// # Errors
        ///
        /// `EXTERNAL_NOT_FOUND`, or `OWN_RESTRICTION` if the subject is the caller. Also the
        /// [common errors](Error#common-errors).
        delete_external_subject: ExternalSubjects, DeleteExternalSubjectRequest => DeleteExternalSubjectResponse, tenant
    );
    method!(
        /// Creates a separation-of-duties rule for roles.
        ///
        /// # Errors
        ///
        /// `SEPARATION_EXISTS` or `ROLE_NOT_FOUND`; `SEPARATION_INVALID` if it allows all of its roles or none;
        /// `ROLES_SEPARATED` or `NOT_FOR_GROUPS` if existing grants break it. Also the
        /// [common errors](Error#common-errors).
        create_separation: Separations, CreateSeparationRequest => CreateSeparationResponse, tenant
    );
    method!(
        /// Lists separation-of-duties rules.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_separations: Separations, ListSeparationsRequest => ListSeparationsResponse, tenant
    );
    method!(
        /// Deletes a separation-of-duties rule.
        ///
        /// # Errors
        ///
        /// `SEPARATION_NOT_FOUND`, or `OWN_RESTRICTION` if the rule restricts the caller. Also the
        /// [common errors](Error#common-errors).
        delete_separation: Separations, DeleteSeparationRequest => DeleteSeparationResponse, tenant
    );
    method!(
        /// Requests a role.
        ///
        /// # Errors
        ///
        /// `ENTITLEMENT_NOT_FOUND`, `REQUEST_EXISTS`, `LOCKED`, or the rule of the entitlement that is not met, such as
        /// `NOT_ENTITLED`, `SCOPE_TOO_WIDE`, `DURATION_OUT_OF_RANGE` or `REASON_REQUIRED`. Also the
        /// [common errors](Error#common-errors).
        create_access_request: AccessRequests, CreateAccessRequestRequest => CreateAccessRequestResponse, tenant
    );
    method!(
        /// Requests a role whose grant lapses without keep-alives.
        ///
        /// # Errors
        ///
        /// Those of [`Client::create_access_request`].
        create_access_request_with_keep_alive: AccessRequests,
        CreateAccessRequestWithKeepAliveRequest => CreateAccessRequestResponse, tenant
    );
    method!(
        /// Records a broker's report on a target.
        ///
        /// # Errors
        ///
        /// `TOO_MANY` if the report exceeds a limit. Also the [common errors](Error#common-errors).
        report_target: Targets, ReportTargetRequest => ReportTargetResponse, tenant
    );
    method!(
        /// Lists the targets of brokers.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_targets: Targets, ListTargetsRequest => ListTargetsResponse, tenant
    );
    method!(
        /// Deletes the record of a target.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        delete_target: Targets, DeleteTargetRequest => DeleteTargetResponse, tenant
    );
    method!(
        /// Lists the grants that may be present in a target, or the state of one grant in each target that mirrors it.
        ///
        /// # Errors
        ///
        /// `TARGET_NOT_FOUND` if no broker has reported the target, and `GRANT_NOT_FOUND` if the grant never existed.
        /// Also the [common errors](Error#common-errors).
        list_target_grants: Targets, ListTargetGrantsRequest => ListTargetGrantsResponse, tenant
    );
    method!(
        /// Returns an access request.
        ///
        /// # Errors
        ///
        /// `REQUEST_NOT_FOUND` if the request does not exist, or the caller may not see it. Also the
        /// [common errors](Error#common-errors).
        get_access_request: AccessRequests, GetAccessRequestRequest => GetAccessRequestResponse, tenant
    );
    method!(
        /// Lists access requests.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_access_requests: AccessRequests, ListAccessRequestsRequest => ListAccessRequestsResponse, tenant
    );
    method!(
        /// Takes back the caller's review of an open access request.
        ///
        /// # Errors
        ///
        /// `REQUEST_NOT_FOUND`, `REQUEST_CLOSED`, `LOCKED`, or `NOT_REVIEWED` if the caller has no review of it. Also
        /// the [common errors](Error#common-errors).
        retract_review: AccessRequests, RetractReviewRequest => RetractReviewResponse, tenant
    );
    method!(
        /// Approves or denies an access request. To approve only what was shown, use [`Client::approve_access_request`].
        ///
        /// # Errors
        ///
        /// `REQUEST_NOT_FOUND`; `REQUEST_CLOSED`, `REQUEST_EXPIRED` or `ENTITLEMENT_CHANGED` if it is too late;
        /// `NOT_REVIEWER`, `OWN_REQUEST`, `REVIEWED_ALREADY` or `LOCKED` if the caller may not review it. Also the
        /// [common errors](Error#common-errors).
        review_access_request: AccessRequests, ReviewAccessRequestRequest => ReviewAccessRequestResponse, tenant
    );
    method!(
        /// Withdraws the caller's own access request.
        ///
        /// # Errors
        ///
        /// `REQUEST_NOT_FOUND`, `REQUEST_CLOSED`, or `NOT_REQUESTER` if the caller is neither its requester nor its
        /// recipient. Also the [common errors](Error#common-errors).
        withdraw_access_request: AccessRequests, WithdrawAccessRequestRequest => WithdrawAccessRequestResponse, tenant
    );
    method!(
        /// Cancels another subject's access request.
        ///
        /// # Errors
        ///
        /// `REQUEST_NOT_FOUND`, or `REQUEST_CLOSED` if it is no longer pending. Also the
        /// [common errors](Error#common-errors).
        cancel_access_request: AccessRequests, CancelAccessRequestRequest => CancelAccessRequestResponse, tenant
    );
    method!(
        /// Starts an access review, in which reviewers decide which grants to keep.
        ///
        /// # Errors
        ///
        /// `ACCESS_REVIEW_EXISTS`, `REVIEWERS_INVALID` or `DUE_OUT_OF_RANGE`; `NOTHING_TO_REVIEW` or `FILTER_TOO_WIDE`
        /// if the filter matches no grant or too many. Also the [common errors](Error#common-errors).
        create_access_review: AccessReviews, CreateAccessReviewRequest => CreateAccessReviewResponse, tenant
    );
    method!(
        /// Returns an access review, with its grants.
        ///
        /// # Errors
        ///
        /// `ACCESS_REVIEW_NOT_FOUND` if the access review does not exist. Also the
        /// [common errors](Error#common-errors).
        get_access_review: AccessReviews, GetAccessReviewRequest => GetAccessReviewResponse, tenant
    );
    method!(
        /// Lists access reviews.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_access_reviews: AccessReviews, ListAccessReviewsRequest => ListAccessReviewsResponse, tenant
    );
    method!(
        /// Certifies or revokes grants in an access review.
        ///
        /// # Errors
        ///
        /// `ACCESS_REVIEW_NOT_FOUND`, `ACCESS_REVIEW_CLOSED`, `ACCESS_REVIEW_DUE` or `NOT_REVIEWER`; `OWN_GRANT`,
        /// `GRANT_NOT_REVIEWED`, `GRANT_ENDED` or `DECIDED_ALREADY` for one of the grants. Also the
        /// [common errors](Error#common-errors).
        decide_access_review: AccessReviews, DecideAccessReviewRequest => DecideAccessReviewResponse, tenant
    );
    method!(
        /// Completes an access review before it is due.
        ///
        /// # Errors
        ///
        /// `ACCESS_REVIEW_NOT_FOUND`, or `ACCESS_REVIEW_CLOSED` if it was already completed or cancelled. Also the
        /// [common errors](Error#common-errors).
        complete_access_review: AccessReviews, CompleteAccessReviewRequest => CompleteAccessReviewResponse, tenant
    );
    method!(
        /// Cancels an access review.
        ///
        /// # Errors
        ///
        /// `ACCESS_REVIEW_NOT_FOUND`, or `ACCESS_REVIEW_CLOSED` if it was already completed or cancelled. Also the
        /// [common errors](Error#common-errors).
        cancel_access_review: AccessReviews, CancelAccessReviewRequest => CancelAccessReviewResponse, tenant
    );
    method!(
        /// Locks a subject or an object. After the call returns, no node returns ALLOW for a check that the lock
        /// covers.
        ///
        /// # Errors
        ///
        /// `LOCK_EXISTS`, `TOO_MANY_LOCKS` or `ENDS_IN_THE_PAST`; `LOCK_ON_GRANTS` if the target is computed from
        /// grants, and `LAST_ADMINISTRATOR` if it would lock out every administrator. Also the
        /// [common errors](Error#common-errors).
        create_lock: Locks, CreateLockRequest => CreateLockResponse, tenant
    );
    method!(
        /// Returns a lock.
        ///
        /// # Errors
        ///
        /// `LOCK_NOT_FOUND` if the lock does not exist or has expired. Also the [common errors](Error#common-errors).
        get_lock: Locks, GetLockRequest => GetLockResponse, tenant
    );
    method!(
        /// Says what a lock, a deactivation or a block on a name covers, and which other names may have been meant.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        get_coverage: Locks, GetCoverageRequest => GetCoverageResponse, tenant
    );
    method!(
        /// Lists locks.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_locks: Locks, ListLocksRequest => ListLocksResponse, tenant
    );
    method!(
        /// Deletes a lock before it expires.
        ///
        /// # Errors
        ///
        /// `LOCK_NOT_FOUND`, or `OWN_RESTRICTION` if the lock covers the caller. Also the
        /// [common errors](Error#common-errors).
        delete_lock: Locks, DeleteLockRequest => DeleteLockResponse, tenant
    );
    method!(
        /// Deactivates a subject and ends its grants, relationships, requests, approvals and rights. Call it again while the
        /// response has `more`.
        ///
        /// # Errors
        ///
        /// `PERMISSION_DENIED` if the subject is the caller, and `LAST_ADMINISTRATOR` if the cluster would be left
        /// without an administrator. Also the [common errors](Error#common-errors).
        offboard_subject: Offboarding, OffboardSubjectRequest => OffboardSubjectResponse, tenant
    );
    method!(
        /// Deactivates a subject. After the call returns, no node returns ALLOW for it in the tenant.
        ///
        /// # Errors
        ///
        /// `LAST_ADMINISTRATOR` if the cluster would be left without an administrator. Also the
        /// [common errors](Error#common-errors).
        deactivate_subject: Offboarding, DeactivateSubjectRequest => DeactivateSubjectResponse, tenant
    );
    method!(
        /// Lifts a subject's deactivation.
        ///
        /// # Errors
        ///
        /// `DEACTIVATION_NOT_FOUND`, `OWN_RESTRICTION` if the subject is the caller, or `SCIM_USER_INACTIVE` while it
        /// is inactive in the identity provider. Also the [common errors](Error#common-errors).
        reactivate_subject: Offboarding, ReactivateSubjectRequest => ReactivateSubjectResponse, tenant
    );
    method!(
        /// Returns a subject's deactivation.
        ///
        /// # Errors
        ///
        /// `DEACTIVATION_NOT_FOUND` if the subject is not deactivated. Also the [common errors](Error#common-errors).
        get_deactivation: Offboarding, GetDeactivationRequest => GetDeactivationResponse, tenant
    );
    method!(
        /// Enables, changes or disables SCIM.
        ///
        /// # Errors
        ///
        /// `PROVIDER_OF_SYSTEM` in the tenant `system`. Also the [common errors](Error#common-errors).
        set_scim: IdentityProviders, SetScimRequest => SetScimResponse, tenant
    );
    method!(
        /// Returns the SCIM settings.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        get_scim: IdentityProviders, GetScimRequest => GetScimResponse, tenant
    );
    method!(
        /// Creates or replaces a transmitter of security events.
        ///
        /// # Errors
        ///
        /// `PROVIDER_OF_SYSTEM` in the tenant `system`, and `TOO_MANY` at the limit of transmitters. Also the
        /// [common errors](Error#common-errors).
        set_transmitter: IdentityProviders, SetTransmitterRequest => SetTransmitterResponse, tenant
    );
    method!(
        /// Deletes a transmitter.
        ///
        /// # Errors
        ///
        /// `TRANSMITTER_NOT_FOUND` if the transmitter does not exist. Also the [common errors](Error#common-errors).
        delete_transmitter: IdentityProviders, DeleteTransmitterRequest => DeleteTransmitterResponse, tenant
    );
    method!(
        /// Lists transmitters.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_transmitters: IdentityProviders, ListTransmittersRequest => ListTransmittersResponse, tenant
    );
    method!(
        /// Lists deactivations.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_deactivations: Offboarding, ListDeactivationsRequest => ListDeactivationsResponse, tenant
    );
    method!(
        /// Sets a subject's risk score. After the call returns, no node uses the previous score.
        ///
        /// # Errors
        ///
        /// `OWN_RESTRICTION` if the caller lowers its own score, or sets its own first one. Also the
        /// [common errors](Error#common-errors).
        set_risk_score: RiskScores, SetRiskScoreRequest => SetRiskScoreResponse, tenant
    );
    method!(
        /// Returns the risk score of a subject.
        ///
        /// # Errors
        ///
        /// `RISK_SCORE_NOT_FOUND` if the subject has none. Also the [common errors](Error#common-errors).
        get_risk_score: RiskScores, GetRiskScoreRequest => GetRiskScoreResponse, tenant
    );
    method!(
        /// Lists risk scores.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_risk_scores: RiskScores, ListRiskScoresRequest => ListRiskScoresResponse, tenant
    );
    method!(
        /// Deletes the risk score of a subject.
        ///
        /// # Errors
        ///
        /// `RISK_SCORE_NOT_FOUND`, or `OWN_RESTRICTION` if the subject is the caller. Also the
        /// [common errors](Error#common-errors).
        delete_risk_score: RiskScores, DeleteRiskScoreRequest => DeleteRiskScoreResponse, tenant
    );
    method!(
        /// Writes and deletes route rules. After the call returns, no node allows a request by the previous rules.
        ///
        /// # Errors
        ///
        /// `ROUTE_NOT_FOUND` if a rule to delete does not exist, `ROUTE_CONFLICT` if two would have the same host,
        /// method and path, and `TOO_MANY` at the limit of rules. Also the [common errors](Error#common-errors).
        write_routes: Routes, WriteRoutesRequest => WriteRoutesResponse, tenant
    );
    method!(
        /// Changes a tenant's schema, roles, entitlements, separations and route rules at one revision, or not at all.
        ///
        /// # Errors
        ///
        /// `CONFIGURATION_CHANGED` if the digest differs, the errors of the single methods, and the
        /// [common errors](Error#common-errors).
        apply_configuration: Tenants, ApplyConfigurationRequest => ApplyConfigurationResponse, tenant
    );
    method!(
        /// Returns the digest of a tenant's configuration, for [`Client::apply_configuration`].
        ///
        /// # Errors
        ///
        /// The [common errors](Error#common-errors).
        get_configuration_digest: Tenants, GetConfigurationDigestRequest => GetConfigurationDigestResponse, tenant
    );
    method!(
        /// Streams who would gain or lose access through a call of [`Client::apply_configuration`], and changes nothing.
        ///
        /// # Errors
        ///
        /// Those with which that call would be refused, and the [common errors](Error#common-errors).
        list_access_changes: Tenants, ListAccessChangesRequest => stream ListAccessChangesResponse, tenant
    );
    method!(
        /// Lists route rules.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_routes: Routes, ListRoutesRequest => ListRoutesResponse, tenant
    );
    method!(
        /// Creates a tenant in the root, in a shard, or in the least loaded shard of a region.
        ///
        /// # Errors
        ///
        /// `TENANT_EXISTS`, `SHARD_NOT_FOUND` or `SHARD_FORMING`; `SHARD_UNCONFIRMED` if the name is taken now and the shard has
        /// yet to create the tenant. Also the [common errors](Error#common-errors).
        create_tenant: Tenants, CreateTenantRequest => CreateTenantResponse
    );
    method!(
        /// Lists tenants.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_tenants: Tenants, ListTenantsRequest => ListTenantsResponse
    );
    method!(
        /// Returns a tenant with its quotas and usage.
        ///
        /// # Errors
        ///
        /// `TENANT_NOT_FOUND` if the tenant does not exist. Also the [common errors](Error#common-errors).
        get_tenant: Tenants, GetTenantRequest => GetTenantResponse
    );
    method!(
        /// Changes a tenant's quotas.
        ///
        /// # Errors
        ///
        /// `TENANT_NOT_FOUND`, or `QUOTA_OF_SYSTEM` for the tenant `system`. Also the
        /// [common errors](Error#common-errors).
        configure_tenant: Tenants, ConfigureTenantRequest => ConfigureTenantResponse
    );
    method!(
        /// Deletes a tenant and everything in it.
        ///
        /// # Errors
        ///
        /// `TENANT_NOT_FOUND`, or `TENANT_BUILT_IN` for `default` and `system`. Also the
        /// [common errors](Error#common-errors).
        delete_tenant: Tenants, DeleteTenantRequest => DeleteTenantResponse
    );
    method!(
        /// Streams all of a tenant's data at one revision.
        ///
        /// # Errors
        ///
        /// `TOO_MANY_EXPORTS` if the node is at its limit. After `EXPORT_INTERRUPTED`, discard what was received. Also
        /// the [common errors](Error#common-errors).
        export_tenant: Tenants, ExportTenantRequest => stream ExportTenantResponse
    );
    method!(
        /// Imports the next records of an exported tenant. A retry imports nothing twice.
        ///
        /// # Errors
        ///
        /// `TENANT_EXISTS` if the tenant is not empty, `TENANT_IMPORTING` during another import, `IMPORT_OUT_OF_STEP`
        /// if the records do not continue this one, and `IMPORT_INVALID` for a bad record. Also the
        /// [common errors](Error#common-errors).
        import_tenant: Tenants, ImportTenantRequest => ImportTenantResponse
    );
    method!(
        /// Initializes a new cluster on the called node.
        ///
        /// # Errors
        ///
        /// `ALREADY_INITIALISED` if the node already belongs to a cluster. Also the
        /// [common errors](Error#common-errors).
        init: Cluster, InitRequest => InitResponse
    );
    method!(
        /// Returns the cluster status as one node sees it.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        status: Cluster, StatusRequest => StatusResponse
    );
    method!(
        /// Joins a node to the cluster.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if the join token is missing, unknown, expired or used, or the node ID is taken.
        /// Also the [common errors](Error#common-errors).
        join: Cluster, JoinRequest => JoinResponse
    );
    method!(
        /// Adds a node as a learner.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if the cluster's current state does not allow it. The message says why. Also the
        /// [common errors](Error#common-errors).
        add_node: Cluster, AddNodeRequest => AddNodeResponse
    );
    method!(
        /// Promotes a learner to a voter.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if the cluster's current state does not allow it. The message says why. Also the
        /// [common errors](Error#common-errors).
        promote_node: Cluster, PromoteNodeRequest => PromoteNodeResponse
    );
    method!(
        /// Changes the addresses or the region of a node.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if the cluster's current state does not allow it. The message says why. Also the
        /// [common errors](Error#common-errors).
        update_node: Cluster, UpdateNodeRequest => UpdateNodeResponse
    );
    method!(
        /// Removes a node permanently.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if the cluster's current state does not allow it. The message says why. Also the
        /// [common errors](Error#common-errors).
        remove_node: Cluster, RemoveNodeRequest => RemoveNodeResponse
    );
    method!(
        /// Transfers leadership to another voter.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if the cluster's current state does not allow it. The message says why. Also the
        /// [common errors](Error#common-errors).
        transfer_leader: Cluster, TransferLeaderRequest => TransferLeaderResponse, retry crate::write::retry_of_transfer
    );
    method!(
        /// Streams a backup file. Unlike other streams, it has no time limit.
        ///
        /// # Errors
        ///
        /// `BACKUP_NEEDS_RECIPIENT` if a secured cluster's backup would be unencrypted, and `TOO_MANY_BACKUPS` if the
        /// node is at its limit. After `BACKUP_INTERRUPTED`, discard what was received. Also the
        /// [common errors](Error#common-errors).
        create_backup: Backups, CreateBackupRequest => stream CreateBackupResponse
    );
    method!(
        /// Returns the status of scheduled backups.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        get_backup_status: Backups, GetBackupStatusRequest => GetBackupStatusResponse
    );
    method!(
        /// Returns the hash of a node's state at a revision.
        ///
        /// # Errors
        ///
        /// `STATE_HASH_NOT_KEPT` if the node no longer retains that hash, or has not reached the revision. Also the
        /// [common errors](Error#common-errors).
        state_hash: Cluster, StateHashRequest => StateHashResponse
    );
    method!(
        /// Returns the read lease configuration and the preferred regions for the leader.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        get_lease_config: Cluster, GetLeaseConfigRequest => GetLeaseConfigResponse
    );
    method!(
        /// Changes either the read lease configuration or the preferred regions for the leader.
        ///
        /// # Errors
        ///
        /// `LEASE_CONFIG_INVALID` if a value is out of range, and `LEASE_ROSTER_INVALID` if the roster is empty or
        /// names an unknown or removed node. Also the [common errors](Error#common-errors).
        set_lease_config: Cluster, SetLeaseConfigRequest => SetLeaseConfigResponse
    );
    method!(
        /// Resets the log's time to the confirmed time, and lists the items that started or expired early.
        ///
        /// # Errors
        ///
        /// `CLUSTER_CHANGE_REFUSED` if a reset is not possible, for example because the cluster version is too old.
        /// Also the [common errors](Error#common-errors).
        reset_time: Cluster, ResetTimeRequest => ResetTimeResponse
    );

    method!(
        /// Creates a join token for one node. The token is returned only once. It is not repeated after a lost response.
        ///
        /// # Errors
        ///
        /// `TLS_REQUIRED` in a cluster without TLS, `JOIN_TOKEN_EXPIRY_INVALID` if the lifetime is out of range, and
        /// `TOO_MANY` at the limit of tokens. Also the [common errors](Error#common-errors).
        create_join_token: Cluster, CreateJoinTokenRequest => CreateJoinTokenResponse
    );
    method!(
        /// Lists join tokens.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_join_tokens: Cluster, ListJoinTokensRequest => ListJoinTokensResponse
    );
    method!(
        /// Revokes a join token.
        ///
        /// # Errors
        ///
        /// `JOIN_TOKEN_NOT_FOUND` if the token does not exist. Also the [common errors](Error#common-errors).
        revoke_join_token: Cluster, RevokeJoinTokenRequest => RevokeJoinTokenResponse
    );
    method!(
        /// Rotates the certificate authority that signs node certificates. It is not repeated after a lost response.
        ///
        /// # Errors
        ///
        /// `TLS_REQUIRED` in a cluster without TLS, and `AUTHORITY_IN_USE` until the previous authority is dropped.
        /// `INVALID_FIELD` if `authority` is not usable. Also the [common errors](Error#common-errors).
        rotate_authority: Cluster, RotateAuthorityRequest => RotateAuthorityResponse
    );
    method!(
        /// Lists the trusted certificate authorities.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_authorities: Cluster, ListAuthoritiesRequest => ListAuthoritiesResponse
    );
    method!(
        /// Removes a certificate authority from the trust bundle.
        ///
        /// # Errors
        ///
        /// `AUTHORITY_NOT_FOUND`, or `AUTHORITY_IN_USE` for the signing authority. Also the
        /// [common errors](Error#common-errors).
        drop_authority: Cluster, DropAuthorityRequest => DropAuthorityResponse
    );

    method!(
        /// Creates an API key. The secret is returned only once. It is not repeated after a lost response.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        create_api_key: Credentials, CreateApiKeyRequest => CreateApiKeyResponse
    );
    method!(
        /// Lists valid API keys.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_api_keys: Credentials, ListApiKeysRequest => ListApiKeysResponse
    );
    method!(
        /// Adds a second secret to an API key. It is not repeated after a lost response.
        ///
        /// # Errors
        ///
        /// `API_KEY_NOT_FOUND` if the key has no valid secret, and `TOO_MANY_SECRETS` if it already has two. Also the
        /// [common errors](Error#common-errors).
        rotate_api_key: Credentials, RotateApiKeyRequest => RotateApiKeyResponse
    );
    method!(
        /// Revokes an API key. After the call returns, no node accepts the key.
        ///
        /// # Errors
        ///
        /// `API_KEY_NOT_FOUND`, or `LAST_ADMINISTRATOR` if the cluster would be left without an administrator. Also the
        /// [common errors](Error#common-errors).
        revoke_api_key: Credentials, RevokeApiKeyRequest => RevokeApiKeyResponse
    );
    method!(
        /// Invalidates a caller's certificates and tokens issued before a given time.
        ///
        /// # Errors
        ///
        /// `NOT_BEFORE_AHEAD` if the time is in the future, and `OWN_RESTRICTION` if the caller moves its own time
        /// back. Also the [common errors](Error#common-errors).
        set_not_before: Credentials, SetNotBeforeRequest => SetNotBeforeResponse
    );
    method!(
        /// Returns the caller's identity and permissions.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        who_am_i: Credentials, WhoAmIRequest => WhoAmIResponse, tenant
    );
    method!(
        /// Returns the API key with which this client calls, if it uses one.
        ///
        /// # Errors
        ///
        /// `API_KEY_NOT_FOUND` if the key was not created through the API key methods. Also the
        /// [common errors](Error#common-errors).
        get_current_api_key: Credentials, GetCurrentApiKeyRequest => GetCurrentApiKeyResponse
    );

    method!(
        /// Creates a webhook that delivers change events to an endpoint. It is not repeated after a lost response.
        /// A generated secret is then lost, so rotate it.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_EXISTS` if the ID is taken, `WEBHOOK_URL_FORBIDDEN` if the destination is not allowed, and
        /// `TOO_MANY` at the limit of webhooks. Also the [common errors](Error#common-errors).
        create_webhook: Webhooks, CreateWebhookRequest => CreateWebhookResponse, tenant
    );
    method!(
        /// Returns a webhook.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_NOT_FOUND` if the webhook does not exist. Also the [common errors](Error#common-errors).
        get_webhook: Webhooks, GetWebhookRequest => GetWebhookResponse, tenant
    );
    method!(
        /// Lists the webhooks of a tenant.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_webhooks: Webhooks, ListWebhooksRequest => ListWebhooksResponse, tenant
    );
    method!(
        /// Deletes a webhook, which stops its deliveries.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_NOT_FOUND` if the webhook does not exist. Also the [common errors](Error#common-errors).
        delete_webhook: Webhooks, DeleteWebhookRequest => DeleteWebhookResponse, tenant
    );
    method!(
        /// Sends a test event and returns the result of the delivery.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_NOT_FOUND` if the webhook does not exist. A failed delivery is reported in the response. Also the
        /// [common errors](Error#common-errors).
        test_webhook: Webhooks, TestWebhookRequest => TestWebhookResponse, tenant
    );
    method!(
        /// Lists a webhook's dead letters: the events whose delivery was abandoned.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_NOT_FOUND` if the webhook does not exist. Also the [common errors](Error#common-errors).
        list_dead_letters: Webhooks, ListDeadLettersRequest => ListDeadLettersResponse, tenant
    );
    method!(
        /// Replaces a webhook's secret without losing events. It is not repeated after a lost response.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_NOT_FOUND`, or `WEBHOOK_URL_FORBIDDEN` if a new Slack URL is not allowed. Also the
        /// [common errors](Error#common-errors).
        rotate_webhook_secret: Webhooks, RotateWebhookSecretRequest => RotateWebhookSecretResponse, tenant
    );
    method!(
        /// Redelivers dead letters.
        ///
        /// # Errors
        ///
        /// `WEBHOOK_NOT_FOUND`, or `DEAD_LETTER_NOT_FOUND` if a revision has no retained dead letter. Also the
        /// [common errors](Error#common-errors).
        redeliver_events: Webhooks, RedeliverEventsRequest => RedeliverEventsResponse, tenant
    );
}
