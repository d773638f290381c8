//! Builds the in-memory index from stored rows.

mod parsed;

use std::sync::{Arc, mpsc};

use portcullis_model::{Grant, Role, TenantId};

use super::export::in_order_of_inheritance;
use super::keys::{Key, suffix, texts};
use super::open::Progress;
use super::reads::{RawRow, Reads, StoreError, decode};
use super::source::Source;
use super::table::{Global, TableInfo};
use super::tables;
use super::tables::cluster::NOT_BEFORE;
use super::tables::constraints::{GRANT_BY_GROUP, TERMS};
use super::tables::grants::{GRANT, GRANT_BY_ROLE, listed_grants};
use super::tables::moves::TRANSIT;
use super::tables::relationships::{SCHEMA, TUPLE, compiled};
use super::tables::roles::ROLE;
use super::tables::shards::{RECOVERIES, WITHHELD};
use super::tables::tenants::TENANT;
use crate::resident::{BulkLoad, Resident, TenantIndex, Usage, UsageDelta};
use parsed::Parsed;

/// How many rows are loaded between two calls of [`Progress`].
const PROGRESS_ROWS: u64 = 50_000;
/// How many relationships are loaded between two checks of the memory budget.
const BATCH_ROWS: usize = 1_000;
/// How many batches may wait to be inserted.
const BATCHES_QUEUED: usize = 4;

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

/// Loads the current state of all tenants, spilling the largest ones if the total would exceed `budget` bytes.
pub(super) fn everything(reads: &Reads, budget: u64, progress: Progress<'_>) -> Result<Resident, StoreError> {
    let mut loader =
        Loader { rows: reads, resident: Resident::default(), budget, count: 0, usage: Usage::default(), progress };
    for tenant in reads.all(&TENANT, Global)? {
        loader.resident.create_tenant(&tenant);
        loader.tenant(&tenant.id)?;
        spill_to_budget(&mut loader.resident, budget);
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

pub(super) fn one<R: Rows>(rows: &R, tenant: &TenantId) -> Result<Resident, R::Error> {
    let mut nobody = |_| {};
    let mut loader = Loader::of_one(rows, &mut nobody);
    loader.tenant(tenant)?;
    Ok(loader.resident)
}

/// Loads one tenant without its relationships.
pub(super) fn spilled<R: Rows>(rows: &R, tenant: &TenantId) -> Result<Resident, R::Error> {
    let mut nobody = |_| {};
    let mut loader = Loader::of_one(rows, &mut nobody);
    loader.all_but_relationships(tenant)?;
    loader.resident.spill(tenant);
    Ok(loader.resident)
}

/// Spills tenants until the index fits in `budget` bytes. Returns the indexes that the spilled tenants had before.
pub(super) fn spill_to_budget(resident: &mut Resident, budget: u64) -> Vec<Arc<TenantIndex>> {
    let mut spilled = Vec::new();
    while resident.bytes_estimate() > budget {
        let Some((tenant, before)) = resident.spill_largest() else { break };
        tracing::warn!(
            %tenant, bytes = before.bytes_estimate(), budget,
            "a tenant's relationships exceed the memory budget: checks read them from disk from now on"
        );
        spilled.push(before);
    }
    spilled
}

struct Loader<'a, R> {
    rows: &'a R,
    resident: Resident,
    budget: u64,
    count: u64,
    /// The storage usage of the tenant being loaded.
    usage: Usage,
    progress: Progress<'a>,
}

impl<'a, R: Rows> Loader<'a, R> {
    fn of_one(rows: &'a R, progress: Progress<'a>) -> Self {
        Self { rows, resident: Resident::default(), budget: u64::MAX, count: 0, usage: Usage::default(), progress }
    }

    fn tenant(&mut self, tenant: &TenantId) -> Result<(), R::Error> {
        self.all_but_relationships(tenant)?;
        self.relationships(tenant)?;
        self.resident.count(tenant, UsageDelta { gained: std::mem::take(&mut self.usage), lost: Usage::default() });
        Ok(())
    }

    /// Loads the relationships. For a large tenant, a second thread inserts them while this one reads and parses.
    fn relationships(&mut self, tenant: &TenantId) -> Result<(), R::Error> {
        let resident = std::mem::take(&mut self.resident);
        let mut inserter = Inserter { resident, tenant, budget: self.budget, load: BulkLoad::default() };
        let source = self.rows;
        let mut rows = source.of(tenant, &TUPLE.info).fuse();
        let mut read = || -> Result<Parsed, R::Error> {
            let mut batch = Parsed::with_capacity(BATCH_ROWS);
            for row in rows.by_ref().take(BATCH_ROWS) {
                let (key, value) = row?;
                // Spilled relationships still count toward the tenant's usage.
                self.measure(&TUPLE.info, &key, &value);
                self.count();
                batch.push(&key, &value)?;
            }
            Ok(batch)
        };
        let first = read()?;
        inserter.insert(&first)?;
        if first.len() == BATCH_ROWS {
            std::thread::scope(|scope| {
                let (send, batches) = mpsc::sync_channel::<Parsed>(BATCHES_QUEUED);
                let thread = scope.spawn(|| batches.into_iter().try_for_each(|batch| inserter.insert(&batch)));
                // Sending fails only if the other thread has failed.
                while Some(read()?).filter(|batch| batch.len() > 0).is_some_and(|batch| send.send(batch).is_ok()) {}
                drop(send);
                Ok::<(), R::Error>(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
            })?;
        }
        self.resident = inserter.finish();
        Ok(())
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

/// Inserts the relationships of one tenant, for as long as it is not spilled.
struct Inserter<'a> {
    resident: Resident,
    tenant: &'a TenantId,
    budget: u64,
    load: BulkLoad,
}

impl Inserter<'_> {
    fn insert(&mut self, rows: &Parsed) -> Result<(), StoreError> {
        let mut inserted = Ok(());
        if !self.resident.is_spilled(self.tenant) {
            self.resident.change(self.tenant, |index| inserted = rows.add_to(index, &mut self.load));
            spill_to_budget(&mut self.resident, self.budget);
        }
        inserted
    }

    fn finish(mut self) -> Resident {
        if !self.resident.is_spilled(self.tenant) {
            self.resident.change(self.tenant, |index| self.load.finish(index));
        }
        self.resident
    }
}
