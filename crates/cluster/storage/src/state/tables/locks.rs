//! Locks.

use portcullis_machine::command::DueLock;
use portcullis_model::{Lock, LockId, TenantId, Timestamp};

use super::InUse;
use crate::resident::Resident;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::{Key, Keys};
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Kind, Table, tables};

tables! {
    /// Locks by ID. They are not metered: they are few, and must be possible even when a tenant is over its quota.
    #[kept(Live)]
    LOCK: Table<TenantId, LockId, Lock> =
        Table::new(0x24, Kind::Versioned, Erase::With(erase)).loaded_by(load).on_rename(reload);
    /// Locks that expire, by end time.
    #[kept(Live)]
    LOCK_DUE: DueIndex<LockId> = Table::index(0x0b);
}

impl<R: Source> TableReader<R> {
    pub fn lock(&self, tenant: &TenantId, lock: &LockId) -> Result<Option<Lock>, R::Error> {
        self.rows.get(&LOCK, tenant, lock)
    }

    /// Lists a tenant's locks, ordered by ID.
    pub fn locks(&self, tenant: &TenantId, after: Option<&[u8]>, max: usize) -> Result<Page<Lock>, R::Error> {
        self.rows.page(&LOCK, tenant, after, max)
    }
}

impl Reads {
    /// Returns up to `max` locks that end at or before `by`.
    pub(crate) fn due_locks(&self, by: Timestamp, max: usize) -> Result<Vec<DueLock>, StoreError> {
        self.due(&LOCK_DUE, by, max, |tenant, id| {
            // The ID may have been reused by another lock.
            let lock = self.get(&LOCK, &tenant, &id)?.filter(|lock| lock.end.is_some_and(|end| end <= by));
            Ok(lock.map(|lock| DueLock { tenant, id, version: lock.created }))
        })
    }

    pub(super) fn lock_dues(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        Ok(self.all(&LOCK, tenant)?.iter().filter_map(|lock| due_key(self.keys, tenant, lock)).collect())
    }
}

impl Batch<'_> {
    pub(super) fn put_lock(&mut self, tenant: &TenantId, lock: &Lock) -> Result<(), StoreError> {
        if let Some(due) = due_key(self.keys, tenant, lock) {
            self.index(due, true);
        }
        self.put(&LOCK, tenant, &lock.id, lock)
    }

    pub(super) fn delete_lock(&mut self, tenant: &TenantId, id: &LockId) -> Result<(), StoreError> {
        if let Some(due) = self.reads.get(&LOCK, tenant, id)?.and_then(|lock| due_key(self.keys, tenant, &lock)) {
            self.index(due, false);
        }
        self.delete(&LOCK, tenant, id)
    }
}

fn due_key(keys: Keys, tenant: &TenantId, lock: &Lock) -> Option<Key> {
    lock.end.map(|end| LOCK_DUE.key(keys, Global, (end, tenant, &lock.id)))
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|lock: &Lock| row.is(lock.target.as_subject()).then(|| InUse::Lock(row.tenant(), lock.id.clone())))
}

fn load(resident: &mut Resident, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    decode(key, value).map(|lock| resident.put_lock(tenant, &lock))
}

fn reload(batch: &mut Batch<'_>, tenant: &TenantId, key: &Key, _: &[u8], new: &[u8]) -> Result<(), StoreError> {
    batch.ahead().resident.as_mut().map_or(Ok(()), |resident| load(resident, tenant, key.as_bytes(), new))
}
