//! Idempotency records.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use portcullis_machine::{IdempotencyRecord, IdempotencyRecordKey, old_rules};
use portcullis_model::{IdempotencyKey, Revision, Subject, TenantId};
use sha2::{Digest, Sha256};

use super::cluster::VERSION;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row, rename_value};
use crate::state::keys::{Key, suffix, texts};
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::row;
use crate::state::source::Source;
use crate::state::table::{Erase, Global, Index, Kind, Table, tables};

/// The oldest records that one scan caches.
const READ_AHEAD: usize = 32;

tables! {
    #[kept(Limit("a million keys for each tenant, whose writes evict those older than a day"))]
    IDEMPOTENCY_RECORDS: Table<TenantId, (Subject, IdempotencyKey), IdempotencyRecord> =
        Table::new(0x40, Kind::Hashed, Erase::With(erase)).on_rename(invalidate_oldest);
    /// Idempotency records by revision.
    #[kept(Limit("a million keys for each tenant, whose writes evict those older than a day"))]
    IDEMPOTENCY_RECORDS_BY_AGE: Index<(Revision, Subject, IdempotencyKey)> = Table::index(0x41);
}

impl Reads {
    /// Returns the record for a key, also if an erasure has replaced that key.
    pub(crate) fn record_for(&self, record: &IdempotencyRecordKey) -> Result<Option<IdempotencyRecord>, StoreError> {
        let IdempotencyRecordKey { tenant, caller, key } = record;
        match self.get(&IDEMPOTENCY_RECORDS, tenant, (caller, key))? {
            // Every name has a colon, and generated keys have none.
            None if key.as_str().contains(':')
                && self.get(&VERSION, Global, ())? >= Some(old_rules::DECLARED_ERASURE) =>
            {
                self.get(&IDEMPOTENCY_RECORDS, tenant, (caller, &erased_key(key)))
            }
            found => Ok(found),
        }
    }

    /// Returns up to `max` idempotency records of a tenant, oldest first.
    pub(crate) fn oldest_records(
        &self,
        tenant: &TenantId,
        max: usize,
    ) -> Result<Vec<(IdempotencyRecordKey, IdempotencyRecord)>, StoreError> {
        let cache = self.ahead.as_ref().map(|ahead| &ahead.oldest);
        let mut oldest = cache.map_or_default(|cache| cache.get(tenant, max));
        if oldest.len() == max {
            return Ok(oldest);
        }
        // Once evictions have begun, the next commands will ask for the following records.
        let wanted = if max > 1 { max.max(READ_AHEAD) } else { max };
        let by_age = self.rows(&IDEMPOTENCY_RECORDS_BY_AGE.prefix(self.keys, tenant));
        for (position, row) in by_age.take(wanted).enumerate() {
            let (key, _) = row?;
            if position < oldest.len() {
                continue;
            }
            let record = record_key(tenant, &key, size_of::<Revision>())?;
            let idempotency_record = self.require(&IDEMPOTENCY_RECORDS, tenant, (&record.caller, &record.key))?;
            oldest.push((record, idempotency_record));
        }
        if let Some(cache) = cache {
            cache.put(tenant, &oldest);
        }
        oldest.truncate(max);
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
        self.index_age(record, revision, false);
        let totals = self.totals(&record.tenant)?;
        totals.idempotency_record = totals.idempotency_record.saturating_sub(1);
        self.delete(&IDEMPOTENCY_RECORDS, &record.tenant, (&record.caller, &record.key))
    }

    /// Deletes an idempotency record, given its row.
    pub(crate) fn forget_row(&mut self, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.forget(&record_key(tenant, key, 0)?, decode::<IdempotencyRecord>(key, value)?.revision)
    }

    /// Stores an idempotency record, given its row.
    pub(crate) fn remember_row(&mut self, tenant: &TenantId, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.remember(&record_key(tenant, key, 0)?, &decode(key, value)?)
    }

    fn index_age(&mut self, record: &IdempotencyRecordKey, revision: Revision, present: bool) {
        let key = IDEMPOTENCY_RECORDS_BY_AGE.key(self.keys, &record.tenant, (revision, &record.caller, &record.key));
        self.index(key, present);
        if present {
            self.ahead().oldest.added(&record.tenant, revision);
        } else {
            self.ahead().oldest.removed(record);
        }
    }
}

/// Parses the caller and the idempotency key, which follow the first `skip` bytes of a key's suffix.
pub(in crate::state) fn record_key(
    tenant: &TenantId,
    key: &[u8],
    skip: usize,
) -> Result<IdempotencyRecordKey, StoreError> {
    let [caller, name] = texts(suffix(key), skip)[..] else { return Err(StoreError::malformed(key)) };
    let (Ok(caller), Ok(name)) = (caller.parse(), name.parse()) else { return Err(StoreError::malformed(key)) };
    Ok(IdempotencyRecordKey { tenant: tenant.clone(), caller, key: name })
}

/// Deletes the subject's own records. Other callers' records stay, so that their requests are not executed twice. One whose key
/// contains the name moves to a digest of that key.
fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let IdempotencyRecordKey { tenant, caller, key } = record_key(&row.tenant(), row.key, 0)?;
    if row.is(&caller) {
        return Ok(ErasureAction::Goes);
    }
    if row.erasure.version() < old_rules::DECLARED_ERASURE || !key.as_str().contains(&row.erasure.subject().to_string())
    {
        return rename_value::<IdempotencyRecord>(row);
    }
    let record: IdempotencyRecord = decode(row.key, row.value)?;
    let erased = row.erasure.of(&record).unwrap_or(record);
    row.becomes(IDEMPOTENCY_RECORDS.key(row.reads.keys, &tenant, (&caller, &erased_key(&key))), &erased)
}

fn erased_key(key: &IdempotencyKey) -> IdempotencyKey {
    format!("~erased-{}", HEXLOWER.encode(&Sha256::digest(key.as_str())))
        .parse()
        .expect("INVARIANT: the key matches the grammar")
}

#[expect(clippy::unnecessary_wraps, reason = "the table's declaration fixes the signature")]
fn invalidate_oldest(batch: &mut Batch<'_>, tenant: &TenantId, _: &Key, _: &[u8], _: &[u8]) -> Result<(), StoreError> {
    batch.ahead().oldest.drop_tenant(tenant);
    Ok(())
}
