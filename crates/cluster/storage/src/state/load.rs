//! Builds the in-memory index from stored rows.

mod parsed;

use std::sync::Arc;

use portcullis_model::{Grant, Revision, Role, TenantId};

use super::export::in_order_of_inheritance;
use super::keys::{Key, suffix, texts};
use super::open::{Options, Progress};
use super::reads::{RawRow, Reads, StoreError, decode};
use super::row;
use super::source::Source;
use super::table::{Global, TableInfo};
use super::tables;
use super::tables::cluster::{NOT_BEFORE, VERSION};
use super::tables::constraints::{GRANT_BY_GROUP, TERMS};
use super::tables::grants::{GRANT, GRANT_BY_ROLE, listed_grants};
use super::tables::moves::TRANSIT;
use super::tables::relationships::{SCHEMA, TUPLE, compiled};
use super::tables::roles::ROLE;
use super::tables::shards::{RECOVERIES, WITHHELD};
use super::tables::tenants::{TENANT, TOTALS, USAGE};
use crate::resident::{BulkLoad, Resident, TenantIndex, Usage, UsageDelta};
use parsed::Parsed;

/// How many rows are loaded between two calls of [`Progress`].
const PROGRESS_ROWS: u64 = 50_000;
/// How many relationships are loaded between two checks of the memory budget.
const BATCH_ROWS: usize = 1_000;

/// A source of tenant rows, either current or historical.
pub(super) trait Rows {
    type Error: From<StoreError>;

    /// Returns the rows of a tenant's table, in order.
    fn of(&self, tenant: &TenantId, table: &TableInfo) -> impl Iterator<Item = Result<RawRow, Self::Error>>;

    /// Returns rows of a tenant's grants that include all live ones, in order. Ended grants are kept for ever, so the
    /// table is not scanned.
    fn live_grants(&self, tenant: &TenantId) -> Result<impl Iterator<Item = Result<RawRow, Self::Error>>, Self::Error>;
}

impl Rows for Reads {
    type Error = StoreError;

    fn of(&self, tenant: &TenantId, table: &TableInfo) -> impl Iterator<Item = Result<RawRow, StoreError>> {
        self.rows(&Key::new(self.keys.group, Some(tenant), table.tag))
    }

    fn live_grants(&self, tenant: &TenantId) -> Result<impl Iterator<Item = Result<RawRow, StoreError>>, StoreError> {
        listed_grants(self, tenant, self.of(tenant, &GRANT_BY_ROLE.info))
    }
}

/// Loads the current state of all tenants. Those that are loaded in the background, or exceed the budget, are spilled.
pub(super) fn everything(reads: &Reads, options: &Options, progress: Progress<'_>) -> Result<Resident, StoreError> {
    let mut loader = Loader::new(reads, progress);
    loader.resident.put_version(reads.get(&VERSION, Global, ())?.unwrap_or(1));
    for tenant in reads.all(&TENANT, Global)? {
        loader.resident.create_tenant(&tenant);
        loader.tenant(&tenant.id, options)?;
        spill_to_budget(&mut loader.resident, options.memory_budget_bytes);
    }
    let system = TenantId::system();
    for id in reads.last_texts(&GRANT_BY_GROUP.prefix(reads.keys, &system)) {
        if let Some(terms) = reads.get(&TERMS, &system, &id?)? {
            loader.resident.put_terms(&system, &terms);
        }
    }
    for transit in reads.all(&TRANSIT, Global)? {
        loader.resident.put_transit(&transit);
    }
    for tenant in reads.all(&WITHHELD, Global)? {
        loader.resident.withhold(&tenant, true);
    }
    loader.resident.put_recoveries(reads.get(&RECOVERIES, Global, ())?.unwrap_or_default());
    for row in reads.rows(&NOT_BEFORE.prefix(reads.keys, Global)) {
        let (key, value) = row?;
        let subject = texts(suffix(&key), 0).first().and_then(|text| text.parse().ok());
        let subject = subject.ok_or_else(|| StoreError::malformed(&key))?;
        loader.resident.put_not_before(&subject, decode(&key, &value)?);
    }
    Ok(loader.resident)
}

/// Loads one tenant without its relationships.
pub(super) fn spilled<R: Rows>(rows: &R, tenant: &TenantId) -> Result<Resident, R::Error> {
    let mut nobody = |_| {};
    let mut loader = Loader::new(rows, &mut nobody);
    loader.all_but_relationships(tenant)?;
    loader.resident.spill(tenant);
    Ok(loader.resident)
}

/// Adds a tenant's stored relationships for as long as `goes_on`, which gets their number so far. Returns whether all were added.
pub(super) fn relationships(
    resident: &mut Resident,
    tenant: &TenantId,
    mut rows: impl Iterator<Item = Result<RawRow, StoreError>>,
    mut goes_on: impl FnMut(&mut Resident, u64) -> bool,
) -> Result<bool, StoreError> {
    let mut load = BulkLoad::default();
    let mut count = 0;
    loop {
        let mut batch = Parsed::default();
        for row in rows.by_ref().take(BATCH_ROWS) {
            let (key, value) = row?;
            batch.push(&key, &value)?;
        }
        let mut added = Ok(());
        resident.change(tenant, |index| added = batch.add_to(index, &mut load));
        added?;
        let is_last = batch.len() < BATCH_ROWS;
        if is_last {
            resident.change(tenant, |index| load.finish(index));
        }
        count += batch.len() as u64;
        let may_go_on = goes_on(resident, count);
        if is_last || !may_go_on {
            return Ok(may_go_on);
        }
    }
}

/// Returns the row that spares a start from counting a tenant's relationships. It is valid while the tenant's rows have the same
/// hash, so a build that does not maintain it cannot leave a wrong one.
pub(super) fn usage_row(reads: &Reads, tenant: &TenantId, usage: Usage) -> Result<(Key, Vec<u8>), StoreError> {
    let totals = reads.get(&TOTALS, tenant, ())?.unwrap_or_default();
    Ok((USAGE.key(reads.keys, Global, tenant), row::encode(Revision(0), &(totals.sum, usage))))
}

/// Spills tenants until the index fits in `budget` bytes. Returns them, with the indexes that they had before.
pub(super) fn spill_to_budget(resident: &mut Resident, budget: u64) -> Vec<(TenantId, Arc<TenantIndex>)> {
    let mut spilled = Vec::new();
    while resident.bytes_estimate() > budget || !resident.has_keys_for(0) {
        let Some((tenant, before)) = resident.spill_largest() else { break };
        warn_spilled(&tenant, budget);
        spilled.push((tenant, before));
    }
    spilled
}

pub(super) fn warn_spilled(tenant: &TenantId, budget: u64) {
    tracing::warn!(%tenant, budget, "a tenant's relationships exceed the memory budget: checks read them from disk");
}

struct Loader<'a, R> {
    rows: &'a R,
    resident: Resident,
    count: u64,
    /// The storage usage of the tenant being loaded.
    usage: Usage,
    progress: Progress<'a>,
}

impl Loader<'_, Reads> {
    fn tenant(&mut self, tenant: &TenantId, options: &Options) -> Result<(), StoreError> {
        let reads = self.rows;
        let large = options.loading.relationships_min();
        self.all_but_relationships(tenant)?;
        let mut usage = std::mem::take(&mut self.usage);
        let is_current = |sum| Ok::<_, StoreError>(reads.get(&TOTALS, tenant, ())?.is_some_and(|now| now.sum == sum));
        if let Some((sum, kept)) = reads.get(&USAGE, Global, tenant)?
            && kept.relationships >= large
            && is_current(sum)?
        {
            usage = kept;
            self.resident.spill(tenant);
        } else {
            let mut resident = std::mem::take(&mut self.resident);
            let mut rows = reads.of(tenant, &TUPLE.info).fuse().inspect(|row| {
                usage = row.iter().fold(usage, |usage, (key, value)| usage.plus(TUPLE.info.measure(key, value)));
                self.count();
            });
            relationships(&mut resident, tenant, rows.by_ref(), |resident, count| {
                if count >= large {
                    resident.spill(tenant);
                }
                spill_to_budget(resident, options.memory_budget_bytes);
                !resident.is_spilled(tenant)
            })?;
            // Spilled relationships still count toward the tenant's usage.
            rows.try_for_each(|row| row.map(drop))?;
            drop(rows);
            self.resident = resident;
            if usage.relationships >= large {
                let (key, value) = usage_row(reads, tenant, usage)?;
                reads.db.put(key, value)?;
            }
        }
        self.resident.count(tenant, UsageDelta { gained: usage, lost: Usage::default() });
        Ok(())
    }
}

impl<'a, R: Rows> Loader<'a, R> {
    fn new(rows: &'a R, progress: Progress<'a>) -> Self {
        Self { rows, resident: Resident::default(), count: 0, usage: Usage::default(), progress }
    }

    fn all_but_relationships(&mut self, tenant: &TenantId) -> Result<(), R::Error> {
        self.resident.put_tenant(tenant);
        for row in self.rows.of(tenant, &SCHEMA.info) {
            let (key, value) = row?;
            self.measure(&SCHEMA.info, &key, &value);
            self.resident.put_schema(tenant, &compiled(&decode(&key, &value)?));
        }
        self.roles(tenant)?;
        for row in self.rows.live_grants(tenant)? {
            let (key, value) = row?;
            let grant: Grant = decode(&key, &value)?;
            if grant.state.is_live() {
                self.measure(&GRANT.info, &key, &value);
                self.resident.put_grant(tenant, &grant);
            }
            self.count();
        }
        for table in tables::all() {
            let Some(load) = table.load else { continue };
            for row in self.rows.of(tenant, table) {
                let (key, value) = row?;
                self.measure(table, &key, &value);
                load(&mut self.resident, tenant, &key, &value)?;
                self.count();
            }
        }
        Ok(())
    }

    /// Loads roles in dependency order, each after the roles that it inherits.
    fn roles(&mut self, tenant: &TenantId) -> Result<(), R::Error> {
        let mut waiting = Vec::new();
        for row in self.rows.of(tenant, &ROLE.info) {
            let (key, value) = row?;
            let role: Role = decode(&key, &value)?;
            self.measure(&ROLE.info, &key, &value);
            waiting.push(role);
        }
        for role in in_order_of_inheritance(waiting).expect("INVARIANT: role inheritance is acyclic and complete") {
            self.resident.put_role(tenant, &role);
            self.count();
        }
        Ok(())
    }

    fn measure(&mut self, table: &TableInfo, key: &[u8], value: &[u8]) {
        self.usage = self.usage.plus(table.measure(key, value));
    }

    fn count(&mut self) {
        self.count += 1;
        if self.count.is_multiple_of(PROGRESS_ROWS) {
            (self.progress)(self.count);
        }
    }
}
