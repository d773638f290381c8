//! The state changes that commands produce.

pub(crate) mod description;

use portcullis_lease::Configuration;
use portcullis_model::{
    Alert, ClusterId, Deactivation, DeadLetter, EventPlace, Grant, IdempotencyKey, Lock, LockId, LockTarget, NodeId,
    Object, Quotas, Region, Relationship, Revision, Risk, Role, RoleId, Route, RouteId, SigningKeys, Subject, Tenant,
    TenantId, Timestamp, Trust, Tuple, Webhook, WebhookId, WebhookProgress, WitnessedHead,
};
use serde::{Deserialize, Serialize};

use crate::elevation::Put;
use crate::{Outcome, Refusal};

/// One change to the state. A command's effects are applied atomically and in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Sets the cluster id.
    Cluster(ClusterId),
    /// Sets the active cluster version.
    ActiveVersion(u32),
    /// Admits a node.
    AdmitNode(NodeId),
    /// Retires a node id.
    RetireNode(NodeId),
    /// Creates a tenant.
    PutTenant(Tenant),
    /// Deletes a tenant and all its data except change records.
    DropTenant(TenantId),
    /// Creates or replaces a role.
    PutRole {
        /// The tenant.
        tenant: TenantId,
        /// The whole role.
        role: Role,
    },
    /// Deletes a role.
    DeleteRole {
        /// The tenant.
        tenant: TenantId,
        /// The role.
        role: RoleId,
    },
    /// Creates or updates a grant. Ended grants are kept as history.
    PutGrant {
        /// The tenant.
        tenant: TenantId,
        /// The whole grant.
        grant: Box<Grant>,
    },
    /// Writes a relationship.
    PutRelationship {
        /// The tenant.
        tenant: TenantId,
        /// The relationship.
        relationship: Relationship,
    },
    /// Deletes a relationship.
    DeleteRelationship {
        /// The tenant.
        tenant: TenantId,
        /// The relationship.
        relationship: Relationship,
    },
    /// Stores the command's outcome under its idempotency key.
    Remember {
        /// The tenant.
        tenant: TenantId,
        /// The caller.
        caller: Subject,
        /// The idempotency key.
        key: IdempotencyKey,
        /// The idempotency record.
        idempotency_record: Box<IdempotencyRecord>,
    },
    /// Evicts an expired or excess idempotency record.
    Forget {
        /// The tenant.
        tenant: TenantId,
        /// The caller.
        caller: Subject,
        /// The idempotency key.
        key: IdempotencyKey,
        /// The revision of the record.
        revision: Revision,
    },
    /// Sets the lease configuration.
    Leases(Box<Configuration>),
    /// Sets the start of history: versions replaced at or before this revision are removed.
    HistoryFloor(Revision),
    /// Writes a relationship with a caveat or expiration.
    PutTuple {
        /// The tenant.
        tenant: TenantId,
        /// The tuple.
        tuple: Box<Tuple>,
    },
    /// Creates or replaces a tenant's schema.
    PutSchema {
        /// The tenant.
        tenant: TenantId,
        /// The schema.
        schema: Box<StoredSchema>,
    },
    /// Sets the trusted certificate authorities and the join tokens.
    Trust(Box<Trust>),
    /// Records that a caller lost a right at this revision, which invalidates earlier authorization results.
    RightsReduced(Revision),
    /// Sets a tenant's quotas.
    PutQuotas {
        /// The tenant.
        tenant: TenantId,
        /// All of the tenant's quotas.
        quotas: Quotas,
    },
    /// Invalidates a caller's credentials issued before a given time.
    PutNotBefore {
        /// The subject.
        subject: Object,
        /// The time.
        time: Timestamp,
    },
    /// Changes elevation state, such as an entitlement, a request or a grant's constraints.
    Elevation {
        /// The tenant.
        tenant: TenantId,
        /// The change.
        put: Put,
    },
    /// Creates a lock.
    PutLock {
        /// The tenant.
        tenant: TenantId,
        /// The whole lock.
        lock: Box<Lock>,
    },
    /// Deletes a lock.
    DeleteLock {
        /// The tenant.
        tenant: TenantId,
        /// The lock.
        id: LockId,
        /// The lock's target.
        target: LockTarget,
    },
    /// Changes a webhook or its delivery progress.
    Webhook {
        /// The tenant.
        tenant: TenantId,
        /// The webhook.
        id: WebhookId,
        /// The change.
        effect: WebhookEffect,
    },
    /// Sets the keys that sign audit log heads.
    SigningKeys(Box<SigningKeys>),
    /// Replaces a subject with a pseudonym in stored history.
    EraseSubject {
        /// The subject.
        subject: Object,
        /// The keys of the rows to rewrite.
        rows: Vec<Vec<u8>>,
        /// Whether to also delete the data that identifies the subject in the audit log.
        last: bool,
    },
    /// Records an alert. It is stored only in the change record and does not change the state.
    Alert {
        /// The tenant.
        tenant: TenantId,
        /// The alert.
        alert: Box<Alert>,
    },
    /// Stores the latest witnessed head of another log.
    WitnessHead(Box<WitnessedHead>),
    /// Sets a subject's risk score.
    PutRisk {
        /// The tenant.
        tenant: TenantId,
        /// The subject and its score.
        risk: Box<Risk>,
    },
    /// Clears a subject's risk score.
    DeleteRisk {
        /// The tenant.
        tenant: TenantId,
        /// The subject.
        subject: Object,
    },
    /// Records that access in a tenant may have been reduced at this revision, which invalidates earlier
    /// privilege-escalation checks.
    HoldingsReduced(TenantId, Revision),
    /// The regions in which the leader should be, best first.
    LeaderPreference(Vec<Region>),
    /// Deactivates a subject.
    PutDeactivation {
        /// The tenant.
        tenant: TenantId,
        /// The deactivation.
        deactivation: Box<Deactivation>,
    },
    /// Lifts a subject's deactivation.
    DeleteDeactivation {
        /// The tenant.
        tenant: TenantId,
        /// The subject.
        subject: Object,
    },
    /// Records the progress of a tenant's import.
    Import {
        /// The tenant.
        tenant: TenantId,
        /// The progress.
        progress: Box<crate::import::Progress>,
    },
    /// Deletes the change records up to a revision.
    PruneChanges {
        /// The last revision to prune.
        upto: Revision,
        /// The records that are not deleted.
        kept: Vec<Revision>,
    },
    /// Creates or replaces a route rule.
    PutRoute {
        /// The tenant.
        tenant: TenantId,
        /// The whole rule.
        route: Box<Route>,
    },
    /// Deletes a route rule.
    DeleteRoute {
        /// The tenant.
        tenant: TenantId,
        /// The rule.
        id: RouteId,
    },
    /// Changes a record about an identity provider. No check reads these.
    Idp {
        /// The tenant.
        tenant: TenantId,
        /// The change.
        put: crate::idp::Put,
    },
    /// Sets the history retention of leaders that have no setting of their own.
    HistoryRetention {
        /// The retention.
        seconds: u64,
    },
}

impl Effect {
    /// Returns the effect that writes a tuple.
    pub fn put(tenant: TenantId, tuple: Tuple) -> Self {
        if tuple.qualifier.is_none() {
            Self::PutRelationship { tenant, relationship: tuple.relationship }
        } else {
            Self::PutTuple { tenant, tuple: Box::new(tuple) }
        }
    }

    /// Returns an effect on a webhook.
    pub fn webhook(tenant: &TenantId, id: &WebhookId, effect: WebhookEffect) -> Self {
        Self::Webhook { tenant: tenant.clone(), id: id.clone(), effect }
    }
}

/// A change to a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookEffect {
    /// Creates or replaces the webhook.
    Put(Box<Webhook>),
    /// Deletes the webhook, its progress and its dead letters.
    Delete,
    /// Records delivery progress.
    Told(WebhookProgress),
    /// Stores a dead letter, or marks it for redelivery.
    PutLetter(Box<DeadLetter>),
    /// Removes a dead letter that was delivered or evicted.
    DeleteLetter(EventPlace),
    /// Records that the events of the grants created in a range of revisions may have been discarded. The first range of a
    /// webhook begins at 0 and covers what was discarded before it. Each later one is a single revision.
    Discarded {
        /// The first revision.
        first: Revision,
        /// The last revision.
        last: Revision,
    },
}

/// A version of a tenant's schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// Its text, as it was written.
    pub text: String,
    /// The revision at which it was written, which is its version.
    pub written: Revision,
}

/// An idempotency record: the outcome of an earlier call, kept so that a retry is not applied again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// SHA-256 of the request.
    pub digest: [u8; 32],
    /// The revision at which the call was applied or refused.
    pub revision: Revision,
    /// The leader's timestamp.
    pub at: Timestamp,
    /// The result.
    pub result: Result<Outcome, Refusal>,
}
