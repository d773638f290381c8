//! Builds the in-memory index from stored rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_machine::StoredSchema;
use portcullis_model::{Grant, Lock, Role, Tenant, TenantId};

use super::keys::{Keys, Table, texts};
use super::measure::measure;
use super::open::Progress;
use super::reads::{RawRow, Reads, StoreError, whole_tuple};
use super::row;
use super::store::compiled;
use crate::codec::DecodeError;
use crate::resident::{Resident, TenantIndex, Usage, UsageDelta};

/// How many rows are loaded between two calls of [`Progress`].
const PROGRESS_ROWS: u64 = 50_000;
/// How many rows are loaded between two checks of the memory budget.
const ROWS_BETWEEN_LOOKS: u64 = 1_000;

/// A source of tenant rows, either current or historical.
pub(super) trait Rows {
    /// The error from reading rows.
    type Error: From<StoreError>;

    /// The keys of the rows.
    fn keys(&self) -> Keys;

    /// Returns the rows of a tenant's table, in order.
    fn of(&self, tenant: &TenantId, family: Table) -> impl Iterator<Item = Result<RawRow, Self::Error>>;
}

impl Rows for Reads {
    type Error = StoreError;

    fn keys(&self) -> Keys {
        self.keys
    }

    fn of(&self, tenant: &TenantId, family: Table) -> impl Iterator<Item = Result<RawRow, StoreError>> {
        self.rows(&self.keys.of(tenant, family))
    }
}

/// Loads the current state of all tenants, spilling the largest ones if the total would exceed `budget` bytes.
pub(super) fn everything(reads: &Reads, budget: u64, progress: Progress<'_>) -> Result<Resident, StoreError> {
    let mut loader =
        Loader { rows: reads, resident: Resident::default(), budget, count: 0, usage: Usage::default(), progress };
    let tenants: Vec<RawRow> = reads.rows(&reads.keys.global(Table::Tenant)).collect::<Result<_, _>>()?;
    for (key, value) in tenants {
        let tenant: Tenant = decode(&key, &value)?;
        loader.tenant(&tenant.id)?;
        spill_to_budget(&mut loader.resident, budget);
    }
    let prefix = reads.keys.global(Table::NotBefore);
    for row in reads.rows(&prefix) {
        let (key, value) = row?;
        let subject = texts(&key, prefix.as_bytes().len()).first().and_then(|text| text.parse().ok());
        let subject = subject.ok_or_else(|| StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty })?;
        loader.resident.put_not_before(&subject, decode(&key, &value)?);
    }
    Ok(loader.resident)
}

/// Loads one tenant from rows.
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
        let skip = self.rows.keys().of(tenant, Table::Tuple).as_bytes().len();
        let mut is_spilled = false;
        for row in self.rows.of(tenant, Table::Tuple) {
            let (key, value) = row?;
            self.measure(Table::Tuple, &key, &value);
            self.count();
            // Spilled relationships still count toward the tenant's usage.
            if is_spilled {
                continue;
            }
            self.resident.put_tuple(tenant, &whole_tuple(&key, skip, &value)?);
            if self.count.is_multiple_of(ROWS_BETWEEN_LOOKS) {
                spill_to_budget(&mut self.resident, self.budget);
                is_spilled = self.resident.tenant(tenant).is_some_and(|index| index.is_spilled());
            }
        }
        self.resident.count(tenant, UsageDelta { gained: std::mem::take(&mut self.usage), lost: Usage::default() });
        Ok(())
    }

    fn all_but_relationships(&mut self, tenant: &TenantId) -> Result<(), R::Error> {
        self.resident.put_tenant(tenant);
        for row in self.rows.of(tenant, Table::Schema) {
            let (key, value) = row?;
            self.measure(Table::Schema, &key, &value);
            self.resident.put_schema(tenant, &compiled(&decode::<StoredSchema>(&key, &value)?));
        }
        for row in self.rows.of(tenant, Table::Quotas) {
            let (key, value) = row?;
            self.resident.put_quotas(tenant, &decode(&key, &value)?);
        }
        for row in self.rows.of(tenant, Table::Webhook) {
            let (key, value) = row?;
            self.resident.put_webhook(tenant, &decode(&key, &value)?);
        }
        self.roles(tenant)?;
        for row in self.rows.of(tenant, Table::Grant) {
            let (key, value) = row?;
            let grant: Grant = decode(&key, &value)?;
            if grant.state.is_live() {
                self.measure(Table::Grant, &key, &value);
                self.resident.put_grant(tenant, &grant);
            }
            self.count();
        }
        for row in self.rows.of(tenant, Table::Lock) {
            let (key, value) = row?;
            self.resident.put_lock(tenant, &decode::<Lock>(&key, &value)?);
        }
        for row in self.rows.of(tenant, Table::Risk) {
            let (key, value) = row?;
            self.measure(Table::Risk, &key, &value);
            self.resident.put_risk(tenant, &decode(&key, &value)?);
            self.count();
        }
        Ok(())
    }

    /// Loads roles in dependency order, each after the roles that it inherits.
    fn roles(&mut self, tenant: &TenantId) -> Result<(), R::Error> {
        let mut waiting = Vec::new();
        for row in self.rows.of(tenant, Table::Role) {
            let (key, value) = row?;
            let role: Role = decode(&key, &value)?;
            self.measure(Table::Role, &key, &value);
            waiting.push(role);
        }
        let mut loaded = BTreeSet::new();
        while !waiting.is_empty() {
            let before = waiting.len();
            waiting.retain(|role| {
                let ready = role.inherits.is_subset(&loaded);
                if ready {
                    self.resident.put_role(tenant, role);
                    loaded.insert(role.id.clone());
                }
                !ready
            });
            assert!(waiting.len() < before, "INVARIANT: role inheritance is acyclic and complete");
            self.count();
        }
        Ok(())
    }

    fn measure(&mut self, family: Table, key: &[u8], value: &[u8]) {
        self.usage = self.usage.plus(measure(family, key, value));
    }

    fn count(&mut self) {
        self.count += 1;
        if self.count.is_multiple_of(PROGRESS_ROWS) {
            (self.progress)(self.count);
        }
    }
}

fn decode<T: serde::de::DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, StoreError> {
    row::decode(value).map_err(|source| StoreError::Damaged { key: key.to_vec(), source })
}
