//! The types that an erasure leaves as they are.
//!
//! Some can hold a name: ids, labels, schemas, route rules and the context of a caveat. Changing those would change decisions about
//! other subjects, so the manual lists them as data that remains.

use portcullis_lease as lease;
use portcullis_model as model;

use crate::elevation::{self, access_review};
use crate::shard::{moves, recovery};
use crate::{command, idp, import, shard};

impersonal! {
    (), bool, u32, u64, std::num::NonZeroU64,
    access_review::DecideReview, access_review::Due, access_review::EndReview,
    command::AdmitByToken, command::AdmitNode, command::CompactHistory, command::ConfigureLeases,
    command::ConfigureTenant, command::CreateJoinToken, command::CreateRole, command::CreateTenant,
    command::CreateWebhook, command::DeleteLock, command::DeleteRole, command::DeleteTenant, command::DeleteWebhook,
    command::DropAuthority, command::End, command::ExpireGrants, command::ExpireLocks, command::Initialise,
    command::InstallAuthority, command::NoteDeliveries, command::PruneAudit, command::PruneChanges,
    command::RaiseVersion,
    command::RedeliverEvents, command::ResetTime, command::RestoreCluster, command::RetireNode, command::RevokeGrants,
    command::RevokeJoinToken, command::RotateSigningKey, command::RotateWebhookSecret, command::SetHistoryRetention,
    command::SetLeaderPreference, command::SettleLeases, command::UpdateRole, command::WitnessHead,
    command::WriteRoutes, command::WriteSchema, crate::configuration::RoleSpec, crate::configuration::SeparationSpec,
    crate::configuration::Part, crate::configuration::Verb,
    command::CreateStore, command::WriteModel,
    crate::openfga::Model, crate::openfga::Store, model::Ulid,
    crate::Invariant, crate::Restriction, crate::StoredSchema, crate::metadata::Reserved, crate::invariant::precondition::Expected,
    crate::witnessed::Refusal,
    elevation::CloseRequest, elevation::CreateSeparation, elevation::DeleteEntitlement, elevation::DeleteSeparation,
    elevation::DeleteTarget, elevation::EditRole, elevation::EndGrant, elevation::ExpireRequests, elevation::Extension,
    elevation::RetractReview, elevation::StrictRequest, elevation::WriteRole,
    idp::ConfigureScim, idp::ConfigureTransmitter, idp::Expected, idp::Kind, idp::Reaction, idp::Received,
    idp::ScimSettings, idp::Transmitter, idp::Owner,
    import::BeginImport, import::Content, import::Progress, import::Refusal,
    shard::ChangeShard, shard::CreateShard, shard::InitialiseShard, shard::PlaceTenant, shard::Placement, shard::Put,
    shard::Refusal, shard::RegisterNode, shard::Registration, shard::ReleaseTenant, shard::Shard, shard::StampTime,
    moves::AdvanceMove, moves::Arrival, moves::Fence, moves::ListedMove, moves::Move, moves::MovedWebhook, moves::StartMove,
    recovery::AwaitShards, recovery::Owners, recovery::ReclaimShard, recovery::RecoverGroup, recovery::Recoveries,
    shard::HistoryHash, model::EventKind, model::GroupId,
    model::AccessReviewId, model::AlertRule, model::CaveatName, model::ClusterId, model::DeadLetter,
    model::EntitlementId, model::EventPlace, model::ReviewOutcome, model::Fingerprint, model::GrantId, model::JoinTokenId,
    model::Justification, model::Label, model::LockId, model::NarrowingPolicy, model::NodeId, model::PermissionPattern,
    model::Qualifier, model::Quotas, model::Region, model::RelationName, model::Revision, model::RiskScore, model::Role,
    model::RoleId, model::Route, model::RouteId, model::Schedule, model::Separation, model::SeparationId,
    model::SigningKeys, model::DurationLimits, model::Tenant, model::TenantId, model::GrantConstraints, model::Timestamp, model::TrustBundle,
    model::TypeName, model::Verdict, model::Verified, model::Webhook, model::WebhookId, model::WebhookProgress,
    model::Window, model::WitnessedHead,
    lease::Configuration, lease::ParametersError,
}
