//! Consistent reads of the latest rows.
//!
//! INVARIANT: the rows and their reported revision come from the same database snapshot. Rows are written shortly
//! before their version is published, so a revision from any other source could be older than some of them.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;

use portcullis_machine::StoredSchema;
use portcullis_model::{
    DeadLetter, Grant, GrantFilter, GrantId, Lock, LockId, Object, Revision, Risk, Role, RoleId, Tenant, TenantId,
    Tuple, TupleFilter, Webhook, WebhookId, WebhookProgress,
};
use rocksdb::{Direction, IteratorMode, ReadOptions};
use serde::de::DeserializeOwned;

use super::db_snapshot::DbSnapshot;
use super::historical::decode;
use super::keys::{Key, Keys, Table, texts};
use super::reader::{Page, Reader, page};
use super::reads::{RawRow, StoreError, whole_tuple};
use crate::codec::DecodeError;

/// The minimum number of index entries scanned at a time, however small the page. Few entries may match, and each round
/// has to seek in every index again.
const LOOKED_AT_MIN: usize = 100;

/// A reader over a snapshot of the latest rows. Every method blocks on disk I/O.
#[derive(Debug)]
pub struct LatestReader {
    still: DbSnapshot,
    revision: Revision,
}

impl Reader {
    /// Takes a snapshot of the latest rows, together with their revision.
    pub fn present(&self) -> Result<LatestReader, StoreError> {
        let reads = self.reads();
        let still = DbSnapshot::now(Arc::clone(&reads.db), reads.keys);
        let key = reads.keys.global(Table::Meta).text("applied");
        let applied: Option<(u64, u64)> = still.get(&key)?.map(|row| decode(key.as_bytes(), &row)).transpose()?;
        Ok(LatestReader { still, revision: Revision(applied.map_or(0, |(_, index)| index)) })
    }
}

impl LatestReader {
    /// The last entry that the rows include.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// A role.
    pub fn role(&self, tenant: &TenantId, role: &RoleId) -> Result<Option<Role>, StoreError> {
        self.get(&self.keys().role(tenant, role))
    }

    /// A grant, live or not.
    pub fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<Grant>, StoreError> {
        self.get(&self.keys().grant(tenant, grant))
    }

    /// A lock.
    pub fn lock(&self, tenant: &TenantId, lock: &LockId) -> Result<Option<Lock>, StoreError> {
        self.get(&self.keys().lock(tenant, lock))
    }

    /// Lists a tenant's locks, ordered by ID.
    pub fn locks(&self, tenant: &TenantId, after: Option<&[u8]>, most: usize) -> Result<Page<Lock>, StoreError> {
        self.page(&self.keys().of(tenant, Table::Lock), after, most, |key, row| decode(key, row).map(Some))
    }

    /// Returns a subject's risk score.
    pub fn risk(&self, tenant: &TenantId, subject: &Object) -> Result<Option<Risk>, StoreError> {
        self.get(&self.keys().risk(tenant, subject))
    }

    /// Lists a tenant's risk scores, ordered by subject.
    pub fn risks(&self, tenant: &TenantId, after: Option<&[u8]>, most: usize) -> Result<Page<Risk>, StoreError> {
        self.page(&self.keys().of(tenant, Table::Risk), after, most, |key, row| decode(key, row).map(Some))
    }

    /// The schema of a tenant, if it has one.
    pub fn schema(&self, tenant: &TenantId) -> Result<Option<StoredSchema>, StoreError> {
        self.get(&self.keys().schema(tenant))
    }

    /// A tenant.
    pub fn tenant(&self, tenant: &TenantId) -> Result<Option<Tenant>, StoreError> {
        self.get(&self.keys().tenant(tenant))
    }

    /// Lists tenants, ordered by ID.
    pub fn tenants(&self, after: Option<&[u8]>, most: usize) -> Result<Page<Tenant>, StoreError> {
        self.page(&self.keys().global(Table::Tenant), after, most, |key, row| decode(key, row).map(Some))
    }

    /// Lists a tenant's roles, ordered by ID.
    pub fn roles(&self, tenant: &TenantId, after: Option<&[u8]>, most: usize) -> Result<Page<Role>, StoreError> {
        self.page(&self.keys().of(tenant, Table::Role), after, most, |key, row| decode(key, row).map(Some))
    }

    /// Lists a tenant's matching grants, ordered by ID. Includes ended grants unless `live_only` is set.
    pub fn grants(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        live_only: bool,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Grant>, StoreError> {
        let wanted = |grant: &Grant| filter.matches(grant) && (!live_only || grant.state.is_live());
        let prefix = self.keys().of(tenant, Table::Grant);
        self.page(&prefix, after, most, |key, row| Ok(Some(decode(key, row)?).filter(wanted)))
    }

    /// Lists a tenant's matching relationships with their qualifiers, in key order.
    pub fn relationships(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Tuple>, StoreError> {
        let prefix = self.keys().of(tenant, Table::Tuple);
        let skip = prefix.as_bytes().len();
        self.page(&prefix, after, most, |key, row| {
            let tuple = whole_tuple(key, skip, row)?;
            Ok(Some(tuple).filter(|tuple| filter.matches(&tuple.relationship)))
        })
    }

    /// Returns a webhook and its delivery progress.
    pub fn webhook(
        &self,
        tenant: &TenantId,
        webhook: &WebhookId,
    ) -> Result<Option<(Webhook, WebhookProgress)>, StoreError> {
        let found = self.get(&self.keys().webhook(tenant, webhook))?;
        Ok(found.zip(self.get(&self.keys().webhook_progress(tenant, webhook))?))
    }

    /// Returns a tenant's webhooks, ordered by ID.
    pub fn webhooks(&self, tenant: &TenantId) -> Result<Vec<Webhook>, StoreError> {
        let prefix = self.keys().of(tenant, Table::Webhook);
        Ok(self.page(&prefix, None, usize::MAX, |key, row| decode(key, row).map(Some))?.items)
    }

    /// Lists a webhook's dead-lettered events, in log order.
    pub fn dead_letters(
        &self,
        tenant: &TenantId,
        webhook: &WebhookId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<DeadLetter>, StoreError> {
        let prefix = self.keys().dead_letters(tenant, webhook);
        self.page(&prefix, after, most, |key, row| decode(key, row).map(Some))
    }

    pub(super) fn keys(&self) -> Keys {
        self.still.keys
    }

    pub(super) fn get<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, StoreError> {
        self.still.get(key)?.map(|row| decode(key.as_bytes(), &row)).transpose()
    }

    pub(super) fn page<T>(
        &self,
        prefix: &Key,
        after: Option<&[u8]>,
        most: usize,
        decode: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, StoreError> {
        page(self.rows_after(prefix, after), prefix.as_bytes().len(), most, decode)
    }

    /// Returns a page of the items in the union of several indexes, deduplicated and ordered by the ID that ends each
    /// key.
    pub(super) fn page_of_lists<I: FromStr, T>(
        &self,
        lists: &[Key],
        after: Option<&[u8]>,
        most: usize,
        find: impl Fn(&I) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, StoreError> {
        let (mut items, mut last, mut after) = (Vec::new(), None, after.map(<[u8]>::to_vec));
        // One extra entry shows whether there is another page.
        let looked_at = most.max(LOOKED_AT_MIN) + 1;
        loop {
            let ends = self.first_ends(lists, after.as_deref(), looked_at)?;
            let is_all = ends.len() < looked_at;
            for end in ends {
                let id = texts(&end, 0).first().and_then(|id| id.parse().ok());
                let id = id.ok_or_else(|| StoreError::Damaged { key: end.clone(), source: DecodeError::Empty })?;
                if let Some(item) = find(&id)? {
                    if items.len() == most {
                        return Ok(Page { items, next: last });
                    }
                    items.push(item);
                    last = Some(end.clone());
                }
                after = Some(end);
            }
            if is_all {
                return Ok(Page { items, next: None });
            }
        }
    }

    /// Returns the first `most` key suffixes after `after`, across all the indexes.
    fn first_ends(&self, lists: &[Key], after: Option<&[u8]>, most: usize) -> Result<BTreeSet<Vec<u8>>, StoreError> {
        let mut ends = BTreeSet::new();
        for list in lists {
            for row in self.rows_after(list, after) {
                let end = row?.0[list.as_bytes().len()..].to_vec();
                if ends.len() == most && ends.last().is_some_and(|last| end >= *last) {
                    break;
                }
                ends.insert(end);
                if ends.len() > most {
                    ends.pop_last();
                }
            }
        }
        Ok(ends)
    }

    /// Returns the rows with `prefix`, starting after the key suffix `after`.
    fn rows_after<'a>(
        &'a self,
        prefix: &Key,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RawRow, StoreError>> + use<'a> {
        let mut first = prefix.as_bytes().to_vec();
        if let Some(after) = after {
            first.extend_from_slice(after);
            first.push(0);
        }
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(prefix.end_of_prefix());
        self.still.iterate(IteratorMode::From(&first, Direction::Forward), options).map(|row| Ok(row?))
    }
}
