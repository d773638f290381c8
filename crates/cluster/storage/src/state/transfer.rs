//! Reads a tenant for the shard that it moves to.
//!
//! The first batch has the thresholds of all entitlements and webhooks. The tables follow in order, and then the tenant's changes.
//!
//! Any replica can continue from a cursor. Tables with history are read as of the cursor's first revision. The others are read as they
//! are now, which is safe because the changes that follow write each of their rows whole.

use portcullis_machine::elevation::Put;
use portcullis_machine::openfga;
use portcullis_machine::shard::moves::{Batch, Cursor, MovedWebhook};
use portcullis_machine::{Effect, WebhookEffect, idp};
use portcullis_model::{Revision, Role, TenantId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changes::ReadLimits;
use super::export::in_order_of_inheritance;
use super::historical::{HistoricalReader, HistoryError};
use super::keys::{Key, suffix, texts};
use super::latest::LatestReader;
use super::reader::Reader;
use super::reads::{StoreError, decode};
use super::source::{Page, Source};
use super::table::{KeyType, Table, TableInfo};
use super::tables::access_reviews::{ACCESS_REVIEW, REVIEWED_GRANT};
use super::tables::constraints::{ELEVATED_ONLY, SEPARATION, TERMS};
use super::tables::deactivations::{DEACTIVATION, DEACTIVATION_OWNER};
use super::tables::entitlements::ENTITLEMENT;
use super::tables::externals::EXTERNAL;
use super::tables::grants::GRANT;
use super::tables::idempotency::{IDEMPOTENCY_RECORDS, IDEMPOTENCY_RECORDS_BY_AGE, record_key};
use super::tables::idp::{RECEIVED_BY_AGE, SCIM_ALIAS, SCIM_ENTRY, SCIM_ORDER, SCIM_SETTINGS, TRANSMITTER};
use super::tables::imports::IMPORT;
use super::tables::locks::LOCK;
use super::tables::openfga::{ASSERTIONS, MODEL, STORE};
use super::tables::relationships::{SCHEMA, TUPLE, whole_tuple};
use super::tables::requests::{ACCESS_REQUEST, REQUEST_GROUPS, REQUEST_KEEP_ALIVE, REQUEST_TERMS};
use super::tables::risk::RISK;
use super::tables::roles::ROLE;
use super::tables::routes::ROUTE;
use super::tables::strict::{STRICT, STRICT_REQUEST};
use super::tables::targets::{MIRROR, TARGET};
use super::tables::tenants::QUOTAS;
use super::tables::webhooks::{DEAD_LETTER, DISCARDED, WEBHOOK, WEBHOOK_PROGRESS};
use crate::codec;

/// Bounds how long a batch delays other writes in the destination. One change is never split.
const BATCH_BYTES: usize = 256 * 1_024;
const CHANGES: ReadLimits = ReadLimits { records: 4_000, bytes: 2 * 1_024 * 1_024 };

/// Rows as effects, each with the key to continue after it.
type Rows = Result<Page<(Vec<u8>, Effect)>, HistoryError>;
type ReadTable = fn(&TenantRowReader<'_>) -> Rows;

/// Lists the tables with the effect that writes a row, or with the function that reads them.
macro_rules! moved {
    ($($table:ident $(|$tenant:ident, $value:pat_param| $effect:expr)? $(=> $read:expr)?;)*) => {
        static MOVED: &[(&TableInfo, ReadTable)] = &[$(
            (&$table.info, $(|reader| reader.values(&$table, |$tenant, $value| $effect))? $($read)?),
        )*];
    };
}

// Each table follows those that its indexes refer to. Cursors have these positions, so a new table goes last.
moved! {
    STORE |tenant, it| openfga::Put::Store(it.into()).in_tenant(&tenant);
    MODEL |tenant, it| openfga::Put::Model(it.into()).in_tenant(&tenant);
    ASSERTIONS |tenant, it| openfga::Put::Assertions(it.into()).in_tenant(&tenant);
    SCHEMA |tenant, schema| Effect::PutSchema { tenant, schema: schema.into() };
    ROLE => |reader| reader.roles();
    ELEVATED_ONLY => |reader| reader.rows(&ELEVATED_ONLY.info, &|tenant, key, _| Ok(elevation(tenant, Put::ElevatedOnly(id(key)?))));
    SEPARATION |tenant, it| elevation(tenant, Put::Separation(it.into()));
    ENTITLEMENT |tenant, it| elevation(tenant, Put::Entitlement(it.into()));
    STRICT |tenant, (id, role)| elevation(tenant, Put::Strict(id, role));
    LOCK |tenant, lock| Effect::PutLock { tenant, lock: lock.into() };
    DEACTIVATION |tenant, it| Effect::PutDeactivation { tenant, deactivation: it.into() };
    DEACTIVATION_OWNER |tenant, it| idp::Put::DeactivationOwner(it).in_tenant(&tenant);
    EXTERNAL |tenant, it| elevation(tenant, Put::External(it.into()));
    RISK |tenant, risk| Effect::PutRisk { tenant, risk: risk.into() };
    TUPLE => |reader| reader.rows(&TUPLE.info, &|tenant, key, value| Ok(Effect::put(tenant, whole_tuple(key, value)?)));
    GRANT |tenant, grant| Effect::PutGrant { tenant, grant: grant.into() };
    TERMS |tenant, it| elevation(tenant, Put::Terms(it.into()));
    ACCESS_REQUEST |tenant, it| elevation(tenant, Put::Request(it.into()));
    STRICT_REQUEST |tenant, it| elevation(tenant, Put::StrictRequest(it.into()));
    REQUEST_TERMS |tenant, it| elevation(tenant, Put::RequestTerms(it.into()));
    REQUEST_KEEP_ALIVE => |reader| {
        reader.rows(&REQUEST_KEEP_ALIVE.info, &|tenant, key, value| {
            Ok(elevation(tenant, Put::RequestKeepAlive(id(key)?, decode(key, value)?)))
        })
    };
    REVIEWED_GRANT |tenant, it| elevation(tenant, Put::ReviewedGrant(it.into()));
    ACCESS_REVIEW |tenant, it| elevation(tenant, Put::AccessReview(it.into()));
    TARGET |tenant, it| elevation(tenant, Put::Target(it.into()));
    MIRROR |tenant, it| elevation(tenant, Put::Mirror(it.into()));
    ROUTE |tenant, route| Effect::PutRoute { tenant, route: route.into() };
    SCIM_SETTINGS |tenant, it| idp::Put::ScimSettings(it.into()).in_tenant(&tenant);
    // The first pass keeps the order of pages. A deletion during it can move an entry to a position that it has passed.
    SCIM_ORDER => |reader| reader.scim_entries_in_order();
    SCIM_ENTRY |tenant, it| idp::Put::ScimResource(it.into()).in_tenant(&tenant);
    SCIM_ALIAS |tenant, it| idp::Put::ScimAlias(it).in_tenant(&tenant);
    TRANSMITTER |tenant, it| idp::Put::Transmitter(it.into()).in_tenant(&tenant);
    RECEIVED_BY_AGE |tenant, it| idp::Put::Signal(it).in_tenant(&tenant);
    QUOTAS |tenant, quotas| Effect::PutQuotas { tenant, quotas };
    IMPORT |tenant, it| Effect::Import { tenant, progress: it.into() };
    IDEMPOTENCY_RECORDS => |reader| reader.idempotency_records();
    REQUEST_GROUPS |tenant, it| elevation(tenant, Put::RequestGroups(it.into()));
}

impl Reader {
    /// Returns the part of a tenant after a cursor, or else from its state at `since`. `upto` must be published.
    pub fn transfer(
        &self,
        tenant: &TenantId,
        since: Revision,
        upto: Revision,
        cursor: Option<Cursor>,
        rows_max: usize,
    ) -> Result<Batch, HistoryError> {
        let reader =
            TenantRowReader { past: &self.past(since), latest: &self.present()?, tenant, after: None, rows_max };
        let first = Cursor { since, table: Some(0), key: Vec::new(), reached: since, last_watched: since };
        let thresholds = if cursor.is_none() { reader.thresholds(since)? } else { Vec::new() };
        let mut builder = BatchBuilder {
            batch: Batch { rows: Vec::new(), thresholds, next: cursor.unwrap_or(first) },
            bytes: 0,
            rows_max,
        };
        while !builder.is_full()
            && let Some(table) = builder.batch.next.table
        {
            let Some((_, read)) = MOVED.get(table as usize) else {
                builder.batch.next.table = None;
                break;
            };
            let after = std::mem::take(&mut builder.batch.next.key);
            let page = read(&TenantRowReader { after: Some(&*after).filter(|key| !key.is_empty()), ..reader })?;
            builder.add_page(page, table);
        }
        if builder.batch.next.table.is_none() && !builder.is_full() {
            self.add_changes(&mut builder, tenant, upto)?;
        }
        Ok(builder.batch)
    }

    fn add_changes(&self, builder: &mut BatchBuilder, tenant: &TenantId, upto: Revision) -> Result<(), StoreError> {
        if builder.batch.next.reached >= upto {
            return Ok(());
        }
        let read = self.changes(builder.batch.next.reached, upto, CHANGES)?;
        for change in read.records.into_iter().map(|record| record.change) {
            if builder.is_full() {
                return Ok(());
            }
            builder.batch.next.reached = change.revision;
            for effect in change.effects.into_iter().filter(|effect| effect.describe().tenant == Some(tenant)) {
                // Webhooks move only at the takeover, but their thresholds must precede the rows of later changes.
                if !effect.moves_with(tenant) {
                    builder.batch.thresholds.extend(effect.thresholds());
                    continue;
                }
                if effect.item().is_some() {
                    builder.batch.next.last_watched = change.revision;
                }
                builder.add(effect);
            }
        }
        builder.batch.next.reached = read.reached;
        Ok(())
    }
}

impl LatestReader {
    pub fn moved_webhooks(&self, tenant: &TenantId) -> Result<Vec<MovedWebhook>, StoreError> {
        let webhooks = self.rows.all(&WEBHOOK, tenant)?.into_iter().map(|webhook| {
            Ok(MovedWebhook {
                progress: self.rows.require(&WEBHOOK_PROGRESS, tenant, &webhook.id)?,
                letters: self.rows.page_under(&DEAD_LETTER, tenant, &webhook.id, None, usize::MAX)?.items,
                discarded: self.rows.page_under(&DISCARDED, tenant, &webhook.id, None, usize::MAX)?.items,
                webhook,
            })
        });
        webhooks.collect()
    }
}

struct BatchBuilder {
    batch: Batch,
    bytes: usize,
    rows_max: usize,
}

impl BatchBuilder {
    fn is_full(&self) -> bool {
        self.batch.rows.len() >= self.rows_max || self.bytes >= BATCH_BYTES
    }

    fn add(&mut self, row: Effect) {
        self.bytes += codec::encode(&row).len();
        self.batch.thresholds.extend(row.thresholds());
        self.batch.rows.push(row);
    }

    /// A row without a key is one after which reading cannot continue.
    fn add_page(&mut self, Page { items, next }: Page<(Vec<u8>, Effect)>, table: u32) {
        for (key, row) in items {
            if self.is_full() && !self.batch.next.key.is_empty() {
                return;
            }
            self.add(row);
            self.batch.next.key = key;
        }
        self.batch.next.table = Some(table + u32::from(next.is_none()));
        self.batch.next.key = next.unwrap_or_default();
    }
}

/// A tenant's rows after a key.
struct TenantRowReader<'a> {
    past: &'a HistoricalReader,
    latest: &'a LatestReader,
    tenant: &'a TenantId,
    after: Option<&'a [u8]>,
    rows_max: usize,
}

/// Receives the tenant, and a row's key and value.
type Convert<'a> = &'a dyn Fn(TenantId, &[u8], &[u8]) -> Result<Effect, StoreError>;

impl TenantRowReader<'_> {
    fn values<K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<TenantId, K, V>,
        effect: fn(TenantId, V) -> Effect,
    ) -> Rows {
        self.rows(&table.info, &|tenant, key, value| Ok(effect(tenant, decode(key, value)?)))
    }

    fn rows(&self, table: &TableInfo, effect: Convert<'_>) -> Rows {
        let prefix = Key::new(self.latest.rows.keys().group, Some(self.tenant), table.tag);
        let row = |key: &[u8], value: &[u8]| Ok(Some((suffix(key).to_vec(), effect(self.tenant.clone(), key, value)?)));
        if table.keeps_history() {
            self.past.rows.scan(&prefix, self.after, self.rows_max, row)
        } else {
            Ok(self.latest.rows.scan(&prefix, self.after, self.rows_max, row)?)
        }
    }

    /// The in-memory index needs each role after those that it inherits, so they are read together.
    fn roles(&self) -> Rows {
        let malformed = || StoreError::malformed(ROLE.prefix(self.latest.rows.keys(), self.tenant).as_bytes());
        let roles = in_order_of_inheritance(self.past.rows.all(&ROLE, self.tenant)?).ok_or_else(malformed)?;
        let row = |role: Role| (Vec::new(), Effect::PutRole { tenant: self.tenant.clone(), role });
        Ok(Page { items: roles.into_iter().map(row).collect(), next: None })
    }

    fn scim_entries_in_order(&self) -> Rows {
        self.rows(&SCIM_ORDER.info, &|tenant, key, value| {
            let is_user = suffix(key).starts_with(idp::Kind::User.as_str().as_bytes());
            let kind = if is_user { idp::Kind::User } else { idp::Kind::Group };
            let entry = self.latest.rows.require(&SCIM_ENTRY, &tenant, (kind, &decode(key, value)?))?;
            Ok(idp::Put::ScimResource(entry.into()).in_tenant(&tenant))
        })
    }

    /// Oldest first, which is the order of their eviction.
    fn idempotency_records(&self) -> Rows {
        self.rows(&IDEMPOTENCY_RECORDS_BY_AGE.info, &|tenant, key, _| {
            let record = record_key(&tenant, key, size_of::<Revision>())?;
            let stored = self.latest.rows.require(&IDEMPOTENCY_RECORDS, &tenant, (&record.caller, &record.key))?;
            Ok(Effect::Remember { tenant, caller: record.caller, key: record.key, idempotency_record: stored.into() })
        })
    }

    fn thresholds(&self, since: Revision) -> Result<Vec<Revision>, HistoryError> {
        let earlier = self.latest.webhooks(self.tenant)?.into_iter().filter(|webhook| webhook.created <= since);
        let webhooks = earlier.map(|it| Effect::webhook(self.tenant, &it.id.clone(), WebhookEffect::Put(it.into())));
        let entitlements = self.past.rows.all(&ENTITLEMENT, self.tenant)?.into_iter();
        let entitlements = entitlements.map(|it| elevation(self.tenant.clone(), Put::Entitlement(it.into())));
        Ok(webhooks.chain(entitlements).flat_map(|effect| effect.thresholds()).collect())
    }
}

fn elevation(tenant: TenantId, put: Put) -> Effect {
    Effect::Elevation { tenant, put }
}

fn id<I: std::str::FromStr>(key: &[u8]) -> Result<I, StoreError> {
    texts(suffix(key), 0).first().and_then(|text| text.parse().ok()).ok_or_else(|| StoreError::malformed(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tables::idp::{RECEIVED, SCIM_ALIAS_BY_USER, SCIM_COUNT, SCIM_POSITION};
    use crate::state::tables::{self, moves::ARRIVAL};

    /// Another release may continue a move from its stored cursor.
    #[test]
    fn tables_keep_their_positions() {
        let frozen = [
            0xc0, 0xc1, 0xc2, 0x32, 0x10, 0x69, 0x68, 0x60, 0x5a, 0x24, 0x26, 0xab, 0x6a, 0x25, 0x30, 0x20, 0x65, 0x62,
            0x5b, 0x5c, 0xb2, 0x6e, 0x6c, 0xb0, 0xb1, 0x98, 0xa0, 0xa3, 0xa1, 0xa9, 0xa6, 0xa8, 0x43, 0x44, 0x40, 0x5d,
        ];
        assert_eq!(MOVED.iter().map(|it| it.0.tag).collect::<Vec<_>>(), frozen, "a new table goes last in both lists");
    }

    #[test]
    fn every_table_of_a_tenant_moves() {
        let derived = [&RECEIVED.info, &SCIM_ALIAS_BY_USER.info, &SCIM_COUNT.info, &SCIM_POSITION.info];
        let at_takeover = [&WEBHOOK.info, &WEBHOOK_PROGRESS.info, &DEAD_LETTER.info, &DISCARDED.info, &ARRIVAL.info];
        let covered: Vec<u8> = MOVED.iter().map(|it| it.0).chain(derived).chain(at_takeover).map(|it| it.tag).collect();
        for table in tables::all().filter(|table| table.is_per_tenant && table.is_hashed()) {
            assert!(covered.contains(&table.tag), "add the table with the tag {:#x} to `MOVED`", table.tag);
        }
    }
}
