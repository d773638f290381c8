//! The state changes that commands produce.

pub(crate) mod description;

use portcullis_lease::Configuration;
use portcullis_model::{
    Alert, ClusterId, Deactivation, DeadLetter, EventPlace, Grant, IdempotencyKey, Lock, LockId, LockTarget, NodeId,
    Object, Quotas, Region, Relationship, Revision, Risk, Role, RoleId, Route, RouteId, SigningKeys, Subject, Tenant,
    TenantId, Timestamp, TrustBundle, Tuple, Webhook, WebhookId, WebhookProgress, WitnessedHead,
};
use serde::{Deserialize, Serialize};

use crate::elevation::Put;
use crate::{Outcome, Refusal};

/// One change to the state. A command's effects are applied atomically and in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    Cluster(ClusterId),
    ActiveVersion(u32),
    AdmitNode(NodeId),
    RetireNode(NodeId),
    PutTenant(Tenant),
    /// Deletes a tenant and all its data except change records.
    DropTenant(TenantId),
    PutRole {
        tenant: TenantId,
        role: Role,
    },
    DeleteRole {
        tenant: TenantId,
        role: RoleId,
    },
    /// Creates or updates a grant. Ended grants are kept as history.
    PutGrant {
        tenant: TenantId,
        grant: Box<Grant>,
    },
    PutRelationship {
        tenant: TenantId,
        relationship: Relationship,
    },
    DeleteRelationship {
        tenant: TenantId,
        relationship: Relationship,
    },
    /// Stores the command's outcome under its idempotency key.
    Remember {
        tenant: TenantId,
        caller: Subject,
        key: IdempotencyKey,
        idempotency_record: Box<IdempotencyRecord>,
    },
    /// Evicts an expired or excess idempotency record.
    Forget {
        tenant: TenantId,
        caller: Subject,
        key: IdempotencyKey,
        revision: Revision,
    },
    Leases(Box<Configuration>),
    /// Sets the start of history: versions replaced at or before this revision are removed.
    HistoryFloor(Revision),
    /// Writes a relationship with a caveat or expiration.
    PutTuple {
        tenant: TenantId,
        tuple: Box<Tuple>,
    },
    PutSchema {
        tenant: TenantId,
        schema: Box<StoredSchema>,
    },
    /// Sets the trusted certificate authorities and the join tokens.
    Trust(Box<TrustBundle>),
    /// Records that a caller lost a right at this revision, which invalidates earlier authorization results.
    RightsReduced(Revision),
    PutQuotas {
        tenant: TenantId,
        /// All of the tenant's quotas.
        quotas: Quotas,
    },
    /// Invalidates a caller's credentials issued before a given time.
    PutNotBefore {
        subject: Object,
        time: Timestamp,
    },
    /// Changes elevation state, such as an entitlement, a request or a grant's constraints.
    Elevation {
        tenant: TenantId,
        put: Put,
    },
    PutLock {
        tenant: TenantId,
        lock: Box<Lock>,
    },
    DeleteLock {
        tenant: TenantId,
        id: LockId,
        target: LockTarget,
    },
    /// Changes a webhook or its delivery progress.
    Webhook {
        tenant: TenantId,
        id: WebhookId,
        effect: WebhookEffect,
    },
    /// Sets the keys that sign audit log heads.
    SigningKeys(Box<SigningKeys>),
    /// Replaces a subject with a pseudonym in stored history.
    EraseSubject {
        subject: Object,
        /// The keys of the rows to rewrite.
        rows: Vec<Vec<u8>>,
        /// Whether to also delete the data that identifies the subject in the audit log.
        last: bool,
    },
    /// Records an alert. It is stored only in the change record and does not change the state.
    Alert {
        tenant: TenantId,
        alert: Box<Alert>,
    },
    /// Stores the latest witnessed head of another log.
    WitnessHead(Box<WitnessedHead>),
    PutRisk {
        tenant: TenantId,
        risk: Box<Risk>,
    },
    DeleteRisk {
        tenant: TenantId,
        subject: Object,
    },
    /// Records that access in a tenant may have been reduced at this revision, which invalidates earlier
    /// privilege-escalation checks.
    HoldingsReduced(TenantId, Revision),
    /// The regions in which the leader should be, best first.
    LeaderPreference(Vec<Region>),
    PutDeactivation {
        tenant: TenantId,
        deactivation: Box<Deactivation>,
    },
    DeleteDeactivation {
        tenant: TenantId,
        subject: Object,
    },
    Import {
        tenant: TenantId,
        progress: Box<crate::import::Progress>,
    },
    /// Deletes the change records up to a revision.
    PruneChanges {
        /// The last revision to prune.
        upto: Revision,
        /// The records that are not deleted.
        kept: Vec<Revision>,
    },
    PutRoute {
        tenant: TenantId,
        route: Box<Route>,
    },
    DeleteRoute {
        tenant: TenantId,
        id: RouteId,
    },
    /// Changes a record about an identity provider. No check reads these.
    Idp {
        tenant: TenantId,
        put: crate::idp::Put,
    },
    /// Sets the history retention of leaders that have no setting of their own.
    HistoryRetention {
        seconds: u64,
    },
    /// Changes the directory of shards, or the progress of a shard's copy of `system`. No check reads these.
    Shard(crate::shard::Put),
    /// A step of a tenant's move to or from this shard.
    Move {
        tenant: TenantId,
        put: crate::shard::moves::Put,
    },
    /// Changes a record of an OpenFGA store. A new model comes with a [`Effect::PutSchema`].
    OpenFga {
        tenant: TenantId,
        put: crate::openfga::Put,
    },
    /// Deletes some audit leaves before an index whose records are pruned, or else some unused pseudonyms.
    PruneAudit {
        before: u64,
    },
    /// Records the groups in the token of a change's authors, for [`expansion`](crate::expansion). It does not change the state.
    TokenGroups {
        tenant: TenantId,
        authors: Vec<crate::AuthorGroups>,
    },
}

impl Effect {
    pub fn put(tenant: TenantId, tuple: Tuple) -> Self {
        if tuple.qualifier.is_none() {
            Self::PutRelationship { tenant, relationship: tuple.relationship }
        } else {
            Self::PutTuple { tenant, tuple: Box::new(tuple) }
        }
    }

    /// Returns whether the effect may change the rules of every tenant's checks.
    pub fn changes_rules(&self) -> bool {
        matches!(self, Self::ActiveVersion(version) if *version >= crate::since::BANS_AND_LOCKS)
    }

    pub fn webhook(tenant: &TenantId, id: &WebhookId, effect: WebhookEffect) -> Self {
        Self::Webhook { tenant: tenant.clone(), id: id.clone(), effect }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookEffect {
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
        first: Revision,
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
    pub result: Result<Outcome, Refusal>,
}
