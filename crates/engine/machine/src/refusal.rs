//! Refusals of commands.

mod kind;

use portcullis_lease::ParametersError;
use portcullis_model::{
    CaveatName, Fingerprint, GrantId, IdempotencyKey, JoinTokenId, LockId, LockTarget, NodeId, Object, RelationName,
    Relationship, Revision, RoleId, RouteId, Subject, TenantId, Timestamp, Tuple, TupleFilter, TypeName, WebhookId,
};
use serde::{Deserialize, Serialize};

use crate::invariant::precondition::Expected;
use crate::{Restriction, elevation, witnessed};
pub use kind::RefusalKind;

/// Why a command was refused. A refused command changes nothing, and is refused in the same way as long as the state is
/// unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("tenant `{0}` does not exist: create it with `tenant create {0}`, or select another with `--tenant`")]
    TenantMissing(TenantId),
    #[error("tenant `{0}` already exists")]
    TenantExists(TenantId),
    #[error("tenant `{0}` is built in and cannot be deleted")]
    TenantBuiltIn(TenantId),
    #[error("role `{0}` does not exist: create it first, or see `role list`")]
    RoleMissing(RoleId),
    #[error("role `{0}` already exists: update it, or choose another id")]
    RoleExists(RoleId),
    #[error("role `{role}` is in use by grant `{grant}`: revoke its grants first")]
    RoleGranted { role: RoleId, grant: GrantId },
    #[error("role `{role}` is inherited by role `{heir}`: update that role first")]
    RoleInherited { role: RoleId, heir: RoleId },
    #[error("role inheritance would form a cycle: {}: remove one of these links", arrows(.0))]
    InheritanceCycle(
        /// The cycle, its first role repeated at its end.
        Vec<RoleId>,
    ),
    #[error("role `{role}` would inherit through more than {max} roles: flatten the hierarchy")]
    InheritanceTooDeep { role: RoleId, max: u32 },
    #[error("grant `{0}` does not exist: see `grants list`")]
    GrantMissing(GrantId),
    #[error("grant `{0}` already exists: choose another id, or omit it to generate one")]
    GrantExists(GrantId),
    #[error("the grant would end at {end}, which is not after its start at {start}: use a later end")]
    EndsBeforeStart { start: Timestamp, end: Timestamp },
    #[error("the grant would end at {end}, which is not after the cluster's time {now}: use a later end")]
    EndsInThePast { end: Timestamp, now: Timestamp },
    #[error("subject `{0}` can have no members without a schema: use its `member` relation")]
    UsersetNeedsSchema(Subject),
    #[error("relation `{0}` requires a schema: without one, use `member` for groups and `parent` for scopes")]
    RelationNeedsSchema(RelationName),
    #[error("invalid relationship `{0}`: a parent must be an object, not a userset or a wildcard")]
    ParentNotObject(Box<Relationship>),
    #[error("relationship `{0}` already exists: use `touch` to create or replace it")]
    RelationshipExists(Box<Relationship>),
    #[error("precondition failed: {what} {expected}")]
    PreconditionFailed {
        /// A description of the target.
        what: String,
        expected: Expected,
    },
    #[error("too many {what}: got {given}, the limit is {max}: split the call")]
    TooMany {
        /// The kind of item.
        what: String,
        given: u64,
        max: u64,
    },
    #[error("the filter matches more than {max} items: narrow it")]
    FilterTooWide { max: u64 },
    #[error("idempotency key `{0}` was used for a different request: use a new key for each request")]
    IdempotencyKeyReused(IdempotencyKey),
    #[error("grant `{0}` does not match the command: the command is out of date")]
    GrantDiffers(GrantId),
    #[error("the cluster is already initialised")]
    AlreadyInitialised,
    #[error("the cluster is not initialised: run `cluster init` on one node")]
    NotInitialised,
    #[error("version {asked} is not above the active version {active}")]
    VersionNotAbove { asked: u32, active: u32 },
    #[error(
        "a node already joined with id {0}: if it lost its data folder, remove it with `cluster remove-node \
         {0}` and start it with an unused id"
    )]
    NodeAdmitted(NodeId),
    #[error("node id {0} was used before and is retired: give the node a new id")]
    NodeRetired(NodeId),
    #[error("{0}")]
    LeaseParameters(ParametersError),
    #[error("the roster is empty: list the nodes that may hold leases, or use `all`")]
    RosterEmpty,
    #[error("node {0} cannot be on the roster: no node has joined with this id; see `cluster status`")]
    RosterNodeUnknown(NodeId),
    #[error("node {0} cannot be on the roster because it was removed: omit it")]
    RosterNodeRetired(NodeId),
    #[error(
        "the lease configuration changed at revision {changed_at}, while the leader was waiting for that of \
         revision {waited_for}"
    )]
    LeasesChanged {
        /// The log index of the configuration that the leader waited for.
        waited_for: u64,
        /// The log index of the current configuration.
        changed_at: u64,
    },
    #[error("cluster and tenant management commands must run in tenant `system`, not `{0}`")]
    TenantNotSystem(TenantId),
    #[error(
        "cannot compact history to revision {asked}: it must be after the current start {floor} and before \
     revision {revision}"
    )]
    HistoryFloorOutOfRange {
        /// The requested start.
        asked: Revision,
        floor: Revision,
        /// The command's revision.
        revision: Revision,
    },
    #[error("invalid schema: {0}")]
    SchemaInvalid(
        /// All problems, with their positions.
        String,
    ),
    /// Relationships are stored that the new schema does not allow.
    #[error(
        "the schema does not allow these stored relationships: {}{}: delete them first, or allow them",
        listed(in_the_way),
        if *more { " and more" } else { "" }
    )]
    SchemaInUse {
        /// Some of them.
        in_the_way: Vec<Tuple>,
        more: bool,
    },
    #[error("the schema has no definition `{0}`: correct the type, or add a definition")]
    TypeUnknown(TypeName),
    #[error("the schema has no relation `{relation}` in `{object_type}`: correct the name, or add the relation")]
    RelationUnknown { object_type: TypeName, relation: RelationName },
    #[error(
        "`{object_type}#{permission}` is a permission, not a relation: use a relation that it is computed \
         from"
    )]
    NotARelation { object_type: TypeName, permission: RelationName },
    #[error("the schema does not allow `{tuple}`: the relation allows {allowed}")]
    SubjectNotAllowed {
        tuple: Box<Tuple>,
        /// What the relation allows.
        allowed: String,
    },
    #[error("the context of `{relationship}` is invalid for caveat `{caveat}`: {problem}")]
    CaveatContext { relationship: Box<Relationship>, caveat: CaveatName, problem: String },
    #[error("`{0}` has a caveat or an expiration, which requires a schema: write one, or omit them")]
    QualifierNeedsSchema(Box<Tuple>),
    /// A write with early acknowledgement may remove access.
    #[error(
        "a permission uses `{object_type}#{relation}` in an exclusion or `.all`, so adding a relationship to \
         it can remove access: omit `ack = quorum`"
    )]
    MayTakeAway { object_type: TypeName, relation: RelationName },
    #[error("the certificate authority with fingerprint {0} is already trusted: create a new one")]
    AuthorityExists(Fingerprint),
    #[error("no trusted certificate authority has fingerprint {0}: see `cluster authority list`")]
    AuthorityMissing(Fingerprint),
    /// The certificate authority is the current signer.
    #[error(
        "the certificate authority with fingerprint {0} signs node certificates: replace it with `cluster \
         authority rotate` first"
    )]
    AuthoritySigns(Fingerprint),
    /// The trust bundle is full.
    #[error(
        "the previous certificate authority is still trusted: drop it with `cluster authority drop {oldest}` \
     first"
    )]
    AuthoritiesFull { oldest: Fingerprint },
    #[error("join token `{0}` already exists: choose another id, or omit it to generate one")]
    JoinTokenExists(JoinTokenId),
    /// The token does not exist, or the secret is wrong.
    #[error(
        "join token `{0}` is not valid for this cluster, or was revoked: create one with `cluster join-token \
     create`"
    )]
    JoinTokenMissing(JoinTokenId),
    #[error("join token `{id}` expired at {expires}: create another with `cluster join-token create`")]
    JoinTokenExpired { id: JoinTokenId, expires: Timestamp },
    #[error(
        "join token `{id}` is single-use and was used by node {node}: create another with `cluster join-token \
         create`"
    )]
    JoinTokenUsed { id: JoinTokenId, node: NodeId },
    #[error("join token expiry {expires} is out of range: use a time after {now} and no later than {latest}")]
    JoinTokenExpiry {
        expires: Timestamp,
        now: Timestamp,
        /// The latest end that is possible now.
        latest: Timestamp,
    },
    #[error(
        "the limit of {max} join tokens is reached: revoke some with `cluster join-token revoke`, or wait \
         until they expire"
    )]
    JoinTokensFull { max: u64 },
    #[error(
        "node {0} needs a join token: create one with `cluster join-token create`, and start the node with \
         `--join-token-file FILE`"
    )]
    JoinTokenRequired(NodeId),
    #[error("rights were revoked at revision {0}, after the request was authorized: retry the request")]
    RightsChanged(
        /// The revision of the reduction.
        Revision,
    ),
    /// The cluster would have no administrator.
    #[error(
        "this would end the last permanent grant of `admin` on `tenant:system`: grant it to another subject \
         first"
    )]
    LastAdministrator,
    #[error("role `{0}` of tenant `system` is built in and cannot be changed: create another role")]
    RoleBuiltIn(RoleId),
    /// `system` cannot have a schema, because rights come only from grants.
    #[error(
        "tenant `system` cannot have a schema, because rights come only from grants: write the schema to another \
     tenant"
    )]
    SchemaOfSystem,
    #[error("tenant `system` cannot have quotas, because the cluster depends on it: set quotas on other tenants")]
    QuotaOfSystem,
    /// A future not-before time would reject newly issued credentials.
    #[error(
        "not-before time {time} is after the cluster's time {now} and would reject new credentials: use an \
         earlier time, or omit it"
    )]
    NotBeforeAhead { time: Timestamp, now: Timestamp },
    #[error(transparent)]
    Elevation(Box<elevation::Refusal>),
    #[error("lock `{0}` does not exist, or has ended: see `lock list`")]
    LockMissing(LockId),
    #[error("lock `{0}` already exists: choose another id, or omit it to generate one")]
    LockExists(LockId),
    #[error(
        "the tenant has reached its limit of {max} locks: remove some with `lock remove`, or lock a group \
         instead of its members"
    )]
    LocksFull { max: u64 },
    #[error("the lock would end at {end}, which is not after the cluster's time {now}: use a later end")]
    LockEndsInThePast { end: Timestamp, now: Timestamp },
    /// Locks would cover every administrator of the cluster.
    #[error(
        "this would lock out every permanent holder of `admin` on `tenant:system`: grant it to another \
         subject first, or remove a lock"
    )]
    AdministratorsLocked,
    /// A write with early acknowledgement may extend what a lock covers.
    #[error("`{0}` may bring a subject or object under a lock, which removes access: omit `ack = quorum`")]
    MayBeLocked(Box<Relationship>),
    #[error(
        "lock `{id}` targets `{target}`, which the schema does not define: remove the lock first, or keep the \
         relation"
    )]
    SchemaLocked { id: LockId, target: LockTarget },
    #[error("webhook `{0}` already exists: choose another id, or delete it first")]
    WebhookExists(WebhookId),
    #[error("webhook `{0}` does not exist: see `webhook list`")]
    WebhookMissing(WebhookId),
    #[error("the tenant has reached its limit of {max} webhooks: delete one first")]
    WebhooksFull { max: u64 },
    #[error("webhook `{webhook}` has no dead letter for revision {revision}: see `webhook dead-letters {webhook}`")]
    DeadLetterMissing {
        webhook: WebhookId,
        /// The change.
        revision: Revision,
    },
    /// The list of signing keys is full. Earlier keys are never removed from it.
    #[error("the limit of {max} audit signing keys is reached: keep using the current key")]
    SigningKeysFull { max: u64 },
    #[error(transparent)]
    Witnessed(witnessed::Refusal),
    #[error("`{0}` has no risk score: see `risk list`")]
    RiskMissing(Object),
    #[error("`{who}` cannot lift or weaken {restriction}, a restriction on itself: ask another administrator")]
    OwnRestriction {
        /// The caller, or the subject that it acts for.
        who: Object,
        restriction: Restriction,
    },
    /// No administrator of the cluster could authenticate any more.
    #[error(
        "this would leave no administrator of `tenant:system` with a non-expiring API key: create another \
         with `key create` first"
    )]
    LastAdministratorKey,
    #[error("`{0}` is not deactivated: see `deactivation list`")]
    DeactivationMissing(Object),
    /// A deactivated subject cannot request, approve or receive elevated access.
    #[error("`{0}` is deactivated: lift that with `deactivation remove {0}`")]
    Deactivated(Object),
    /// A lock would cover the holders of grants, so that creating a grant could remove access.
    #[error(
        "a lock cannot target `{0}`, which the schema computes from `granted`: lock a relation, a subject or an object"
    )]
    LockOnGrants(LockTarget),
    #[error(transparent)]
    Import(crate::import::Refusal),
    #[error("route rule `{0}` does not exist: see `route list`")]
    RouteMissing(RouteId),
    /// Two route rules would be equally specific for some request.
    #[error("route rules `{id}` and `{other}` have the same host, method and path: change or delete one")]
    RouteConflict {
        /// The rule that is written.
        id: RouteId,
        other: RouteId,
    },
    #[error("a tenant has at most {max} route rules: delete some, or combine them with variables")]
    RoutesFull { max: u64 },
    #[error(transparent)]
    Idp(crate::idp::Refusal),
    #[error("the command was refused because of a defect in Portcullis, and changed nothing: {0}; report the command")]
    InvariantBroken(crate::Invariant),
    /// An operator skipped the command, because it stopped every node.
    #[error("this request stopped the cluster, and an operator skipped it at revision {0}: do not send it again")]
    EntrySkipped(Revision),
    #[error(transparent)]
    Shard(crate::shard::Refusal),
    #[error(transparent)]
    OpenFga(crate::openfga::Refusal),
    #[error(transparent)]
    Configuration(crate::configuration::Refusal),
    #[error(
        "lock `{id}` applies through `{link}`, so this change could lift a part of it: delete the contents first, and \
         remove the lock last, or lock by name what must stay covered"
    )]
    LockPath { id: LockId, link: Box<Relationship> },
    #[error(
        "lock `{id}` takes its members from `{object_type}#{name}`, so changing that definition or its caveat could free \
         some: keep it, or lock the members themselves and remove this lock"
    )]
    LockedDefinition { id: LockId, object_type: TypeName, name: RelationName },
    #[error(
        "more than {max} of the matches, such as those of `{relation}`, both give and take access, so deleting them in steps could \
         allow what is denied now: lock the affected subjects or resources themselves, and then delete with narrower filters"
    )]
    NoSafeStep { relation: RelationName, max: u64 },
}

impl From<elevation::Refusal> for Refusal {
    fn from(refusal: elevation::Refusal) -> Self {
        Self::Elevation(Box::new(refusal))
    }
}

fn listed(tuples: &[Tuple]) -> String {
    tuples.iter().map(|tuple| format!("`{tuple}`")).collect::<Vec<_>>().join(", ")
}

impl Refusal {
    /// Returns the machine-readable reason, documented in `docs/reference/errors.md`.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::InvariantBroken(_) => "INVARIANT_BROKEN",
            Self::EntrySkipped(_) => "ENTRY_SKIPPED",
            Self::TenantMissing(_) => "TENANT_NOT_FOUND",
            Self::TenantExists(_) => "TENANT_EXISTS",
            Self::TenantBuiltIn(_) => "TENANT_BUILT_IN",
            Self::RoleMissing(_) => "ROLE_NOT_FOUND",
            Self::RoleExists(_) => "ROLE_EXISTS",
            Self::RoleGranted { .. } | Self::RoleInherited { .. } => "ROLE_IN_USE",
            Self::InheritanceCycle(_) => "INHERITANCE_CYCLE",
            Self::InheritanceTooDeep { .. } => "INHERITANCE_TOO_DEEP",
            Self::GrantMissing(_) => "GRANT_NOT_FOUND",
            Self::GrantExists(_) => "GRANT_EXISTS",
            Self::EndsBeforeStart { .. } => "ENDS_BEFORE_START",
            Self::EndsInThePast { .. } | Self::LockEndsInThePast { .. } => "ENDS_IN_THE_PAST",
            Self::UsersetNeedsSchema(_) | Self::RelationNeedsSchema(_) | Self::QualifierNeedsSchema(_) => {
                "SCHEMA_REQUIRED"
            }
            Self::ParentNotObject(_) => "PARENT_NOT_OBJECT",
            Self::RelationshipExists(_) => "RELATIONSHIP_EXISTS",
            Self::PreconditionFailed { .. } => "PRECONDITION_FAILED",
            Self::TooMany { .. }
            | Self::JoinTokensFull { .. }
            | Self::SigningKeysFull { .. }
            | Self::RoutesFull { .. }
            | Self::WebhooksFull { .. } => "TOO_MANY",
            Self::FilterTooWide { .. } | Self::NoSafeStep { .. } => "FILTER_TOO_WIDE",
            Self::IdempotencyKeyReused(_) => "IDEMPOTENCY_KEY_REUSED",
            Self::GrantDiffers(_) => "GRANT_DIFFERS",
            Self::AlreadyInitialised => "ALREADY_INITIALISED",
            Self::NotInitialised => "NOT_INITIALISED",
            Self::VersionNotAbove { .. } => "VERSION_NOT_ABOVE",
            Self::NodeAdmitted(_) => "NODE_ADMITTED",
            Self::NodeRetired(_) => "NODE_RETIRED",
            Self::LeaseParameters(_) => "LEASE_CONFIG_INVALID",
            Self::RosterEmpty | Self::RosterNodeUnknown(_) | Self::RosterNodeRetired(_) => "LEASE_ROSTER_INVALID",
            Self::LeasesChanged { .. } => "LEASES_CHANGED",
            Self::TenantNotSystem(_) => "TENANT_NOT_SYSTEM",
            Self::HistoryFloorOutOfRange { .. } => "HISTORY_FLOOR_OUT_OF_RANGE",
            Self::SchemaInvalid(_) => "SCHEMA_INVALID",
            Self::LockPath { .. } | Self::LockedDefinition { .. } => "WOULD_LIFT_LOCK",
            Self::LockOnGrants(_) => "LOCK_ON_GRANTS",
            Self::SchemaInUse { .. } | Self::SchemaLocked { .. } => "SCHEMA_IN_USE",
            Self::TypeUnknown(_) => "TYPE_NOT_FOUND",
            Self::RelationUnknown { .. } => "RELATION_NOT_FOUND",
            Self::NotARelation { .. } => "NOT_A_RELATION",
            Self::SubjectNotAllowed { .. } => "SUBJECT_NOT_ALLOWED",
            Self::CaveatContext { .. } => "CAVEAT_CONTEXT_INVALID",
            Self::MayTakeAway { .. } | Self::MayBeLocked(_) => "ACK_TOO_EARLY",
            Self::AuthorityExists(_) => "AUTHORITY_EXISTS",
            Self::AuthorityMissing(_) => "AUTHORITY_NOT_FOUND",
            Self::AuthoritySigns(_) | Self::AuthoritiesFull { .. } => "AUTHORITY_IN_USE",
            Self::JoinTokenExists(_) => "JOIN_TOKEN_EXISTS",
            Self::JoinTokenMissing(_) => "JOIN_TOKEN_NOT_FOUND",
            Self::JoinTokenExpired { .. } => "JOIN_TOKEN_EXPIRED",
            Self::JoinTokenUsed { .. } => "JOIN_TOKEN_USED",
            Self::JoinTokenExpiry { .. } => "JOIN_TOKEN_EXPIRY_INVALID",
            Self::JoinTokenRequired(_) => "JOIN_TOKEN_REQUIRED",
            Self::RightsChanged(_) => "RIGHTS_CHANGED",
            Self::LastAdministrator | Self::AdministratorsLocked | Self::LastAdministratorKey => "LAST_ADMINISTRATOR",
            Self::OwnRestriction { .. } => "OWN_RESTRICTION",
            Self::RoleBuiltIn(_) => "ROLE_BUILT_IN",
            Self::SchemaOfSystem => "SCHEMA_OF_SYSTEM",
            Self::QuotaOfSystem => "QUOTA_OF_SYSTEM",
            Self::NotBeforeAhead { .. } => "NOT_BEFORE_AHEAD",
            Self::Elevation(refusal) => refusal.reason(),
            Self::LockMissing(_) => "LOCK_NOT_FOUND",
            Self::DeactivationMissing(_) => "DEACTIVATION_NOT_FOUND",
            Self::Deactivated(_) => "LOCKED",
            Self::RiskMissing(_) => "RISK_SCORE_NOT_FOUND",
            Self::RouteMissing(_) => "ROUTE_NOT_FOUND",
            Self::RouteConflict { .. } => "ROUTE_CONFLICT",
            Self::LockExists(_) => "LOCK_EXISTS",
            Self::LocksFull { .. } => "TOO_MANY_LOCKS",
            Self::WebhookExists(_) => "WEBHOOK_EXISTS",
            Self::WebhookMissing(_) => "WEBHOOK_NOT_FOUND",
            Self::DeadLetterMissing { .. } => "DEAD_LETTER_NOT_FOUND",
            Self::Witnessed(refusal) => refusal.reason(),
            Self::Import(refusal) => refusal.reason(),
            Self::Idp(refusal) => refusal.reason(),
            Self::OpenFga(refusal) => refusal.reason(),
            Self::Configuration(refusal) => refusal.reason(),
            Self::Shard(refusal) => refusal.reason(),
        }
    }

    pub(crate) fn filter(filter: &TupleFilter, expected: Expected) -> Self {
        Self::PreconditionFailed { what: format!("a relationship that matches `{filter}`"), expected }
    }
}

fn arrows(cycle: &[RoleId]) -> String {
    cycle.iter().map(|role| format!("`{role}`")).collect::<Vec<_>>().join(" → ")
}
