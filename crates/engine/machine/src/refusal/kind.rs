//! The categories of refusals.

use super::Refusal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    NotFound,
    AlreadyExists,
    /// The state does not allow it now.
    FailedPrecondition,
    /// The request is invalid in any state.
    InvalidArgument,
    ResourceExhausted,
    /// The caller is not permitted to do this.
    NotAllowed,
    /// The command has a defect.
    Internal,
}

impl Refusal {
    pub fn kind(&self) -> RefusalKind {
        match self {
            Self::TenantMissing(_)
            | Self::RoleMissing(_)
            | Self::GrantMissing(_)
            | Self::RouteMissing(_)
            | Self::AuthorityMissing(_)
            | Self::JoinTokenMissing(_)
            | Self::LockMissing(_)
            | Self::DeactivationMissing(_)
            | Self::RiskMissing(_)
            | Self::WebhookMissing(_)
            | Self::DeadLetterMissing { .. } => RefusalKind::NotFound,
            Self::TenantExists(_)
            | Self::RoleExists(_)
            | Self::GrantExists(_)
            | Self::RelationshipExists(_)
            | Self::AuthorityExists(_)
            | Self::JoinTokenExists(_)
            | Self::LockExists(_)
            | Self::WebhookExists(_)
            | Self::AlreadyInitialised => RefusalKind::AlreadyExists,
            Self::TenantBuiltIn(_)
            | Self::RoleGranted { .. }
            | Self::RoleInherited { .. }
            | Self::PreconditionFailed { .. }
            | Self::GrantDiffers(_)
            | Self::RouteConflict { .. }
            | Self::NotInitialised
            | Self::VersionNotAbove { .. }
            | Self::NodeAdmitted(_)
            | Self::NodeRetired(_)
            | Self::RosterNodeUnknown(_)
            | Self::RosterNodeRetired(_)
            | Self::LeasesChanged { .. }
            | Self::HistoryFloorOutOfRange { .. }
            | Self::SchemaInUse { .. }
            | Self::TypeUnknown(_)
            | Self::RelationUnknown { .. }
            | Self::AuthoritySigns(_)
            | Self::AuthoritiesFull { .. }
            | Self::JoinTokenExpired { .. }
            | Self::JoinTokenUsed { .. }
            | Self::JoinTokenRequired(_)
            | Self::RightsChanged(_)
            | Self::LastAdministrator
            | Self::AdministratorsLocked
            | Self::Deactivated(_)
            | Self::LastAdministratorKey
            | Self::SchemaLocked { .. }
            | Self::LockPath { .. }
            | Self::LockedDefinition { .. }
            | Self::LockOnGrants(_)
            | Self::EntrySkipped(_)
            | Self::RoleBuiltIn(_) => RefusalKind::FailedPrecondition,
            Self::InheritanceCycle(_)
            | Self::EndsBeforeStart { .. }
            | Self::EndsInThePast { .. }
            | Self::UsersetNeedsSchema(_)
            | Self::RelationNeedsSchema(_)
            | Self::ParentNotObject(_)
            | Self::IdempotencyKeyReused(_)
            | Self::LeaseParameters(_)
            | Self::RosterEmpty
            | Self::TenantNotSystem(_)
            | Self::SchemaInvalid(_)
            | Self::NotARelation { .. }
            | Self::SubjectNotAllowed { .. }
            | Self::CaveatContext { .. }
            | Self::QualifierNeedsSchema(_)
            | Self::MayTakeAway { .. }
            | Self::JoinTokenExpiry { .. }
            | Self::SchemaOfSystem
            | Self::QuotaOfSystem
            | Self::NotBeforeAhead { .. }
            | Self::LockEndsInThePast { .. }
            | Self::MayBeLocked(_) => RefusalKind::InvalidArgument,
            Self::InheritanceTooDeep { .. }
            | Self::TooMany { .. }
            | Self::FilterTooWide { .. }
            | Self::NoSafeStep { .. }
            | Self::JoinTokensFull { .. }
            | Self::SigningKeysFull { .. }
            | Self::RoutesFull { .. }
            | Self::LocksFull { .. }
            | Self::WebhooksFull { .. } => RefusalKind::ResourceExhausted,
            Self::OwnRestriction { .. } => RefusalKind::NotAllowed,
            Self::InvariantBroken(_) => RefusalKind::Internal,
            Self::Elevation(refusal) => refusal.kind(),
            Self::Witnessed(refusal) => refusal.kind(),
            Self::Import(refusal) => refusal.kind(),
            Self::Idp(refusal) => refusal.kind(),
            Self::OpenFga(refusal) => refusal.kind(),
            Self::Configuration(refusal) => refusal.kind(),
            Self::Shard(refusal) => refusal.kind(),
        }
    }
}
