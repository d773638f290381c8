//! Caches each tenant's oldest idempotency record, which every command reads and which seldom changes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use portcullis_machine::{IdempotencyRecord, IdempotencyRecordKey};
use portcullis_model::TenantId;

/// The cached records, each kept until it changes.
#[derive(Default)]
pub(super) struct Oldest {
    read: Mutex<BTreeMap<TenantId, (IdempotencyRecordKey, IdempotencyRecord)>>,
}

impl Oldest {
    pub(super) fn get(&self, tenant: &TenantId) -> Option<(IdempotencyRecordKey, IdempotencyRecord)> {
        self.read.lock().expect("INVARIANT: nothing panics while holding it").get(tenant).cloned()
    }

    pub(super) fn put(&self, tenant: &TenantId, oldest: (IdempotencyRecordKey, IdempotencyRecord)) {
        self.read.lock().expect("INVARIANT: nothing panics while holding it").insert(tenant.clone(), oldest);
    }

    /// Invalidates the cache when a record is deleted or replaced. New records are never older than existing ones.
    pub(super) fn changes(&self, memory: &IdempotencyRecordKey) {
        let mut read = self.read.lock().expect("INVARIANT: nothing panics while holding it");
        if read.get(&memory.tenant).is_some_and(|(oldest, _)| oldest == memory) {
            read.remove(&memory.tenant);
        }
    }

    pub(super) fn drop_tenant(&self, tenant: &TenantId) {
        self.read.lock().expect("INVARIANT: nothing panics while holding it").remove(tenant);
    }
}
