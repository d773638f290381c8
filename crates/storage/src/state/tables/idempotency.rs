//! Idempotency records.

use std::borrow::Cow;

use portcullis_machine::{IdempotencyRecord, IdempotencyRecordKey};
use portcullis_model::{IdempotencyKey, Revision, Subject, TenantId};

use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row, rename_value};
use crate::state::keys::{Key, suffix, texts};
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::row;
use crate::state::source::Source;
use crate::state::table::{Erase, Index, Kind, Table, tables};

tables! {
    /// Idempotency records by caller and key.
    IDEMPOTENCY_RECORDS: Table<TenantId, (Subject, IdempotencyKey), IdempotencyRecord> =
        Table::new(0x40, Kind::Hashed, Erase::With(erase)).on_rename(invalidate_oldest);
    /// Idempotency records by revision.
    IDEMPOTENCY_RECORDS_BY_AGE: Index<(Revision, Subject, IdempotencyKey)> = Table::index(0x41);
}

impl Reads {
    /// Returns up to `max` idempotency records of a tenant, oldest first.
    pub(crate) fn oldest_records(
        &self,
        tenant: &TenantId,
        max: usize,
    ) -> Result<Vec<(IdempotencyRecordKey, IdempotencyRecord)>, StoreError> {
        let cache = self.ahead.as_ref().map(|ahead| &ahead.oldest);
        if max == 1
            && let Some(oldest) = cache.and_then(|cache| cache.get(tenant))
        {
            return Ok(vec![oldest]);
        }
        let mut oldest = Vec::new();
        for row in self.rows(&IDEMPOTENCY_RECORDS_BY_AGE.prefix(self.keys, tenant)).take(max) {
            let record = record_key(tenant, &row?.0, size_of::<Revision>())?;
            let idempotency_record = self.require(&IDEMPOTENCY_RECORDS, tenant, (&record.caller, &record.key))?;
            oldest.push((record, idempotency_record));
        }
        if let Some((cache, first)) = cache.zip(oldest.first()) {
            cache.put(tenant, first.clone());
        }
        Ok(oldest)
    }
}

impl Batch<'_> {
    pub(super) fn remember(
        &mut self,
        record: &IdempotencyRecordKey,
        new: &IdempotencyRecord,
    ) -> Result<(), StoreError> {
        let IdempotencyRecordKey { tenant, caller, key: name } = record;
        let key = IDEMPOTENCY_RECORDS.key(self.keys, tenant, (caller, name));
        let old = self.reads.raw(&key)?.map(Cow::into_owned);
        match &old {
            Some(old) => {
                self.ahead().oldest.changes(record);
                self.index_age(record, decode::<IdempotencyRecord>(key.as_bytes(), old)?.revision, false);
            }
            None => self.totals(tenant)?.idempotency_record += 1,
        }
        self.index_age(record, new.revision, true);
        self.replace(
            Some(tenant),
            &IDEMPOTENCY_RECORDS.info,
            key,
            old.as_deref(),
            Some(row::encode(self.revision, new)),
        )
    }

    pub(super) fn forget(&mut self, record: &IdempotencyRecordKey, revision: Revision) -> Result<(), StoreError> {
        self.ahead().oldest.changes(record);
        self.index_age(record, revision, false);
        let totals = self.totals(&record.tenant)?;
        totals.idempotency_record = totals.idempotency_record.saturating_sub(1);
        self.delete(&IDEMPOTENCY_RECORDS, &record.tenant, (&record.caller, &record.key))
    }

    /// Deletes an idempotency record, given its row.
    pub(crate) fn forget_row(&mut self, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.forget(&record_key(tenant, key, 0)?, decode::<IdempotencyRecord>(key, value)?.revision)
    }

    fn index_age(&mut self, record: &IdempotencyRecordKey, revision: Revision, present: bool) {
        let key = IDEMPOTENCY_RECORDS_BY_AGE.key(self.keys, &record.tenant, (revision, &record.caller, &record.key));
        self.index(key, present);
    }
}

/// Parses the caller and the idempotency key, which follow the first `skip` bytes of a key's suffix.
fn record_key(tenant: &TenantId, key: &[u8], skip: usize) -> Result<IdempotencyRecordKey, StoreError> {
    let [caller, name] = texts(suffix(key), skip)[..] else { return Err(StoreError::malformed(key)) };
    let (Ok(caller), Ok(name)) = (caller.parse(), name.parse()) else { return Err(StoreError::malformed(key)) };
    Ok(IdempotencyRecordKey { tenant: tenant.clone(), caller, key: name })
}

/// Deletes the subject's own records. Other callers' records keep their keys, so that their requests are not executed
/// twice.
fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let is_theirs = row.first_text().is_some_and(|caller| row.is(&caller));
    if is_theirs { Ok(ErasureAction::Goes) } else { rename_value::<IdempotencyRecord>(row) }
}

fn invalidate_oldest(
    batch: &mut Batch<'_>,
    tenant: &TenantId,
    key: &Key,
    _: &[u8],
    _: &[u8],
) -> Result<(), StoreError> {
    record_key(tenant, key.as_bytes(), 0).map(|record| batch.ahead().oldest.changes(&record))
}
