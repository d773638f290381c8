//! The envelope that wraps each command in the log.

use portcullis_model::{Actor, Clock, Context, IdempotencyKey, Reason, TenantId};
use serde::{Deserialize, Serialize};

use crate::{Command, Precondition};

/// The newest cluster version that this build supports.
pub const VERSION_SUPPORTED: u32 = 14;

/// The oldest cluster version at which this build serves, which is that of the previous release. It applies entries of any version.
pub const VERSION_MIN: u32 = 13;

/// Returns the version of a command that is stamped while `active` is the active version.
///
/// Below the minimum, that is the minimum: a binary that is too old stops at the entry, and so cannot serve the state after the raise.
/// The first entries of a Raft group have version 1, because they precede its audit log.
pub fn version_to_stamp(active: u32) -> u32 {
    if active == 1 { active } else { active.max(VERSION_MIN) }
}

/// The cluster version that introduced each feature. A command is decided by the rules of its own version, so that old
/// and new builds agree.
pub mod since {
    /// Tenants, roles, grants and relationships.
    pub const FIRST: u32 = 1;
    /// Cluster and tenant management commands run only in the `system` tenant.
    pub const SYSTEM_ONLY: u32 = 2;
    /// History is compacted, by [`CompactHistory`](crate::command::CompactHistory).
    pub const HISTORY_COMPACTION: u32 = 2;
    /// Inheritance depth is also checked for the roles that inherit an updated role.
    pub const INHERITANCE_UPWARDS: u32 = 2;
    /// Tenants have schemas, and relationships may have caveats and expirations.
    pub const SCHEMAS: u32 = 2;
    /// Deletions and preconditions accept richer filters, and writes carry metadata.
    pub const TUPLE_FILTERS: u32 = 3;
    /// Nodes authenticate each other and join with tokens.
    pub const TRUST: u32 = 4;
    /// Callers are authenticated and authorized.
    pub const CALLERS: u32 = 5;
    /// Tenants have quotas.
    pub const QUOTAS: u32 = 5;
    /// Roles can be requested through entitlements, and subjects and objects can be locked.
    pub const ELEVATION: u32 = 6;
    /// Webhooks deliver changes over HTTP.
    pub const WEBHOOKS: u32 = 6;
    /// Every command appends a leaf to the audit log.
    pub const AUDIT: u32 = 7;
    /// The key that signs audit log heads can be rotated.
    pub const SIGNING_KEYS: u32 = 8;
    /// Audit log leaves identify subjects only in a form that can be erased.
    pub const PSEUDONYMS: u32 = 8;
    /// Detection rules raise alerts.
    pub const ALERTS: u32 = 8;
    /// Heads of other audit logs are witnessed.
    pub const WITNESSED_HEADS: u32 = 8;
    /// Subjects have risk scores.
    pub const RISK_SCORES: u32 = 8;
    /// A grant is refused if the grantor may have lost access since the privilege-escalation check.
    pub const HOLDINGS: u32 = 8;
    /// Refusals are stored without their diagnostic text.
    pub const UNSTORED_DIAGNOSTICS: u32 = 9;
    /// Every node can deliver to a Slack webhook.
    pub const SLACK_WEBHOOKS: u32 = 9;
    /// Every node honours the default tenant of an API key.
    pub const KEY_DEFAULT_TENANT: u32 = 9;
    /// Object IDs may contain escapes such as `%20`.
    pub const ESCAPED_IDS: u32 = 9;
    /// An audit leaf also commits to the values that its change replaced, and to no secret.
    pub const PREVIOUS_VALUES: u32 = 9;
    /// A schema write scans the relationships of each narrowed type once, and not once for each relation.
    pub const SINGLE_SCHEMA_SCAN: u32 = 9;
    /// The work of compiling the patterns of an entitlement is limited.
    pub const PATTERN_BUDGET: u32 = 9;
    /// A forwarded write may name the span of a trace.
    pub const TRACED_WRITES: u32 = 9;
    /// A schedule may name a time zone.
    pub const SCHEDULE_ZONES: u32 = 9;
    /// The cluster has a preference for the region of its leader.
    pub const LEADER_PREFERENCE: u32 = 9;
    /// The time of the log can be set back, by [`ResetTime`](crate::command::ResetTime).
    pub const TIME_RESET: u32 = 9;
    /// An authenticated caller neither weakens its own restrictions nor approves a request that it made in another name.
    pub const NO_SELF_SERVICE: u32 = 9;
    /// The last API key of the cluster's administrators is protected.
    pub const ADMINISTRATOR_KEYS: u32 = 9;
    /// A state can take a new cluster id, by [`RestoreCluster`](crate::command::RestoreCluster).
    pub const RESTORE: u32 = 9;
    /// Subjects can be deactivated and offboarded.
    pub const DEACTIVATIONS: u32 = 9;
    /// A write is refused if its caller's rights may have been suspended since it was authorized.
    pub const SUSPENSION_RECHECK: u32 = 9;
    /// A write is refused if a [`Fact`](crate::Fact) that its handler read has changed, or its tenant has been recreated.
    pub const OBSERVED_FACTS: u32 = 10;
    /// Deleting a tenant also removes the entitlements, requests and relationships in `system` that name it.
    pub const TENANT_REFERENCES: u32 = 10;
    /// A locked or deactivated party to another subject's request or grant cannot change it.
    pub const LOCKED_PARTIES: u32 = 10;
    /// The digest of a request omits the claims of its caller's token.
    pub const DIGEST_WITHOUT_CLAIMS: u32 = 10;
    /// A write can create a relationship only if it is absent.
    pub const CREATE_IF_ABSENT: u32 = 9;
    /// A relationship that is written after its expiration is not stored.
    pub const EXPIRED_ON_WRITE: u32 = 9;
    /// Tenants have route rules.
    pub const ROUTES: u32 = 9;
    /// Tenants can be imported.
    pub const TENANT_IMPORT: u32 = 9;
    /// Identity providers provision users and groups, and send security events.
    pub const IDENTITY_PROVIDERS: u32 = 9;
    /// The deactivation of a provisioned user covers its other names.
    pub const SCIM_ALIASES: u32 = 10;
    /// The owner of a deactivation is a row, so a caller's reason cannot make it one that SCIM lifts.
    pub const DEACTIVATION_OWNERS: u32 = 10;
    /// Risk events are ordered by the time at which they happened.
    pub const DATED_SIGNALS: u32 = 10;
    /// The locks of security events have a limit of their own.
    pub const SIGNAL_LOCKS: u32 = 10;
    /// The subject of a security event must come from an issuer that its transmitter lists.
    pub const SUBJECT_ISSUERS: u32 = 10;
    /// Change records can be pruned.
    pub const CHANGE_PRUNING: u32 = 9;
    /// Entitlements can be strict, and weakening their approval rules raises an alert.
    pub const STRICT_ENTITLEMENTS: u32 = 9;
    /// Single fields of roles and entitlements can be changed, and reviews can be retracted.
    pub const EDITS: u32 = 9;
    /// Brokers report the progress of grants in their targets.
    pub const TARGETS: u32 = 9;
    /// Requests, approvals, renewals and narrowing follow one list of rules, and a request keeps its terms.
    pub const UNIFORM_ELEVATION: u32 = 10;
    /// Changing or deleting an entitlement cancels its pending requests.
    pub const OUTDATED_REQUESTS: u32 = 10;
    /// Under every entitlement, a permission that the role gains discards the earlier approvals.
    pub const APPROVED_PERMISSIONS: u32 = 10;
    /// An import checks the reviews of requests, the constraints of grants and the counts of access reviews.
    pub const CONSISTENT_IMPORTS: u32 = 10;
    /// A request can ask that its grant lapse without keep-alives.
    pub const REQUESTED_KEEP_ALIVE: u32 = 9;
    /// The webhooks of a deleted tenant deliver their remaining events, and the revocations of its grants.
    pub const WEBHOOK_DRAINING: u32 = 9;
    /// Memberships and locks are resolved by [`Graph`](crate::membership::Graph).
    pub const MEMBERSHIP_BOUNDS: u32 = 10;
    /// A reset of the time takes effect although it carries metadata.
    pub const RESET_WITH_METADATA: u32 = 10;
    /// Every node can decode the alarm for a broken invariant.
    pub const INVARIANT_ALARM: u32 = 10;
    /// Every node can decode the alarm for a split cluster.
    pub const SPLIT_ALARM: u32 = 10;
    /// The history retention is part of the state.
    pub const STORED_RETENTION: u32 = 10;
    /// Every leader leaves a receipt with its scheduled backup.
    pub const BACKUP_RECEIPTS: u32 = 10;
    /// An erasure changes only the fields that are [declared](crate::erasure::Personal) as personal, and leaves hide every name.
    pub const DECLARED_ERASURE: u32 = 10;
    /// Route rules may be public, and their paths may have affixes, spaces and characters outside ASCII.
    pub const EXTENDED_ROUTES: u32 = 10;
    /// The secret of a webhook can be rotated.
    pub const WEBHOOK_ROTATION: u32 = 10;
    /// A webhook that confirms grants records those whose dead letters it discards.
    pub const DISCARDED_GRANTS: u32 = 10;
    /// Tenants can live in shards other than the root.
    pub const SHARDS: u32 = 10;
    /// One command replaces the subjects of a relation, and one deletes an object.
    pub const OBJECT_WRITES: u32 = 10;
    /// A tenant can be an OpenFGA store.
    pub const OPENFGA: u32 = 10;
    /// Commands carry their caller's token groups, and one gate refuses those whose parties are restricted.
    pub const ADMISSION: u32 = 11;
    /// Conditions see the real start of an existing grant, and keep-alives obey `deny_if`.
    pub const GRANT_FACTS: u32 = 11;
    /// The approvers of a renewal are parties to the grant.
    pub const RENEWAL_PARTIES: u32 = 11;
    /// A grant that ends before it begins starts no cool-down.
    pub const UNUSED_BOOKINGS: u32 = 11;
    /// A tenant's deletion and a security event end everything that the single removals would.
    pub const COMPLETE_REMOVALS: u32 = 11;
    /// One command changes a tenant's whole configuration.
    pub const CONFIGURATION: u32 = 11;
    /// An erasure records that it has begun, so that a leader can resume it.
    pub const RESUMED_ERASURE: u32 = 11;
    /// The id of a block does not depend on the blocked name, and blocks have a limit of their own.
    pub const BLOCK_IDS: u32 = 11;
    /// Shards copy the generation of every tenant, and a recovery withholds single tenants and records what it has lost.
    pub const GENERATIONS: u32 = 11;
    /// A move keeps the versions of roles and grants and the idempotency keys of quotas, and can end without its destination.
    pub const TRANSPARENT_MOVES: u32 = 11;
    /// The older models of a store count for its locks, and for imported relationships. An import checks their order.
    pub const OLDER_MODELS: u32 = 11;
    /// Only unused join tokens count towards their limit.
    pub const UNUSED_JOIN_TOKENS: u32 = 11;
    /// The change records that pruning has spared are deleted once no webhook needs them.
    pub const SPARED_RECORDS: u32 = 11;
    /// A change of a shard finds it by its id, without reading the deleted shards.
    pub const SHARD_BY_ID: u32 = 11;
    /// A command evicts at most two idempotency records.
    pub const GRADUAL_EVICTION: u32 = 11;
    /// The refusal of a skipped command replaces an expired idempotency record.
    pub const SKIP_OVER_EXPIRED_KEY: u32 = 11;
    /// A partial deletion removes exclusions last.
    pub const EXCLUSIONS_LAST: u32 = 11;
    /// The right `define_roles` with its precondition, and the role `writer`.
    pub const CUSTOM_ROLES: u32 = 12;
    /// Grants and locks follow the containers that a schema declares.
    pub const DECLARED_CONTAINERS: u32 = 12;
    /// The right to relay follows starts, locks, groups, ancestors and inherited roles.
    pub const RELAY_AS_RIGHT: u32 = 12;
    /// An agent's write carries its user, whose restrictions apply to it.
    pub const AGENT_USERS: u32 = 12;
    /// Narrowing tests the changed rules against a grant's latest approval.
    pub const LATEST_APPROVAL: u32 = 12;
    /// Emergency access cannot be approved before it has begun.
    pub const EMERGENCY_START: u32 = 12;
    /// No command deletes, as a side effect, a relationship through which a lock covers others.
    pub const LOCK_PATHS: u32 = 12;
    /// No step of a partial deletion allows what neither end state allows.
    pub const SAFE_STEPS: u32 = 12;
    /// A large tenant's entries in the due indexes are deleted after the tenant, in slices.
    pub const DEFERRED_DUES: u32 = 12;
    /// Only the size of its request limits the updates in a write of relationships.
    pub const LARGE_WRITES: u32 = 12;
    /// A new role of a moved tenant gets a version that it had in no earlier shard.
    pub const UNIQUE_ROLE_VERSIONS: u32 = 12;
    /// The history of a large change is deleted in slices, after the start of history has passed it.
    pub const DEFERRED_COMPACTION: u32 = 12;
    /// A shard stores a hash of the root's history with its position.
    pub const HISTORY_HASH: u32 = 12;
    /// Every node infers commits from declarations of visibility, so the leader sends no append for them.
    pub const COMMIT_ON_VISIBLE: u32 = 12;
    /// Locks on groups that a subject is not in do not count towards the limit of a search.
    pub const INDEXED_LOCKS: u32 = 12;
    /// A shard copies removals ahead of its position.
    pub const EARLY_REMOVALS: u32 = 13;
    /// A grant's duration counts from its start, even if that has passed.
    pub const PAST_STARTS: u32 = 13;
    /// A lock does not refuse the deletion of a SCIM group.
    pub const LOCKED_GROUP_DELETION: u32 = 13;
    /// A locked group's memberships outside the lock neither refuse its deletion nor survive its offboarding.
    pub const LINKS_INSIDE_LOCKS: u32 = 13;
    /// An offboarding can keep the links through which bans and locks reach others.
    pub const KEPT_LINKS: u32 = 13;
    /// The audit log can be pruned. Salts show when they were last used, and the root keeps the hashes that shards compare.
    pub const AUDIT_PRUNING: u32 = 13;
    /// A tenant other than `system` can hold 100,000 locks.
    pub const MANY_LOCKS: u32 = 13;
    /// A write may have guards.
    pub const GUARDS: u32 = 13;
    /// The record of a change that may give access has the token groups of its authors.
    pub const RECORDED_GROUPS: u32 = 13;
}

/// A command with its caller and reason, and the time and randomness that the leader chose for all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The cluster's active version when the leader stamped the command.
    pub version: u32,
    pub tenant: TenantId,
    pub actor: Actor,
    pub reason: Option<Reason>,
    /// Identifies retries of the same call.
    pub idempotency: Option<Idempotency>,
    /// Conditions that must hold for the command to be applied.
    pub preconditions: Vec<Precondition>,
    /// The leader's wall clock and the bound on its error.
    pub stamp: Stamp,
    /// Random bytes from the leader, which salt the commitments to personal fields.
    pub salt: [u8; 16],
    /// The caller's metadata for watchers. It changes no decision.
    pub metadata: Option<Context>,
    pub command: Command,
}

crate::encode_with_metadata!(Envelope { version, tenant, actor, reason, idempotency, preconditions, stamp, salt, [command] });

/// The leading fields of an [`Envelope`], which identify its tenant without decoding the rest.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Head {
    pub(crate) version: u32,
    pub(crate) tenant: TenantId,
}

impl Head {
    /// The only tenant in which the command can change anything; `None` if there may be others.
    pub fn only_tenant(&self) -> Option<&TenantId> {
        // Commands that affect other tenants run only in `system`.
        let is_known = (since::SYSTEM_ONLY..=VERSION_SUPPORTED).contains(&self.version);
        (is_known && self.tenant != TenantId::system()).then_some(&self.tenant)
    }
}

/// The leader's clock, in the form that the log keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Milliseconds since 1970-01-01 UTC.
    pub reading_ms: i64,
    /// The bound on the reading's error, in milliseconds.
    pub error_ms: u64,
}

/// A write's idempotency key and the digest of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The key that the caller chose.
    pub key: IdempotencyKey,
    /// SHA-256 of the request as the caller sent it, before anything was stamped into it.
    pub digest: [u8; 32],
}

impl From<Clock> for Stamp {
    fn from(clock: Clock) -> Self {
        Self { reading_ms: clock.reading.0, error_ms: clock.error_ms }
    }
}

impl From<Stamp> for Clock {
    fn from(stamp: Stamp) -> Self {
        Self { reading: portcullis_model::Timestamp(stamp.reading_ms), error_ms: stamp.error_ms }
    }
}
