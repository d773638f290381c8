//! The cluster version that introduced each rule. An entry of an earlier version is applied without it.

/// Cluster and tenant management commands run only in the `system` tenant.
pub const SYSTEM_ONLY: u32 = 2;
/// Inheritance depth is also checked for the roles that inherit an updated role.
pub const INHERITANCE_UPWARDS: u32 = 2;
/// Callers are authenticated and authorized.
pub const CALLERS: u32 = 5;
/// Roles can be requested through entitlements, and subjects and objects can be locked.
pub const ELEVATION: u32 = 6;
/// Every command appends a leaf to the audit log.
pub const AUDIT: u32 = 7;
/// Audit log leaves identify subjects only in a form that can be erased.
pub const PSEUDONYMS: u32 = 8;
/// Subjects have risk scores.
pub const RISK_SCORES: u32 = 8;
/// A grant is refused if the grantor may have lost access since the privilege-escalation check.
pub const HOLDINGS: u32 = 8;
/// Refusals are stored without their diagnostic text.
pub const UNSTORED_DIAGNOSTICS: u32 = 9;
/// Object IDs may contain escapes such as `%20`.
pub const ESCAPED_IDS: u32 = 9;
/// An audit leaf also commits to the values that its change replaced, and to no secret.
pub const PREVIOUS_VALUES: u32 = 9;
/// A schema write scans the relationships of each narrowed type once, and not once for each relation.
pub const SINGLE_SCHEMA_SCAN: u32 = 9;
/// The work of compiling the patterns of an entitlement is limited.
pub const PATTERN_BUDGET: u32 = 9;
/// A schedule may name a time zone.
pub const SCHEDULE_ZONES: u32 = 9;
/// An authenticated caller neither weakens its own restrictions nor approves a request that it made in another name.
pub const NO_SELF_SERVICE: u32 = 9;
/// The last API key of the cluster's administrators is protected.
pub const ADMINISTRATOR_KEYS: u32 = 9;
/// A relationship that is written after its expiration is not stored.
pub const EXPIRED_ON_WRITE: u32 = 9;
/// Tenants can be imported.
pub const TENANT_IMPORT: u32 = 9;
/// Entitlements can be strict, and weakening their approval rules raises an alert.
pub const STRICT_ENTITLEMENTS: u32 = 9;
/// The webhooks of a deleted tenant deliver their remaining events, and the revocations of its grants.
pub const WEBHOOK_DRAINING: u32 = 9;
/// Deleting a tenant also removes the entitlements, requests and relationships in `system` that name it.
pub const TENANT_REFERENCES: u32 = 10;
/// A locked or deactivated party to another subject's request or grant cannot change it.
pub const LOCKED_PARTIES: u32 = 10;
/// The deactivation of a provisioned user covers its other names.
pub const SCIM_ALIASES: u32 = 10;
/// The owner of a deactivation is a row, so a caller's reason cannot make it one that SCIM lifts.
pub const DEACTIVATION_OWNERS: u32 = 10;
/// The locks of security events have a limit of their own.
pub const SIGNAL_LOCKS: u32 = 10;
/// Requests, approvals, renewals and narrowing follow one list of rules, and a request keeps its terms.
pub const UNIFORM_ELEVATION: u32 = 10;
/// Changing or deleting an entitlement cancels its pending requests.
pub const OUTDATED_REQUESTS: u32 = 10;
/// Under every entitlement, a permission that the role gains discards the earlier approvals.
pub const APPROVED_PERMISSIONS: u32 = 10;
/// An import checks the reviews of requests, the constraints of grants and the counts of access reviews.
pub const CONSISTENT_IMPORTS: u32 = 10;
/// Memberships and locks are resolved by [`Graph`](crate::membership::Graph).
pub const MEMBERSHIP_BOUNDS: u32 = 10;
/// A reset of the time takes effect although it carries metadata.
pub const RESET_WITH_METADATA: u32 = 10;
/// The history retention is part of the state.
pub const STORED_RETENTION: u32 = 10;
/// An erasure changes only the fields that are [declared](crate::erasure::Personal) as personal, and leaves hide every name.
pub const DECLARED_ERASURE: u32 = 10;
/// A webhook that confirms grants records those whose dead letters it discards.
pub const DISCARDED_GRANTS: u32 = 10;
/// Tenants can live in shards other than the root.
pub const SHARDS: u32 = 10;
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
/// Grants and locks follow the containers that a schema declares.
pub const DECLARED_CONTAINERS: u32 = 12;
/// The right to relay follows starts, locks, groups, ancestors and inherited roles.
pub const RELAY_AS_RIGHT: u32 = 12;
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
/// The audit log can be pruned. Salts show when they were last used, and the root keeps the hashes that shards compare.
pub const AUDIT_PRUNING: u32 = 13;
/// A tenant other than `system` can hold 100,000 locks.
pub const MANY_LOCKS: u32 = 13;
/// The record of a change that may give access has the token groups of its authors.
pub const RECORDED_GROUPS: u32 = 13;
