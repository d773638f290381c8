//! Tenant quota enforcement.
//!
//! Each node enforces rate and watcher quotas locally. The leader enforces storage quotas before proposing a write, as
//! of the last command that it has answered, so concurrent writes may exceed a quota by the amount that they add. A write that
//! only narrows access is never refused.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use portcullis_machine::command::{Adds, QuotaClass};
use portcullis_machine::{Demand, Envelope, Guards, IdempotencyRecordKey, Read, VERSION_SUPPORTED};
use portcullis_model::{Quota, Quotas, Revision, TenantId};
use portcullis_storage::resident::Usage;
use serde::{Deserialize, Serialize};

use crate::facets::Metering;
use crate::quotas::accounts::Account;
use crate::read::past::blocking;
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

/// A tenant has exhausted a quota. The request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("tenant `{tenant}` would exceed its quota of {max} {}: {}", self.what(), self.remedy())]
pub struct OverQuota {
    pub tenant: TenantId,
    pub quota: Quota,
    #[serde(rename = "most")]
    pub max: u64,
    /// How long to wait before retrying, if waiting helps.
    pub wait: Option<Duration>,
}

impl OverQuota {
    /// Returns the first quota of stored data that a demand exceeds, with its value.
    pub fn first_exceeded(quotas: &Quotas, usage: Usage, demand: Demand) -> Option<(Quota, u64)> {
        let reached = [
            (Quota::Relationships, demand.relationships, usage.relationships),
            (Quota::Grants, demand.adds_grant.into(), usage.grants),
            (Quota::StorageBytes, demand.adds_bytes.into(), usage.bytes),
        ];
        reached.into_iter().find_map(|(quota, added, used)| {
            let max = *quotas.get(&quota)?;
            (added > 0 && used + added > max).then_some((quota, max))
        })
    }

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
    Checks(u64),
    Write(Adds),
}

/// A tenant's storage usage, and its request counts since this node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    pub quotas: Quotas,
    pub stored: Usage,
    /// Checks received by this node.
    pub checks: u64,
    /// Writes received by this node.
    pub writes: u64,
    /// Its current watchers on this node.
    pub watchers: u64,
}

impl Metering<'_> {
    /// Counts a request against the tenant's rate quota, and refuses it if the quota is exhausted.
    pub(crate) fn charge(self, tenant: &TenantId, load: Load) -> Result<(), OverQuota> {
        let view = self.node.reader.view();
        let quotas = view.resident.quotas(tenant);
        // The request itself will report a missing tenant.
        let Some(created) = view.resident.created(tenant) else { return Ok(()) };
        self.node
            .accounts
            .with_account(tenant, created, |account| self.charge_to(tenant, account, quotas, load))
            .unwrap_or_else(|| self.charge_to(tenant, &self.node.accounts.open(tenant, created), quotas, load))
    }

    /// Counts a write and its guards against the tenant's rate quotas. One that only narrows access may overdraw them.
    pub(crate) async fn charge_write(self, write_request: &WriteRequest) -> Result<(), OverQuota> {
        let tenant = &write_request.tenant;
        if let Some(guards) = Guards::among(&write_request.preconditions)
            && let Err(over) = self.charge(tenant, Load::Checks(guards.checks.len() as u64))
            && write_request.adds() != Adds::Not
            && !self.only_narrows(write_request).await
        {
            return Err(over);
        }
        let Err(over) = self.charge(tenant, Load::Write(write_request.adds())) else { return Ok(()) };
        if self.only_narrows(write_request).await { self.charge(tenant, Load::Write(Adds::Not)) } else { Err(over) }
    }

    /// Returns whether a write that is not a plain removal may do nothing but narrow access.
    pub(crate) async fn only_narrows(self, write_request: &WriteRequest) -> bool {
        let reader = self.node.group.reader_of(&write_request.tenant);
        let (revision, envelope) = self.rehearsal(write_request);
        let demand = blocking(move || Ok(reader.demand(revision, &envelope))).await;
        matches!(demand, Ok(Ok(demand)) if demand.narrows)
    }

    fn charge_to(
        self,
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
                meter.bucket.overdraw(self.node.accounts.now(), amount, max);
            } else {
                let taken = meter.bucket.take(self.node.accounts.now(), amount, max);
                taken.map_err(|wait| OverQuota { tenant: tenant.clone(), quota, max, wait })?;
            }
        }
        meter.count(amount);
        Ok(())
    }

    /// Counts a watcher against the tenant's quota until the returned guard is dropped.
    pub(crate) fn admit_watcher(self, tenant: &TenantId) -> Result<Option<Watching>, OverQuota> {
        let view = self.node.reader.view();
        let Some(created) = view.resident.created(tenant) else { return Ok(None) };
        let account = self.node.accounts.open(tenant, created);
        let quota = Quota::Watchers;
        let max = view.resident.quotas(tenant).and_then(|quotas| quotas.get(&quota)).copied().unwrap_or(u64::MAX);
        let one_more = |watchers| (watchers < max).then_some(watchers + 1);
        match account.watchers.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Ok(Some(Watching { account })),
            Err(_) => Err(OverQuota { tenant: tenant.clone(), quota, max, wait: None }),
        }
    }

    /// Returns a tenant's usage as known to this node; `None` if the tenant does not exist.
    pub fn measured(self, tenant: &TenantId) -> Option<Measured> {
        let view = self.node.reader.view();
        let (index, created) = view.resident.tenant(tenant).zip(view.resident.created(tenant))?;
        let counters = |account: &Account| {
            (account.checks.total(), account.writes.total(), account.watchers.load(Ordering::Relaxed))
        };
        let (checks, writes, watchers) = self.node.accounts.with_account(tenant, created, counters).unwrap_or_default();
        let quotas = view.resident.quotas(tenant).cloned().unwrap_or_default();
        let stored = self.node.group.usage_ahead(tenant, view.revision).unwrap_or_else(|| index.usage());
        Some(Measured { quotas, stored, checks, writes, watchers })
    }

    /// Returns the usage of all tenants, unordered.
    pub fn all_tenant_usage(self) -> Vec<(TenantId, Measured)> {
        let view = self.node.reader.view();
        view.resident.tenants().filter_map(|tenant| Some((tenant.clone(), self.measured(tenant)?))).collect()
    }

    /// Fails as the leader would if a write exceeds a quota of stored data, going by this replica. For dry runs.
    pub fn check_storage(self, write_request: &WriteRequest) -> Result<(), WriteError> {
        let over = self.over_quota(write_request).map_err(|error| WriteError::Failed(error.to_string()))?;
        over.map_or(Ok(()), |over| Err(over.into()))
    }

    /// Returns the quota that a write would exceed, if any.
    pub(crate) fn over_quota(self, write_request: &WriteRequest) -> Read<Option<OverQuota>> {
        let view = self.node.reader.view();
        let quotas = view.resident.quotas(&write_request.tenant);
        let index = view.resident.tenant(&write_request.tenant);
        let Some((quotas, index)) = quotas.zip(index) else { return Ok(None) };
        let usage = self.node.group.usage_ahead(&write_request.tenant, view.revision).unwrap_or_else(|| index.usage());
        let exceeded = self.exceeded(quotas, usage, write_request)?;
        let Some((quota, max)) = exceeded else { return Ok(None) };
        // A retry of an applied write gets its stored outcome, regardless of the quota.
        if let Some(key) = write_request.idempotency_key.clone() {
            let key = IdempotencyRecordKey {
                tenant: write_request.tenant.clone(),
                caller: write_request.actor.caller.clone(),
                key,
            };
            if self.node.reads().unexpired_record(&key)?.is_some() {
                return Ok(None);
            }
        }
        Ok(Some(OverQuota { tenant: write_request.tenant.clone(), quota, max, wait: None }))
    }

    fn exceeded(self, quotas: &Quotas, usage: Usage, write_request: &WriteRequest) -> Read<Option<(Quota, u64)>> {
        let first_exceeded = |demand| OverQuota::first_exceeded(quotas, usage, demand);
        // The exact demand costs reads, so it is determined only if the largest possible one would be refused.
        let declaration = write_request.proposal.declaration();
        if declaration.adds == Adds::Not {
            return Ok(None);
        }
        let (adds_grant, relationships) = if matches!(
            declaration.quota,
            QuotaClass::Updates(_) | QuotaClass::Replacement(_) | QuotaClass::Members(_)
        ) {
            (false, declaration.quota.items() as u64)
        } else {
            (true, 0)
        };
        if first_exceeded(Demand { adds_grant, relationships, adds_bytes: true, narrows: false }).is_none() {
            return Ok(None);
        }
        let (revision, envelope) = self.rehearsal(write_request);
        Ok(first_exceeded(self.node.group.reader_of(&write_request.tenant).demand(revision, &envelope)?))
    }

    /// Returns the command that a write would be if it were applied next. A failed precondition would hide its demand.
    fn rehearsal(self, write_request: &WriteRequest) -> (Revision, Envelope) {
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        let request = WriteRequest { preconditions: Vec::new(), ..write_request.clone() };
        (
            Revision(self.node.visible().0 + 1),
            request.stamp(version, self.node.wall(), [0; 16], self.node.process.entropy.bytes()),
        )
    }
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
    fn the_error_names_the_quota_and_the_remedy() {
        let over = OverQuota { tenant: "acme".parse().unwrap(), quota: Quota::Grants, max: 100, wait: None };
        let expected = "tenant `acme` would exceed its quota of 100 grants: revoke some, or raise the quota with `tenant \
         quota`";
        assert_eq!(over.to_string(), expected);
    }
}
