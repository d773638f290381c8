//! The limits and defaults of the API. `docs/reference/limits.md` repeats these values.

use std::num::NonZeroUsize;

/// Maximum length of a type name, in bytes.
pub const TYPE_BYTES_MAX: usize = 128;
/// Maximum length of a relation or permission name, in bytes.
pub const RELATION_BYTES_MAX: usize = 64;
/// Maximum length of a role or tenant ID, in bytes.
pub const ROLE_BYTES_MAX: usize = 128;
/// Maximum length of an object, grant or lock ID, in bytes.
pub const ID_BYTES_MAX: usize = 1_024;
/// Maximum length of a reason or ticket, in bytes.
pub const REASON_BYTES_MAX: usize = 4 * 1_024;
/// Maximum size of the caveat context of a check or a relationship, in bytes of JSON.
pub const CONTEXT_BYTES_MAX: usize = 64 * 1_024;
/// Maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;
/// Maximum number of items in one write. Only [`MESSAGE_BYTES_MAX`] limits `WriteRelationships`.
pub const UPDATES_MAX: usize = 1_000;
/// Maximum number of guards of one write.
pub const GUARDS_MAX: usize = 16;
/// Maximum number of checks in one batch.
pub const BATCH_CHECKS_MAX: usize = 10_000;
/// Maximum length of a chain of groups, scopes or inherited roles that one check follows.
pub const DEPTH_MAX: u32 = 50;
/// Maximum number of tuples that one check visits.
pub const VISITED_MAX: u64 = 100_000;
/// Maximum number of tuples that one lookup visits to collect candidates. Each candidate is then checked separately.
pub const LOOKUP_VISITED_MAX: u64 = 10_000_000;
/// Maximum number of points in time at which a lookup over a past interval is re-evaluated. Each is a separate lookup.
pub const LOOKS_MAX: usize = 10_000;
/// Maximum number of permissions that a role lists, and of roles that it inherits.
pub const ROLE_ENTRIES_MAX: usize = 1_000;
/// Maximum number of grants or relationships that one call revokes or deletes by filter. Beyond this, the filter must
/// be narrowed.
pub const ENDED_BY_FILTER_MAX: usize = 100_000;
/// Maximum number of locks in `system`. In other tenants, it limits the locks on permissions, and those from security events.
pub const LOCKS_MAX: usize = 1_000;
/// Default page size of a list, in items.
pub const PAGE_DEFAULT: usize = 1_000;
/// Maximum page size of a list, in items.
pub const PAGE_MAX: usize = 10_000;
/// Maximum size of a message on any listener, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// How long the outcome of a write is retained under its idempotency key, in milliseconds (24 hours).
pub const IDEMPOTENCY_RETENTION_MS: i64 = 24 * 60 * 60 * 1_000;
/// Maximum number of idempotency keys retained for a tenant. The oldest is evicted first.
pub const IDEMPOTENCY_KEYS_MAX: u64 = 1_000_000;
/// Default retention of history for reads at past revisions, in seconds (24 hours).
pub const HISTORY_RETENTION_S: u64 = 24 * 60 * 60;
/// Default deadline of a check, in milliseconds.
pub const CHECK_DEADLINE_MS: u64 = 5_000;
/// Default deadline of a lookup or another finite stream, in milliseconds.
pub const STREAM_DEADLINE_MS: u64 = 60_000;
/// Default bound on the error of a node's wall clock, in milliseconds.
pub const CLOCK_ERROR_MS: u64 = 250;
/// Default limit on open client connections from one address to one node. It is a tenth of the node's total, and many
/// programs may share an address.
pub const SOURCE_CONNECTIONS: NonZeroUsize = NonZeroUsize::new(1_000).unwrap();
/// Default limit on the number of watchers on one node.
pub const WATCHERS_MAX: usize = 10_000;
/// Default time that a watcher may leave a change unread before it is disconnected, in seconds.
pub const WATCHER_PATIENCE_S: u64 = 30;
/// Default interval between checkpoints of a watch, in milliseconds.
pub const CHECKPOINT_MS: u64 = 1_000;
/// Minimum interval between checkpoints of a watch, in milliseconds.
pub const CHECKPOINT_MS_MIN: u64 = 100;
/// Maximum interval between checkpoints of a watch, in milliseconds.
pub const CHECKPOINT_MS_MAX: u64 = 60_000;
/// Maximum number of types, and of relationship filters, in one watch.
pub const WATCH_FILTERS_MAX: usize = 100;
/// Maximum size of a watch message, in bytes. A change is sent as one message, however many rows its filter removed.
pub const EVENT_BYTES_MAX: usize = 256 * 1_024 * 1_024;
/// Maximum number of certificate authorities trusted at the same time: the current one and its predecessor.
pub const AUTHORITIES_MAX: usize = 2;
/// Maximum number of keys that have ever signed audit log heads. Retired keys stay listed permanently.
pub const SIGNING_KEYS_MAX: usize = 1_000;
/// The highest risk score.
pub const RISK_SCORE_MAX: u32 = 100;
/// Maximum number of other audit logs for which a cluster witnesses the latest head.
pub const WITNESSED_LOGS_MAX: usize = 100;
/// Maximum length of an audit log name, in bytes.
pub const LOG_NAME_BYTES_MAX: usize = 256;
/// Maximum number of outstanding join tokens.
pub const JOIN_TOKENS_MAX: usize = 100;
/// Maximum lifetime of a join token, in milliseconds (7 days).
pub const JOIN_TOKEN_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Maximum number of subjects, reviewers or approval rules in one part of an entitlement.
pub const ENTITLEMENT_ENTRIES_MAX: usize = 100;
/// Maximum number of approval steps.
pub const REVIEW_STEPS_MAX: usize = 10;
/// Maximum time that one request holds a role, including renewals, in milliseconds (366 days).
pub const ELEVATION_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1_000;
/// Maximum duration of emergency access, which has no prior review, in milliseconds (4 hours).
pub const EMERGENCY_MS_MAX: u64 = 4 * 60 * 60 * 1_000;
/// Maximum number of direct and nested group memberships resolved for one subject in requests and reviews.
pub const MEMBERSHIPS_MAX: usize = 10_000;
/// Maximum number of tags on a grant.
pub const TAGS_MAX: usize = 20;
/// Maximum number of route rules in a tenant.
pub const ROUTES_MAX: usize = 1_000;
/// Maximum number of methods in a route rule.
pub const ROUTE_METHODS_MAX: usize = 16;
/// Maximum length of a route rule's path template and of its resource template, in bytes.
pub const ROUTE_TEMPLATE_BYTES_MAX: usize = 1_024;
/// Maximum length of a path that route rules are matched against, in bytes.
pub const ROUTED_PATH_BYTES_MAX: usize = 8_192;
/// Maximum number of separation-of-duty rules in a tenant.
pub const SEPARATIONS_MAX: usize = 100;
/// Maximum number of roles in one separation-of-duty rule.
pub const SEPARATED_ROLES_MAX: usize = 100;
/// Maximum number of open access reviews in a tenant.
pub const OPEN_ACCESS_REVIEWS_MAX: usize = 100;
/// Maximum number of grants in one access review. Beyond this, the review's filter must be narrowed.
pub const REVIEWED_GRANTS_MAX: usize = 10_000;
/// Maximum time that an access review stays open, in milliseconds (366 days).
pub const ACCESS_REVIEW_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1_000;
/// Maximum number of rows from which one command removes the name of an erased subject.
pub const ERASED_ROWS_MAX: usize = 1_000;
/// Maximum number of webhooks in a tenant.
pub const WEBHOOKS_MAX: usize = 50;
/// Maximum length of a webhook URL, in bytes.
pub const WEBHOOK_URL_BYTES_MAX: usize = 2 * 1_024;
/// Maximum number of dead letters retained for a webhook. The oldest is evicted first.
pub const DEAD_LETTERS_MAX: usize = 1_000;
/// Maximum size of a webhook request body, in bytes. An event that would be larger is delivered without its object.
pub const WEBHOOK_BODY_BYTES_MAX: usize = 256 * 1_024;
/// Default number of delivery attempts before an event becomes a dead letter.
pub const WEBHOOK_ATTEMPTS: u32 = 12;
