//! Reasons that concern tenants, their data, and reading and writing it.

reasons! {
    "Tenants, roles and grants" {
        TENANT_NOT_FOUND: NotFound,
            "The tenant does not exist.",
            "Create it, or select another with `--tenant`.";
        TENANT_EXISTS: AlreadyExists,
            "The tenant already exists, or the target of an import is not empty.",
            "Use it, or import under another name.";
        TENANT_IMPORTING: FailedPrecondition,
            "The tenant's [import](../operate/tenants.md#exporting-and-importing) is incomplete, so it answers no check and accepts no \
             other write.",
            "Wait for the import, repeat it, or discard it with `tenant delete`.";
        IMPORT_OUT_OF_STEP: FailedPrecondition,
            "The records do not continue the tenant's import, or it was discarded.",
            "Repeat `tenant import`.";
        IMPORT_INVALID: InvalidArgument,
            "An imported record is repeated, out of order or contradicts another. The message gives its number.",
            "Discard the import with `tenant delete`, and correct the file.";
        TENANT_NOT_SYSTEM: InvalidArgument,
            "A cluster or tenant management command was issued outside the tenant `system`.",
            "None: the APIs always issue these commands in `system`.";
        TENANT_BUILT_IN: FailedPrecondition,
            "`default` and `system` cannot be deleted.",
            "Delete their contents instead.";
        ROLE_NOT_FOUND: NotFound,
            "The role does not exist.",
            "Create it first.";
        ROLE_EXISTS: AlreadyExists,
            "The role already exists.",
            "Update it, or choose another ID.";
        NOT_IN_ROLE: FailedPrecondition,
            "An edit removes a permission or an inherited role that the role does not list directly.",
            "Check the spelling, or edit the role that lists it.";
        ROLE_IN_USE: FailedPrecondition,
            "Live grants or other roles use the role.",
            "Revoke its grants, or update the roles that inherit it.";
        INHERITANCE_CYCLE: InvalidArgument,
            "The role would inherit itself. The message shows the cycle.",
            "Remove one step of the cycle.";
        INHERITANCE_TOO_DEEP: ResourceExhausted,
            "The chain of inherited roles is too long.",
            "Flatten it.";
        GRANT_NOT_FOUND: NotFound,
            "The grant never existed.",
            "See `grants list`.";
        GRANT_EXISTS: AlreadyExists,
            "The ID is taken, possibly by a grant that has ended.",
            "Choose another ID, or omit it.";
        GRANT_DIFFERS: FailedPrecondition,
            "An internal command is out of date for this grant.",
            "None: the leader proposes it again.";
        ENDS_BEFORE_START: InvalidArgument,
            "The grant would end before it starts.",
            "Give a later end time.";
        ENDS_IN_THE_PAST: InvalidArgument,
            "The end time of the grant or lock has passed.",
            "Give a later end time.";
    }
    "Locks and risk scores" {
        LOCK_NOT_FOUND: NotFound,
            "The lock does not exist or has expired.",
            "See `lock list`.";
        LOCKED: FailedPrecondition,
            "A lock covers a requester, an approver, the holder or recipient of the role, or its scope; or one of those \
             subjects is deactivated.",
            "Wait until the lock ends, or reactivate the subject. Callers with `read` can see which lock applies.";
        DEACTIVATION_NOT_FOUND: NotFound,
            "The subject is not deactivated.",
            "See `deactivation list`.";
        LOCK_EXISTS: AlreadyExists,
            "A lock already has this ID.",
            "Choose another ID, or omit it.";
        TOO_MANY_LOCKS: ResourceExhausted,
            "The tenant has reached its limit of locks.",
            "Remove one, or lock a group or a parent scope instead.";
        ROUTE_NOT_FOUND: NotFound | PermissionDenied,
            "The route rule does not exist, no rule matches a gateway's request, or the HTTP listener has no such \
             route.",
            "See `route list`, `route test` or `/openapi.json`.";
        CONFIGURATION_CHANGED: FailedPrecondition,
            "The tenant's configuration is not the one that the change was planned against. Nothing was written.",
            "Compare the files with the tenant again, with `apply --dry-run`.";
        ROUTE_CONFLICT: FailedPrecondition,
            "Two [route rules](../integrate/gateways.md#route-rules) would have the same host, method and path.",
            "Change or delete one.";
        RISK_SCORE_NOT_FOUND: NotFound,
            "The subject has no risk score.",
            "See `risk list`.";
    }
    "Schemas and relationships" {
        SCHEMA_REQUIRED: InvalidArgument,
            "The relation, caveat or expiration requires a schema.",
            "Write one, or use `member` for groups and `parent` for scopes.";
        SCHEMA_INVALID: InvalidArgument,
            "The schema is invalid, or would lift a ban. The message names each problem.",
            "Fix the listed problems.";
        SCHEMA_IN_USE: FailedPrecondition,
            "The new schema does not allow some stored relationships or locks. The message gives examples.",
            "Delete them, or allow them in the schema.";
        LOCK_ON_GRANTS: FailedPrecondition,
            "A lock targets a userset that the schema computes from `granted`.",
            "Lock a relation, a subject or an object instead.";
        WOULD_LIFT_LOCK: FailedPrecondition,
            "Deleting the object, or dropping the container from the schema, could free others from a lock.",
            "Delete the contents first, and remove the lock last, or lock by name what must stay covered. The message names a relationship through which the lock applies.";
        SCHEMA_NOT_FOUND: NotFound,
            "The tenant has no schema.",
            "Write one with `schema write`.";
        STORE_NOT_FOUND: FailedPrecondition,
            "The tenant is not an [OpenFGA store](../integrate/openfga.md), so it cannot have a model.",
            "Create a store through OpenFGA's API.";
        SCHEMA_OF_STORE: FailedPrecondition,
            "The schema of an OpenFGA store is its newest model.",
            "Write a model through OpenFGA's API.";
        MODEL_NOT_FOUND: NotFound,
            "The OpenFGA store lacks the model.",
            "List its models, or write one.";
        MODEL_EXISTS: AlreadyExists,
            "An import chose the ID of an existing model.",
            "None: the model is there.";
        TUPLE_NOT_FOUND: NotFound,
            "OpenFGA's `Write` deletes a tuple that does not exist.",
            "Set `on_missing` to `ignore`.";
        CONDITION_DIFFERS: FailedPrecondition,
            "OpenFGA's `Write` repeats a tuple with another condition.",
            "Delete the tuple first.";
        CONTEXT_MISSING: InvalidArgument,
            "A call to OpenFGA's API lacks a parameter of a condition.",
            "Add it to the context.";
        TYPE_NOT_FOUND: FailedPrecondition,
            "The schema has no such definition. If a strict lookup finds no schema, the metadata `schema` is `missing`.",
            "Correct the type, or add a definition.";
        RELATION_NOT_FOUND: FailedPrecondition,
            "The definition has no such relation.",
            "Correct the name, or add the relation.";
        NOT_A_RELATION: InvalidArgument,
            "The name is a permission, which is computed and cannot be written.",
            "Write a relation from which it is computed.";
        SUBJECT_NOT_ALLOWED: InvalidArgument,
            "The relation does not allow this subject type, or not with this caveat and expiration.",
            "Use one of the forms that the message lists.";
        CAVEAT_CONTEXT_INVALID: InvalidArgument,
            "The relationship's context does not match the caveat's parameters.",
            "Correct the context.";
        PARENT_NOT_OBJECT: InvalidArgument,
            "A parent cannot be a userset or a wildcard.",
            "Give a single object.";
        RELATIONSHIP_EXISTS: AlreadyExists,
            "The relationship already exists.",
            "Use `touch` if that is acceptable.";
    }
    "Writes" {
        PRECONDITION_FAILED: FailedPrecondition,
            "A precondition of the write does not hold, or a [guard](../start/consistency.md#guarded-writes) does not allow.",
            "Read the current state before retrying.";
        TOO_MANY: ResourceExhausted,
            "The call exceeds a limit on the number of items, or the cluster has 1,000 shards.",
            "Split it, or delete a shard.";
        FILTER_TOO_WIDE: ResourceExhausted,
            "The filter, relation or object has more items than one call may revoke or delete.",
            "Narrow the filter, or delete in steps with `delete-by --partial`.";
        IDEMPOTENCY_KEY_REUSED: InvalidArgument,
            "The key was used for a different request.",
            "Use a new key for each new request.";
        ACK_TOO_EARLY: InvalidArgument,
            "`ack = quorum` was set on a write that may remove access. This includes adding to an excluded relation, \
             or bringing a subject or object under a lock.",
            "Omit `ack`.";
        OUTCOME_UNKNOWN: Unavailable,
            "The write may have been applied. Without an idempotency key, the error carries `grpc-retry-pushback-ms: \
             -1`, which stops automatic retries. The Rust client reports this if any of its attempts may have been \
             applied.",
            "Retry with the same idempotency key. Without one, read the state first.";
        TOO_MANY_PENDING: ResourceExhausted,
            "More than 10,000 entries are waiting to become visible, and the write adds data. Revocations are still \
             accepted.",
            "Find the lagging lease holder in `cluster status` and the leader's log.";
        DISK_RESERVE: ResourceExhausted,
            "A voter's disk is nearly full, and the write adds data. Revocations are still accepted.",
            "Free disk space.";
        CLOCK_DEVIATES: Unavailable,
            "The write depends on the current time, which is unconfirmed or earlier than the time in the log. \
             Nothing was changed.",
            "Retry; see [Time](../operate/time.md).";
        INVARIANT_BROKEN: Internal,
            "The command has a defect, and changed nothing.",
            "Report a bug, and see the [runbook](../runbook.md#invariant_broken).";
        ENTRY_SKIPPED: FailedPrecondition,
            "The request with this idempotency key stopped the cluster, and [was \
             skipped](../runbook.md#every-node-exits-at-each-start).",
            "Do not send it again until the defect is fixed.";
        UNEXPECTED_OUTCOME: Internal,
            "The write was applied, but returned an outcome of the wrong type.",
            "Report a bug.";
    }
    "Checks and lookups" {
        CLUSTER_SPLIT: Unavailable,
            "The node has found another cluster with the same data among its peers, and serves nothing.",
            "Retry on another node. An operator must [choose one cluster](../operate/recovery.md#two-clusters).";
        NOT_FRESH: Unavailable,
            "The node cannot prove that its state is fresh. A node that has been cut off for longer than a lease \
             says so at once.",
            "Retry, possibly on another node, or explicitly request weaker consistency.";
        ANSWER_CHANGING: Unavailable,
            "The deadline passed while the decision or a guard depended on a pending write, an expiring grant or an unconfirmed \
             time. In a lookup: access to a result was revoked, or the node's lease expired, before the result was \
             sent.",
            "Retry with a longer deadline. A lookup can resume from its last cursor.";
        CURSOR_INVALID: InvalidArgument,
            "The cursor is malformed, or belongs to another lookup.",
            "Use a cursor from an earlier response to the same request.";
        TOKEN_OF_OTHER_GROUP: InvalidArgument,
            "The consistency token is from another [shard](../operate/shards.md#calls), or from an unknown Raft \
             group.",
            "Use a token that this cluster returned for the same tenant.";
        PERMISSION_NOT_FOUND: FailedPrecondition,
            "The permission is neither in the schema nor named by a role.",
            "Correct the name, or add it.";
        CONTEXTUAL_RELATIONSHIP_INVALID: InvalidArgument,
            "The tenant could not store one of the [contextual relationships](../model/relationships.md#contextual-relationships).",
            "Correct the relationship or the schema.";
        CAVEAT_EVALUATION_FAILED: InvalidArgument,
            "A caveat cannot be evaluated with the given context. The message says why.",
            "Correct the context or the schema.";
        EXCLUSION_CYCLE: FailedPrecondition,
            "The decision depends on a cycle of relationships through an exclusion.",
            "Delete a relationship in the cycle.";
        DEPTH_EXCEEDED: ResourceExhausted,
            "A chain of groups or scopes is too long.",
            "Flatten it.";
        VISITED_EXCEEDED: ResourceExhausted,
            "The check would visit too many tuples or expressions.",
            "Reduce the number of groups or grants on its path, or simplify the permission.";
        NESTING_EXCEEDED: ResourceExhausted,
            "Permission expressions are nested too deeply.",
            "Simplify them.";
        TRACE_TOO_LARGE: ResourceExhausted,
            "The trace of a check (`authzed.api.v1`) has too many steps, or is nested too deeply.",
            "Omit `with_tracing`, or check a part of the permission.";
    }
    "History and watches" {
        REVISION_LOST: OutOfRange,
            "The token or cursor is from the cluster that this one was [restored](../operate/recovery.md#what-changes) from, \
             and its write may be lost.",
            "Read the current state without it, and continue from the new token.";
        REVISION_NOT_RETAINED: OutOfRange,
            "The revision of a read or a watch is older than the retained history. The message gives the oldest \
             available one.",
            "Use that revision or a later one, and list the current state before watching. Raise \
             `--history-retention-s` to retain more in future.";
        TIME_NOT_OVER: OutOfRange,
            "The requested time is in the future, or the leader's clock is far behind this node's.",
            "Request an earlier time, or the current state.";
        TIME_NOT_RETAINED: OutOfRange,
            "The requested time is older than the retained history. The message gives the earliest available time.",
            "Use that time or a later one. Raise `--history-retention-s` to retain more in future.";
        TIME_NOT_SETTLED: Unavailable,
            "The node has no visible entry later than the requested time, and could not ask the leader to write one.",
            "Retry, possibly on another node, or use the revision of an earlier response.";
        ERASURE_INCOMPLETE: Unavailable,
            "An [erasure](../govern/audit.md#erasing-a-person) has renamed only some of the data of that revision.",
            "Retry. If the erasure was interrupted, repeat it; `audit tail` shows whose it was.";
        PAST_TOO_LARGE: ResourceExhausted,
            "The revision is too large to reconstruct for a check: the tenant had more than 1,000,000 roles and \
             grants.",
            "List the data at that revision.";
        PAST_TOO_LONG: ResourceExhausted,
            "More than 10,000 changes in the interval may affect who had access. The message says how far the node \
             got.",
            "Split the interval at that point.";
        CHANGES_PRUNED: OutOfRange,
            "A read needs a change record that has been [pruned](../operate/backup.md#change-retention). The message says \
             where the remaining records begin.",
            "Start there. Raise `--change-retention-s` to retain more in future.";
        HISTORY_FLOOR_OUT_OF_RANGE: FailedPrecondition,
            "An internal command tried to start the retained history at an invalid revision.",
            "None: the leader retries.";
        TOO_MANY_WATCHERS: ResourceExhausted,
            "The node has reached its limit of watchers.",
            "Watch on another node, or raise `--watchers-max`.";
        WATCHER_TOO_SLOW: ResourceExhausted,
            "The watcher left an event unread for longer than `--watcher-patience-s`. The `token` metadata of the \
             `ErrorInfo` gives its position.",
            "Resume from that token. Read faster, or narrow the filter.";
    }
}
