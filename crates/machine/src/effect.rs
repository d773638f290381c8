//! What a command changes.

use portcullis_lease::Configuration;
use portcullis_model::{
    Alert, ClusterId, DeadLetter, EventPlace, Grant, IdempotencyKey, Lock, LockId, LockTarget, NodeId, Object, Quotas,
    Region, Relationship, Revision, Risk, Role, RoleId, SigningKeys, Subject, Tenant, TenantId, Timestamp, Trust,
    Tuple, Webhook, WebhookId, WebhookProgress, WitnessedHead,
};
use serde::{Deserialize, Serialize};

use crate::elevation::Put;
use crate::{Outcome, Refusal};

/// One change of the state. A list of them is carried out in order and as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// The cluster has an identity.
    Cluster(ClusterId),
    /// Another version gates commands from here on.
    ActiveVersion(u32),
    /// A node was let in.
    AdmitNode(NodeId),
    /// A node id is used up.
    RetireNode(NodeId),
    /// A tenant exists.
    PutTenant(Tenant),
    /// A tenant and everything in it is gone, but for its change records.
    DropTenant(TenantId),
    /// A role exists, or is another.
    PutRole {
        /// Whose.
        tenant: TenantId,
        /// The whole role.
        role: Role,
    },
    /// A role is gone.
    DeleteRole {
        /// Whose.
        tenant: TenantId,
        /// Which.
        role: RoleId,
    },
    /// A grant exists, or stands elsewhere. Grants stay after their end, as history.
    PutGrant {
        /// Whose.
        tenant: TenantId,
        /// The whole grant.
        grant: Box<Grant>,
    },
    /// A relationship exists.
    PutRelationship {
        /// Whose.
        tenant: TenantId,
        /// Which.
        relationship: Relationship,
    },
    /// A relationship is gone.
    DeleteRelationship {
        /// Whose.
        tenant: TenantId,
        /// Which.
        relationship: Relationship,
    },
    /// The outcome of this command is remembered under its idempotency key.
    Remember {
        /// Whose.
        tenant: TenantId,
        /// Who called.
        caller: Subject,
        /// The name of the call.
        key: IdempotencyKey,
        /// What is remembered.
        remembered: Box<Remembered>,
    },
    /// A remembered outcome is too old, or one too many.
    Forget {
        /// Whose.
        tenant: TenantId,
        /// Who called.
        caller: Subject,
        /// The name of the call.
        key: IdempotencyKey,
        /// Where it was remembered.
        revision: Revision,
    },
    /// Leases are granted otherwise.
    Leases(Box<Configuration>),
    /// History begins here: what was replaced at this revision or before is gone.
    HistoryFloor(Revision),
    /// A relationship exists, and holds under something.
    PutTuple {
        /// Whose.
        tenant: TenantId,
        /// What.
        tuple: Box<Tuple>,
    },
    /// The tenant has a schema, or another one.
    PutSchema {
        /// Whose.
        tenant: TenantId,
        /// What.
        schema: Box<StoredSchema>,
    },
    /// The cluster trusts others.
    Trust(Box<Trust>),
    /// A right of a caller was taken away here: what was found about rights before counts no more.
    RightsReduced(Revision),
    /// The tenant may take this much.
    PutQuotas {
        /// Whose.
        tenant: TenantId,
        /// All limits that it has.
        quotas: Quotas,
    },
    /// What a caller proved itself with before a time counts no more.
    PutNotBefore {
        /// Whose.
        subject: Object,
        /// The time.
        time: Timestamp,
    },
    /// An entitlement, a request or the terms of a grant are as they were not before.
    Elevation {
        /// Whose.
        tenant: TenantId,
        /// What.
        put: Put,
    },
    /// A lock exists.
    PutLock {
        /// Whose.
        tenant: TenantId,
        /// The whole lock.
        lock: Box<Lock>,
    },
    /// A lock is gone.
    DeleteLock {
        /// Whose.
        tenant: TenantId,
        /// Which.
        id: LockId,
        /// Whom or what it was on.
        target: LockTarget,
    },
    /// A webhook is another, or has come farther.
    Webhook {
        /// Whose.
        tenant: TenantId,
        /// Which.
        id: WebhookId,
        /// What is so now.
        effect: WebhookEffect,
    },
    /// Other keys sign the heads of the change log.
    SigningKeys(Box<SigningKeys>),
    /// Something else stands for somebody in what is kept of the past.
    EraseSubject {
        /// For whom.
        subject: Object,
        /// The keys of the rows in which it does from now on.
        rows: Vec<Vec<u8>>,
        /// Whether nothing tells any more whom the change log means.
        last: bool,
    },
    /// A rule has seen something. The state stays as it is: the change record is where this is kept.
    Alert {
        /// Whom it concerns.
        tenant: TenantId,
        /// What was seen.
        alert: Box<Alert>,
    },
    /// The last head of another log that was witnessed.
    WitnessHead(Box<WitnessedHead>),
    /// How risky a subject is, in place of what was said before.
    PutRisk {
        /// Where.
        tenant: TenantId,
        /// The whole of it.
        risk: Box<Risk>,
    },
    /// It is not known any more how risky a subject is.
    DeleteRisk {
        /// Where.
        tenant: TenantId,
        /// Whose.
        subject: Object,
    },
    /// Something was taken away here that somebody had in a tenant, or may have been: what was found about that before counts no more.
    HoldingsReduced(TenantId, Revision),
    /// The regions in which the leader should be, best first.
    LeaderPreference(Vec<Region>),
}

impl Effect {
    /// A relationship exists, and holds under what the tuple says.
    pub fn put(tenant: TenantId, tuple: Tuple) -> Self {
        if tuple.qualifier.is_none() {
            Self::PutRelationship { tenant, relationship: tuple.relationship }
        } else {
            Self::PutTuple { tenant, tuple: Box::new(tuple) }
        }
    }

    /// Something about a webhook is so now.
    pub fn webhook(tenant: &TenantId, id: &WebhookId, effect: WebhookEffect) -> Self {
        Self::Webhook { tenant: tenant.clone(), id: id.clone(), effect }
    }
}

/// What changes of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookEffect {
    /// It exists, and is so.
    Put(Box<Webhook>),
    /// It is gone, with everything that was kept of it.
    Delete,
    /// It has come so far.
    Told(WebhookProgress),
    /// It has given up an event, or is to tell it again.
    PutLetter(Box<DeadLetter>),
    /// An event that it had given up was told, or is kept no more.
    DeleteLetter(EventPlace),
}

/// A version of a tenant's schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// Its text, as it was written.
    pub text: String,
    /// Where it was written, which is its version.
    pub written: Revision,
}

/// The outcome of an earlier call, kept so that a retry is not carried out again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// SHA-256 of the request.
    pub digest: [u8; 32],
    /// Where it was carried out or refused.
    pub revision: Revision,
    /// When, by the leader's clock.
    pub at: Timestamp,
    /// What came of it.
    pub result: Result<Outcome, Refusal>,
}
