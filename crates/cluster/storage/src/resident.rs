//! The in-memory index that checks read: persistent maps that share structure between versions.
//!
//! A clone is cheap and immutable, so a published version can be read while the next is built. The index is never
//! written to disk. It is derived from the rows of the state store and rebuilt at startup.
//!
//! It holds the data that determines decisions: roles, active grants and relationships. Queries about scheduled or
//! ended grants, and about the users of a role, read the rows instead. So do queries about the relationships of a
//! tenant that was spilled for lack of memory.

mod deactivations;
mod hash_index;
mod links;
mod locks;
mod moves;
mod names;
mod overlay;
mod prefetch;
mod qualifiers;
mod roles;
mod set;
mod strict;
mod tenant;
mod usage;
mod vector;

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use imbl::shared_ptr::DefaultSharedPtr;
use portcullis_machine::shard::moves::{Arrival, Transit};
use portcullis_machine::since;
use portcullis_model::{
    Grant, GrantConstraints, GrantId, Lock, LockId, Object, Quotas, Relationship, Revision, Role, RoleId, Tenant,
    TenantId, Timestamp, Tuple, Webhook, WebhookId,
};
use portcullis_schema::Schema;

pub(crate) use overlay::Names;
pub use overlay::{IndexedSnapshot, Overlaid, PendingOverlay, TenantOverlay};
pub(crate) use tenant::BulkLoad;
pub use tenant::TenantIndex;
pub use usage::Usage;
pub(crate) use usage::UsageDelta;

/// A persistent map with a fixed hasher, so that iteration order is the same in every process.
pub(crate) type Map<K, V> = imbl::GenericHashMap<K, V, FixedState, DefaultSharedPtr>;

/// About how much of an earlier version one modification replaces.
const MODIFICATION_BYTES: u64 = 1_024;

/// A tenant's objects have 32-bit keys, and each relationship adds two at most.
const RELATIONSHIPS_MAX: u64 = 2_000_000_000;

pub type Webhooks = BTreeMap<(TenantId, WebhookId), Arc<Webhook>>;

/// The in-memory index of all tenants.
#[derive(Clone, Debug, Default)]
pub struct Resident {
    tenants: Map<TenantId, Arc<TenantIndex>>,
    /// The estimated memory use of all tenants, in bytes.
    bytes: u64,
    /// How often a tenant's index has been modified since this index was loaded.
    modifications: u64,
    spilled: usize,
    /// The relationships in memory, of all tenants.
    relationships: u64,
    /// The revision at which each tenant was created. Earlier versions that are rebuilt from the history lack it.
    created: Map<TenantId, Revision>,
    /// The quotas of the tenants that have any. No decision depends on them.
    quotas: Map<TenantId, Arc<Quotas>>,
    /// Each caller's not-before time. Credentials issued earlier are invalid.
    not_before: Map<Object, Timestamp>,
    /// The webhooks that the leader delivers events to. No decision depends on them. The map is copied when one is
    /// created or deleted.
    webhooks: Arc<Webhooks>,
    /// The live grants in `system` that were made under an entitlement, which deleting a tenant may end.
    requested_rights: Map<GrantId, ()>,
    transits: Map<TenantId, Arc<Transit>>,
    arrivals: Map<TenantId, Arrival>,
    withheld: Map<TenantId, ()>,
    recoveries: Arc<portcullis_machine::shard::recovery::Recoveries>,
    /// Whether checks follow the rules from before [`since::BANS_AND_LOCKS`]. Each tenant's index has a copy.
    has_old_rules: bool,
}

impl Resident {
    pub fn tenant(&self, tenant: &TenantId) -> Option<&Arc<TenantIndex>> {
        self.tenants.get(tenant)
    }

    /// Returns all tenants, in unspecified order.
    pub fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = &Arc<TenantIndex>> {
        self.tenants.values()
    }

    /// Returns whether no tenant could soon run out of keys, with this many further relationships.
    pub(crate) fn has_keys_for(&self, further: u64) -> bool {
        self.relationships.saturating_add(further) <= RELATIONSHIPS_MAX
    }

    /// Returns the memory use of all tenants in bytes, estimated from counts rather than measured.
    pub fn bytes_estimate(&self) -> u64 {
        self.bytes
    }

    /// Estimates the memory that this version does not share with a later one.
    pub fn bytes_beyond(&self, later: &Self) -> u64 {
        let replaced = later.modifications.abs_diff(self.modifications).saturating_mul(MODIFICATION_BYTES);
        // A tenant that is deleted or spilled leaves in one step.
        replaced.saturating_add(self.bytes.saturating_sub(later.bytes)).min(self.bytes)
    }

    /// Returns the number of tenants with relationships only on disk.
    pub fn spilled(&self) -> usize {
        self.spilled
    }

    /// Spills the relationships of the tenant that uses the most memory, and returns its ID and its index from before
    /// the spill. Returns `None` if no tenant has relationships in memory.
    pub fn spill_largest(&mut self) -> Option<(TenantId, Arc<TenantIndex>)> {
        // Once grants alone exceed the budget, this is called for every write.
        if self.relationships == 0 {
            return None;
        }
        let here = self.tenants.iter().filter(|(_, index)| index.relationships() > 0);
        // Ties go to the first tenant by name, so that the choice does not depend on map order.
        let (tenant, index) = here.max_by(|(a, this), (b, other)| {
            this.bytes_estimate().cmp(&other.bytes_estimate()).then_with(|| b.cmp(a))
        })?;
        let tenant = tenant.clone();
        let before = Arc::clone(index);
        self.spill(&tenant);
        Some((tenant, before))
    }

    /// Drops a tenant's relationships from memory, leaving them only on disk.
    pub(crate) fn spill(&mut self, tenant: &TenantId) {
        if !self.is_spilled(tenant) {
            self.change(tenant, TenantIndex::spill);
            self.spilled += 1;
        }
    }

    /// Returns an index with only one spilled tenant, to which its relationships can be added.
    pub(crate) fn unspilled(&self, tenant: &TenantId) -> Self {
        let mut own = Self::default();
        own.put_tenant(tenant);
        if let Some(index) = self.tenant(tenant) {
            own.change(tenant, |copy| *copy = index.unspilled());
        }
        own
    }

    /// Replaces a spilled tenant by what [`Self::unspilled`] has become.
    pub(crate) fn adopt(&mut self, tenant: &TenantId, mut loaded: Self) {
        let Some(loaded) = loaded.tenants.remove(tenant).filter(|_| self.is_spilled(tenant)) else { return };
        self.change(tenant, |index| {
            let (usage, has_old_rules) = (index.usage, index.has_old_rules);
            *index = Arc::unwrap_or_clone(loaded);
            (index.usage, index.has_old_rules) = (usage, has_old_rules);
        });
        self.spilled -= 1;
    }

    /// Adds an empty tenant. An existing tenant keeps its contents, as it keeps its rows.
    pub fn put_tenant(&mut self, tenant: &TenantId) {
        let has_old_rules = self.has_old_rules;
        self.tenants.entry(tenant.clone()).or_insert_with(|| {
            let mut index = TenantIndex::default();
            index.has_old_rules = has_old_rules;
            Arc::new(index)
        });
    }

    /// Makes every tenant's checks follow the rules of a cluster version.
    pub(crate) fn put_version(&mut self, version: u32) {
        let has_old_rules = version < since::BANS_AND_LOCKS;
        if std::mem::replace(&mut self.has_old_rules, has_old_rules) != has_old_rules {
            for (_, index) in self.tenants.iter_mut() {
                Arc::make_mut(index).has_old_rules = has_old_rules;
            }
        }
    }

    /// Adds an empty tenant, and records its creation.
    pub(crate) fn create_tenant(&mut self, tenant: &Tenant) {
        self.put_tenant(&tenant.id);
        self.created.insert(tenant.id.clone(), tenant.created);
    }

    /// Returns the revision at which a tenant was created, which tells it from earlier tenants of the same name.
    pub fn created(&self, tenant: &TenantId) -> Option<Revision> {
        self.created.get(tenant).copied()
    }

    pub fn drop_tenant(&mut self, tenant: &TenantId) {
        if let Some(dropped) = self.tenants.remove(tenant) {
            self.bytes -= dropped.bytes_estimate();
            self.relationships -= dropped.relationships();
            self.spilled -= usize::from(dropped.is_spilled());
            self.quotas.remove(tenant);
            self.created.remove(tenant);
            self.arrivals.remove(tenant);
            self.drop_webhooks(tenant);
        }
    }

    fn drop_webhooks(&mut self, tenant: &TenantId) {
        if self.webhooks.keys().any(|(of, _)| of == tenant) {
            Arc::make_mut(&mut self.webhooks).retain(|(of, _), _| of != tenant);
        }
    }

    /// Adds a role, or replaces it.
    pub fn put_role(&mut self, tenant: &TenantId, role: &Role) {
        self.put_roles(tenant, &[role]);
    }

    /// Adds or replaces roles together, which is faster if they have the same heirs.
    pub(crate) fn put_roles(&mut self, tenant: &TenantId, roles: &[&Role]) {
        self.change(tenant, |index| index.put_roles(roles));
        self.modifications += roles.len().saturating_sub(1) as u64;
    }

    pub fn delete_role(&mut self, tenant: &TenantId, role: &RoleId) {
        self.change(tenant, |index| index.delete_role(role));
    }

    /// Adds or replaces an active grant. Removes a grant in any other state.
    pub fn put_grant(&mut self, tenant: &TenantId, grant: &Grant) {
        self.change(tenant, |index| index.put_grant(grant));
        if !grant.state.is_live() && self.requested_rights.contains_key(&grant.id) && *tenant == TenantId::system() {
            self.requested_rights.remove(&grant.id);
        }
    }

    pub(crate) fn put_terms(&mut self, tenant: &TenantId, terms: &GrantConstraints) {
        if terms.entitlement.is_some() && *tenant == TenantId::system() {
            self.requested_rights.insert(terms.grant.clone(), ());
        }
    }

    pub fn put_lock(&mut self, tenant: &TenantId, lock: &Lock) {
        self.change(tenant, |index| index.put_lock(lock));
    }

    pub fn delete_lock(&mut self, tenant: &TenantId, lock: &LockId) {
        self.change(tenant, |index| index.delete_lock(lock));
    }

    /// Adds a relationship with its qualifier, replacing any existing version.
    pub fn put_tuple(&mut self, tenant: &TenantId, tuple: &Tuple) {
        if !self.is_spilled(tenant) {
            self.change(tenant, |index| index.put_tuple(tuple));
        }
    }

    pub fn put_schema(&mut self, tenant: &TenantId, schema: &Schema) {
        self.change(tenant, |index| index.put_schema(schema));
    }

    /// Invalidates a caller's credentials that were issued before `time`.
    pub fn put_not_before(&mut self, subject: &Object, time: Timestamp) {
        self.not_before.insert(subject.clone(), time);
    }

    pub fn remove_not_before(&mut self, subject: &Object) {
        self.not_before.remove(subject);
    }

    pub fn not_before(&self, subject: &Object) -> Option<Timestamp> {
        self.not_before.get(subject).copied()
    }

    pub fn put_quotas(&mut self, tenant: &TenantId, quotas: &Quotas) {
        if quotas.is_empty() {
            self.quotas.remove(tenant);
        } else {
            self.quotas.insert(tenant.clone(), Arc::new(quotas.clone()));
        }
    }

    pub fn quotas(&self, tenant: &TenantId) -> Option<&Quotas> {
        if self.quotas.is_empty() { None } else { self.quotas.get(tenant).map(|quotas| &**quotas) }
    }

    /// Adds a webhook, or replaces it.
    pub fn put_webhook(&mut self, tenant: &TenantId, webhook: &Webhook) {
        let key = (tenant.clone(), webhook.id.clone());
        Arc::make_mut(&mut self.webhooks).insert(key, Arc::new(webhook.clone()));
    }

    pub fn delete_webhook(&mut self, tenant: &TenantId, webhook: &WebhookId) {
        Arc::make_mut(&mut self.webhooks).remove(&(tenant.clone(), webhook.clone()));
    }

    /// Returns the webhooks of all tenants. The `Arc` stays the same until a webhook is created, changed or deleted.
    pub fn webhooks(&self) -> &Arc<Webhooks> {
        &self.webhooks
    }

    /// Applies a usage change to a tenant, if it still exists.
    pub(crate) fn count(&mut self, tenant: &TenantId, UsageDelta { gained, lost }: UsageDelta) {
        if gained != lost
            && let Some(index) = self.tenants.get_mut(tenant)
        {
            let index = Arc::make_mut(index);
            index.usage = index.usage.plus(gained).minus(lost);
        }
    }

    pub fn delete_relationship(&mut self, tenant: &TenantId, relationship: &Relationship) {
        if !self.is_spilled(tenant) {
            self.change(tenant, |index| index.delete_relationship(relationship));
        }
    }

    pub(crate) fn is_spilled(&self, tenant: &TenantId) -> bool {
        self.spilled > 0 && self.tenant(tenant).is_some_and(|index| index.is_spilled())
    }

    pub(crate) fn change(&mut self, tenant: &TenantId, change: impl FnOnce(&mut TenantIndex)) {
        let index = self.tenants.get_mut(tenant).expect("INVARIANT: effects are for tenants that exist");
        let (bytes, relationships) = (index.bytes_estimate(), index.relationships());
        change(Arc::make_mut(index));
        self.bytes = self.bytes + index.bytes_estimate() - bytes;
        self.relationships = self.relationships + index.relationships() - relationships;
        self.modifications += 1;
    }
}

#[cfg(test)]
mod tests;
