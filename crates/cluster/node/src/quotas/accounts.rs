//! Per-tenant usage counters of this node.
//!
//! Every check reads them, so reads are lock-free: the map is immutable and is replaced on a tenant's first request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use foldhash::fast::FixedState;
use imbl::shared_ptr::DefaultSharedPtr;
use portcullis_model::{Revision, TenantId};
use tokio::time::Instant;

use crate::quotas::bucket::Bucket;

type Map = imbl::GenericHashMap<TenantId, Arc<Account>, FixedState, DefaultSharedPtr>;

/// A tenant's request counts since this node started, and its current number of watchers.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// When its tenant was created. A later tenant with the same name starts a new account.
    created: Revision,
    pub(crate) checks: Meter,
    pub(crate) writes: Meter,
    pub(crate) watchers: AtomicU64,
}

/// A counter with an optional rate limit.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    count: AtomicU64,
    pub(crate) bucket: Bucket,
}

impl Meter {
    pub(crate) fn count(&self, more: u64) {
        self.count.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn total(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

/// The accounts of all tenants that have sent requests. The health check removes those of deleted tenants.
pub(crate) struct Accounts {
    started: Instant,
    by_tenant: ArcSwap<Map>,
}

impl Accounts {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), by_tenant: ArcSwap::default() }
    }

    /// Returns the time used to refill token buckets.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Calls `at` with the account of the tenant that was created at `created`, if it has one.
    pub(crate) fn with_account<T>(
        &self,
        tenant: &TenantId,
        created: Revision,
        at: impl FnOnce(&Account) -> T,
    ) -> Option<T> {
        self.by_tenant.load().get(tenant).filter(|account| account.created == created).map(|account| at(account))
    }

    /// Returns or creates a tenant's account. Call this only for existing tenants, or callers could exhaust memory with
    /// made-up names.
    pub(crate) fn open(&self, tenant: &TenantId, created: Revision) -> Arc<Account> {
        let current = |accounts: &Map| accounts.get(tenant).filter(|account| account.created >= created).cloned();
        if let Some(account) = current(&self.by_tenant.load()) {
            return account;
        }
        let new = Arc::new(Account { created, ..Account::default() });
        self.by_tenant.rcu(|accounts| {
            // Another thread may have inserted it first.
            accounts.update(tenant.clone(), current(accounts).unwrap_or_else(|| Arc::clone(&new)))
        });
        current(&self.by_tenant.load()).unwrap_or(new)
    }

    /// Removes the accounts of deleted tenants.
    pub(crate) fn close(&self, is_gone: impl Fn(&TenantId) -> bool) {
        let gone: Vec<TenantId> = self.by_tenant.load().keys().filter(|tenant| is_gone(tenant)).cloned().collect();
        if !gone.is_empty() {
            self.by_tenant.rcu(|accounts| {
                let mut accounts = Map::clone(accounts);
                for tenant in &gone {
                    accounts.remove(tenant);
                }
                accounts
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_opens_lose_no_counts() {
        let accounts = Accounts::new();
        let tenants: Vec<TenantId> = (0..50).map(|nth| format!("t{nth}").parse().unwrap()).collect();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| tenants.iter().for_each(|tenant| accounts.open(tenant, Revision(1)).checks.count(3)));
            }
        });
        let checks = |tenant| accounts.with_account(tenant, Revision(1), |account| account.checks.total());
        assert!(tenants.iter().all(|tenant| checks(tenant) == Some(24)));
        accounts.close(|tenant| *tenant != tenants[7]);
        assert_eq!((checks(&tenants[7]), checks(&tenants[8])), (Some(24), None));
    }
}
