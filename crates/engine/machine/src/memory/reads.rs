//! The reads of the in-memory state.

use std::sync::Arc;

use portcullis_lease::Configuration;
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, ClusterId, Deactivation, DeadLetter, Entitlement, EntitlementId,
    External, Grant, GrantConstraints, GrantFilter, GrantId, Label, Lock, LockId, NodeId, Object, Qualifier, Quotas,
    Relationship, RequestId, ReviewedGrant, Revision, Risk, Role, RoleId, Route, Separation, SigningKeys, Subject,
    Tenant, TenantId, Timestamp, TrustBundle, Tuple, TupleFilter, TypeName, Webhook, WebhookId, WebhookProgress,
    WitnessedHead,
};
use portcullis_schema::Schema;

use super::{Contents, Memory};
use crate::elevation::{Group, Mirror, RequestGroups, RequestTerms, StrictRequest, Target};
use crate::{IdempotencyRecord, IdempotencyRecordKey, LockSet, Read, RoleUser, State};

impl crate::openfga::Records for Memory {
    fn store(&self, tenant: &TenantId) -> Read<Option<crate::openfga::Store>> {
        Ok(self.contents(tenant).and_then(|contents| contents.store.clone()))
    }

    fn model(&self, tenant: &TenantId, id: &portcullis_model::Ulid) -> Read<Option<crate::openfga::Model>> {
        Ok(self.contents(tenant).and_then(|contents| contents.models.get(id).cloned()))
    }

    fn models(&self, tenant: &TenantId) -> Read<Vec<crate::openfga::Model>> {
        Ok(self.contents(tenant).into_iter().flat_map(|contents| contents.models.values().cloned()).collect())
    }
}

impl State for Memory {
    fn active_version(&self) -> Read<u32> {
        Ok(self.active_version.unwrap_or(1))
    }

    fn last_stamp(&self) -> Read<Timestamp> {
        Ok(self.last_stamp)
    }

    fn cluster(&self) -> Read<Option<ClusterId>> {
        Ok(self.cluster)
    }

    fn leases(&self) -> Read<Configuration> {
        Ok(self.leases.clone())
    }

    fn signing_keys(&self) -> Read<SigningKeys> {
        Ok(self.signing_keys.clone())
    }

    fn witnessed_heads(&self) -> Read<Vec<WitnessedHead>> {
        Ok(self.witnessed_heads.values().cloned().collect())
    }

    fn trust(&self) -> Read<TrustBundle> {
        Ok(self.trust.clone())
    }

    fn not_before(&self, subject: &Object) -> Read<Option<Timestamp>> {
        Ok(self.not_before.get(subject).copied())
    }

    fn rights_reduced(&self) -> Read<Revision> {
        Ok(self.rights_reduced)
    }

    fn holdings_reduced(&self, tenant: &TenantId) -> Read<Revision> {
        Ok(self.contents(tenant).map_or_default(|contents| contents.holdings_reduced))
    }

    fn has_contents(&self, tenant: &TenantId) -> Read<bool> {
        let Some(mut rest) = self.contents(tenant).cloned() else { return Ok(false) };
        rest.quotas = Quotas::new();
        rest.import = None;
        rest.holdings_reduced = Revision(0);
        rest.idp.received.clear();
        rest.idempotency_record.clear();
        rest.idempotency_records_by_age.clear();
        Ok(rest != Contents::new(rest.tenant.clone()))
    }

    fn import(&self, tenant: &TenantId) -> Read<Option<crate::import::Progress>> {
        Ok(self.contents(tenant).and_then(|contents| contents.import))
    }

    fn history_floor(&self) -> Read<Revision> {
        Ok(self.history_floor)
    }

    fn is_admitted(&self, node: NodeId) -> Read<bool> {
        Ok(self.admitted.contains(&node))
    }

    fn is_retired(&self, node: NodeId) -> Read<bool> {
        Ok(self.retired.contains(&node))
    }

    fn tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>> {
        Ok(self.contents(tenant).map(|contents| contents.tenant.clone()))
    }

    fn quotas(&self, tenant: &TenantId) -> Read<Quotas> {
        Ok(self.contents(tenant).map_or_default(|contents| contents.quotas.clone()))
    }

    fn role(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<Role>> {
        Ok(self.contents(tenant).and_then(|contents| contents.roles.get(role).cloned()))
    }

    fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.contents(tenant).is_some_and(|contents| contents.elevated_only.contains(role)))
    }

    fn external(&self, tenant: &TenantId, subject: &Object) -> Read<Option<External>> {
        Ok(self.contents(tenant).and_then(|contents| contents.externals.get(subject).cloned()))
    }

    fn is_sponsor(&self, tenant: &TenantId, who: &Object) -> Read<bool> {
        let mut externals = self.contents(tenant).into_iter().flat_map(|contents| contents.externals.values());
        Ok(externals.any(|external| external.sponsor == *who))
    }

    fn role_user(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<RoleUser>> {
        let Some(contents) = self.contents(tenant) else {
            return Ok(None);
        };
        let mut live = contents.grants.values().filter(|grant| grant.state.is_live());
        if let Some(grant) = live.find(|grant| grant.role == *role) {
            return Ok(Some(RoleUser::Grant(grant.id.clone())));
        }
        Ok(self.role_heirs(tenant, role)?.into_iter().next().map(RoleUser::Role))
    }

    fn roles(&self, tenant: &TenantId) -> Read<Vec<Role>> {
        Ok(self.contents(tenant).into_iter().flat_map(|contents| contents.roles.values()).cloned().collect())
    }

    fn role_heirs(&self, tenant: &TenantId, role: &RoleId) -> Read<Vec<RoleId>> {
        let heirs = self.contents(tenant).into_iter().flat_map(|contents| contents.roles.values());
        Ok(heirs.filter(|heir| heir.inherits.contains(role)).map(|heir| heir.id.clone()).collect())
    }

    fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Grant>> {
        Ok(self.contents(tenant).and_then(|contents| contents.grants.get(grant).cloned()))
    }

    fn live_grants(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>> {
        let Some(contents) = self.contents(tenant) else {
            return Ok(Vec::new());
        };
        let live = contents.grants.values().filter(|grant| grant.state.is_live());
        Ok(live.filter(|grant| filter.matches(grant)).take(max).cloned().collect())
    }

    fn userset_grants(&self, tenant: &TenantId, of: &Object, max: usize) -> Read<Vec<Grant>> {
        let live = self.live_grants(tenant, &GrantFilter::default(), usize::MAX)?.into_iter();
        let is_of = |grant: &Grant| matches!(&grant.subject, Subject::Userset { object, .. } if object == of);
        Ok(live.filter(is_of).take(max).collect())
    }

    fn granted_usersets(&self, tenant: &TenantId, of: &TypeName) -> Read<Vec<Subject>> {
        let live = self.live_grants(tenant, &GrantFilter::default(), usize::MAX)?.into_iter();
        let is_of = |subject: &Subject| matches!(subject, Subject::Userset { object, .. } if object.object_type == *of);
        Ok(live.map(|grant| grant.subject).filter(is_of).collect())
    }

    fn lock(&self, tenant: &TenantId, lock: &LockId) -> Read<Option<Lock>> {
        Ok(self.contents(tenant).and_then(|contents| contents.locks.get(lock).cloned()))
    }

    fn locks(&self, tenant: &TenantId) -> Read<Arc<LockSet>> {
        Ok(Arc::new(self.contents(tenant).into_iter().flat_map(|contents| contents.locks.values().cloned()).collect()))
    }

    fn deactivation(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Deactivation>> {
        Ok(self.contents(tenant).and_then(|contents| contents.deactivations.get(subject).cloned()))
    }

    fn open_requests_where(
        &self,
        tenant: &TenantId,
        _: &portcullis_model::Subject,
        max: usize,
        predicate: &dyn Fn(&AccessRequest) -> bool,
    ) -> Read<Vec<AccessRequest>> {
        let all = self.contents(tenant).into_iter().flat_map(|contents| contents.requests.values());
        Ok(all.filter(|request| request.is_open() && predicate(request)).take(max).cloned().collect())
    }

    fn risk(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Risk>> {
        Ok(self.contents(tenant).and_then(|contents| contents.risks.get(subject).cloned()))
    }

    fn routes(&self, tenant: &TenantId) -> Read<Vec<Route>> {
        Ok(self.contents(tenant).map_or(Vec::new(), |contents| contents.routes.values().cloned().collect()))
    }

    fn schema_text(&self, tenant: &TenantId) -> Read<Option<String>> {
        Ok(self.contents(tenant).and_then(|contents| Some(contents.schema.as_ref()?.0.text.clone())))
    }

    fn schema(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        Ok(self.contents(tenant).and_then(|contents| Some(contents.schema.as_ref()?.1.clone())))
    }

    fn qualifier(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        Ok(self.contents(tenant).and_then(|contents| contents.relationships.get(relationship).cloned()))
    }

    fn tuples_where(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        predicate: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>> {
        let Some(contents) = self.contents(tenant) else {
            return Ok(Vec::new());
        };
        let selected = contents.relationships.iter().filter(|(relationship, _)| filter.matches(relationship));
        // Select the first rows in string order, as the database does by key.
        let mut selected: Vec<_> = selected.collect();
        selected.sort_by_cached_key(|(relationship, _)| {
            let Relationship { resource, relation, subject } = relationship;
            (resource, relation, subject.to_string())
        });
        let tuple = |(relationship, qualifier): (&Relationship, &Qualifier)| Tuple {
            relationship: relationship.clone(),
            qualifier: qualifier.clone(),
        };
        let mut first: Vec<_> = selected.into_iter().map(tuple).filter(|tuple| predicate(tuple)).take(max).collect();
        first.sort_by(|a, b| a.relationship.cmp(&b.relationship));
        Ok(first)
    }

    fn entitlement(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Option<Entitlement>> {
        Ok(self.contents(tenant).and_then(|contents| contents.entitlements.get(entitlement).cloned()))
    }

    fn entitlements(&self, tenant: &TenantId) -> Read<Vec<Entitlement>> {
        Ok(self.contents(tenant).into_iter().flat_map(|contents| contents.entitlements.values()).cloned().collect())
    }

    fn pending_requests_on(&self, tenant: &TenantId, scope: &Object, max: usize) -> Read<Vec<AccessRequest>> {
        let all = self.contents(tenant).into_iter().flat_map(|contents| contents.requests.values());
        let pending = all.filter(|request| request.state == portcullis_model::RequestState::Pending);
        Ok(pending.filter(|request| request.scope == *scope).take(max).cloned().collect())
    }

    fn is_strict(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<bool> {
        Ok(self.contents(tenant).is_some_and(|contents| contents.strict.contains(entitlement)))
    }

    fn has_strict_entitlements(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.contents(tenant).is_some_and(|contents| !contents.strict.is_empty()))
    }

    fn strict_entitlements(&self, tenant: &TenantId) -> Read<Vec<EntitlementId>> {
        Ok(self.contents(tenant).into_iter().flat_map(|contents| contents.strict.iter().cloned()).collect())
    }

    fn request_groups(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<RequestGroups>> {
        Ok(self.contents(tenant).and_then(|contents| contents.request_groups.get(request).cloned()))
    }

    fn request_terms(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<RequestTerms>> {
        Ok(self.contents(tenant).and_then(|contents| contents.request_terms.get(request).cloned()))
    }

    fn request_keep_alive_ms(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<u64>> {
        Ok(self.contents(tenant).and_then(|contents| contents.request_keep_alives.get(request).copied()))
    }

    fn target(&self, tenant: &TenantId, target: &Label) -> Read<Option<Target>> {
        Ok(self.contents(tenant).and_then(|contents| contents.targets.get(target).cloned()))
    }

    fn mirror(&self, tenant: &TenantId, target: &Label, grant: &GrantId) -> Read<Option<Mirror>> {
        Ok(self.contents(tenant).and_then(|contents| contents.mirrors.get(&(target.clone(), grant.clone())).cloned()))
    }

    fn mirrors(&self, tenant: &TenantId, target: &Label) -> Read<Vec<Mirror>> {
        let all = self.contents(tenant).into_iter().flat_map(|contents| contents.mirrors.values());
        Ok(all.filter(|mirror| mirror.target == *target).cloned().collect())
    }

    fn strict_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<StrictRequest>> {
        Ok(self.contents(tenant).and_then(|contents| contents.strict_requests.get(request).cloned()))
    }

    fn separations(&self, tenant: &TenantId) -> Read<Vec<Separation>> {
        Ok(self.contents(tenant).map_or(Vec::new(), |contents| contents.separations.values().cloned().collect()))
    }

    fn access_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<AccessRequest>> {
        Ok(self.contents(tenant).and_then(|contents| contents.requests.get(request).cloned()))
    }

    fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<GrantConstraints>> {
        Ok(self.contents(tenant).and_then(|contents| contents.terms.get(grant).cloned()))
    }

    fn grouped(&self, tenant: &TenantId, group: &Group, max: usize) -> Read<Vec<GrantId>> {
        let Some(contents) = self.contents(tenant) else { return Ok(Vec::new()) };
        let of_group = contents.terms.values().filter(|terms| Group::of(terms).any(|of| of == *group));
        let live =
            of_group.filter(|terms| contents.grants.get(&terms.grant).is_some_and(|grant| grant.state.is_live()));
        Ok(live.map(|terms| terms.grant.clone()).take(max).collect())
    }

    fn grant_ends(
        &self,
        tenant: &TenantId,
        entitlement: &EntitlementId,
        who: &Object,
        after: Timestamp,
        max: usize,
    ) -> Read<Vec<(Timestamp, GrantId)>> {
        let Some(contents) = self.contents(tenant) else { return Ok(Vec::new()) };
        let by_it = contents.terms.values().filter(|terms| terms.entitlement.as_ref() == Some(entitlement));
        let theirs = by_it.filter_map(|terms| contents.grants.get(&terms.grant));
        let theirs = theirs.filter(|grant| grant.subject == Subject::Object(who.clone()));
        let mut ends: Vec<_> = theirs.filter_map(|grant| Some((grant.state.ended_at()?, grant.id.clone()))).collect();
        ends.sort_by_key(|(end, id)| (std::cmp::Reverse(*end), id.clone()));
        Ok(ends.into_iter().filter(|(end, _)| *end > after).take(max).collect())
    }

    fn unreviewed_emergency(&self, tenant: &TenantId, who: &Object) -> Read<Option<RequestId>> {
        let requests = self.contents(tenant).into_iter().flat_map(|contents| contents.requests.values());
        let mut to_judge = requests.filter(|request| request.awaits_judgement() && request.beneficiary == *who);
        Ok(to_judge.next().map(|request| request.id.clone()))
    }

    fn unreviewed_emergencies(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Vec<RequestId>> {
        let requests = self.contents(tenant).into_iter().flat_map(|contents| contents.requests.values());
        let to_judge = requests.filter(|request| request.awaits_judgement() && request.entitlement == *entitlement);
        Ok(to_judge.map(|request| request.id.clone()).collect())
    }

    fn pending_requests_under(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Vec<AccessRequest>> {
        let requests = self.contents(tenant).into_iter().flat_map(|contents| contents.requests.values());
        let under = requests.filter(|request| request.entitlement == *entitlement);
        Ok(under.filter(|request| request.state == portcullis_model::RequestState::Pending).cloned().collect())
    }

    fn access_review(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Option<AccessReview>> {
        Ok(self.contents(tenant).and_then(|contents| contents.access_reviews.get(review).cloned()))
    }

    fn open_access_reviews(&self, tenant: &TenantId) -> Read<usize> {
        let reviews = self.contents(tenant).into_iter().flat_map(|contents| contents.access_reviews.values());
        Ok(reviews.filter(|review| review.is_open()).count())
    }

    fn reviewed_grant(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        grant: &GrantId,
    ) -> Read<Option<ReviewedGrant>> {
        let key = (review.clone(), grant.clone());
        Ok(self.contents(tenant).and_then(|contents| contents.reviewed_grants.get(&key).cloned()))
    }

    fn reviewed_grants(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Vec<ReviewedGrant>> {
        let all = self.contents(tenant).into_iter().flat_map(|contents| contents.reviewed_grants.values());
        Ok(all.filter(|item| item.review == *review).cloned().collect())
    }

    fn webhook(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<Webhook>> {
        Ok(self.contents(tenant).and_then(|contents| contents.webhooks.get(webhook).cloned()))
    }

    fn webhooks(&self, tenant: &TenantId) -> Read<Vec<Webhook>> {
        Ok(self.contents(tenant).iter().flat_map(|contents| contents.webhooks.values().cloned()).collect())
    }

    fn webhook_progress(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<WebhookProgress>> {
        Ok(self.contents(tenant).and_then(|contents| contents.progress.get(webhook).copied()))
    }

    fn has_discarded_range(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<bool> {
        Ok(self.contents(tenant).is_some_and(|contents| contents.discarding.contains(webhook)))
    }

    fn dead_letters(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Vec<DeadLetter>> {
        let letters = self.contents(tenant).into_iter().flat_map(|contents| &contents.dead_letters);
        Ok(letters.filter(|((of, _), _)| of == webhook).map(|(_, letter)| letter.clone()).collect())
    }

    fn idempotency_record(&self, key: &IdempotencyRecordKey) -> Read<Option<IdempotencyRecord>> {
        Ok(self.contents(&key.tenant).and_then(|contents| contents.idempotency_record.get(key).cloned()))
    }

    fn idempotency_record_count(&self, tenant: &TenantId) -> Read<u64> {
        Ok(self.contents(tenant).map_or(0, |contents| contents.idempotency_record.len() as u64))
    }

    fn oldest_idempotency_records(
        &self,
        tenant: &TenantId,
        max: usize,
    ) -> Read<Vec<(IdempotencyRecordKey, IdempotencyRecord)>> {
        let Some(contents) = self.contents(tenant) else {
            return Ok(Vec::new());
        };
        let oldest = contents.idempotency_records_by_age.iter().take(max);
        Ok(oldest.map(|(_, key)| (key.clone(), contents.idempotency_record[key].clone())).collect())
    }
}
