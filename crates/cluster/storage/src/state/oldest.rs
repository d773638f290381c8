//! Caches each tenant's oldest idempotency records. Every command reads the first, and after a day most evict it.
//!
//! INVARIANT: a tenant's cached records are its oldest ones, in order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};

use portcullis_machine::{IdempotencyRecord, IdempotencyRecordKey};
use portcullis_model::{Revision, TenantId};

/// The cache is emptied once this many records have been added.
const RECORDS_MAX: usize = 16_384;

type Record = (IdempotencyRecordKey, IdempotencyRecord);

#[derive(Default)]
pub(super) struct Oldest(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    by_tenant: BTreeMap<TenantId, VecDeque<Record>>,
    added: usize,
}

impl Oldest {
    /// Returns up to `max` records. The tenant may have more.
    pub(super) fn get(&self, tenant: &TenantId, max: usize) -> Vec<Record> {
        self.lock().by_tenant.get(tenant).into_iter().flatten().take(max).cloned().collect()
    }

    pub(super) fn put(&self, tenant: &TenantId, oldest: &[Record]) {
        let mut cached = self.lock();
        if cached.added > RECORDS_MAX {
            *cached = Cached::default();
        }
        if !oldest.is_empty() {
            cached.added += oldest.len();
            cached.by_tenant.insert(tenant.clone(), oldest.iter().cloned().collect());
        }
    }

    pub(super) fn removed(&self, record: &IdempotencyRecordKey) {
        if let Some(oldest) = self.lock().by_tenant.get_mut(&record.tenant)
            && let Some(position) = oldest.iter().position(|(key, _)| key == record)
        {
            oldest.remove(position);
        }
    }

    /// Accounts for a new record. A move or an erasure writes records that are older than others.
    pub(super) fn added(&self, tenant: &TenantId, revision: Revision) {
        if let Some(oldest) = self.lock().by_tenant.get_mut(tenant) {
            oldest.truncate(oldest.partition_point(|(_, record)| record.revision < revision));
        }
    }

    pub(super) fn drop_tenant(&self, tenant: &TenantId) {
        self.lock().by_tenant.remove(tenant);
    }

    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the records")
    }
}
