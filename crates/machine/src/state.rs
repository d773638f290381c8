//! What commands read.

use portcullis_lease::Configuration;
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, ClusterId, DeadLetter, Entitlement, EntitlementId, External, Grant,
    GrantFilter, GrantId, IdempotencyKey, Lock, LockId, NodeId, Object, Qualifier, Quotas, Relationship, RequestId,
    ReviewedGrant, Revision, Risk, Role, RoleId, Separation, SigningKeys, Subject, Tenant, TenantId, Terms, Timestamp,
    Trust, Tuple, TupleFilter, Webhook, WebhookId, WebhookProgress, WitnessedHead,
};
use portcullis_schema::Schema;

use crate::Remembered;
use crate::elevation::Group;

/// The result of reading the state.
pub type Read<T> = Result<T, Unreadable>;

/// The state could not be read: the node's copy is of no use any more, and the node has to stop.
#[derive(Debug, thiserror::Error)]
#[error("the state cannot be read")]
pub struct Unreadable(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// The name of a remembered outcome: idempotency keys are scoped to tenant and caller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemoryKey {
    /// The world of the command.
    pub tenant: TenantId,
    /// Who called.
    pub caller: Subject,
    /// The caller's name for the call.
    pub key: IdempotencyKey,
}

/// Something that keeps a role from being deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleUser {
    /// A live grant of it.
    Grant(GrantId),
    /// A role that inherits it.
    Role(RoleId),
}

/// The state as of the last applied command, as far as commands need to read it.
pub trait State {
    /// The version that gates commands, records and rules; 1 before it was ever raised.
    fn active_version(&self) -> Read<u32>;
    /// The stamp of the last command. Stamps go back only when the time is reset.
    fn last_stamp(&self) -> Read<Timestamp>;
    /// The identity of the cluster, once it is initialised.
    fn cluster(&self) -> Read<Option<ClusterId>>;
    /// How leases are granted, and to whom; the default before it was ever configured.
    fn leases(&self) -> Read<Configuration>;
    /// Who signs certificates of nodes, and who may become one.
    fn trust(&self) -> Read<Trust>;
    /// What heads of the change log are signed with.
    fn signing_keys(&self) -> Read<SigningKeys>;
    /// The last heads of other logs that were witnessed, by the names of the logs.
    fn witnessed_heads(&self) -> Read<Vec<WitnessedHead>>;
    /// Where a right of a caller was last taken away; 0 where none ever was.
    fn rights_reduced(&self) -> Read<Revision>;
    /// Where something that somebody had in a tenant was last taken away, or may have been; 0 where nothing ever was.
    fn holdings_reduced(&self, tenant: &TenantId) -> Read<Revision>;
    /// Before which time what a caller proved itself with counts no more, if there is one.
    fn not_before(&self, subject: &Object) -> Read<Option<Timestamp>>;
    /// The oldest revision that can still be read; 0 before history was ever compacted.
    fn history_floor(&self) -> Read<Revision>;
    /// Whether a node was let in under this id.
    fn is_admitted(&self, node: NodeId) -> Read<bool>;
    /// Whether a node id was used up.
    fn is_retired(&self, node: NodeId) -> Read<bool>;
    /// A tenant.
    fn tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>>;
    /// Whether a tenant exists.
    fn has_tenant(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.tenant(tenant)?.is_some())
    }
    /// What a tenant may take.
    fn quotas(&self, tenant: &TenantId) -> Read<Quotas>;
    /// A role.
    fn role(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<Role>>;
    /// Whether a role exists.
    fn has_role(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.role(tenant, role)?.is_some())
    }
    /// Whether a role counts only where it was asked for.
    fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Read<bool>;
    /// The roles that inherit a role directly.
    fn role_heirs(&self, tenant: &TenantId, role: &RoleId) -> Read<Vec<RoleId>>;
    /// Something that uses a role, if anything does.
    fn role_user(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<RoleUser>>;
    /// A grant, live or not.
    fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Grant>>;
    /// Up to `most` live grants that match, in the order of their ids.
    fn live_grants(&self, tenant: &TenantId, filter: &GrantFilter, most: usize) -> Read<Vec<Grant>>;
    /// A lock.
    fn lock(&self, tenant: &TenantId, lock: &LockId) -> Read<Option<Lock>>;
    /// The locks of a tenant, in the order of their ids. There are few.
    fn locks(&self, tenant: &TenantId) -> Read<Vec<Lock>>;
    /// How risky a subject is held to be, if that is known.
    fn risk(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Risk>>;
    /// The schema of a tenant, if it has one.
    fn schema(&self, tenant: &TenantId) -> Read<Option<Schema>>;
    /// What a relationship holds under, if it is stored.
    fn qualifier(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>>;
    /// Whether a relationship is stored.
    fn has_relationship(&self, tenant: &TenantId, relationship: &Relationship) -> Read<bool> {
        Ok(self.qualifier(tenant, relationship)?.is_some())
    }
    /// Up to `most` tuples that match and of which `is_wanted` is true, in their order.
    fn tuples_where(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        most: usize,
        is_wanted: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>>;
    /// Up to `most` relationships that match, in their order.
    fn relationships(&self, tenant: &TenantId, filter: &TupleFilter, most: usize) -> Read<Vec<Relationship>> {
        let tuples = self.tuples_where(tenant, filter, most, &|_| true)?;
        Ok(tuples.into_iter().map(|tuple| tuple.relationship).collect())
    }
    /// An entitlement.
    fn entitlement(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Option<Entitlement>>;
    /// A request for access, open or not.
    fn access_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<AccessRequest>>;
    /// What a grant is under beside its window, if anything.
    fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Terms>>;
    /// Up to `most` live grants of a group, in the order of their ids.
    fn grouped(&self, tenant: &TenantId, group: &Group, most: usize) -> Read<Vec<GrantId>>;
    /// When a grant by an entitlement last ended that somebody had.
    fn last_held(&self, tenant: &TenantId, entitlement: &EntitlementId, who: &Object) -> Read<Option<Timestamp>>;
    /// An emergency access of somebody whose use nobody has judged, if there is one.
    fn use_to_judge(&self, tenant: &TenantId, who: &Object) -> Read<Option<RequestId>>;
    /// What is registered of an external subject.
    fn external(&self, tenant: &TenantId, subject: &Object) -> Read<Option<External>>;
    /// Whether somebody answers for an external subject.
    fn is_sponsor(&self, tenant: &TenantId, who: &Object) -> Read<bool>;
    /// The separations of duty of a tenant, in the order of their ids.
    fn separations(&self, tenant: &TenantId) -> Read<Vec<Separation>>;
    /// An access review, open or not.
    fn access_review(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Option<AccessReview>>;
    /// How many access reviews of a tenant are open.
    fn open_access_reviews(&self, tenant: &TenantId) -> Read<usize>;
    /// What an access review says of a grant, if it is about it.
    fn reviewed_grant(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        grant: &GrantId,
    ) -> Read<Option<ReviewedGrant>>;
    /// The grants that an access review is about, in the order of their ids.
    fn reviewed_grants(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Vec<ReviewedGrant>>;
    /// A webhook.
    fn webhook(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<Webhook>>;
    /// The webhooks of a tenant, in the order of their ids.
    fn webhooks(&self, tenant: &TenantId) -> Read<Vec<Webhook>>;
    /// How far a webhook has come, if it exists.
    fn webhook_progress(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<WebhookProgress>>;
    /// The events that a webhook has given up, in the order of the log.
    fn dead_letters(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Vec<DeadLetter>>;
    /// The outcome remembered under a key.
    fn remembered(&self, key: &MemoryKey) -> Read<Option<Remembered>>;
    /// How many outcomes are remembered for a tenant.
    fn remembered_count(&self, tenant: &TenantId) -> Read<u64>;
    /// The outcomes of a tenant that were remembered first, oldest first, at most `most`.
    fn oldest_remembered(&self, tenant: &TenantId, most: usize) -> Read<Vec<(MemoryKey, Remembered)>>;
}
