//! Reasons that concern callers, elevation, integrations and the audit log.

reasons! {
    "Authentication and rights" {
        UNAUTHENTICATED: Unauthenticated,
            "The credential is missing or invalid. The message says why.",
            "Present an API key from `key create`, a token from a trusted issuer, or a client certificate.";
        ISSUER_KEYS_UNAVAILABLE: Unavailable,
            "The node cannot fetch the keys that it needs to verify the token.",
            "Retry at another node, and check that this one reaches the issuer.";
        TOO_MANY_FAILURES: ResourceExhausted,
            "The credential is invalid, and the caller's address has failed to authenticate too often.",
            "Correct it, and retry after the delay in `RetryInfo`.";
        PERMISSION_DENIED: PermissionDenied,
            "The caller or its API key lacks a right, or the caller is locked. The message says which.",
            "Grant a role with that right on `tenant:TENANT` in the tenant `system`, or end the lock.";
        RIGHTS_CHANGED: FailedPrecondition,
            "A right, or access in the tenant of a grant, was revoked from some subject after the write was \
             authorized.",
            "None: the node authorizes the write again and retries it.";
        RIGHTS_CHANGING: Unavailable,
            "Concurrent changes invalidated every attempt to verify the caller's own access, or the data that the \
             write relies on. Nothing was changed.",
            "Retry. For a caller with `escalate`, the permissions that it holds itself are not checked.";
        OWN_RESTRICTION: PermissionDenied,
            "The caller would lift or weaken a restriction on itself.",
            "Ask another administrator.";
        LAST_ADMINISTRATOR: FailedPrecondition,
            "The cluster would be left without an administrator.",
            "First grant a non-expiring `admin` on `tenant:system` to another subject, and create a key for it.";
        NOT_BEFORE_AHEAD: InvalidArgument,
            "The not-before time is in the future, so it would also invalidate newly issued credentials.",
            "Give an earlier time, or omit it.";
        ROLE_BUILT_IN: FailedPrecondition,
            "The built-in roles of `system` cannot be changed.",
            "Create another role.";
        SCHEMA_OF_SYSTEM: InvalidArgument,
            "The tenant `system` uses only grants, and cannot have a schema.",
            "Write the schema to another tenant.";
        API_KEY_NOT_FOUND: NotFound,
            "The key or its secret never existed, or it has no valid secret to rotate.",
            "Use a key ID from `key list`.";
        TOO_MANY_SECRETS: FailedPrecondition,
            "The key already has two valid secrets.",
            "Revoke the older one first.";
    }
    "Elevation" {
        ENTITLEMENT_NOT_FOUND: NotFound,
            "The entitlement does not exist.",
            "See `entitlement list`.";
        ENTITLEMENT_EXISTS: AlreadyExists,
            "The entitlement already exists.",
            "Update it, or choose another ID.";
        ENTITLEMENT_CHANGED: FailedPrecondition,
            "The entitlement has changed since the request was made. A pending request is cancelled instead.",
            "Make a new request.";
        ENTITLEMENT_INVALID: InvalidArgument,
            "The entitlement is inconsistent.",
            "Fix the problem that the message names.";
        CONDITION_INVALID: InvalidArgument,
            "A condition of the entitlement is not a valid Boolean expression.",
            "Correct it; [Elevation](../govern/elevation.md#conditions) lists the available variables.";
        NOT_ENTITLED: PermissionDenied,
            "The recipient is not eligible for the entitlement.",
            "See `entitlement list --for SUBJECT`.";
        SCOPE_TOO_WIDE: InvalidArgument,
            "The requested scope is outside the entitlement's scope.",
            "Request that scope or one below it.";
        DURATION_OUT_OF_RANGE: InvalidArgument,
            "The duration is shorter or longer than the entitlement allows.",
            "Use a duration in the range that the message gives.";
        START_OUT_OF_RANGE: InvalidArgument,
            "The start time is in the past, or too far in the future.",
            "Give another time, or omit it to start immediately.";
        REASON_REQUIRED: InvalidArgument,
            "The entitlement requires a reason.",
            "Pass `--reason`.";
        TICKET_REQUIRED: InvalidArgument,
            "The entitlement requires a ticket that matches a pattern.",
            "Pass `--ticket`.";
        REQUIREMENT_NOT_MET: FailedPrecondition,
            "A condition of the entitlement is false, or cannot be evaluated.",
            "Sign in as the condition requires, or change the request to satisfy it.";
        COOLING_DOWN: FailedPrecondition,
            "The subject held the role too recently.",
            "Retry after the time in the message.";
        HOLDERS_FULL: ResourceExhausted,
            "The entitlement has reached its limit of concurrent holders.",
            "Wait until one of their grants ends.";
        SCHEDULE_CLOSED: FailedPrecondition,
            "The time is outside the entitlement's schedule.",
            "Request a time within the schedule.";
        USE_NOT_REVIEWED: FailedPrecondition,
            "An earlier emergency access has not been reviewed.",
            "Have it reviewed.";
        NO_REVIEWERS: FailedPrecondition,
            "The entitlement has no reviewers, and its condition for automatic approval is false.",
            "Change the request to satisfy the condition.";
        TOO_MANY_GROUPS: ResourceExhausted,
            "A requested scope has over 10,000 ancestors.",
            "Reduce their number.";
        REQUEST_NOT_FOUND: NotFound,
            "The request does not exist, or the caller may not see it.",
            "See `request list`.";
        REQUEST_EXISTS: AlreadyExists,
            "A request or a grant already has this ID.",
            "Choose another ID, or omit it.";
        REQUEST_CLOSED: FailedPrecondition,
            "The request was already decided, withdrawn or cancelled.",
            "None: this is final.";
        REQUEST_EXPIRED: FailedPrecondition,
            "The request was not decided in time.",
            "Make a new request.";
        PERMISSIONS_CHANGED: FailedPrecondition,
            "The role's permissions are not those of the approval's digest.",
            "Read the request again, and decide on its present permissions.";
        REQUEST_DIFFERS: FailedPrecondition,
            "An internal command is out of date for this request.",
            "None: the node retries the write.";
        OWN_REQUEST: PermissionDenied,
            "The reviewer is the requester or the recipient.",
            "Ask another reviewer.";
        REVIEWED_ALREADY: FailedPrecondition,
            "The reviewer has already reviewed this request or, under a strict entitlement, the caller has approved \
             it in another name.",
            "Ask another reviewer.";
        NOT_REVIEWED: FailedPrecondition,
            "The caller has no review of this request to retract.",
            "See `request get`.";
        NOT_REVIEWER: PermissionDenied,
            "The caller is not a reviewer for this step of the request, or for this access review.",
            "Ask one of the reviewers that the message names.";
        NOT_REQUESTER: PermissionDenied,
            "Only the requester can withdraw a request.",
            "Ask an administrator to cancel it.";
        GRANT_ENDED: FailedPrecondition,
            "The grant has ended, and cannot be restored.",
            "Make a new request, or omit the grant from the review.";
        NOT_HOLDER: PermissionDenied,
            "Only the holder of the grant can do this.",
            "Use `revoke` to end another subject's grant.";
        RENEWAL_PENDING: FailedPrecondition,
            "An earlier renewal of the grant is awaiting review.",
            "Wait for it, or withdraw it.";
        RENEWED_OUT: FailedPrecondition,
            "The grant has reached its maximum duration.",
            "Make a new request.";
        NO_SUCH_TERM: FailedPrecondition,
            "The grant's constraints do not allow renewing it, keeping it alive, consuming it or approving its use. \
             The message says why.",
            "None.";
        ROLE_ELEVATED_ONLY: FailedPrecondition,
            "The role, or one that it inherits, is available only through an approved request.",
            "Create an entitlement for it. Mark inheriting roles `--elevated-only` too.";
    }
    "Separation of duty and external subjects" {
        SEPARATION_NOT_FOUND: NotFound,
            "The separation of duty does not exist.",
            "See `sod list`.";
        SEPARATION_EXISTS: AlreadyExists,
            "The separation already exists.",
            "Delete it first, or choose another ID.";
        SEPARATION_INVALID: InvalidArgument,
            "The separation allows all of its roles, or none.",
            "List at least two roles, and allow at least one but not all.";
        ROLES_SEPARATED: FailedPrecondition,
            "A subject has, or would have, more roles than a separation allows.",
            "Revoke one of the conflicting grants first.";
        NOT_FOR_GROUPS: InvalidArgument,
            "A role under a separation cannot be granted to a group.",
            "Grant it to each subject individually.";
        EXTERNAL_NOT_FOUND: NotFound,
            "The subject is not registered as external.",
            "See `external list`.";
        EXTERNAL_EXISTS: AlreadyExists,
            "The subject is already registered as external.",
            "Extend its contract, or remove it first.";
        SPONSOR_INVALID: InvalidArgument,
            "The sponsor is the subject itself or is external, or the subject sponsors others.",
            "Name an internal sponsor, or first reassign the sponsored subjects.";
        CONTRACT_ENDED: FailedPrecondition,
            "The external subject's contract has ended, or ends before the grant starts.",
            "Extend the contract first.";
    }
    "Access reviews" {
        ACCESS_REVIEW_NOT_FOUND: NotFound,
            "The access review does not exist.",
            "See `access-review list`.";
        ACCESS_REVIEW_EXISTS: AlreadyExists,
            "An access review already has this ID.",
            "Choose another ID, or omit it.";
        ACCESS_REVIEW_CLOSED: FailedPrecondition,
            "The access review was completed or cancelled.",
            "Create a new one.";
        ACCESS_REVIEW_DUE: FailedPrecondition,
            "The due time has passed. The access review accepts no more decisions, and completes automatically.",
            "Create a new one.";
        REVIEWERS_INVALID: InvalidArgument,
            "The access review has no reviewers, more than 100, or a wildcard.",
            "Name subjects or groups.";
        DUE_OUT_OF_RANGE: InvalidArgument,
            "The due time is in the past, or more than 366 days away.",
            "Give another time.";
        NOTHING_TO_REVIEW: FailedPrecondition,
            "No live grant matches the access review's filter.",
            "Correct the role, scope or subject.";
        OWN_GRANT: PermissionDenied,
            "A reviewer cannot decide on its own grant.",
            "Ask another reviewer.";
        GRANT_NOT_REVIEWED: NotFound,
            "The access review does not include the grant, which may have been created later.",
            "See `access-review get`.";
        DECIDED_ALREADY: FailedPrecondition,
            "A reviewer has already decided on the grant. A certified grant can still be revoked.",
            "None.";
    }
    "Webhooks" {
        WEBHOOK_EXISTS: AlreadyExists,
            "The tenant already has a webhook with this ID.",
            "Choose another ID, or delete it first.";
        WEBHOOK_NOT_FOUND: NotFound,
            "The webhook does not exist.",
            "See `webhook list`.";
        WEBHOOK_URL_FORBIDDEN: InvalidArgument,
            "The address is forbidden, or requires TLS; see \
             [Webhooks](../integrate/webhooks.md#destination-restrictions).",
            "Use another URL, or set `--webhook-allow` on all nodes.";
        DEAD_LETTER_NOT_FOUND: NotFound,
            "The webhook has no dead letter for this revision, or no longer retains it.",
            "Use a revision from `webhook dead-letters`.";
    }
    "Identity providers",
    "[SCIM](../integrate/identity-providers.md#scim) and [Shared Signals](../integrate/identity-providers.md#shared-signals) report errors in the formats \
     of their own standards." {
        PROVIDER_OF_SYSTEM: InvalidArgument,
            "`system` cannot have an identity provider.",
            "Select another tenant.";
        SCIM_DISABLED: FailedPrecondition,
            "SCIM is not enabled in the tenant.",
            "Run `scim enable`.";
        SCIM_RESOURCE_NOT_FOUND: NotFound,
            "No user or group has this ID.",
            "List them to find it.";
        SCIM_NAME_TAKEN: AlreadyExists,
            "Another user or group has this name, ignoring case.",
            "Rename or delete that one.";
        SCIM_USER_INACTIVE: FailedPrecondition,
            "The subject cannot be reactivated while it is inactive in the identity provider.",
            "Reactivate it there, or run `scim disable`.";
        CONCURRENT_CHANGE: FailedPrecondition,
            "Other requests kept changing the user, group or transmitter.",
            "Retry.";
        TRANSMITTER_NOT_FOUND: NotFound,
            "The transmitter does not exist.",
            "See `transmitter list`.";
        SIGNAL_INVALID: InvalidArgument,
            "A security event has a wrong signature, issuer, audience or form.",
            "Correct the transmitter or its stream.";
        SIGNAL_TOO_OLD: InvalidArgument,
            "A security event was issued more than 30 days ago.",
            "Send a new one.";
        SIGNAL_KEYS_UNAVAILABLE: Unavailable,
            "The node cannot fetch the transmitter's keys.",
            "Retry, and check that nodes reach the URL.";
    }
    "Targets of brokers" {
        TARGET_NOT_FOUND: NotFound,
            "No broker has reported this target.",
            "See `target list`.";
    }
    "Audit log" {
        LEAF_NOT_FOUND: NotFound,
            "The audit log has no leaf with this index. The message gives its size.",
            "Use a smaller index.";
        LEAVES_PRUNED: OutOfRange,
            "The leaves have been [pruned](../govern/audit.md#pruning). The message gives the first that remains.",
            "Read the export that was made of them, or start later.";
        NOT_PRUNABLE: FailedPrecondition,
            "The export does not cover the leaves to prune, or their change records are still kept.",
            "Do what the message says.";
        TREE_SMALLER: OutOfRange,
            "The audit log has not reached this size.",
            "Use a smaller size.";
        SUBJECT_IN_USE: FailedPrecondition,
            "The subject to erase is still in use. The message lists the uses, and how to remove each.",
            "Remove them first; `offboard --all-tenants` removes most.";
        WITNESSED_HEAD_MOVED: FailedPrecondition,
            "The consistency proof for another cluster's log does not start at the last witnessed head. The message \
             gives that head's size.",
            "Provide a proof from that size.";
        WITNESSED_KEY_MISSING: FailedPrecondition,
            "The last witnessed head of another cluster's log is signed by a key that was not provided.",
            "If the key was rotated, provide the earlier keys too.";
        LOG_FORKED: FailedPrecondition,
            "Another cluster's log presents a head that contradicts the witnessed one.",
            "Investigate who rewrote the log.";
    }
}
