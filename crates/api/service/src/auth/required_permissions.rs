//! The table of permissions that each method requires. A method whose request type is missing here does not compile.

mod openfga;

use std::borrow::Cow;

use http::HeaderMap;
use portcullis_model::TenantId;
use portcullis_node::Right;
use portcullis_wire::authzed::v1 as authzed;
use portcullis_wire::rpc::NativeRequest;
use portcullis_wire::{self as wire, v1};

use crate::auth::{AS, RequiredPermissions};
use crate::{Error, Home, Streamed};

/// Metadata key for the tenant of an `authzed.api.v1` call.
pub const TENANT_HEADER: &str = "portcullis-tenant";

pub trait RequiresPermissions: Send + Sync {
    fn rights(&self) -> &'static [Right];

    /// Returns the tenant in which the permissions are required; empty for the default tenant.
    fn over<'a>(&'a self, headers: &'a HeaderMap) -> Cow<'a, str>;

    /// Returns the field that names the request's tenant, if it has one that defaults.
    fn tenant_field(&mut self) -> Option<&mut String>;

    fn home(&self) -> Home<'_>;

    /// Returns whether the call certainly changes nothing.
    fn is_read(&self) -> bool;

    /// Returns the Rust name of the message type.
    fn type_name(&self) -> &'static str {
        std::any::type_name::<Self>()
    }
}

pub(crate) fn needed(message: &dyn RequiresPermissions, headers: &HeaderMap) -> Result<RequiredPermissions, Error> {
    let tenant = wire::tenant(&message.over(headers))?;
    Ok(RequiredPermissions { rights: over(message.rights(), &tenant), tenant })
}

/// Adjusts the required permissions for `tenant`. Writing relationships in `system` also requires `escalate`, because
/// they define the groups and scopes through which permissions are granted.
pub(crate) fn over(rights: &'static [Right], tenant: &TenantId) -> &'static [Right] {
    match rights {
        [Right::Write] if tenant.as_str() == SYSTEM => &[Right::Write, Right::Escalate],
        [Right::Revoke, Right::Write] if tenant.as_str() == SYSTEM => &[Right::Revoke, Right::Write, Right::Escalate],
        rights => rights,
    }
}

fn is_declared_read<T: NativeRequest>(_: &T) -> bool {
    T::CLASS == v1::MethodClass::Read
}

/// Recognizes a read of another API, whose methods declare no class.
fn needs_only_reading(message: &impl RequiresPermissions) -> bool {
    let rights = message.rights();
    let reads = |right: &Right| matches!(right, Right::Check | Right::Read | Right::Contextualize | Right::Audit);
    !rights.is_empty() && rights.iter().all(reads)
}

impl<T: NativeRequest> NativeRequest for Streamed<T> {
    const CLASS: v1::MethodClass = T::CLASS;
    const IS_DECISION: bool = T::IS_DECISION;
}

fn is_set<T: Default + PartialEq>(field: &T) -> bool {
    *field != T::default()
}

/// Implements `RequiresPermissions` for a list of request types and their permissions. `$over` extracts the tenant,
/// `$field` is `tenant_field`, and `$is_read` is `is_read`. After `if`, a field of the request and the rights that replace the
/// others when it is set. After `in`, the function that gives the request's [`Home`], if that is not the shard of its tenant.
macro_rules! needs {
    ($over:expr => $($list:tt)+) => { needs! { $over, |_| None => $($list)+ } };
    ($over:expr, $field:expr => $($list:tt)+) => { needs! { $over, $field, is_declared_read => $($list)+ } };
    ($over:expr, $field:expr, $is_read:expr => $($message:ty: [$($right:ident),*] $(if $flag:ident [$($more:ident),*])? $(in $home:expr)?;)+) => {$(
        impl RequiresPermissions for $message {
            fn rights(&self) -> &'static [Right] {
                $(if is_set(&self.$flag) {
                    return &[$(Right::$more),*];
                })?
                &[$(Right::$right),*]
            }

            fn over<'a>(&'a self, headers: &'a HeaderMap) -> Cow<'a, str> {
                let over: fn(&'a Self, &'a HeaderMap) -> Cow<'a, str> = $over;
                over(self, headers)
            }

            fn tenant_field(&mut self) -> Option<&mut String> {
                let field: fn(&mut Self) -> Option<&mut String> = $field;
                field(self)
            }

            fn is_read(&self) -> bool {
                $is_read(self)
            }

            fn home(&self) -> Home<'_> {
                let given: &[fn(&Self) -> Home<'_>] = &[$($home)?];
                given.first().map_or(Home::OfRights, |home| home(self))
            }
        }
    )+};
}

needs! { |message, _| Cow::Borrowed(&message.tenant), |message| Some(&mut message.tenant) =>
    v1::CheckRequest: [Check];
    v1::BatchCheckRequest: [Check];
    v1::WatchCheckRequest: [Check];
    v1::LookupPermissionsRequest: [Check] if relationships [Check, Contextualize];
    v1::LookupResourcesRequest: [Check];
    v1::LookupSubjectsRequest: [Check];
    v1::ListResourcesRequest: [Check] if relationships [Check, Contextualize];
    v1::ListSubjectsRequest: [Check] if relationships [Check, Contextualize];
    v1::ExplainRequest: [Check, Read] if relationships [Check, Contextualize, Read];
    v1::LookupPastSubjectsRequest: [Check, Read];
    v1::CheckContextualRequest: [Check, Contextualize];
    v1::BatchCheckContextualRequest: [Check, Contextualize];

    v1::WriteRelationshipsRequest: [Write];
    v1::DeleteRelationshipsRequest: [Write];
    v1::ReplaceSubjectsRequest: [Write];
    v1::DeleteObjectRequest: [Revoke, Write];
    v1::ClassifyUpdatesRequest: [Read];
    v1::AcquireFencingTokenRequest: [Write];
    v1::ReadRelationshipsRequest: [Read];
    v1::ExportRelationshipsRequest: [Read];

    // The required rights depend on the role, so `custom_roles.rs` checks them.
    v1::CreateRoleRequest: [];
    v1::EditRoleRequest: [];
    v1::DeleteRoleRequest: [];
    v1::GetRoleRequest: [Read];
    v1::ListRolesRequest: [Read];

    v1::WriteSchemaRequest: [Define, Escalate];
    v1::ReadSchemaRequest: [Read];
    v1::ValidateSchemaRequest: [Define, Escalate] if item [Check, Read, Define, Escalate];

    // A rule decides which permission a request needs, and deleting one may expose a laxer one.
    v1::WriteRoutesRequest: [Define, Escalate];
    v1::ListRoutesRequest: [Read];
    // The handler requires what the single methods would for its parts.
    v1::ApplyConfigurationRequest: [];
    v1::GetConfigurationDigestRequest: [Read];
    v1::ListAccessChangesRequest: [Read];

    // The required rights depend on the grants, so `grants/delegation.rs` checks them.
    v1::GetGrantRequest: [];
    v1::ListGrantsRequest: [];
    v1::RevokeGrantsRequest: [];
    v1::ListTargetGrantsRequest: [Read] if grant_id [];

    v1::ReportTargetRequest: [Mirror];
    v1::ListTargetsRequest: [Read];
    v1::DeleteTargetRequest: [Administer];

    // Creating a lock removes access like a revocation; deleting it restores access like a grant.
    v1::CreateLockRequest: [Revoke];
    v1::DeleteLockRequest: [Grant];
    v1::GetLockRequest: [Read];
    v1::ListLocksRequest: [Read];
    v1::GetCoverageRequest: [Read] in crate::coverage::home;

    v1::DeactivateSubjectRequest: [Revoke];
    v1::ReactivateSubjectRequest: [Grant];
    v1::GetDeactivationRequest: [Read];
    v1::ListDeactivationsRequest: [Read];
    // Offboarding deletes relationships and reports what it ended.
    v1::OffboardSubjectRequest: [Read, Revoke, Write];

    // A risk-scoring service does not need to read anyone's permissions.
    v1::SetRiskScoreRequest: [Score];
    v1::DeleteRiskScoreRequest: [Score];
    v1::GetRiskScoreRequest: [Read];
    v1::ListRiskScoresRequest: [Read];

    v1::WatchRequest: [Read];

    v1::ReportUnusedRequest: [Read];
    v1::ReportOrphansRequest: [Read];
    v1::ReportAccessRequest: [Check, Read];

    v1::CreateEntitlementRequest: [Define, Escalate];
    v1::EditEntitlementRequest: [Define, Escalate];
    v1::DeleteEntitlementRequest: [Define];
    v1::CreateSeparationRequest: [Define];
    v1::ListSeparationsRequest: [Read];
    // Deleting a separation allows role combinations that were forbidden.
    v1::DeleteSeparationRequest: [Define, Escalate];
    // Registering an external subject restricts access like a revocation; deleting or extending it allows more to be
    // granted.
    v1::CreateExternalSubjectRequest: [Revoke];
    v1::UpdateExternalSubjectRequest: [Revoke, Grant];
    v1::DeleteExternalSubjectRequest: [Grant];
    v1::GetExternalSubjectRequest: [Read];
    v1::ListExternalSubjectsRequest: [Read];
    v1::GetEntitlementRequest: [Read];
    // Any caller may request access and see its own requests. Eligibility is checked when the request is applied.
    v1::ListEntitlementsRequest: [];
    v1::CreateAccessRequestRequest: [];
    v1::CreateAccessRequestWithKeepAliveRequest: [];
    v1::GetAccessRequestRequest: [];
    v1::ListAccessRequestsRequest: [];
    v1::WithdrawAccessRequestRequest: [];
    v1::ReviewAccessRequestRequest: [Review];
    v1::ApproveAccessRequestRequest: [Review];
    v1::RetractReviewRequest: [Review];
    v1::CancelAccessRequestRequest: [Revoke];
    // Creating an access review delegates revocation to its reviewers.
    v1::CreateAccessReviewRequest: [Revoke];
    v1::GetAccessReviewRequest: [Read];
    v1::ListAccessReviewsRequest: [Read];
    v1::DecideAccessReviewRequest: [Review];
    v1::CompleteAccessReviewRequest: [Revoke];
    v1::CancelAccessReviewRequest: [Revoke];
    v1::RenewGrantRequest: [];
    v1::KeepGrantAliveRequest: [];
    v1::RelinquishGrantRequest: [];
    v1::ConsumeGrantRequest: [];

    // The templates and rules decide whose memberships and risk scores an identity provider can change.
    v1::SetScimRequest: [Administer, Escalate];
    v1::SetTransmitterRequest: [Administer, Escalate];
    v1::DeleteTransmitterRequest: [Administer];
    v1::GetScimRequest: [Read];
    v1::ListTransmittersRequest: [Read];

    v1::CreateWebhookRequest: [Administer];
    v1::DeleteWebhookRequest: [Administer];
    v1::TestWebhookRequest: [Administer];
    v1::RedeliverEventsRequest: [Administer];
    v1::RotateWebhookSecretRequest: [Administer];
    v1::GetWebhookRequest: [Read];
    v1::ListWebhooksRequest: [Read];
    v1::ListDeadLettersRequest: [Read];
}

needs! { |message, _| Cow::Borrowed(&message.tenant), |message| Some(&mut message.tenant), needs_only_reading =>
    crate::CheckRouteRequest: [Check];
    crate::DelegatedCheck: [Check, Contextualize];
    crate::ScimRequest: [Provision];
    crate::SignalRequest: [Signal];
}

// Permissions on a tenant are grants in `system`, and a caller with `grant` on that tenant may create them. Granting
// more than the caller holds requires `escalate`, which is checked later, once the role is known.
needs! { |message, _| over_scope(&message.tenant, &message.scope), |message| Some(&mut message.tenant) =>
    v1::CreateGrantRequest: [Grant];
}
needs! { |message, _| over_scope(&message.tenant, message.filter.as_ref().map_or("", |filter| &filter.scope)),
    |message| Some(&mut message.tenant) =>
    v1::RevokeGrantsByFilterRequest: [Revoke];
}

needs! { |message, _| Cow::Borrowed(&message.id) =>
    v1::GetTenantRequest: [Read];
    v1::ExportTenantRequest: [Read];
}

// A caller may ask about any tenant, and about another subject only where it may act for it.
needs! { |message, headers| Cow::Borrowed(if headers.contains_key(AS) { message.tenant.as_str() } else { SYSTEM }),
    |message| Some(&mut message.tenant) =>
    v1::WhoAmIRequest: [];
}

needs! { |_, _| Cow::Borrowed(SYSTEM) =>
    v1::CreateTenantRequest: [Administer];
    v1::DeleteTenantRequest: [Administer] in |message| Home::Tenant(&message.id);
    // An import creates grants and approvals in any name, as the holder of a new API key could.
    v1::ImportTenantRequest: [Administer, Escalate] in |message| Home::Tenant(&message.id);
    v1::ListTenantsRequest: [Read];
    v1::ConfigureTenantRequest: [Administer] in |message| Home::Tenant(&message.id);

    v1::StatusRequest: [Read] in selected;
    v1::AddNodeRequest: [Administer];
    v1::PromoteNodeRequest: [Administer];
    v1::UpdateNodeRequest: [Administer];
    v1::RemoveNodeRequest: [Administer];
    v1::TransferLeaderRequest: [Administer] in selected;
    v1::StateHashRequest: [Audit] in selected;
    // A backup holds all data, the audit log and the cluster key.
    v1::CreateBackupRequest: [Administer, Audit, Escalate, Read] in selected;
    v1::GetBackupStatusRequest: [Read] in selected;
    // The audit log covers all tenants.
    v1::GetTreeHeadRequest: [Audit] in selected;
    v1::ReadLeavesRequest: [Audit] in selected;
    v1::ListLeavesWithNameRequest: [Audit] in selected;
    v1::ProveInclusionRequest: [Audit] in selected;
    v1::ProveConsistencyRequest: [Audit] in selected;
    v1::ListSigningKeysRequest: [Audit] in selected;
    v1::EraseSubjectsRequest: [Administer, Audit] in crate::audit::erasure::home;
    v1::PruneAuditLogRequest: [Administer, Audit] in selected;
    v1::RotateSigningKeyRequest: [Administer] in selected;
    // Submitting another cluster's tree heads needs no read access to this one. Witnessed heads are visible to every
    // caller.
    v1::WitnessHeadRequest: [Witness];
    v1::ListWitnessedHeadsRequest: [];
    v1::GetLeaseConfigRequest: [Read] in selected;
    v1::SetLeaseConfigRequest: [Administer] in selected;
    v1::ResetTimeRequest: [Administer] in selected;
    v1::CreateJoinTokenRequest: [Administer];
    v1::ListJoinTokensRequest: [Read];
    v1::RevokeJoinTokenRequest: [Administer];
    v1::RotateAuthorityRequest: [Administer];
    v1::ListAuthoritiesRequest: [Read];
    v1::DropAuthorityRequest: [Administer];

    v1::CreateShardRequest: [Administer];
    v1::ListShardsRequest: [Read];
    v1::GetShardStatusRequest: [Read] in |message| Home::Named(&message.name);
    v1::DeleteShardRequest: [Administer];
    v1::AddShardNodeRequest: [Administer];
    v1::RemoveShardNodeRequest: [Administer];
    v1::BlockCallerRequest: [Administer] in |message| Home::Named(&message.name);
    v1::UnblockCallerRequest: [Administer] in |message| Home::Named(&message.name);
    v1::LocateTenantsRequest: [Read];
    v1::MoveTenantRequest: [Administer];
    v1::CancelTenantMoveRequest: [Administer];
    v1::GetTenantMoveRequest: [Read];

    v1::CreateApiKeyRequest: [Administer, Escalate];
    v1::SetNotBeforeRequest: [Administer];
    v1::ListApiKeysRequest: [Read];
    // Any caller may rotate and revoke its own keys. Ownership is checked in the handler.
    v1::GetCurrentApiKeyRequest: [] in |_| Home::Nearest;
    v1::RotateApiKeyRequest: [];
    v1::RevokeApiKeyRequest: [];
    // Without a tenant, these read whatever the caller may audit, so the handler checks `audit`.
    v1::ReadRecordsRequest: [] in later;
    v1::ListRefusedCallsRequest: [] in later;
    // The reviewers of a grant may ask about it without `audit`.
    v1::ListDecisionsRequest: [] in later;
    // The tenant is in the first message, so the handler authorizes these.
    Streamed<v1::ImportRelationshipsRequest>: [] in later;
    Streamed<v1::LoadRelationshipsRequest>: [] in later;
    // Each message is authorized like a `CheckRequest`.
    Streamed<v1::StreamCheckRequest>: [] in later;
}

needs! { |_, headers| headers.get(TENANT_HEADER).map_or(Cow::Borrowed(""), |value| {
        // Map a non-ASCII value to an invalid tenant name.
        Cow::Borrowed(value.to_str().unwrap_or("?"))
    }), |_| None, needs_only_reading =>
    // A trace contains the schema and stored relationships.
    authzed::CheckPermissionRequest: [Check] if with_tracing [Check, Read];
    authzed::CheckBulkPermissionsRequest: [Check] if with_tracing [Check, Read];
    authzed::LookupResourcesRequest: [Check];
    authzed::LookupSubjectsRequest: [Check];
    authzed::ExpandPermissionTreeRequest: [Check, Read];
    authzed::ReadRelationshipsRequest: [Read];
    authzed::WriteRelationshipsRequest: [Write];
    authzed::DeleteRelationshipsRequest: [Write];
    Streamed<authzed::ImportBulkRelationshipsRequest>: [Write];
    authzed::ExportBulkRelationshipsRequest: [Read];
    authzed::ReadSchemaRequest: [Read];
    authzed::WriteSchemaRequest: [Define, Escalate];
    authzed::ReflectSchemaRequest: [Read];
    authzed::ComputablePermissionsRequest: [Read];
    authzed::DependentRelationsRequest: [Read];
    authzed::DiffSchemaRequest: [Read];
    authzed::WatchRequest: [Read];
}

pub(crate) const SYSTEM: &str = "system";

fn selected<T>(_: &T) -> Home<'_> {
    Home::Selected
}

fn later<T>(_: &T) -> Home<'_> {
    Home::Later
}

/// Returns the tenant to authorize against: the tenant that the scope names for a grant in `system`, and otherwise the
/// grant's own tenant.
fn over_scope<'a>(tenant: &'a str, scope: &'a str) -> Cow<'a, str> {
    match scope.strip_prefix("tenant:") {
        Some(over) if tenant == TenantId::system().as_str() => Cow::Borrowed(over),
        Some(_) | None => Cow::Borrowed(tenant),
    }
}
