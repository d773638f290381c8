//! Tenant quota enforcement.
//!
//! Each node enforces rate and watcher quotas locally. The leader enforces storage quotas before proposing a write, as
//! of the last applied command, so concurrent writes may exceed a quota by the amount that they add. Revocations and
//! deletions are never refused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use portcullis_machine::command::Update;
use portcullis_machine::idp::Step;
use portcullis_machine::{IdempotencyRecordKey, Read};
use portcullis_model::{Quota, Quotas, Relationship, TenantId};
use portcullis_storage::resident::Usage;
use serde::{Deserialize, Serialize};

use crate::node::Node;
use crate::quotas::accounts::Account;
use crate::write::write_request::{Action, Adds, WriteRequest};

/// A tenant has exhausted a quota. The request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("tenant `{tenant}` has used up its quota of {max} {}: {}", self.what(), self.remedy())]
pub struct OverQuota {
    /// The tenant.
    pub tenant: TenantId,
    /// The exhausted quota.
    pub quota: Quota,
    /// Its limit.
    #[serde(rename = "most")]
    pub max: u64,
    /// How long to wait before retrying, if waiting helps.
    pub wait: Option<Duration>,
}

impl OverQuota {
    fn what(&self) -> &'static str {
        match self.quota {
            Quota::Grants => "grants",
            Quota::Relationships => "relationships",
            Quota::StorageBytes => "bytes of storage",
            Quota::WritesPerSecond => "writes a second at this node",
            Quota::ChecksPerSecond => "checks a second at this node",
            Quota::Watchers => "watchers at this node",
        }
    }

    fn remedy(&self) -> &'static str {
        match self.quota {
            Quota::Grants => "revoke some, or raise the quota with `tenant quota`",
            Quota::Relationships => "delete some, or raise the quota with `tenant quota`",
            Quota::StorageBytes => "delete or revoke something, or raise the quota with `tenant quota`",
            Quota::WritesPerSecond | Quota::ChecksPerSecond => {
                "retry after the indicated delay, or raise the quota with `tenant quota`"
            }
            Quota::Watchers => "close one, watch on another node, or raise the quota with `tenant quota`",
        }
    }
}

/// The load that a request places on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// A number of checks.
    Checks(u64),
    /// A write, and whether it adds data.
    Write(Adds),
}

/// A tenant's storage usage, and its request counts since this node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Its quotas.
    pub quotas: Quotas,
    /// Its storage usage.
    pub stored: Usage,
    /// Checks received by this node.
    pub checks: u64,
    /// Writes received by this node.
    pub writes: u64,
    /// Its current watchers on this node.
    pub watchers: u64,
}

impl Node {
    /// Counts a request against the tenant's rate quota, and refuses it if the quota is exhausted.
    pub(crate) fn charge(&self, tenant: &TenantId, load: Load) -> Result<(), OverQuota> {
        let view = self.reader.view();
        let quotas = view.resident.quotas(tenant);
        match self.accounts.look(tenant, |account| self.charge_to(tenant, account, quotas, load)) {
            Some(charged) => charged,
            None if view.resident.tenant(tenant).is_some() => {
                self.charge_to(tenant, &self.accounts.open(tenant), quotas, load)
            }
            // The request itself will report the missing tenant.
            None => Ok(()),
        }
    }

    fn charge_to(
        &self,
        tenant: &TenantId,
        account: &Account,
        quotas: Option<&Quotas>,
        load: Load,
    ) -> Result<(), OverQuota> {
        let (meter, quota, amount) = match load {
            Load::Checks(amount) => (&account.checks, Quota::ChecksPerSecond, amount),
            Load::Write(_) => (&account.writes, Quota::WritesPerSecond, 1),
        };
        if let Some(max) = quotas.and_then(|quotas| quotas.get(&quota)).copied() {
            if load == Load::Write(Adds::Not) {
                meter.bucket.overdraw(self.accounts.now(), amount, max);
            } else {
                let taken = meter.bucket.take(self.accounts.now(), amount, max);
                taken.map_err(|wait| OverQuota { tenant: tenant.clone(), quota, max, wait })?;
            }
        }
        meter.count(amount);
        Ok(())
    }

    /// Counts a watcher against the tenant's quota until the returned guard is dropped.
    pub(crate) fn admit_watcher(&self, tenant: &TenantId) -> Result<Option<Watching>, OverQuota> {
        let view = self.reader.view();
        if view.resident.tenant(tenant).is_none() {
            return Ok(None);
        }
        let (account, quota) = (self.accounts.open(tenant), Quota::Watchers);
        let max = view.resident.quotas(tenant).and_then(|quotas| quotas.get(&quota)).copied().unwrap_or(u64::MAX);
        let one_more = |watchers| (watchers < max).then_some(watchers + 1);
        match account.watchers.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Ok(Some(Watching { account })),
            Err(_) => Err(OverQuota { tenant: tenant.clone(), quota, max, wait: None }),
        }
    }

    /// Returns a tenant's usage as known to this node; `None` if the tenant does not exist.
    pub fn measured(&self, tenant: &TenantId) -> Option<Measured> {
        let view = self.reader.view();
        let index = view.resident.tenant(tenant)?;
        let asked = |account: &Account| {
            (account.checks.total(), account.writes.total(), account.watchers.load(Ordering::Relaxed))
        };
        let (checks, writes, watchers) = self.accounts.look(tenant, asked).unwrap_or_default();
        let quotas = view.resident.quotas(tenant).cloned().unwrap_or_default();
        Some(Measured { quotas, stored: index.usage(), checks, writes, watchers })
    }

    /// Returns the usage of all tenants, unordered.
    pub fn all_tenant_usage(&self) -> Vec<(TenantId, Measured)> {
        let view = self.reader.view();
        view.resident.tenants().filter_map(|tenant| Some((tenant.clone(), self.measured(tenant)?))).collect()
    }

    /// Returns the quota that a write would exceed, if any. Called on the leader.
    pub(crate) fn over_quota(&self, write_request: &WriteRequest) -> Read<Option<OverQuota>> {
        let view = self.reader.view();
        let (quotas, index) =
            (view.resident.quotas(&write_request.tenant), view.resident.tenant(&write_request.tenant));
        let Some((quotas, index)) = quotas.zip(index) else { return Ok(None) };
        let exceeded = self.exceeded(&write_request.tenant, quotas, index.usage(), &write_request.action)?;
        let Some((quota, max)) = exceeded else { return Ok(None) };
        // A retry of an applied write gets its stored outcome, regardless of the quota.
        if let Some(key) = write_request.idempotency_key.clone() {
            let key = IdempotencyRecordKey {
                tenant: write_request.tenant.clone(),
                caller: write_request.actor.caller.clone(),
                key,
            };
            if self.reader.idempotency_record(&key)?.is_some() {
                return Ok(None);
            }
        }
        Ok(Some(OverQuota { tenant: write_request.tenant.clone(), quota, max, wait: None }))
    }

    fn exceeded(
        &self,
        tenant: &TenantId,
        quotas: &Quotas,
        usage: Usage,
        action: &Action,
    ) -> Read<Option<(Quota, u64)>> {
        if let Action::Idp(step) = action
            && let Step::Provision(change) = &**step
            && !change.add.is_empty()
            && let over @ Some(_) =
                self.exceeded(tenant, quotas, usage, &Action::WriteRelationships(change.updates()))?
        {
            return Ok(over);
        }
        let max = |quota| quotas.get(&quota).copied().unwrap_or(u64::MAX);
        let [grants, relationships, bytes] = [Quota::Grants, Quota::Relationships, Quota::StorageBytes].map(max);
        let is_full = usage.bytes >= bytes;
        let mut adds = action.adds() != Adds::Not;
        if let Action::WriteRelationships(updates) = action {
            if !is_full && usage.relationships.saturating_add(updates.len() as u64) <= relationships {
                return Ok(None);
            }
            let (new, gone) = turnover(updates, |one| self.reader.has_relationship(tenant, one))?;
            adds = new > gone;
            if adds && usage.relationships + new - gone > relationships {
                return Ok(Some((Quota::Relationships, relationships)));
            }
        }
        if action.may_grant() && usage.grants >= grants {
            return Ok(Some((Quota::Grants, grants)));
        }
        Ok((is_full && adds).then_some((Quota::StorageBytes, bytes)))
    }
}

/// Returns how many relationships the updates would add and remove.
fn turnover(updates: &[Update], is_stored: impl Fn(&Relationship) -> Read<bool>) -> Read<(u64, u64)> {
    // The last update of a relationship wins.
    let stay: BTreeMap<&Relationship, bool> =
        updates.iter().map(|update| (update.relationship(), !matches!(update, Update::Delete(_)))).collect();
    let (mut new, mut gone) = (0, 0);
    for (relationship, stays) in stay {
        match (is_stored(relationship)?, stays) {
            (false, true) => new += 1,
            (true, false) => gone += 1,
            (true, true) | (false, false) => {}
        }
    }
    Ok((new, gone))
}

/// A guard that counts one watcher of a tenant.
pub(crate) struct Watching {
    account: Arc<Account>,
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.account.watchers.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turnover_counts_only_added_and_removed_relationships() {
        let relationship = |user: &str| format!("group:g#member@user:{user}").parse::<Relationship>().unwrap();
        let [a, b, c] = ["a", "b", "c"].map(relationship);
        let turnover = |updates: &[Update]| turnover(updates, |asked| Ok(*asked == a)).unwrap();
        let (touch, delete) =
            (|one: &Relationship| Update::Touch(one.clone()), |one: &Relationship| Update::Delete(one.clone()));
        assert_eq!(turnover(&[touch(&a), touch(&b), Update::Create(c.clone())]), (2, 0));
        assert_eq!(turnover(&[touch(&b), touch(&b), delete(&a), delete(&c)]), (1, 1));
        assert_eq!(turnover(&[touch(&b), delete(&b), delete(&a), touch(&a)]), (0, 0));
    }

    #[test]
    fn the_error_names_the_quota_and_the_remedy() {
        let over = OverQuota { tenant: "acme".parse().unwrap(), quota: Quota::Grants, max: 100, wait: None };
        let expected = "tenant `acme` has used up its quota of 100 grants: revoke some, or raise the quota with `tenant \
         quota`";
        assert_eq!(over.to_string(), expected);
    }
}
