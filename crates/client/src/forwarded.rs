//! Remembers for which tenants a node has forwarded calls, so that the next ones go to a node that hosts them.
//!
//! The client learns this from responses and not from the cluster's directory. That needs no right, and works for endpoints that
//! differ from the addresses which the nodes advertise.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// After this time a node is tried again, because it may have joined the shard.
const REMEMBER_FOR: Duration = Duration::from_mins(5);
const TENANTS_MAX: usize = 16_384;

/// The hash of a tenant's ID. The default stands for calls without a tenant. A collision only costs a forwarded call.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct TenantKey(u64);

impl TenantKey {
    pub(crate) fn of(tenant: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        tenant.hash(&mut hasher);
        Self(hasher.finish())
    }
}

#[derive(Default)]
pub(crate) struct Forwarded(Mutex<HashMap<TenantKey, Instant>>);

impl Forwarded {
    pub(crate) fn contains(&self, tenant: TenantKey, now: Instant) -> bool {
        self.lock().get(&tenant).is_some_and(|until| now < *until)
    }

    pub(crate) fn record(&self, tenant: TenantKey, is_forwarded: bool) {
        let mut known = self.lock();
        if !is_forwarded {
            known.remove(&tenant);
            return;
        }
        if known.len() >= TENANTS_MAX {
            known.clear();
        }
        known.insert(tenant, Instant::now() + REMEMBER_FOR);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TenantKey, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
