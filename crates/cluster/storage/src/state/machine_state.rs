//! Implements the state machine's `State` trait on top of the stored rows.

use std::sync::Arc;

use portcullis_lease::Configuration;
use portcullis_machine::elevation::{Group, Mirror, RequestGroups, RequestTerms, StrictRequest, Target};
use portcullis_machine::{IdempotencyRecord, IdempotencyRecordKey, LockSet, Read, RoleUser, State};
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, ClusterId, Deactivation, DeadLetter, Entitlement, EntitlementId,
    External, Grant, GrantConstraints, GrantFilter, GrantId, Label, Lock, LockId, NodeId, Object, Permission,
    Qualifier, Quotas, Relationship, RequestId, ReviewedGrant, Revision, Risk, Role, RoleId, Route, Separation,
    SigningKeys, Subject, Tenant, TenantId, Timestamp, TrustBundle, Tuple, TupleFilter, TypeName, Webhook, WebhookId,
    WebhookProgress, WitnessedHead,
};
use portcullis_schema::Schema;

use super::reads::Reads;
use super::source::Source;
use super::table::Global;
use super::tables::access_reviews::{ACCESS_REVIEW, OPEN_ACCESS_REVIEW, REVIEWED_GRANT};
use super::tables::audit::{SIGNING_KEYS, WITNESSED_HEAD};
use super::tables::cluster;
use super::tables::constraints::{ELEVATED_ONLY, GRANT_BY_GROUP, SEPARATION, TERMS};
use super::tables::deactivations::DEACTIVATION;
use super::tables::entitlements::ENTITLEMENT;
use super::tables::externals::{EXTERNAL, EXTERNAL_BY_SPONSOR};
use super::tables::grants::{GRANT, GRANT_BY_ROLE};
use super::tables::locks::LOCK;
use super::tables::requests::{ACCESS_REQUEST, UNREVIEWED_USE};
use super::tables::risk::RISK;
use super::tables::roles::{ROLE, ROLE_HEIR};
use super::tables::routes::ROUTE;
use super::tables::strict::{STRICT, STRICT_REQUEST};
use super::tables::targets::{MIRROR, TARGET};
use super::tables::tenants::{QUOTAS, TENANT, TOTALS};
use super::tables::webhooks::{DEAD_LETTER, DISCARDED, WEBHOOK, WEBHOOK_PROGRESS};

impl State for Reads {
    fn active_version(&self) -> Read<u32> {
        Ok(self.get(&cluster::VERSION, Global, ())?.unwrap_or(1))
    }

    fn has_contents(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.has_exported_rows(tenant)?)
    }

    fn import(&self, tenant: &TenantId) -> Read<Option<portcullis_machine::import::Progress>> {
        Ok(self.get(&super::tables::imports::IMPORT, tenant, ())?)
    }

    fn last_stamp(&self) -> Read<Timestamp> {
        Ok(self.get(&cluster::STAMP, Global, ())?.map_or(Timestamp(0), Timestamp))
    }

    fn cluster(&self) -> Read<Option<ClusterId>> {
        Ok(self.get(&cluster::ID, Global, ())?)
    }

    fn leases(&self) -> Read<Configuration> {
        Ok(self.get(&cluster::LEASES, Global, ())?.unwrap_or_default())
    }

    fn trust(&self) -> Read<TrustBundle> {
        Ok(self.get(&cluster::TRUST, Global, ())?.unwrap_or_default())
    }

    fn signing_keys(&self) -> Read<SigningKeys> {
        Ok(self.get(&SIGNING_KEYS, Global, ())?.unwrap_or_default())
    }

    fn witnessed_heads(&self) -> Read<Vec<WitnessedHead>> {
        Ok(self.all(&WITNESSED_HEAD, Global)?)
    }

    fn not_before(&self, subject: &Object) -> Read<Option<Timestamp>> {
        Ok(self.get(&cluster::NOT_BEFORE, Global, subject)?)
    }

    fn rights_reduced(&self) -> Read<Revision> {
        Ok(self.get(&cluster::RIGHTS_REDUCED, Global, ())?.unwrap_or_default())
    }

    fn holdings_reduced(&self, tenant: &TenantId) -> Read<Revision> {
        Ok(self.get(&cluster::HOLDINGS_REDUCED, tenant, ())?.unwrap_or_default())
    }

    fn history_floor(&self) -> Read<Revision> {
        Ok(self.get(&cluster::HISTORY_FLOOR, Global, ())?.unwrap_or_default())
    }

    fn is_admitted(&self, node: NodeId) -> Read<bool> {
        Ok(self.has(&cluster::ADMITTED_NODE, Global, node)?)
    }

    fn is_retired(&self, node: NodeId) -> Read<bool> {
        Ok(self.has(&cluster::RETIRED_NODE, Global, node)?)
    }

    fn tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>> {
        Ok(self.get(&TENANT, Global, tenant)?)
    }

    fn quotas(&self, tenant: &TenantId) -> Read<Quotas> {
        Ok(self.get(&QUOTAS, tenant, ())?.unwrap_or_default())
    }

    fn has_tenant(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.has(&TENANT, Global, tenant)?)
    }

    fn has_role(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.has(&ROLE, tenant, role)?)
    }

    fn role(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<Role>> {
        Ok(self.get(&ROLE, tenant, role)?)
    }

    fn role_user(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<RoleUser>> {
        let grant = self.last_texts(&GRANT_BY_ROLE.under(self.keys, tenant, role)).next().transpose()?;
        if let Some(grant) = grant {
            return Ok(Some(RoleUser::Grant(grant)));
        }
        let heir = self.last_texts(&ROLE_HEIR.under(self.keys, tenant, role)).next().transpose()?;
        Ok(heir.map(RoleUser::Role))
    }

    fn roles(&self, tenant: &TenantId) -> Read<Vec<Role>> {
        Ok(self.all(&ROLE, tenant)?)
    }

    fn role_heirs(&self, tenant: &TenantId, role: &RoleId) -> Read<Vec<RoleId>> {
        Ok(self.last_texts(&ROLE_HEIR.under(self.keys, tenant, role)).collect::<Result<_, _>>()?)
    }

    fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Grant>> {
        Ok(self.get(&GRANT, tenant, grant)?)
    }

    fn live_grants(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>> {
        Ok(self.grants_where(tenant, filter, max)?)
    }

    fn userset_grants(&self, tenant: &TenantId, object: &Object, max: usize) -> Read<Vec<Grant>> {
        Ok(self.grants_to_usersets(tenant, object, max)?)
    }

    fn granted_usersets(&self, tenant: &TenantId, of: &TypeName) -> Read<Vec<Subject>> {
        Ok(self.usersets_with_grants(tenant, of)?)
    }

    fn lock(&self, tenant: &TenantId, lock: &LockId) -> Read<Option<Lock>> {
        Ok(self.get(&LOCK, tenant, lock)?)
    }

    fn locks(&self, tenant: &TenantId) -> Read<Arc<LockSet>> {
        let resident = self.ahead.as_ref().and_then(|ahead| {
            let is_unchanged = |_: &_| !ahead.pending.changes(&LOCK.prefix(self.keys, tenant));
            ahead.resident.as_ref().or_else(|| ahead.earlier.as_ref().filter(is_unchanged))
        });
        Ok(match resident.and_then(|all| all.tenant(tenant)) {
            Some(index) => Arc::clone(index.lock_set()),
            None => Arc::new(self.all(&LOCK, tenant)?.into_iter().collect()),
        })
    }

    fn deactivation(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Deactivation>> {
        Ok(self.get(&DEACTIVATION, tenant, subject)?)
    }

    fn open_requests_where(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        max: usize,
        predicate: &dyn Fn(&AccessRequest) -> bool,
    ) -> Read<Vec<AccessRequest>> {
        Ok(self.open_matching(tenant, subject, max, predicate)?)
    }

    fn risk(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Risk>> {
        Ok(self.get(&RISK, tenant, subject)?)
    }

    fn routes(&self, tenant: &TenantId) -> Read<Vec<Route>> {
        Ok(self.all(&ROUTE, tenant)?)
    }

    fn schema_text(&self, tenant: &TenantId) -> Read<Option<String>> {
        Ok(self.get(&super::tables::relationships::SCHEMA, tenant, ())?.map(|schema| schema.text))
    }

    fn schema(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        Ok(self.compiled_schema(tenant)?)
    }

    fn has_relationship(&self, tenant: &TenantId, relationship: &Relationship) -> Read<bool> {
        Ok(self.qualifier_of(tenant, relationship)?.is_some())
    }

    fn qualifier(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        Ok(self.qualifier_of(tenant, relationship)?)
    }

    fn tuples_where(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        predicate: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>> {
        Ok(self.matching(tenant, filter, max, predicate, false)?)
    }

    fn tuples_by_shape(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        predicate: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>> {
        Ok(self.matching(tenant, filter, max, predicate, true)?)
    }

    fn relationships(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Relationship>> {
        Ok(self.first_tuples(tenant, filter, false, max)?.into_iter().map(|tuple| tuple.relationship).collect())
    }

    fn unmarked(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        Ok(self.first_tuples(tenant, filter, true, max)?)
    }

    fn lists_any(&self, tenant: &TenantId, permissions: &[Permission]) -> Read<bool> {
        if let Some(index) = self.index_of(tenant) {
            return Ok(index.lists_any(permissions));
        }
        Ok(self.roles(tenant)?.iter().any(|role| permissions.iter().any(|one| role.lists(one))))
    }

    fn entitlement(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Option<Entitlement>> {
        Ok(self.get(&ENTITLEMENT, tenant, entitlement)?)
    }

    fn is_strict(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<bool> {
        Ok(self.has(&STRICT, tenant, entitlement)?)
    }

    fn has_strict_entitlements(&self, tenant: &TenantId) -> Read<bool> {
        let resident = self.ahead.as_ref().and_then(|ahead| ahead.resident.as_ref());
        Ok(match resident.and_then(|all| all.tenant(tenant)) {
            Some(index) => !index.strict.is_empty(),
            None => self.rows(&STRICT.prefix(self.keys, tenant)).next().transpose()?.is_some(),
        })
    }

    fn entitlements(&self, tenant: &TenantId) -> Read<Vec<Entitlement>> {
        Ok(self.all(&ENTITLEMENT, tenant)?)
    }

    fn pending_requests_on(&self, tenant: &TenantId, scope: &Object, max: usize) -> Read<Vec<AccessRequest>> {
        Ok(self.pending_on(tenant, scope, max)?)
    }

    fn strict_entitlements(&self, tenant: &TenantId) -> Read<Vec<EntitlementId>> {
        Ok(self.all(&STRICT, tenant)?.into_iter().map(|(id, _)| id).collect())
    }

    fn request_groups(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<RequestGroups>> {
        Ok(self.get(&super::tables::requests::REQUEST_GROUPS, tenant, request)?)
    }

    fn request_terms(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<RequestTerms>> {
        Ok(self.get(&super::tables::requests::REQUEST_TERMS, tenant, request)?)
    }

    fn request_keep_alive_ms(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<u64>> {
        Ok(self.get(&super::tables::requests::REQUEST_KEEP_ALIVE, tenant, request)?)
    }

    fn target(&self, tenant: &TenantId, target: &Label) -> Read<Option<Target>> {
        Ok(self.get(&TARGET, tenant, target)?)
    }

    fn mirror(&self, tenant: &TenantId, target: &Label, grant: &GrantId) -> Read<Option<Mirror>> {
        Ok(self.get(&MIRROR, tenant, (target, grant))?)
    }

    fn mirrors(&self, tenant: &TenantId, target: &Label) -> Read<Vec<Mirror>> {
        Ok(self.page_under(&MIRROR, tenant, target, None, usize::MAX)?.items)
    }

    fn strict_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<StrictRequest>> {
        Ok(self.get(&STRICT_REQUEST, tenant, request)?)
    }

    fn access_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<AccessRequest>> {
        Ok(self.get(&ACCESS_REQUEST, tenant, request)?)
    }

    fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<GrantConstraints>> {
        Ok(self.get(&TERMS, tenant, grant)?)
    }

    fn grouped(&self, tenant: &TenantId, group: &Group, max: usize) -> Read<Vec<GrantId>> {
        Ok(self.last_texts(&GRANT_BY_GROUP.under(self.keys, tenant, group)).take(max).collect::<Result<_, _>>()?)
    }

    fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.has(&ELEVATED_ONLY, tenant, role)?)
    }

    fn external(&self, tenant: &TenantId, subject: &Object) -> Read<Option<External>> {
        Ok(self.get(&EXTERNAL, tenant, subject)?)
    }

    fn is_sponsor(&self, tenant: &TenantId, who: &Object) -> Read<bool> {
        Ok(self.rows(&EXTERNAL_BY_SPONSOR.under(self.keys, tenant, who)).next().transpose()?.is_some())
    }

    fn separations(&self, tenant: &TenantId) -> Read<Vec<Separation>> {
        Ok(self.all(&SEPARATION, tenant)?)
    }

    fn access_review(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Option<AccessReview>> {
        Ok(self.get(&ACCESS_REVIEW, tenant, review)?)
    }

    fn open_access_reviews(&self, tenant: &TenantId) -> Read<usize> {
        let mut open = self.rows(&OPEN_ACCESS_REVIEW.prefix(self.keys, tenant));
        Ok(open.try_fold(0, |count, row| row.map(|_| count + 1))?)
    }

    fn reviewed_grant(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        grant: &GrantId,
    ) -> Read<Option<ReviewedGrant>> {
        Ok(self.get(&REVIEWED_GRANT, tenant, (review, grant))?)
    }

    fn reviewed_grants(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Vec<ReviewedGrant>> {
        Ok(self.page_under(&REVIEWED_GRANT, tenant, review, None, usize::MAX)?.items)
    }

    fn grant_ends(
        &self,
        tenant: &TenantId,
        entitlement: &EntitlementId,
        who: &Object,
        after: Timestamp,
        max: usize,
    ) -> Read<Vec<(Timestamp, GrantId)>> {
        Ok(self.grant_ends(tenant, entitlement, who, after, max)?)
    }

    fn unreviewed_emergency(&self, tenant: &TenantId, who: &Object) -> Read<Option<RequestId>> {
        Ok(self.last_texts(&UNREVIEWED_USE.under(self.keys, tenant, who)).next().transpose()?)
    }

    fn unreviewed_emergencies(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Vec<RequestId>> {
        let open = self.open_under(tenant, entitlement)?.into_iter();
        Ok(open.filter(AccessRequest::awaits_judgement).map(|request| request.id).collect())
    }

    fn pending_requests_under(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Vec<AccessRequest>> {
        let mut open = self.open_under(tenant, entitlement)?;
        open.retain(|request| !request.awaits_judgement());
        Ok(open)
    }

    fn webhook(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<Webhook>> {
        Ok(self.get(&WEBHOOK, tenant, webhook)?)
    }

    fn webhooks(&self, tenant: &TenantId) -> Read<Vec<Webhook>> {
        Ok(self.all(&WEBHOOK, tenant)?)
    }

    fn webhook_progress(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<WebhookProgress>> {
        Ok(self.get(&WEBHOOK_PROGRESS, tenant, webhook)?)
    }

    fn has_discarded_range(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<bool> {
        Ok(self.has(&DISCARDED, tenant, (webhook, Revision(0)))?)
    }

    fn dead_letters(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Vec<DeadLetter>> {
        Ok(self.page_under(&DEAD_LETTER, tenant, webhook, None, usize::MAX)?.items)
    }

    fn idempotency_record(&self, key: &IdempotencyRecordKey) -> Read<Option<IdempotencyRecord>> {
        Ok(self.record_for(key)?)
    }

    fn idempotency_record_count(&self, tenant: &TenantId) -> Read<u64> {
        Ok(self.get(&TOTALS, tenant, ())?.map_or(0, |totals| totals.idempotency_record))
    }

    fn oldest_idempotency_records(
        &self,
        tenant: &TenantId,
        max: usize,
    ) -> Read<Vec<(IdempotencyRecordKey, IdempotencyRecord)>> {
        Ok(self.oldest_records(tenant, max)?)
    }
}
