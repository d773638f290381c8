//! Reasons that concern the cluster and its listeners.

reasons! {
    "Cluster administration",
    "`Join` does not return the reasons `JOIN_TOKEN_…`, `NODE_ADMITTED` and `NODE_RETIRED`. It fails with \
     `CLUSTER_CHANGE_REFUSED`, and its message gives the cause and the remedy." {
        ALREADY_INITIALISED: AlreadyExists,
            "The cluster is already initialised.",
            "Use it.";
        NOT_INITIALISED: Unavailable | FailedPrecondition,
            "The cluster is not initialised.",
            "Run `cluster init` on the first node.";
        VERSION_NOT_ABOVE: FailedPrecondition,
            "The active version can only increase.",
            "None.";
        NODE_ADMITTED: FailedPrecondition,
            "A node has already joined with this ID.",
            "Remove it, and use a new ID.";
        NODE_RETIRED: FailedPrecondition,
            "The ID belonged to a removed node.",
            "Use a new ID.";
        CLUSTER_CHANGE_REFUSED: FailedPrecondition,
            "The change is not possible in the cluster's current state.",
            "See the message and `cluster status`.";
        STATE_HASH_NOT_KEPT: NotFound,
            "The node no longer retains the hash at that revision, or has not reached it.",
            "Request a recent revision.";
        LEASE_CONFIG_INVALID: InvalidArgument,
            "The lease length, an interval or the drift is out of range.",
            "Correct the value that the message names.";
        LEASE_ROSTER_INVALID: InvalidArgument | FailedPrecondition,
            "The roster is empty, or names a node that never joined or was removed.",
            "Use nodes listed by `cluster status`.";
        LEASES_CHANGED: FailedPrecondition,
            "The lease configuration changed while the leader was settling an earlier one.",
            "None: the leader retries.";
        TLS_REQUIRED: FailedPrecondition,
            "The cluster does not use TLS, so it has no join tokens or certificate authorities.",
            "Use a cluster whose nodes were started with `--tls`.";
        JOIN_TOKEN_REQUIRED: FailedPrecondition,
            "A node tried to join without a token.",
            "Pass `--join-token-file`.";
        JOIN_TOKEN_NOT_FOUND: NotFound,
            "The token is from another cluster, was revoked, or has the wrong secret.",
            "Create a new token.";
        JOIN_TOKEN_EXPIRED: FailedPrecondition,
            "The token has expired.",
            "Create a new token.";
        JOIN_TOKEN_USED: FailedPrecondition,
            "A node has already joined with the token.",
            "Create a new token.";
        JOIN_TOKEN_EXISTS: AlreadyExists,
            "The token's ID is taken.",
            "None: IDs are random.";
        JOIN_TOKEN_EXPIRY_INVALID: InvalidArgument,
            "The token would expire immediately, or after more than a week.",
            "Give another lifetime.";
        AUTHORITY_EXISTS: AlreadyExists,
            "The certificate authority (CA) is already trusted.",
            "None: the cluster generates its CAs.";
        AUTHORITY_NOT_FOUND: NotFound,
            "No trusted CA has this fingerprint.",
            "Use a fingerprint from `cluster authority list`.";
        AUTHORITY_IN_USE: FailedPrecondition,
            "The signing CA cannot be dropped, and cannot be rotated while its predecessor is trusted.",
            "Run `cluster authority rotate` or `drop` first.";
    }
    "Shards" {
        SHARD_NOT_FOUND: NotFound,
            "The [shard](../operate/shards.md) does not exist.",
            "See `shard list`.";
        SHARD_EXISTS: AlreadyExists,
            "A shard with other nodes or regions has this name.",
            "Choose another name, or delete it first.";
        SHARD_INVALID: InvalidArgument,
            "The name is invalid, the shard would have no voter, the command does not apply to this shard, or a lock \
             ID in `system` begins with `shard-block-`.",
            "See the message.";
        SHARD_MEMBERSHIP: FailedPrecondition,
            "The node does not belong to the cluster or was removed from the shard, or the shard cannot change its \
             members now.",
            "See the message and `shard status`.";
        SHARD_FORMING: FailedPrecondition,
            "The shard's creation has not finished.",
            "Start its nodes and repeat `shard create`, or delete it.";
        SHARD_NOT_EMPTY: FailedPrecondition,
            "The shard to delete has tenants, or undelivered webhook events of deleted ones.",
            "Move or delete them first, or wait for the deliveries.";
        SHARD_UNREACHABLE: Unavailable,
            "The call needs a shard or a node that this node cannot reach. A change of members may have taken \
             effect.",
            "Retry, possibly at a node of that shard; see `shard status`.";
        SHARD_UNCONFIRMED: Unavailable,
            "The write is committed in the root, but may not be in force in the shards that the `shards` metadata of \
             the `ErrorInfo` names.",
            "Repeat it with the same idempotency key until it succeeds, which for a lost shard is after its restore. To \
             stop a caller there now, [block it](../operate/shards.md#revoking-a-caller).";
        SHARD_RECOVERING: FailedPrecondition,
            "The shard does not serve again yet, or a recovered root has yet to hear from a shard.",
            "Finish the [recovery](../operate/recovery.md).";
        TENANT_MOVING: Unavailable,
            "The tenant is being handed over to another shard, which did not finish before the deadline.",
            "Retry, and see `tenant get`.";
        MOVE_UNFINISHED: FailedPrecondition,
            "The call cannot be made while a tenant is being [moved](../operate/shards.md#moving-a-tenant). A block is in force \
             in the source, but not in the destination.",
            "Wait for the move, or cancel it. Repeat a block in the destination.";
        MOVE_NOT_FOUND: FailedPrecondition,
            "The tenant has no move to cancel.",
            "See `tenant get`.";
    }
    "Backups" {
        BACKUP_NEEDS_RECIPIENT: FailedPrecondition,
            "The backup of a secured cluster must be encrypted.",
            "Give a [recipient](../operate/backup.md#encryption-and-rights).";
        BACKUP_LOCATION_MISSING: FailedPrecondition,
            "The destination of a [move](../operate/shards.md#moving-a-tenant) needs backups, and has no location for them.",
            "Give the shard a [location](../operate/backup.md#locations-of-shards).";
        BACKUP_INTERRUPTED: Unavailable,
            "The node is stopping, the cluster is still being initialised, or the caller stopped reading.",
            "Discard what was received, and start again.";
        EXPORT_INTERRUPTED: Unavailable,
            "The node is stopping, or the caller left a tenant export unread for five minutes.",
            "Discard what was received, and start again.";
        TOO_MANY_EXPORTS: ResourceExhausted,
            "The node is already streaming four tenant exports.",
            "Wait, or use another node.";
        TOO_MANY_BACKUPS: ResourceExhausted,
            "The node is already streaming two backups.",
            "Wait, or use another node.";
    }
    "Requests, overload and availability" {
        INVALID_FIELD: InvalidArgument,
            "A field is invalid, or unknown to the node. `BadRequest` names it.",
            "Correct the value.";
        NODE_TOO_OLD: FailedPrecondition,
            "The clients give this reason when a node of 0.6.0 or earlier refuses a request that sets a newer field.",
            "Upgrade all nodes first.";
        DEADLINE_EXCEEDED: DeadlineExceeded,
            "The caller's deadline passed.",
            "Retry with a longer deadline.";
        MESSAGE_TOO_LARGE: ResourceExhausted,
            "The message is larger than 4 MiB. The clients also give this reason when a proxy answers with status 413.",
            "Split the call, or raise the proxy's limit.";
        HEADERS_TOO_LARGE: ResourceExhausted,
            "The headers, including the token, exceed 16 KiB or a proxy's limit. The answer is status 431, to which the clients give this reason.",
            "Use a token with fewer groups or claims.";
        MESSAGE_LATE: DeadlineExceeded,
            "The message took longer than 30 seconds to arrive.",
            "Send it faster, or send smaller messages.";
        CONNECTION_CROWDED: ResourceExhausted,
            "The connection has too much request data in flight, or too many unread responses; see \
             [Limits](limits.md#connections).",
            "Read the responses, or use more connections.";
        ACCESS_DENIED: PermissionDenied,
            "A [gateway](../integrate/gateways.md#responses)'s user lacks the permission of the route rule, has it only \
             conditionally, or is locked.",
            "See `route test --subject`.";
        REQUEST_AMBIGUOUS: PermissionDenied,
            "An application might [read the request differently](../integrate/gateways.md#ambiguous-requests) than the route \
             rules do.",
            "See `route test`.";
        GATEWAY_NOT_AUTHORIZED: PermissionDenied,
            "The gateway's own credential is missing or invalid, or lacks `check` in the tenant.",
            "Correct the gateway's configuration; the node logs invalid credentials and missing rights.";
        GATEWAY_NOT_CONFIGURED: FailedPrecondition,
            "The node cannot verify the credentials of a gateway's users.",
            "Set `--gateway-users-file`.";
        METHOD_NOT_ALLOWED: InvalidArgument,
            "The route takes another HTTP method.",
            "Use the one in the `Allow` header.";
        MEDIA_TYPE_UNSUPPORTED: InvalidArgument,
            "The body is compressed or has another content type.",
            "Send `application/json`.";
        HOST_NOT_ALLOWED: PermissionDenied,
            "The node [serves no API](../integrate/http-api.md#browsers-and-host-names) under this host name.",
            "Set `--http-api-host`.";
        ORIGIN_NOT_ALLOWED: PermissionDenied,
            "The request comes from a web page of another site.",
            "Call from a server.";
        QUOTA_EXCEEDED: ResourceExhausted,
            "The tenant has exhausted a [quota](../operate/tenants.md#quotas). The `quota`, `most` and `tenant` \
             metadata of the `ErrorInfo` identify it.",
            "Follow the message. If waiting helps, `RetryInfo` gives the delay.";
        QUOTA_OF_SYSTEM: InvalidArgument,
            "The tenant `system` cannot have quotas.",
            "Set quotas on other tenants.";
        TENANT_CROWDED: ResourceExhausted,
            "The tenant has too many concurrent calls for this one to be \
             [scheduled](../operate/tenants.md#fair-scheduling), or the links between nodes are \
             [saturated](../operate/regions.md#revocations-before-bulk-writes). Nothing was changed.",
            "Reduce concurrency, and retry after the delay in `RetryInfo`.";
        NO_LEADER: Unavailable,
            "No leader was found in time, or the node does not belong to a cluster yet. Nothing was changed.",
            "Retry; see `cluster status`.";
        NODE_STOPPING: Unavailable,
            "The node is shutting down. For a watch, the `token` metadata of the `ErrorInfo` gives its position.",
            "Use another node. Resume a watch from that token.";
        NODE_FAILED: Unavailable,
            "The node cannot read or write its replica, or the write needs a later cluster version.",
            "Use another node, and check this node's log; or upgrade every node, if the message says so.";
        CLUSTER_MISMATCH: FailedPrecondition,
            "The `portcullis-cluster` metadata names another cluster. Nothing was changed.",
            "Use the endpoints of one cluster only.";
    }
}
