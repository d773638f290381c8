//! The interface through which commands read the state.

use std::sync::Arc;

use portcullis_lease::Configuration;
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, ClusterId, Deactivation, DeadLetter, Entitlement, EntitlementId,
    External, Grant, GrantConstraints, GrantFilter, GrantId, IdempotencyKey, Label, Lock, LockId, NodeId, Object,
    Permission, Qualifier, Quotas, Relationship, RequestId, ReviewedGrant, Revision, Risk, Role, RoleId, Route,
    Separation, SigningKeys, Subject, Tenant, TenantId, Timestamp, TrustBundle, Tuple, TupleFilter, TypeName, Webhook,
    WebhookId, WebhookProgress, WitnessedHead,
};
use portcullis_schema::Schema;

use crate::elevation::{Group, Mirror, RequestGroups, RequestTerms, StrictRequest, Target};
use crate::{IdempotencyRecord, LockSet};

pub type Read<T> = Result<T, Unreadable>;

/// The state could not be read. The replica is unusable, and the node must stop.
#[derive(Debug, thiserror::Error)]
#[error("the state cannot be read")]
pub struct Unreadable(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// The key of an idempotency record. Idempotency keys are scoped to a tenant and a caller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdempotencyRecordKey {
    pub tenant: TenantId,
    pub caller: Subject,
    /// The key that the caller chose.
    pub key: IdempotencyKey,
}

/// A use of a role that prevents its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleUser {
    /// A live grant of it.
    Grant(GrantId),
    /// A role that inherits it.
    Role(RoleId),
}

/// Read access to the state as of the last applied command.
pub trait State: crate::idp::Records + crate::openfga::Records + crate::shard::Records {
    /// The version that gates commands, records and rules; 1 before it was ever raised.
    fn active_version(&self) -> Read<u32>;
    /// The stamp of the last command. Stamps go back only when the time is reset.
    fn last_stamp(&self) -> Read<Timestamp>;
    /// The identity of the cluster, once it is initialised.
    fn cluster(&self) -> Read<Option<ClusterId>>;
    /// The lease configuration, or the default if it was never set.
    fn leases(&self) -> Read<Configuration>;
    /// The trusted certificate authorities and the join tokens.
    fn trust(&self) -> Read<TrustBundle>;
    /// The keys that sign audit log heads.
    fn signing_keys(&self) -> Read<SigningKeys>;
    /// The latest witnessed head of each other log, ordered by log name.
    fn witnessed_heads(&self) -> Read<Vec<WitnessedHead>>;
    /// The last revision at which a caller lost a right, or 0.
    fn rights_reduced(&self) -> Read<Revision>;
    /// The last revision at which access in a tenant may have been reduced, or 0.
    fn holdings_reduced(&self, tenant: &TenantId) -> Read<Revision>;
    /// The time before which a caller's credentials are invalid, if set.
    fn not_before(&self, subject: &Object) -> Read<Option<Timestamp>>;
    /// The oldest revision that can still be read; 0 before history was ever compacted.
    fn history_floor(&self) -> Read<Revision>;
    fn is_admitted(&self, node: NodeId) -> Read<bool>;
    fn is_retired(&self, node: NodeId) -> Read<bool>;
    fn tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>>;
    fn has_tenant(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.tenant(tenant)?.is_some())
    }
    /// Whether a tenant holds any data other than its quotas.
    fn has_contents(&self, tenant: &TenantId) -> Read<bool>;
    /// The progress of a tenant's import, if it was imported.
    fn import(&self, tenant: &TenantId) -> Read<Option<crate::import::Progress>>;
    fn quotas(&self, tenant: &TenantId) -> Read<Quotas>;
    fn role(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<Role>>;
    /// The roles of a tenant, in the order of their ids.
    fn roles(&self, tenant: &TenantId) -> Read<Vec<Role>>;

    fn has_role(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.role(tenant, role)?.is_some())
    }
    /// Whether a role lists one of the permissions, by name or by its wildcard.
    fn lists_any(&self, tenant: &TenantId, permissions: &[Permission]) -> Read<bool> {
        Ok(self.roles(tenant)?.iter().any(|role| permissions.iter().any(|one| role.lists(one))))
    }
    /// Whether a role can be held only through an access request.
    fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Read<bool>;
    /// The roles that inherit a role directly.
    fn role_heirs(&self, tenant: &TenantId, role: &RoleId) -> Read<Vec<RoleId>>;
    /// One use of a role, if there is any.
    fn role_user(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<RoleUser>>;
    /// A grant, live or not.
    fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Grant>>;
    /// Up to `max` live grants that match, in the order of their ids.
    fn live_grants(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>>;
    /// Up to `max` live grants to usersets of `object`, in no particular order.
    fn userset_grants(&self, tenant: &TenantId, object: &Object, max: usize) -> Read<Vec<Grant>>;
    /// The usersets of a type that have live grants.
    fn granted_usersets(&self, tenant: &TenantId, of: &TypeName) -> Read<Vec<Subject>>;
    fn lock(&self, tenant: &TenantId, lock: &LockId) -> Read<Option<Lock>>;
    /// The locks of a tenant, in the order of their ids.
    fn locks(&self, tenant: &TenantId) -> Read<Arc<LockSet>>;
    fn deactivation(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Deactivation>>;
    /// Up to `max` open requests that satisfy `predicate`, in the order of their ids. `predicate` must hold only for
    /// requests that `subject` made in any name, benefits from or has approved.
    fn open_requests_where(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        max: usize,
        predicate: &dyn Fn(&AccessRequest) -> bool,
    ) -> Read<Vec<AccessRequest>>;
    fn risk(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Risk>>;
    /// The route rules of a tenant, in the order of their ids.
    fn routes(&self, tenant: &TenantId) -> Read<Vec<Route>>;
    fn schema(&self, tenant: &TenantId) -> Read<Option<Schema>>;

    /// The schema as it was written.
    fn schema_text(&self, tenant: &TenantId) -> Read<Option<String>>;
    /// A relationship's caveat and expiration, if the relationship is stored.
    fn qualifier(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>>;
    /// Whether a relationship is stored.
    fn has_relationship(&self, tenant: &TenantId, relationship: &Relationship) -> Read<bool> {
        Ok(self.qualifier(tenant, relationship)?.is_some())
    }
    /// Up to `max` tuples that match both `filter` and `predicate`, in order.
    fn tuples_where(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        predicate: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>>;
    /// Like [`State::tuples_where`], for a `predicate` that ignores the ids of the resource and the subject. It may be
    /// called for only one of the tuples that differ in nothing else.
    fn tuples_by_shape(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        predicate: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>> {
        self.tuples_where(tenant, filter, max, predicate)
    }
    /// Up to `max` relationships that match, in their order.
    fn relationships(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Relationship>> {
        let tuples = self.tuples_where(tenant, filter, max, &|_| true)?;
        Ok(tuples.into_iter().map(|tuple| tuple.relationship).collect())
    }
    /// Up to `max` tuples that match and that no offboarding has kept, in their order.
    fn unmarked(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        self.tuples_where(tenant, filter, max, &|tuple| !tuple.qualifier.is_kept())
    }
    fn entitlement(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Option<Entitlement>>;
    /// The entitlements of a tenant, in the order of their ids.
    fn entitlements(&self, tenant: &TenantId) -> Read<Vec<Entitlement>>;
    /// Up to `max` pending requests for this scope, in the order of their ids. It reads all open ones.
    fn pending_requests_on(&self, tenant: &TenantId, scope: &Object, max: usize) -> Read<Vec<AccessRequest>>;
    fn is_strict(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<bool>;
    /// Whether a tenant has a strict entitlement. Every deletion of a relationship asks, so this must be cheap.
    fn has_strict_entitlements(&self, tenant: &TenantId) -> Read<bool>;
    /// The strict entitlements of a tenant, in the order of their ids.
    fn strict_entitlements(&self, tenant: &TenantId) -> Read<Vec<EntitlementId>>;
    /// The additional state of a request, if it has any.
    fn strict_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<StrictRequest>>;
    fn request_terms(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<RequestTerms>>;

    fn request_groups(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<RequestGroups>>;
    /// The keep-alive interval that a request asked for while it was pending.
    fn request_keep_alive_ms(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<u64>>;
    fn target(&self, tenant: &TenantId, target: &Label) -> Read<Option<Target>>;
    /// The progress of a grant in a target.
    fn mirror(&self, tenant: &TenantId, target: &Label, grant: &GrantId) -> Read<Option<Mirror>>;
    /// The grants that may be present in a target, in the order of their ids.
    fn mirrors(&self, tenant: &TenantId, target: &Label) -> Read<Vec<Mirror>>;
    /// A request for access, open or not.
    fn access_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<AccessRequest>>;
    /// A grant's constraints other than its window, if it has any.
    fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<GrantConstraints>>;
    /// Up to `max` live grants of a group, in the order of their ids.
    fn grouped(&self, tenant: &TenantId, group: &Group, max: usize) -> Read<Vec<GrantId>>;
    /// When the subject's last grant under an entitlement ended.
    fn last_grant_end(&self, tenant: &TenantId, entitlement: &EntitlementId, who: &Object) -> Read<Option<Timestamp>> {
        Ok(self.grant_ends(tenant, entitlement, who, Timestamp(i64::MIN), 1)?.pop().map(|(end, _)| end))
    }

    /// Up to `max` of the subject's grants under an entitlement that ended after `after`, latest first and then by id.
    fn grant_ends(
        &self,
        tenant: &TenantId,
        entitlement: &EntitlementId,
        who: &Object,
        after: Timestamp,
        max: usize,
    ) -> Read<Vec<(Timestamp, GrantId)>>;
    /// An unreviewed emergency access of the subject, if there is one.
    fn unreviewed_emergency(&self, tenant: &TenantId, who: &Object) -> Read<Option<RequestId>>;
    /// The unreviewed emergency accesses under an entitlement, in the order of their ids.
    fn unreviewed_emergencies(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Vec<RequestId>>;
    /// The requests under an entitlement that await approval, in the order of their ids.
    fn pending_requests_under(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Vec<AccessRequest>>;
    /// The registration of an external subject.
    fn external(&self, tenant: &TenantId, subject: &Object) -> Read<Option<External>>;
    fn is_sponsor(&self, tenant: &TenantId, who: &Object) -> Read<bool>;
    /// The separations of duty of a tenant, in the order of their ids.
    fn separations(&self, tenant: &TenantId) -> Read<Vec<Separation>>;
    /// An access review, open or not.
    fn access_review(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Option<AccessReview>>;
    fn open_access_reviews(&self, tenant: &TenantId) -> Read<usize>;
    /// An access review's entry for a grant, if it includes the grant.
    fn reviewed_grant(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        grant: &GrantId,
    ) -> Read<Option<ReviewedGrant>>;
    /// The grants in an access review, in the order of their ids.
    fn reviewed_grants(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Vec<ReviewedGrant>>;
    fn webhook(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<Webhook>>;
    /// The webhooks of a tenant, in the order of their ids.
    fn webhooks(&self, tenant: &TenantId) -> Read<Vec<Webhook>>;
    fn webhook_progress(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<WebhookProgress>>;
    /// A webhook's dead letters, in log order.
    fn dead_letters(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Vec<DeadLetter>>;
    /// Whether a webhook has any [discarded range](crate::WebhookEffect::Discarded).
    fn has_discarded_range(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<bool>;
    fn idempotency_record(&self, key: &IdempotencyRecordKey) -> Read<Option<IdempotencyRecord>>;
    fn idempotency_record_count(&self, tenant: &TenantId) -> Read<u64>;
    /// Up to `max` idempotency records of a tenant, oldest first.
    fn oldest_idempotency_records(
        &self,
        tenant: &TenantId,
        max: usize,
    ) -> Read<Vec<(IdempotencyRecordKey, IdempotencyRecord)>>;
}
