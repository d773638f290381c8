//! Implements the state machine's `State` trait on top of the stored rows.

use portcullis_lease::Configuration;
use portcullis_machine::elevation::Group;
use portcullis_machine::{IdempotencyRecordKey, Read, Remembered, RoleUser, State};
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, ClusterId, DeadLetter, Entitlement, EntitlementId, External, Grant,
    GrantFilter, GrantId, Lock, LockId, NodeId, Object, Qualifier, Quotas, Relationship, RequestId, ReviewedGrant,
    Revision, Risk, Role, RoleId, Separation, SigningKeys, Tenant, TenantId, Terms, Timestamp, Trust, Tuple,
    TupleFilter, Webhook, WebhookId, WebhookProgress, WitnessedHead,
};
use portcullis_schema::Schema;

use super::batch::Totals;
use super::historical::decode;
use super::keys::{Table, texts};
use super::reads::{RawRow, Reads, StoreError};
use super::row;
use super::store::compiled;
use crate::codec::DecodeError;

impl State for Reads {
    fn active_version(&self) -> Read<u32> {
        Ok(self.get(&self.keys.global(Table::Cluster).text("version"))?.unwrap_or(1))
    }

    fn last_stamp(&self) -> Read<Timestamp> {
        Ok(self.get(&self.keys.global(Table::Cluster).text("stamp"))?.map_or(Timestamp(0), Timestamp))
    }

    fn cluster(&self) -> Read<Option<ClusterId>> {
        Ok(self.get(&self.keys.global(Table::Cluster).text("id"))?)
    }

    fn leases(&self) -> Read<Configuration> {
        Ok(self.get(&self.keys.global(Table::Cluster).text("leases"))?.unwrap_or_default())
    }

    fn trust(&self) -> Read<Trust> {
        Ok(self.get(&self.keys.global(Table::Cluster).text("trust"))?.unwrap_or_default())
    }

    fn signing_keys(&self) -> Read<SigningKeys> {
        Ok(self.get(&self.keys.signing_keys())?.unwrap_or_default())
    }

    fn witnessed_heads(&self) -> Read<Vec<WitnessedHead>> {
        Ok(super::historical::decoded(self.rows(&self.keys.global(Table::WitnessedHead)))?)
    }

    fn not_before(&self, subject: &Object) -> Read<Option<Timestamp>> {
        Ok(self.get(&self.keys.not_before(subject))?)
    }

    fn rights_reduced(&self) -> Read<Revision> {
        Ok(self.get(&self.keys.rights_reduced())?.unwrap_or_default())
    }

    fn holdings_reduced(&self, tenant: &TenantId) -> Read<Revision> {
        Ok(self.get(&self.keys.holdings_reduced(tenant))?.unwrap_or_default())
    }

    fn history_floor(&self) -> Read<Revision> {
        Ok(self.get(&self.keys.history_floor())?.unwrap_or_default())
    }

    fn is_admitted(&self, node: NodeId) -> Read<bool> {
        Ok(self.raw(&self.keys.admitted(node))?.is_some())
    }

    fn is_retired(&self, node: NodeId) -> Read<bool> {
        Ok(self.raw(&self.keys.retired(node))?.is_some())
    }

    fn tenant(&self, tenant: &TenantId) -> Read<Option<Tenant>> {
        Ok(self.get(&self.keys.tenant(tenant))?)
    }

    fn quotas(&self, tenant: &TenantId) -> Read<Quotas> {
        Ok(self.get(&self.keys.quotas(tenant))?.unwrap_or_default())
    }

    fn has_tenant(&self, tenant: &TenantId) -> Read<bool> {
        Ok(self.raw(&self.keys.tenant(tenant))?.is_some())
    }

    fn has_role(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.raw(&self.keys.role(tenant, role))?.is_some())
    }

    fn role(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<Role>> {
        Ok(self.get(&self.keys.role(tenant, role))?)
    }

    fn role_user(&self, tenant: &TenantId, role: &RoleId) -> Read<Option<RoleUser>> {
        let grant = self.last_texts(&self.keys.grants_by_role(tenant, role)).next().transpose()?;
        if let Some(grant) = grant {
            return Ok(Some(RoleUser::Grant(grant)));
        }
        let heir = self.last_texts(&self.keys.role_heirs(tenant, role)).next().transpose()?;
        Ok(heir.map(RoleUser::Role))
    }

    fn role_heirs(&self, tenant: &TenantId, role: &RoleId) -> Read<Vec<RoleId>> {
        Ok(self.last_texts(&self.keys.role_heirs(tenant, role)).collect::<Result<_, _>>()?)
    }

    fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Grant>> {
        Ok(self.get(&self.keys.grant(tenant, grant))?)
    }

    fn live_grants(&self, tenant: &TenantId, filter: &GrantFilter, most: usize) -> Read<Vec<Grant>> {
        Ok(self.grants_where(tenant, filter, most)?)
    }

    fn lock(&self, tenant: &TenantId, lock: &LockId) -> Read<Option<Lock>> {
        Ok(self.get(&self.keys.lock(tenant, lock))?)
    }

    fn locks(&self, tenant: &TenantId) -> Read<Vec<Lock>> {
        let resident = self.ahead.as_ref().and_then(|ahead| ahead.resident.as_ref());
        let Some(index) = resident.and_then(|all| all.tenant(tenant)) else { return Ok(self.locks_of(tenant)?) };
        let mut locks: Vec<Lock> = index.all_locks().map(|lock| (**lock).clone()).collect();
        locks.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(locks)
    }

    fn risk(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Risk>> {
        Ok(self.get(&self.keys.risk(tenant, subject))?)
    }

    fn schema(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        let key = self.keys.schema(tenant);
        let Some(stored) = self.raw(&key)? else { return Ok(None) };
        let written = row::revision(&stored).map_err(|error| StoreError::damaged(&key, error))?;
        let known = self.ahead.as_ref().map(|ahead| &ahead.schemas);
        if let Some(schema) = known.and_then(|known| known.get(tenant, written)) {
            return Ok(Some(schema));
        }
        let Some(stored) = self.stored_schema(tenant)? else { return Ok(None) };
        let schema = compiled(&stored);
        if let Some(known) = known {
            known.put(tenant, written, schema.clone());
        }
        Ok(Some(schema))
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
        most: usize,
        is_wanted: &dyn Fn(&Tuple) -> bool,
    ) -> Read<Vec<Tuple>> {
        Ok(self.matching(tenant, filter, most, is_wanted)?)
    }

    fn entitlement(&self, tenant: &TenantId, entitlement: &EntitlementId) -> Read<Option<Entitlement>> {
        Ok(self.get(&self.keys.entitlement(tenant, entitlement))?)
    }

    fn access_request(&self, tenant: &TenantId, request: &RequestId) -> Read<Option<AccessRequest>> {
        Ok(self.get(&self.keys.access_request(tenant, request))?)
    }

    fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Read<Option<Terms>> {
        Ok(self.get(&self.keys.terms(tenant, grant))?)
    }

    fn grouped(&self, tenant: &TenantId, group: &Group, most: usize) -> Read<Vec<GrantId>> {
        Ok(self.grouped_ids(tenant, group, most)?)
    }

    fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Read<bool> {
        Ok(self.raw(&self.keys.elevated_only(tenant, role))?.is_some())
    }

    fn external(&self, tenant: &TenantId, subject: &Object) -> Read<Option<External>> {
        Ok(self.get(&self.keys.external(tenant, subject))?)
    }

    fn is_sponsor(&self, tenant: &TenantId, who: &Object) -> Read<bool> {
        Ok(self.rows(&self.keys.sponsored(tenant, who)).next().transpose()?.is_some())
    }

    fn separations(&self, tenant: &TenantId) -> Read<Vec<Separation>> {
        Ok(self.separated(tenant)?)
    }

    fn access_review(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Option<AccessReview>> {
        Ok(self.get(&self.keys.access_review(tenant, review))?)
    }

    fn open_access_reviews(&self, tenant: &TenantId) -> Read<usize> {
        let mut open = self.rows(&self.keys.open_access_reviews(tenant));
        Ok(open.try_fold(0, |count, row| row.map(|_| count + 1))?)
    }

    fn reviewed_grant(
        &self,
        tenant: &TenantId,
        review: &AccessReviewId,
        grant: &GrantId,
    ) -> Read<Option<ReviewedGrant>> {
        Ok(self.get(&self.keys.reviewed_grant(tenant, review, grant))?)
    }

    fn reviewed_grants(&self, tenant: &TenantId, review: &AccessReviewId) -> Read<Vec<ReviewedGrant>> {
        Ok(self.grants_of_review(tenant, review)?)
    }

    fn last_held(&self, tenant: &TenantId, entitlement: &EntitlementId, who: &Object) -> Read<Option<Timestamp>> {
        Ok(self.held_until(tenant, entitlement, who)?)
    }

    fn unreviewed_emergency(&self, tenant: &TenantId, who: &Object) -> Read<Option<RequestId>> {
        Ok(self.first_use_to_judge(tenant, who)?)
    }

    fn webhook(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<Webhook>> {
        Ok(self.get(&self.keys.webhook(tenant, webhook))?)
    }

    fn webhooks(&self, tenant: &TenantId) -> Read<Vec<Webhook>> {
        let rows = self.rows(&self.keys.of(tenant, Table::Webhook));
        let webhooks = rows.map(|row| row.and_then(|(key, value)| decode(&key, &value)));
        Ok(webhooks.collect::<Result<_, _>>()?)
    }

    fn webhook_progress(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Option<WebhookProgress>> {
        Ok(self.get(&self.keys.webhook_progress(tenant, webhook))?)
    }

    fn dead_letters(&self, tenant: &TenantId, webhook: &WebhookId) -> Read<Vec<DeadLetter>> {
        let letter = |row: Result<RawRow, StoreError>| {
            let (key, value) = row?;
            row::decode(&value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })
        };
        let letters = self.rows(&self.keys.dead_letters(tenant, webhook)).map(letter);
        Ok(letters.collect::<Result<_, StoreError>>()?)
    }

    fn remembered(&self, key: &IdempotencyRecordKey) -> Read<Option<Remembered>> {
        Ok(self.get(&self.keys.remembered(key))?)
    }

    fn remembered_count(&self, tenant: &TenantId) -> Read<u64> {
        let totals = self.get::<Totals>(&self.keys.of(tenant, Table::Totals))?;
        Ok(totals.map_or(0, |totals| totals.remembered))
    }

    fn oldest_remembered(&self, tenant: &TenantId, most: usize) -> Read<Vec<(IdempotencyRecordKey, Remembered)>> {
        let known = self.ahead.as_ref().map(|ahead| &ahead.oldest);
        if most == 1
            && let Some(oldest) = known.and_then(|known| known.get(tenant))
        {
            return Ok(vec![oldest]);
        }
        let prefix = self.keys.of(tenant, Table::RememberedByAge);
        let skip = prefix.as_bytes().len() + size_of::<Revision>();
        let mut oldest = Vec::new();
        for row in self.rows(&prefix).take(most) {
            let (key, _) = row?;
            let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
            let [caller, name] = texts(&key, skip)[..] else { return Err(damaged().into()) };
            let (Ok(caller), Ok(name)) = (caller.parse(), name.parse()) else { return Err(damaged().into()) };
            let memory = IdempotencyRecordKey { tenant: tenant.clone(), caller, key: name };
            let remembered = self.remembered(&memory)?.ok_or_else(damaged)?;
            oldest.push((memory, remembered));
        }
        if let Some((known, first)) = known.zip(oldest.first()) {
            known.put(tenant, first.clone());
        }
        Ok(oldest)
    }
}
